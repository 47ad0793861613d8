// Watches the connection to the cluster, and triggers reads: after each event, and every few seconds.
// A hidden tab sends no requests.
import { computed, effect, signal } from '@preact/signals';
import { api, body, problemOf, send } from '../api/client';
import { may } from '../api/roles';
import { eventsOf, repeat } from '../api/streams';
import type { Schemas } from '../api/types';
import type { Tone } from '../parts/icon';
import { refreshAll, setStale } from './resource';

const POLL_MS = 5000;
const ANSWER_LIMIT_MS = 6000;
/** The page reads again when no event has arrived for this long, so that a short move ends first. */
const EVENT_DELAY_MS = 500;

/** `stateAt` is the time of the state that the page shows, if it is known. */
type Connection = { kind: 'live' | 'no-leader' | 'unreachable'; stateAt?: number };

const CONNECTING: Connection = { kind: 'live' };

export const connection = signal(CONNECTING);
export const isLive = computed(() => connection.value.kind === 'live');
export const info = signal<Schemas['ApiInfo'] | undefined>(undefined);
export const isVisible = signal(!document.hidden);
/** Whether a log is followed. Browsers open only six connections to a node, so each tab has one stream. */
export const followsLog = signal(false);

/** Sends the cheapest read that every role may send: a list of grains that selects none. */
function probe(stale?: true) {
  const query = { selector: 'scrap-dashboard=probe', stale };
  return api.GET('/v1/grains', { params: { query }, signal: AbortSignal.timeout(ANSWER_LIMIT_MS) });
}

async function readConnection(): Promise<Connection> {
  const node = await body(api.GET('/v1', { signal: AbortSignal.timeout(ANSWER_LIMIT_MS) }));
  if (info.value && info.value.version !== node.version) location.reload();
  info.value = node;
  try {
    await probe();
    return { kind: 'live', stateAt: Date.now() };
  } catch (error) {
    const { status } = problemOf(error);
    if (status > 0 && status < 500) throw error;
    const age = (await probe(true)).response.headers.get('x-scrap-age-ms');
    return { kind: 'no-leader', stateAt: age === null ? undefined : Date.now() - Number(age) };
  }
}

async function poll(signal: AbortSignal): Promise<void> {
  const before = connection.value;
  const now = await readConnection().catch((): Connection => ({ kind: 'unreachable', stateAt: before.stateAt }));
  // The tab was hidden meanwhile. If it is visible again, a later poll can already have a newer result.
  if (signal.aborted) return;
  connection.value = now;
  if (now.kind === 'unreachable') return;
  setStale(now.kind === 'no-leader');
  const hasChanged = now.kind !== before.kind;
  // The first screen has just begun its own reads.
  if (hasChanged || before !== CONNECTING) refreshAll(hasChanged);
}

async function followEvents(signal: AbortSignal): Promise<void> {
  const response = await send(new Request('/v1/events', { headers: { accept: 'text/event-stream' }, signal }));
  const events = eventsOf(response);
  let timer: number | undefined;
  while (!(await events.next()).done) {
    // If the events never pause, the poll still reads.
    window.clearTimeout(timer);
    timer = window.setTimeout(refreshAll, EVENT_DELAY_MS);
  }
}

/** Starts to watch. Returns the function that stops it. */
export function watchCluster(): () => void {
  const onVisibility = () => (isVisible.value = !document.hidden);
  document.addEventListener('visibilitychange', onVisibility);
  const later = (work: (signal: AbortSignal) => Promise<void>) =>
    // An effect would run again for each signal that `work` reads before its first `await`.
    repeat((signal) => Promise.resolve(signal).then(work), POLL_MS);
  const stops = [
    effect(() => (isVisible.value ? later(poll) : undefined)),
    effect(() => {
      const isWanted = isVisible.value && isLive.value && !followsLog.value && may('readEvents');
      return isWanted ? later(followEvents) : undefined;
    }),
  ];
  return () => {
    document.removeEventListener('visibilitychange', onVisibility);
    stops.forEach((stop) => stop());
  };
}

/** Returns the state of a grain or a node to show: without a colour and in the past tense if it is outdated. */
export function asKnown([tone, word]: [Tone, string]): [Tone, string] {
  return isLive.value ? [tone, word] : ['dim', `was ${word}`];
}
