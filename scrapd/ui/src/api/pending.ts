// Types of the endpoints that `schema/openapi.json` does not describe yet.
import type { Labels, Role } from './types';

export interface Session {
  user?: { name: string; role: Role; grains?: Labels };
  provider: boolean;
}

export interface Usage {
  start: string;
  stepMs: number;
  cpuMillis: (number | null)[];
  memoryBytes: (number | null)[];
  storageBytes: (number | null)[];
}

type Json<T> = { content: { 'application/json': T } };
type Returns<T> = { responses: { 200: Json<T> } };
type UsagePath = { get: { parameters: { path: { name: string }; query: { range: string } } } & Returns<Usage> };

export interface PendingPaths {
  '/v1/session': {
    get: Returns<Session>;
    post: { requestBody: Json<{ token?: string; code?: string }> } & Returns<undefined>;
    delete: Returns<undefined>;
  };
  '/v1/session/links': {
    post: { requestBody: Json<{ role: Role; grains?: Labels; expires?: string }> }
      & Returns<{ code: string; url: string; validUntil: string }>;
  };
  '/v1/grains/{name}/usage': UsagePath;
  '/v1/nodes/{name}/usage': UsagePath;
}
