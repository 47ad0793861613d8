// Sends requests to the API of this origin. Every failure becomes an `ApiError`.
import { signal } from '@preact/signals';
import createClient from 'openapi-fetch';
import type { paths } from '../../generated/api';
import type { Problem } from './types';

const READ_LIMIT_MS = 20_000;

/** The parts of a problem document that the page shows. The status is 0 without a response. */
export type ShownProblem = Pick<Problem, 'status' | 'detail'> & Partial<Problem>;

export class ApiError extends Error {
  constructor(readonly problem: ShownProblem) {
    super(problem.detail);
  }
}

/** Whether a node has rejected the cookie. */
export const isRejected = signal(false);

export function problemOf(error: unknown): ShownProblem {
  if (error instanceof ApiError) return error.problem;
  return { status: 0, detail: error instanceof Error ? error.message : String(error) };
}

export function acceptNotFound(error: unknown): void {
  if (problemOf(error).code !== 'not-found') throw error;
}

export function isTemporary({ status }: ShownProblem): boolean {
  return status === 0 || status >= 500;
}

/** Sends a request, and returns a successful response. */
export async function send(request: Request, limitMs?: number): Promise<Response> {
  const signal = limitMs ? AbortSignal.any([request.signal, AbortSignal.timeout(limitMs)]) : request.signal;
  const response = await fetch(request, { signal, cache: 'no-store' }).catch(() => {
    const hint = request.method === 'GET' ? undefined : 'the request may have had its effect; check before you retry';
    throw new ApiError({ status: 0, detail: 'the node does not respond', hint });
  });
  if (response.ok) return response;
  if (response.status === 401 && !request.url.includes('/v1/session')) isRejected.value = true;
  const document = (await response.json().catch(() => null)) as Partial<Problem> | null;
  throw new ApiError({
    detail: `the response has the status ${response.status}`, ...document, status: response.status,
  });
}

export const api = createClient<paths>({
  fetch: (request) => send(request, request.method === 'GET' ? READ_LIMIT_MS : undefined),
});

/** The client for reads that wait for a registry or a backup target. It has no time limit. */
export const slowApi = createClient<paths>({ fetch: (request) => send(request) });

/** Returns the body of a response. `send` has thrown if there is a problem instead. */
export async function body<T>(call: Promise<{ data?: T }>): Promise<T> {
  return (await call).data as T;
}

/** Returns the options of a request about the object with this name. */
export function named(name: string) {
  return { params: { path: { name } } };
}

export async function putSecret(name: string, value: string): Promise<void> {
  const headers = { 'content-type': 'application/octet-stream' };
  await send(new Request(`/v1/secrets/${name}`, { method: 'PUT', body: value, headers }));
}

/** Returns a name for a new secret. Its random end keeps it from replacing another one. */
export function newSecretName(purpose: string): string {
  return `${purpose.slice(0, 40).replace(/-+$/, '')}-${crypto.randomUUID().slice(-12)}`;
}

/** Returns a path with a query. Parameters without a value are left out. */
export function withQuery(path: string, query: Record<string, string | number | boolean | undefined>): string {
  const pairs = Object.entries(query).flatMap(([key, value]) =>
    value === undefined || value === '' ? [] : [`${key}=${encodeURIComponent(value)}`]);
  return pairs.length > 0 ? `${path}?${pairs.join('&')}` : path;
}
