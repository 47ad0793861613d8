// The resources that several screens share.
import { computed } from '@preact/signals';
import { api, body } from '../api/client';
import type { Node, Stored } from '../api/types';
import { Resource } from './resource';

export const grains = new Resource((query) => body(api.GET('/v1/grains', { params: { query } })));

export const volumes = new Resource((query) => body(api.GET('/v1/volumes', { params: { query } })));

export const routes = new Resource((query) => body(api.GET('/v1/routes', { params: { query } })));

export const cluster = new Resource((query) => body(api.GET('/v1/cluster', { params: { query } })), {
  needs: 'readCluster',
});

export const nodes = new Resource((query) => body(api.GET('/v1/nodes', { params: { query } })), { needs: 'readNodes' });

export const forecast = new Resource((query) => body(api.GET('/v1/forecast', { params: { query } })), {
  needs: 'readForecast',
  everyMs: 15_000,
  isCalculated: true,
});

export const backups = new Resource((query) => body(api.GET('/v1/backups', { params: { query } })), {
  needs: 'readBackups',
  everyMs: 30_000,
});

export const orphans = new Resource((query) => body(api.GET('/v1/orphans', { params: { query } })), {
  needs: 'readOrphans',
  everyMs: 30_000,
});

export const policies = new Resource((query) => body(api.GET('/v1/policies', { params: { query } })), {
  needs: 'readPolicies',
  everyMs: 30_000,
});

export const networks = new Resource((query) => body(api.GET('/v1/networks', { params: { query } })), {
  needs: 'readNetworks',
  everyMs: 30_000,
});

export const targets = new Resource((query) => body(api.GET('/v1/targets', { params: { query } })));

export const templates = new Resource((query) => body(api.GET('/v1/templates', { params: { query } })), {
  needs: 'readTemplates',
  everyMs: 30_000,
});

export const tokens = new Resource((query) => body(api.GET('/v1/tokens', { params: { query } })), {
  needs: 'manageTokens',
  everyMs: 30_000,
});

/** The names of all grains, volumes and nodes that were read. */
export const knownNames = computed(() => {
  const objects = [grains, volumes, nodes].flatMap<Stored | Node>((it) => it.reading.value.data ?? []);
  return new Set(objects.map((it) => it.metadata.name));
});

export function zoneOf(node: Node | undefined): string | undefined {
  return node?.metadata.labels?.zone;
}
