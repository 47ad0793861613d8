// The table of grains in the list and on the page of a node.
import type { ComponentChildren } from 'preact';
import { withQuery } from '../api/client';
import { may } from '../api/roles';
import type { Backup, Grain, Stored } from '../api/types';
import { BackupSummary, Calendar } from '../backups/status';
import { backups } from '../live/lists';
import { useResource } from '../live/resource';
import { State } from '../parts/icon';
import { Table } from '../parts/table';
import { LabelList, Name } from '../parts/text';
import { budgetMonth, size, span } from '../text/format';
import { Budget, shownState } from './status';

const CALENDAR_DAYS = 14;

export function GrainState({ grain }: { grain: Stored }) {
  const [[tone, word], { node }] = [shownState(grain), grain.status];
  return <State tone={tone}>{word}{node && <span class="dim wide"> on {node}</span>}</State>;
}

export function GrainTable({ rows, empty, isFull }: { rows: Grain[]; empty: ComponentChildren; isFull?: boolean }) {
  const byGrain = new Map<unknown, Backup[]>();
  for (const it of useResource(backups).data ?? []) byGrain.set(it.id, [...(byGrain.get(it.id) ?? []), ...it.backups]);
  const calendar = (it: Grain) => <Calendar backups={byGrain.get(it.metadata.id) ?? []} days={CALENDAR_DAYS} />;
  const labels = (it: Grain) => <LabelList labels={it.metadata.labels} href={(q) => withQuery('/ui/grains', { q })} />;
  const lag = ({ status }: Grain) => (status.lagMs == null ? <span class="dim">–</span> : span(status.lagMs));
  const memory = ({ status }: Grain) => (status.usage ? size(status.usage.memory) : <span class="dim">–</span>);
  return (
    <Table rows={rows} id={(it) => it.metadata.name} empty={empty} columns={[
      { head: 'Name', cell: (it) => <Name kind="grains" name={it.metadata.name} /> },
      { head: 'State', cell: (it) => <GrainState grain={it} /> },
      !!isFull && { head: 'Labels', class: 'wide text', cell: labels },
      !!isFull && { head: 'Memory', class: 'wide num', cell: memory },
      { head: 'Copy age', class: 'wide num', cell: lag },
      !isFull && may('readBackups') && { head: `Backups, ${CALENDAR_DAYS} days`, class: 'wide', cell: calendar },
      { head: 'Backup', class: 'text', cell: (it) => <BackupSummary statuses={it.status.backups} /> },
      { head: `Down in ${budgetMonth()}`, class: 'wide', cell: (it) => <Budget grain={it} /> },
    ]} />
  );
}
