// Words for the forecast of the API. The page only counts and formats it.
import type { Failure, GrainForecast, Schemas } from '../api/types';
import type { Tone } from '../parts/icon';
import { span } from '../text/format';

export const OUTCOMES: Record<Schemas['ForecastOutcome'], string> = {
  starts: 'would return', waits: 'would wait', down: 'would be down', stops: 'would stop', silent: 'would not respond',
};

export function failureId({ zone, nodes }: Failure): string {
  return zone ? `zone ${zone}` : nodes.join(', ');
}

/** Returns the grains that would not run again by themselves. */
export function stuckIn({ grains }: Failure): GrainForecast[] {
  return grains.filter((it) => it.outcome !== 'starts');
}

export function failureTone(failure: Failure): Tone {
  const isHarmless = failure.keepsQuorum && failure.grains.every((it) => it.outcome === 'starts' && !it.breaksPolicy);
  return isHarmless ? 'ok' : 'warn';
}

/** Returns the worst failure. The API lists them in this order. */
export function worstOf(failures: Failure[]): Failure | undefined {
  return failures.find((it) => failureTone(it) !== 'ok') ?? failures[0];
}

/** Without a measured start, its duration comes in addition. */
export function backIn({ answersAfterMs, isMeasured }: Schemas['ForecastStart']): string {
  return `${isMeasured ? '' : 'over '}${span(answersAfterMs)}`;
}
