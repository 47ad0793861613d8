// The answers at the top of the page of a grain.
import { may } from '../api/roles';
import type { Failure, Grain, Schemas } from '../api/types';
import { backupProblem, lackingData, newestProof, onlyOnDiskOf } from '../backups/status';
import { isLive } from '../live/connection';
import type { Reading } from '../live/resource';
import { backIn, failureId, OUTCOMES } from '../overview/failures';
import type { Answer } from '../parts/layout';
import { Sentence } from '../parts/text';
import { ago, budgetMonth, capital, span, spanAtMost } from '../text/format';
import { budgetTone, isOffline, isVolume } from './status';

function failureAnswer(label: string, grain: Grain, failure: Failure | undefined): Answer {
  const effect = failure?.grains.find((it) => it.name === grain.metadata.name);
  if (!failure || !effect) {
    return { label, tone: 'dim', title: 'No forecast', detail: 'Only running grains on online nodes have one' };
  }
  const href = `/ui/?fail=${encodeURIComponent(failureId(failure))}`;
  if (!effect.start) {
    const title = capital(OUTCOMES[effect.outcome]);
    return { label, href, tone: 'warn', title, detail: effect.reason && <Sentence text={effect.reason} /> };
  }
  const { node, lossMs } = effect.start;
  const loss = lossMs === 0 && grain.status.sync
    ? 'no acknowledged write'
    : `up to ${spanAtMost(lossMs)} of writes, at the worst moment`;
  const detail = `Would start on ${node} and lose ${loss}`;
  return { label, href, tone: effect.breaksPolicy ? 'warn' : 'ok', title: `Back in ${backIn(effect.start)}`, detail };
}

function forecastAnswers(grain: Grain, { data, problem }: Reading<Schemas['ForecastView']>): Answer[] {
  const { node } = grain.status;
  const label = `If ${node ?? 'its node'} fails`;
  if (!isLive.value || problem) {
    return [{ label, tone: 'dim', title: 'Unknown', detail: 'The leader sends no forecast' }];
  }
  if (!data) return [{ label, title: '…', detail: 'Loading' }];
  const own = data.failures.filter((it) => it.nodes.includes(node ?? ''));
  const zone = own.find((it) => it.zone);
  return [
    failureAnswer(label, grain, own.find((it) => !it.zone)),
    ...(zone ? [failureAnswer(`If zone ${zone.zone ?? ''} fails`, grain, zone)] : []),
  ];
}

function syncAnswer(grain: Grain, sync: Schemas['SyncView']): Answer {
  const label = 'Synchronous copy';
  if (!isLive.value || isOffline(grain)) {
    return { label, tone: 'dim', title: 'Unknown', detail: 'There is no current report of its node' };
  }
  const because = (effect: string) => <Sentence text={sync.why ? `${effect}: ${sync.why}` : effect} />;
  switch (sync.state) {
    case 'starting':
      return { label, tone: 'plan', title: 'Starting', detail: 'Responses wait for the first copy' };
    case 'suspended':
      return { label, tone: 'warn', title: 'Suspended', detail: because('a failover can lose acknowledged writes') };
    case 'silent':
      return { label, tone: 'bad', title: 'Silent', detail: because('clients get no response after a write') };
    case 'active': {
      const { copy, waitingMs, roundsPerMinute, delayMs } = sync;
      if (waitingMs) return { label, tone: 'warn', title: 'Slow', detail: `A response has waited ${span(waitingMs)}` };
      const detail = roundsPerMinute ? `Adds about ${delayMs} ms to a write` : 'No response waited in the last minute';
      return { label, tone: 'ok', title: `Active on ${copy ?? 'another node'}`, detail };
    }
  }
}

function backupAnswer({ status }: Grain): Answer {
  const [label, statuses] = ['Backup', status.backups ?? []];
  const problem = statuses.map(backupProblem).find(Boolean);
  const proof = newestProof(statuses);
  if (problem) return { label, tone: 'warn', title: capital(problem.word), detail: <Sentence text={problem.why} /> };
  const node = onlyOnDiskOf(statuses);
  if (node) return { label, tone: 'warn', title: 'Not proven', detail: `It is on the same disk as node ${node}` };
  const lacking = lackingData(statuses);
  if (lacking) return { label, tone: 'warn', title: 'Partial', detail: `There is no backup of ${lacking}` };
  if (proof) {
    const detail = `The restore took ${span(proof.durationMs)}${proof.started ? '' : '; the copy was not started'}`;
    return { label, tone: 'ok', title: `Proven ${ago(proof.at)}`, detail };
  }
  if (statuses.some((it) => it.lastGood)) {
    return { label, tone: 'dim', title: 'Not proven', detail: 'Not all data has passed a restore test yet' };
  }
  return {
    label,
    tone: 'dim',
    title: 'None',
    detail: statuses.length > 0 ? 'The first one is due' : 'It has no backup target',
  };
}

function budgetAnswer(grain: Grain): Answer {
  const [label, { downtime }] = ['Downtime budget', grain.status];
  if (!isLive.value) return { label, tone: 'dim', title: 'Unknown', detail: 'An outage may be in progress' };
  if (!downtime) return { label, tone: 'dim', title: 'No record', detail: 'It begins when the grain first responds' };
  const used = span(downtime.usedMs);
  if (downtime.budgetMs == null) {
    return { label, tone: 'dim', title: 'None', detail: `Down for ${used} in ${budgetMonth()}` };
  }
  const tone = budgetTone(grain);
  const detail = `${used} of ${span(downtime.budgetMs)} used in ${budgetMonth()}`;
  return { label, tone, title: tone === 'bad' ? 'Exceeded' : 'Kept', detail };
}

export function grainAnswers(grain: Grain, forecast: Reading<Schemas['ForecastView']>): Answer[] {
  const { sync } = grain.status;
  const data = [...(sync ? [syncAnswer(grain, sync)] : []), backupAnswer(grain)];
  // The forecast and the downtime of a volume are those of its grains.
  if (isVolume(grain)) return data;
  return [...(may('readForecast') ? forecastAnswers(grain, forecast) : []), ...data, budgetAnswer(grain)];
}
