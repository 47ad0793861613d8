// A state whose files can be listed: a snapshot, a backup or an orphan.
import { withQuery } from '../api/client';

export interface Source {
  kind: 'snapshot' | 'backup' | 'orphan';
  id: string;
  /** The grain into which files can be put back. It is empty if the grain was removed. */
  grain: string;
  time?: string;
}

export function filesUrl({ kind, id, grain, time }: Source, path?: string): string {
  return withQuery('/ui/files', { [kind]: id, grain, time, path });
}

/** Returns the source that the query of a URL names. Its parts become parts of paths, so they are checked. */
export function sourceIn(query: Partial<Record<string, string>>): Source | undefined {
  const kind = (['snapshot', 'backup', 'orphan'] as const).find((it) => /^\w[\w.@-]*$/.test(query[it] ?? ''));
  const { grain = '', time } = query;
  if (!kind || !/^[a-z0-9-]*$/.test(grain)) return undefined;
  return { kind, id: query[kind] ?? '', grain, time: Number.isNaN(Date.parse(time ?? '')) ? undefined : time };
}

export function apiUrl({ kind, id, grain }: Source, route: 'files' | 'download', path: string, archive?: true): string {
  if (kind === 'snapshot') return withQuery(`/v1/grains/${grain}/${route}`, { snapshot: id, path });
  return withQuery(`/v1/${kind}s/${id}/${route}`, { path, archive: kind === 'backup' ? archive : undefined });
}
