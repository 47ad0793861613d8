// Keeps the results of reads current while a component shows them. A failed read keeps the last result.
import { signal } from '@preact/signals';
import { useEffect, useMemo } from 'preact/hooks';
import { problemOf, type ShownProblem } from '../api/client';
import { may, type Permission } from '../api/roles';

/** The query of a read. Without a leader, it asks for the state of the node itself. */
export type Freshness = { stale?: true };

interface Options {
  /** Shortest time between two reads while no event arrives. */
  everyMs?: number;
  /** Whether the result never changes, or is too expensive to read again. */
  once?: boolean;
  /** Whether the node calculates the result. Then a slow read is repeated less often, even after an event. */
  isCalculated?: boolean;
  needs?: Permission;
}

export interface Reading<T> {
  data?: T;
  problem?: ShownProblem;
}

/** A read in progress. It is outdated if a change was reported after it began. */
interface Run {
  freshness: Freshness;
  isOutdated: boolean;
}

/** The shortest pause after a calculated result, as a multiple of the time that it took. */
const PAUSE_FACTOR = 20;

const shown = new Map<Resource<unknown>, number>();
let freshness: Freshness = {};

export class Resource<T> {
  readonly reading = signal<Reading<T>>({});
  private readAt = 0;
  private pausesUntil = 0;
  private running?: Run;

  constructor(private readonly read: (query: Freshness) => Promise<T>, private readonly options: Options = {}) {}

  async refresh(hasChanged: boolean): Promise<void> {
    const { everyMs = 0, once, isCalculated, needs } = this.options;
    if ((needs && !may(needs)) || (once && this.reading.peek().data !== undefined)) return;
    if (this.running && this.running.freshness.stale === freshness.stale) {
      this.running.isOutdated ||= hasChanged;
      return;
    }
    if (hasChanged) this.readAt = 0;
    const began = Date.now();
    if (began < Math.max(this.readAt + everyMs, this.pausesUntil)) return;
    const run: Run = (this.running = { freshness, isOutdated: false });
    const result = await this.read(freshness).then(
      (data): Reading<T> => ({ data }),
      (error: unknown): Reading<T> => {
        const problem = problemOf(error);
        return { problem, data: [403, 404].includes(problem.status) ? undefined : this.reading.peek().data };
      },
    );
    if (this.running !== run) return;
    this.running = undefined;
    this.readAt = result.problem ? 0 : Date.now();
    if (isCalculated && !result.problem) this.pausesUntil = began + (Date.now() - began) * PAUSE_FACTOR;
    this.reading.value = result;
    if (run.isOutdated && shown.has(this)) await this.refresh(true);
  }
}

/** Reads everything that is shown again. After a change, this includes the resources with a long interval. */
export function refreshAll(hasChanged = true): void {
  for (const resource of shown.keys()) void resource.refresh(hasChanged);
}

export function setStale(isStale: boolean): void {
  freshness = isStale ? { stale: true } : {};
}

export function useResource<T>(resource: Resource<T>): Reading<T> {
  useEffect(() => {
    const users = shown.get(resource) ?? 0;
    shown.set(resource, users + 1);
    if (users === 0) void resource.refresh(true);
    return () => {
      const left = (shown.get(resource) ?? 1) - 1;
      if (left > 0) shown.set(resource, left);
      else shown.delete(resource);
    };
  }, [resource]);
  return resource.reading.value;
}

/** Reads data that only one component shows. Other `keys` begin without a result. */
export function useRead<T>(read: (query: Freshness) => Promise<T>, keys: unknown[], options?: Options): Reading<T> {
  return useResource(useMemo(() => new Resource(read, options), keys));
}
