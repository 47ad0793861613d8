// The actions for snapshots and backups.
import { useSignal } from '@preact/signals';
import { api, ApiError, body, named } from '../api/client';
import { pause } from '../api/streams';
import type { Backup, BackupSeries, BackupStatus } from '../api/types';
import { CheckField, isName, NameField } from '../parts/fields';
import { option, scrapctl } from '../text/command';
import { count, dayAndClock } from '../text/format';
import { Action, done, finished, type Report, started } from './action';

const POLL_MS = 1000;
const STOP_AND_START: [string, string] = ['A stop and a start', 'It is stopped while its data changes'];

function lossSince(time: string): [string, string] {
  return ['Newer writes', `Those since ${dayAndClock(time)} are kept only in a snapshot`];
}

export function TakeSnapshot({ grain }: { grain: string }) {
  const name = useSignal('');
  return (
    <Action title={`Take a snapshot of ${grain}`} button="Take it now" command={scrapctl('snapshot', grain, name.value)}
      run={() => started(api.POST('/v1/grains/{name}/snapshots', { ...named(grain), body: { name: name.value } }))}>
      <NameField value={name} />
    </Action>
  );
}

interface SnapshotProps {
  grain: string;
  snapshot: { guid: string; created: string };
}

/** Restores a snapshot. The one from before an update also brings back the images of that time. */
export function RestoreSnapshot({ grain, snapshot, isUndo }: SnapshotProps & { isUndo?: boolean }) {
  const call = (dryRun: boolean) =>
    api.POST('/v1/grains/{name}/restore', { ...named(grain), body: { snapshot: snapshot.guid, dryRun } });
  return (
    <Action title={isUndo ? `Undo the update of ${grain}` : `Restore ${grain} to ${dayAndClock(snapshot.created)}`}
      button={isUndo ? 'Undo now' : 'Restore now'} isDangerous
      command={isUndo ? scrapctl('update', grain, '--undo') : scrapctl('restore', grain, snapshot.guid)}
      effects={{ downtime: STOP_AND_START, loss: lossSince(snapshot.created) }}
      plan={() => body(call(true))} run={() => started(call(false))} />
  );
}

export function RemoveSnapshot({ grain, snapshot }: SnapshotProps) {
  const call = (dryRun: boolean) => api.DELETE('/v1/grains/{name}/snapshots/{id}', {
    params: { path: { name: grain, id: snapshot.guid }, query: { dryRun } },
  });
  return (
    <Action title={`Delete the snapshot of ${dayAndClock(snapshot.created)}`} button="Delete permanently" isDangerous
      command={scrapctl('rm', `${grain}@${snapshot.guid}`)} plan={() => body(call(true))}
      run={() => finished(call(false))} />
  );
}

/** Backs up grains, or tests their backups. Without a grain, all grains whose policies make backups. */
export function BackUp({ grain, test = false }: { grain?: string; test?: boolean }) {
  const keyOf = (it: BackupSeries) => `${it.id ?? it.status.grain} ${it.status.target}`;
  const failureOf = (it: BackupStatus) => (test ? it.testFailure : it.failure);
  const run = async (report: Report) => {
    const requested = await body(api.POST('/v1/backups', { body: { grains: grain ? [grain] : [], test } }));
    const attempts = new Map(requested.map((it) => [keyOf(it), failureOf(it.status)?.attempts ?? 0]));
    const hasFailed = (it: BackupSeries) => (failureOf(it.status)?.attempts ?? 0) > (attempts.get(keyOf(it)) ?? 0);
    let series = requested;
    while (series.some((it) => it.status.pending && !hasFailed(it))) {
      report(`${series.filter((it) => !it.status.pending).length} of ${count(series.length, 'job')} done`);
      await pause(POLL_MS);
      const all = await body(api.GET('/v1/backups', { params: { query: { grain } } }));
      series = all.filter((it) => attempts.has(keyOf(it)));
    }
    const error = series.map((it) => failureOf(it.status)?.error).find(Boolean);
    if (error) throw new ApiError({ status: 0, detail: error.what, hint: error.hint });
    const warning = series.map((it) => it.status.warning).find(Boolean);
    if (warning && !test) throw new ApiError({ status: 0, detail: `a backup may be incomplete: ${warning}` });
    return done(test ? `${count(series.length, 'restore test')} passed` : `${count(series.length, 'backup')} made`);
  };
  const what = grain ?? 'all grains';
  return (
    <Action title={test ? `Test the backups of ${what}` : `Back up ${what}`} button={test ? 'Test now' : 'Back up now'}
      command={scrapctl('backup', test ? 'test' : 'now', grain)} run={run}>
      <p>{test ? 'The newest backup is restored into a temporary copy.' : 'The backup is made from a snapshot.'}</p>
    </Action>
  );
}

export function RestoreBackup({ status, backup }: { status: BackupStatus; backup: Backup }) {
  const { grain } = status;
  const [asNew, newName] = [useSignal(false), useSignal(`${grain}-restored`)];
  const name = asNew.value ? newName.value : undefined;
  const call = (dryRun: boolean) =>
    api.POST('/v1/backups/{id}/restore', { params: { path: { id: backup.id } }, body: { name, dryRun } });
  const replaces = !asNew.value && !status.removed;
  return (
    <Action title={`Restore ${grain} to ${dayAndClock(backup.time)}`} button="Restore now" isDangerous={replaces}
      isReady={name === undefined || isName(name)}
      command={scrapctl(
        'backup', 'restore', grain, '--id', backup.id, status.removed && '--removed', option('--as', name),
      )}
      effects={replaces
        ? { downtime: STOP_AND_START, loss: lossSince(backup.time) }
        : { downtime: ['None', 'A grain is created'], loss: ['None', 'No data is replaced'] }}
      plan={() => body(call(true))} run={() => started(call(false))}>
      <CheckField label="Restore it as a new grain" value={asNew} />
      {asNew.value && <NameField label="Name of the new grain" value={newName} />}
    </Action>
  );
}

export function VerifyTarget({ name }: { name: string }) {
  const run = async () => {
    await api.POST('/v1/targets/{name}/verify', named(name));
    return done('The verification is requested. The list of targets shows its result.');
  };
  return (
    <Action title={`Verify ${name}`} button="Verify now" command={scrapctl('target', 'verify', name)} run={run}>
      <p>All data on the target is read, and compared with its checksums.</p>
    </Action>
  );
}

export function InitTarget({ name }: { name: string }) {
  const run = async () => {
    await api.POST('/v1/targets/{name}/init', named(name));
    return done('The repository is requested. The list of targets shows the result.');
  };
  return (
    <Action title={`Create the repository of ${name}`} button="Create now" command={scrapctl('target', 'init', name)}
      run={run}>
      <p>Mount the disk first. An existing repository stays as it is, and a new one gets backups at once.</p>
    </Action>
  );
}
