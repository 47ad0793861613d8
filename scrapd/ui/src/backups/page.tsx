// The backups of all grains, and their targets.
import { useLocation } from 'preact-iso';
import { BackUp } from '../actions/data';
import { may } from '../api/roles';
import type { BackupSeries } from '../api/types';
import { backups, cluster } from '../live/lists';
import { useResource } from '../live/resource';
import { ActionButton } from '../parts/dialog';
import { Card, Head, Loaded, Tabs } from '../parts/layout';
import { Table } from '../parts/table';
import { ago, count, dayAndClock } from '../text/format';
import { BackupList } from './list';
import { NewTarget } from './new-target';
import { BackupState, Calendar, needsAttention } from './status';
import { Targets } from './targets';

const CALENDAR_DAYS = 28;
const NAMED_GRAINS = 10;

function GrainLink({ series: { id, status, trashed } }: { series: BackupSeries }) {
  const href = status.removed || trashed ? `/ui/backups?removed=${id ?? ''}` : `/ui/grains/${status.grain}/snapshots`;
  return <><a class="name" href={href}>{status.grain}</a><p class="dim">on {status.target}</p></>;
}

function AllSeries({ all }: { all: BackupSeries[] }) {
  const without = useResource(cluster).data?.backups?.withoutBackup ?? [];
  const removedId = useLocation().query.removed;
  const removed = all.filter((it) => removedId && it.id === removedId);
  const rows = all.toSorted((a, b) => Number(needsAttention(b.status)) - Number(needsAttention(a.status)));
  const empty = <>No grain has a backup <a href="/ui/backups/targets">target</a>.</>;
  return (
    <>
      {removed[0] && (
        <Card title={`Backups of the removed grain ${removed[0].status.grain}`}><BackupList series={removed} /></Card>
      )}
      <Card title="Grains" aside="Those that need you come first">
        <Table rows={rows} id={(it) => `${it.id ?? it.status.grain} ${it.status.target}`} empty={empty} columns={[
          { head: 'Grain', cell: (it) => <GrainLink series={it} /> },
          {
            head: `Backups, ${CALENDAR_DAYS} days`,
            class: 'wide',
            cell: (it) => <Calendar backups={it.backups} days={CALENDAR_DAYS} />,
          },
          { head: 'Last good', cell: ({ status }) => (status.lastGood ? ago(status.lastGood) : 'none') },
          { head: 'Next', class: 'wide', cell: ({ status }) => status.next && dayAndClock(status.next) },
          { head: 'State', class: 'text', cell: (it) => <BackupState status={it.status} /> },
        ]} />
        {without.length > 0 && (
          <p class="remark">
            {count(without.length, 'grain has', 'grains have')} no backup: {without.slice(0, NAMED_GRAINS).join(', ')}
            {without.length > NAMED_GRAINS && ', …'}
          </p>
        )}
      </Card>
    </>
  );
}

export function BackupsPage() {
  const all = useResource(backups);
  return (
    <>
      <Head title="Backups">
        {all.data?.length === 0 && (
          <ActionButton needs="manageTargets" kind="main" dialog={<NewTarget />}>Set up backups…</ActionButton>
        )}
        {may('backUp') && all.data?.some((it) => it.status.next) && (
          <>
            <ActionButton needs="backUp" dialog={<BackUp test />}>Test all…</ActionButton>
            <ActionButton needs="backUp" kind="main" dialog={<BackUp />}>Back up all…</ActionButton>
          </>
        )}
      </Head>
      <Tabs base="/ui/backups" label="Backups" tabs={[
        { id: '', title: 'Calendar', content: () => <Loaded from={all}>{(data) => <AllSeries all={data} />}</Loaded> },
        { id: 'targets', title: 'Targets', content: () => <Targets /> },
      ]} />
    </>
  );
}
