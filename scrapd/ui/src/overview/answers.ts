// The four answers of the overview.
import { may } from '../api/roles';
import type { Failure, Grain, Schemas, Stored } from '../api/types';
import { backupProblem, lackingData, needsAttention, newestProof, onlyOnDiskOf } from '../backups/status';
import { budgetShare, budgetTone, isVolume } from '../grains/status';
import { isLive } from '../live/connection';
import { nodes, volumes, zoneOf } from '../live/lists';
import type { Reading } from '../live/resource';
import type { Answer } from '../parts/layout';
import { capital, count, highest, span, spanAtMost } from '../text/format';
import { failureId, failureTone, OUTCOMES, stuckIn, worstOf } from './failures';

const [NODE, ZONE] = ['If a node fails', 'If a zone fails'];

function failureAnswer(label: string, failures: Failure[]): Answer {
  const worst = worstOf(failures);
  if (!worst) return { label, tone: 'dim', title: 'No forecast', detail: 'No node is online' };
  const [id, stuck] = [failureId(worst), stuckIn(worst)];
  const answer = { label, tone: failureTone(worst), href: `/ui/?fail=${encodeURIComponent(id)}` };
  if (stuck[0]) {
    const outcome = stuck.every((it) => it.outcome === stuck[0]?.outcome)
      ? OUTCOMES[stuck[0].outcome]
      : 'would not return';
    const names = stuck.length > 1 ? `${stuck[0].name} and ${stuck.length - 1} more` : stuck[0].name;
    return {
      ...answer,
      title: `${stuck.length} ${outcome}`,
      detail: `Without ${id}: ${worst.keepsQuorum ? names : 'no majority is left'}`,
    };
  }
  if (!worst.keepsQuorum) return { ...answer, title: 'No majority', detail: `Without ${id}, nothing could be changed` };
  const broken = worst.grains.find((it) => it.breaksPolicy);
  if (broken) {
    return { ...answer, title: 'Not certain', detail: `Without ${id}, the policy of ${broken.name} could be broken` };
  }
  const loser = highest(failures.flatMap((it) => it.grains), (it) => it.start?.lossMs ?? 0);
  if (!loser?.start) return { ...answer, title: 'None would stop', detail: 'No running grain would be interrupted' };
  return {
    ...answer,
    title: 'All would return',
    detail: `Worst loss: ${spanAtMost(loser.start.lossMs)} of writes, in ${loser.name}`,
  };
}

function zoneAnswer(failures: Failure[]): Answer {
  const ofZones = failures.filter((it) => it.zone);
  if (!nodes.reading.value.data?.some(zoneOf) && ofZones.length === 0) {
    return { label: ZONE, tone: 'dim', title: 'No zones', detail: 'Give the nodes the label zone' };
  }
  // The API lists a zone with one node only as this node.
  const shared = new Set(ofZones.flatMap((it) => it.nodes));
  const answer = failureAnswer(ZONE, failures.filter((it) => it.zone ?? !it.nodes.some((node) => shared.has(node))));
  return ofZones.length > 0 ? answer : { ...answer, detail: 'As for a node: no zone has several' };
}

function forecastAnswers({ data, problem }: Reading<Schemas['ForecastView']>): Answer[] {
  if (!isLive.value || problem) {
    const detail = 'The leader sends no forecast';
    return [NODE, ZONE].map((label) => ({ label, tone: 'dim', title: 'Unknown', detail }));
  }
  if (!data) return [NODE, ZONE].map((label) => ({ label, title: '…', detail: 'Loading' }));
  return [failureAnswer(NODE, data.failures.filter((it) => !it.zone)), zoneAnswer(data.failures)];
}

function backupAnswer(all: Stored[]): Answer {
  const [one, many] = all.some(isVolume) ? ['grain or volume', 'grains and volumes'] : ['grain', 'grains'];
  const answer = { label: 'Backups', href: may('readBackups') ? '/ui/backups' : undefined };
  const statusesOf = (it: Stored) => it.status.backups ?? [];
  const troubled = all.filter((it) => statusesOf(it).some(needsAttention));
  const without = all.filter((it) => !statusesOf(it).some((status) => status.lastGood)).length;
  const proven = all.filter((it) => newestProof(statusesOf(it)) && !statusesOf(it).some(needsAttention)).length;
  const title = `${proven} of ${all.length} proven`;
  const problem = troubled.flatMap(statusesOf).map(backupProblem).find(Boolean);
  if (troubled[0] && problem) {
    const detail = `Problems in ${troubled.length > 1 ? count(troubled.length, one, many) : troubled[0].metadata.name}`;
    return { ...answer, tone: 'warn', title: capital(problem.word), detail };
  }
  if (without === all.length) return { ...answer, tone: 'warn', title: 'None', detail: `No ${one} has a backup` };
  if (without > 0) {
    return { ...answer, tone: 'warn', title, detail: `${count(without, `${one} has`, `${many} have`)} no backup` };
  }
  const node = all.map((it) => onlyOnDiskOf(statusesOf(it))).find(Boolean);
  if (node) return { ...answer, tone: 'warn', title, detail: `Backups are on the same disk as node ${node}` };
  const lacking = all.map((it) => lackingData(statusesOf(it))).find(Boolean);
  if (lacking) return { ...answer, tone: 'warn', title, detail: `There is no backup of ${lacking}` };
  if (proven < all.length) return { ...answer, tone: 'dim', title, detail: 'The others have had no restore test yet' };
  return { ...answer, tone: 'ok', title, detail: 'Each has passed a restore test' };
}

function budgetAnswer(all: Grain[]): Answer {
  const label = 'Downtime budgets';
  if (!isLive.value) return { label, tone: 'dim', title: 'Unknown', detail: 'An outage may be in progress' };
  const budgeted = all.filter((it) => it.status.downtime?.budgetMs != null);
  const closest = highest(budgeted, budgetShare);
  if (!closest?.status.downtime) return { label, tone: 'dim', title: 'None', detail: 'No grain has a downtime budget' };
  const { metadata: { name }, status: { downtime: { usedMs, budgetMs } } } = closest;
  const kept = budgeted.filter((it) => budgetShare(it) <= 1).length;
  const detail =
    `${kept < budgeted.length ? 'Worst' : 'Closest'}: ${name}, ${span(usedMs)} of ${span(budgetMs ?? 0)} used`;
  return {
    label, tone: budgetTone(closest), title: `${kept} of ${budgeted.length} kept`, detail, href: `/ui/grains/${name}`,
  };
}

export function overviewAnswers(all: Grain[], forecast: Reading<Schemas['ForecastView']>): Answer[] {
  const stored = [...all, ...(volumes.reading.value.data ?? [])];
  return [...(may('readForecast') ? forecastAnswers(forecast) : []), backupAnswer(stored), budgetAnswer(all)];
}
