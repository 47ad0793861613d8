// Describes the state of backups.
import type { Backup, BackupStatus, Schemas } from '../api/types';
import { State } from '../parts/icon';
import { Sentence } from '../parts/text';
import { ago, capital, day, highest } from '../text/format';

export function backupProblem(status: BackupStatus): { word: string; why: string } | undefined {
  const { damage, failure, testFailure, overdue, warning, lastGood } = status;
  if (damage) return { word: 'backup damaged', why: damage.what };
  if (failure) return { word: 'backup failed', why: failure.error.what };
  if (testFailure) return { word: 'restore test failed', why: testFailure.error.what };
  if (overdue) {
    return { word: 'backup overdue', why: lastGood ? `the last good one is from ${lastGood}` : 'there is no good one' };
  }
  return warning ? { word: 'backup incomplete', why: warning } : undefined;
}

export function needsAttention(status: BackupStatus): boolean {
  return backupProblem(status) !== undefined;
}

function coversAllData({ lacks, untested }: BackupStatus): boolean {
  return !lacks?.length && !untested?.length;
}

/**
 * Returns the newest restore test, if all data of the grain has passed one. A test from a node's own disk does not
 * prove that the data survives this disk.
 */
export function newestProof(statuses: BackupStatus[]): Schemas['RestoreTest'] | undefined {
  const proofs = statuses.filter((it) => !it.onDiskOf && coversAllData(it)).flatMap((it) => it.lastTest ?? []);
  return highest(proofs, (it) => Date.parse(it.at));
}

/** Names the data of a grain that has no current backup, although the grain has one. */
export function lackingData(statuses: BackupStatus[]): string | undefined {
  const good = statuses.filter((it) => it.lastGood && !it.onDiskOf);
  return good.every((it) => it.lacks?.length) ? good[0]?.lacks?.join(', ') : undefined;
}

/** Returns a node whose own disk has backups of a grain, unless the grain has others. */
export function onlyOnDiskOf(statuses: BackupStatus[]): string | undefined {
  const good = statuses.filter((it) => it.lastGood);
  return good.every((it) => it.onDiskOf) ? good[0]?.onDiskOf ?? undefined : undefined;
}

/** Describes the backups of a grain on all targets in a few words. */
export function BackupSummary({ statuses = [] }: { statuses?: BackupStatus[] }) {
  const [problem, node] = [statuses.map(backupProblem).find(Boolean), onlyOnDiskOf(statuses)];
  const last = highest(statuses.flatMap((it) => (it.onDiskOf ? [] : it.lastGood ?? [])), Date.parse);
  if (problem) return <State tone="warn">{capital(problem.word)}{last && `, last good one ${ago(last)}`}</State>;
  if (node) return <State tone="warn">Backup only on {node}'s own disk</State>;
  if (!last) return <State tone="dim">No backup{statuses.length > 0 && ' yet'}</State>;
  const lacking = lackingData(statuses);
  if (lacking) return <State tone="warn">No backup of {lacking}</State>;
  return <State tone="ok">Backed up {ago(last)}{newestProof(statuses) && ', restore tested'}</State>;
}

export function BackupState({ status }: { status: BackupStatus }) {
  const problem = backupProblem(status);
  if (problem) return <State tone="warn">{capital(problem.word)}: <Sentence text={problem.why} /></State>;
  if (status.pending) return <State tone="plan">A job is requested</State>;
  if (status.removed) return <span class="dim">The grain was removed</span>;
  if (status.onDiskOf) return <State tone="warn">On the same disk as node {status.onDiskOf}</State>;
  if (status.lastGood && status.lacks?.length) return <State tone="warn">No backup of {status.lacks.join(', ')}</State>;
  if (status.lastTest && status.untested?.length) {
    return <State tone="dim">Not tested: {status.untested.join(', ')}</State>;
  }
  return status.lastTest
    ? <State tone="ok">Restore tested {ago(status.lastTest.at)}</State>
    : <State tone="dim">Not tested</State>;
}

/** Shows the days for which a backup exists. An empty day is no failure: its backup may have been pruned. */
export function Calendar({ backups, days }: { backups: Backup[]; days: number }) {
  const dateOf = (it: Backup) => new Date(it.time).toDateString();
  const [any, good] = [new Set(backups.map(dateOf)), new Set(backups.filter((it) => !it.warning).map(dateOf))];
  const dates = Array.from({ length: days }, (_, at) => {
    const date = new Date();
    date.setDate(date.getDate() - (days - 1 - at));
    return date;
  });
  const kindOf = (date: string) => (good.has(date) ? '' : any.has(date) ? 'flawed' : 'none');
  const covered = dates.filter((it) => good.has(it.toDateString())).length;
  return (
    <span class="days" role="img" aria-label={`Backups of ${covered} of the last ${days} days`}>
      {dates.map((it, at) => <i key={at} class={kindOf(it.toDateString())} title={day(it.getTime())} />)}
    </span>
  );
}
