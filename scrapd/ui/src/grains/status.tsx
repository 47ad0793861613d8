// Describes the state of a grain.
import type { Grain, Schemas, Stored } from '../api/types';
import { needsAttention } from '../backups/status';
import { asKnown, connection } from '../live/connection';
import type { Tone } from '../parts/icon';
import { Meter } from '../parts/layout';
import { span } from '../text/format';

/** The share of the downtime budget from which the cluster warns. */
const BUDGET_WARNING = 0.8;

const GRAIN_TONES: Record<Schemas['GrainState'], Tone> = {
  running: 'ok', pending: 'plan', starting: 'plan', stopping: 'plan', moving: 'plan',
  stopped: 'dim', trashed: 'dim', unhealthy: 'bad', lost: 'bad',
};

/** Also accepts the form in which `/v1/grains/{name}` returns a volume. */
export function isVolume({ kind, spec }: Stored): boolean {
  return kind === 'Volume' || ('template' in spec && spec.template === 'VOLUME');
}

/** Returns the tone of a state, and its word in `scrapctl`. The API calls a volume `stopped`: it has no program. */
export function stateOf(it: Stored): [Tone, string] {
  const { state, conditions } = it.status;
  if (state !== 'stopped' || !isVolume(it)) return [GRAIN_TONES[state], state === 'lost' ? 'down' : state];
  return conditions.some(({ reason }) => reason === 'OwnerLost') ? ['bad', 'offline'] : ['ok', 'available'];
}

export function shownState(it: Stored): [Tone, string] {
  // A node without a leader stops its grains on purpose, and then reports them as unhealthy.
  const isStoppedOnPurpose = connection.value.kind === 'no-leader' && it.status.state === 'unhealthy';
  return isStoppedOnPurpose ? ['dim', 'unknown'] : asKnown(stateOf(it));
}

export function isOffline(it: Stored): boolean {
  return ['down', 'offline'].includes(stateOf(it)[1]);
}

export function budgetShare({ status: { downtime } }: Grain): number {
  if (downtime?.budgetMs == null || downtime.usedMs === 0) return 0;
  return downtime.usedMs / downtime.budgetMs;
}

export function budgetTone(grain: Grain): Tone {
  const share = budgetShare(grain);
  if (share > 1) return 'bad';
  return share >= BUDGET_WARNING ? 'warn' : 'ok';
}

/** Returns a number that is higher for grains that need the operator more. */
export function urgency(grain: Grain): number {
  const { state, conditions, backups } = grain.status;
  const has = (severity: string) => conditions.some((it) => it.severity === severity);
  if (GRAIN_TONES[state] === 'bad' || has('critical')) return 3;
  if (has('warning') || backups?.some(needsAttention) || budgetTone(grain) !== 'ok') return 2;
  return GRAIN_TONES[state] === 'plan' ? 1 : 0;
}

export function Budget({ grain }: { grain: Grain }) {
  const { downtime } = grain.status;
  if (!downtime) return <span class="dim">–</span>;
  if (downtime.budgetMs == null) return <>{span(downtime.usedMs)} <span class="dim wide">without a budget</span></>;
  const tone = budgetTone(grain);
  return (
    <Meter share={budgetShare(grain)} tone={tone}>
      {span(downtime.usedMs)} <span class="dim">of {span(downtime.budgetMs)}</span>
    </Meter>
  );
}
