// Checks applications for newer images. The cluster stores no result, so this browser keeps each one for a day.
import { signal } from '@preact/signals';
import { body, named, problemOf, type ShownProblem, slowApi } from '../api/client';
import type { Grain } from '../api/types';
import { DAY_MS } from '../text/format';

const KEY = 'scrap-updates';

type UpdateState = 'available' | 'failed' | 'current';
/** The checks by `versionOf`. An automatic one that has failed has no state. */
type Checks = Record<string, { at: number; state?: UpdateState }>;

const checks = signal(storedChecks());
let queue: Promise<unknown> = Promise.resolve();

function storedChecks(): Checks {
  try {
    return { ...(JSON.parse(localStorage.getItem(KEY) ?? '{}') as Checks) };
  } catch {
    return {};
  }
}

/** Returns the checks of the last day, including those of other tabs. */
function recentChecks(): Checks {
  const all = Object.entries({ ...checks.peek(), ...storedChecks() });
  return Object.fromEntries(all.filter(([, it]) => Math.abs(Date.now() - it.at) < DAY_MS));
}

export function versionOf({ metadata, spec }: Grain): string {
  return [metadata.name, ...Object.values(spec.app?.services ?? {}).map((it) => it.digest)].join();
}

function remember(grain: Grain, state?: UpdateState): void {
  checks.value = { ...recentChecks(), [versionOf(grain)]: { at: Date.now(), state } };
  try {
    localStorage.setItem(KEY, JSON.stringify(checks.peek()));
  } catch {
    // Without storage, the result lasts until the page is loaded again.
  }
}

async function check(grain: Grain, onFailure?: 'failed'): Promise<ShownProblem | undefined> {
  try {
    const newer = await body(slowApi.GET('/v1/grains/{name}/updates', named(grain.metadata.name)));
    const isAvailable = newer.some((it) => it.newDigest ?? it.newerTags.length > 0);
    remember(grain, isAvailable ? 'available' : newer.some((it) => it.error) ? onFailure : 'current');
    return undefined;
  } catch (error) {
    const problem = problemOf(error);
    // A request without a response, such as one that a reload has aborted, does not count.
    if (problem.status > 0) remember(grain, onFailure);
    return problem;
  }
}

/** Runs `work` after all earlier checks, so that the registries get one at a time. */
function enqueue<T>(work: () => Promise<T>): Promise<T> {
  const result = queue.then(work);
  queue = result;
  return result;
}

/** Checks all applications, and returns the first problem. */
export async function checkNow(all: Grain[]): Promise<ShownProblem | undefined> {
  const problems = await Promise.all(all.map((it) => enqueue(() => check(it, 'failed'))));
  return problems.find(Boolean);
}

/** Checks the applications without a recent result, until `stop` is aborted. It reports no failure. */
export async function checkIfDue(all: Grain[], stop: AbortSignal): Promise<void> {
  for (const grain of all) {
    await enqueue(async () => {
      checks.value = recentChecks();
      if (!stop.aborted && !(versionOf(grain) in checks.peek())) await check(grain);
    });
  }
}

/** Returns the result of the last check, unless the application has got other images since. */
export function updateState(grain: Grain): UpdateState | undefined {
  return checks.value[versionOf(grain)]?.state;
}
