// The single backups of a grain, on all targets.
import { RestoreBackup } from '../actions/data';
import { may } from '../api/roles';
import type { Backup, BackupSeries, BackupStatus } from '../api/types';
import { ActionButton } from '../parts/dialog';
import { State } from '../parts/icon';
import { Table } from '../parts/table';
import { Sentence } from '../parts/text';
import { dayAndClock, size } from '../text/format';
import { filesUrl } from './source';

interface Row {
  backup: Backup;
  status: BackupStatus;
}

function Buttons({ backup, status }: Row) {
  const about = `backup of ${dayAndClock(backup.time)}`;
  const files = filesUrl({
    kind: 'backup', id: backup.id, grain: status.removed ? '' : status.grain, time: backup.time,
  });
  return (
    <>
      <a class="btn small" href={files}>Files<span class="sr"> {about}</span></a>
      <ActionButton needs="restoreBackup" kind="small" about={about}
        dialog={<RestoreBackup status={status} backup={backup} />}>Restore…</ActionButton>
    </>
  );
}

function Made({ backup, status }: Row) {
  return (
    <>
      <b>{dayAndClock(backup.time)}</b>
      <p class="dim">
        on {status.target}{backup.disk && `, disk ${backup.disk}`}
        {status.lastTest?.backup === backup.id && ', restore tested'}
      </p>
      {backup.warning && <State tone="warn"><Sentence text={backup.warning} /></State>}
    </>
  );
}

export function BackupList({ series }: { series: BackupSeries[] }) {
  const rows = series.flatMap(({ backups, status }) => backups.map((backup) => ({ backup, status })));
  rows.sort((a, b) => Date.parse(b.backup.sortsAs ?? b.backup.time) - Date.parse(a.backup.sortsAs ?? a.backup.time));
  const empty = series.length > 0 ? 'There is no backup yet.' : 'Its policy names no backup target.';
  return (
    <Table rows={rows} id={(it) => it.backup.id + it.status.target} pageRows={10} empty={empty} columns={[
      { head: 'Made', class: 'text', cell: (it) => <Made {...it} /> },
      { head: 'Size', class: 'wide num', cell: ({ backup }) => backup.size && size(backup.size) },
      { head: 'Added', class: 'wide num', cell: ({ backup }) => backup.added && size(backup.added) },
      may('restoreBackup') && { head: 'Actions', class: 'buttons', cell: (it) => <Buttons {...it} /> },
    ]} />
  );
}
