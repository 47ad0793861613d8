// What has happened: events, operations and the audit log.
import { OPERATION_TONES, OperationDialog } from '../actions/progress';
import { api, body } from '../api/client';
import { may } from '../api/roles';
import type { Operation, Schemas } from '../api/types';
import { useRead } from '../live/resource';
import { openDialog } from '../parts/dialog';
import { State } from '../parts/icon';
import { Card, Head, Tabs } from '../parts/layout';
import { LoadedTable } from '../parts/table';
import { Command, Sentence } from '../parts/text';
import { capital, dayAndClock } from '../text/format';
import { Events } from './events';

const LIMIT = 200;

function Operations() {
  const operations = useRead(
    (query) => body(api.GET('/v1/operations', { params: { query: { ...query, limit: LIMIT } } })), [],
  );
  const opener = ({ id, kind, target }: Operation) => {
    const title = `${capital(kind)} ${target.replace(/^\w+\//, '')}`;
    return (
      <button type="button" class="link" onClick={() => openDialog(<OperationDialog id={id} title={title} />)}>
        {title}
      </button>
    );
  };
  const result = ({ summary, needs, waiting, progress }: Operation) =>
    summary.message ?? needs?.what ?? waiting?.reason ?? progress?.text ?? '';
  return (
    <Card title="Operations" aside={<Command text="scrapctl op ls" />}>
      <LoadedTable from={operations} id={(it) => it.id} empty="There was no operation yet." columns={[
        { head: 'Requested', class: 'time', cell: (it) => dayAndClock(it.created) },
        { head: 'Operation', class: 'text', cell: opener },
        { head: 'State', cell: (it) => <State tone={OPERATION_TONES[it.state]}>{it.state}</State> },
        { head: 'Result', class: 'wide text', cell: (it) => <Sentence text={result(it)} /> },
      ]} />
    </Card>
  );
}

function Audit() {
  const audit = useRead(async (query) => {
    const { entries } = await body(api.GET('/v1/audit', { params: { query: { ...query, limit: LIMIT } } }));
    return entries.toReversed();
  }, [], { everyMs: 15_000 });
  const action = ({ what, times, refused, by }: Schemas['AuditEntry']) => (
    <>
      <Sentence text={what} />{!!times && times > 1 && ` (${times} times)`}
      <p class="dim">by <bdi>{by}</bdi></p>
      {refused && <State tone="warn">Refused: <bdi>{refused}</bdi></State>}
    </>
  );
  return (
    <Card title="Audit log" aside={<Command text="scrapctl audit" />}>
      <LoadedTable from={audit} id={(it) => `${it.index}.${it.place}`} empty="The log is empty." columns={[
        { head: 'Time', class: 'time', cell: (it) => dayAndClock(it.at) },
        { head: 'Action', class: 'text main', cell: action },
      ]} />
    </Card>
  );
}

export function ActivityPage() {
  return (
    <>
      <Head title="Activity" />
      <Tabs base="/ui/activity" label="Activity" tabs={[
        { id: '', title: 'Events', content: () => <Events /> },
        { id: 'operations', title: 'Operations', content: () => <Operations /> },
        { id: 'audit', title: 'Audit', isShown: may('readAudit'), content: () => <Audit /> },
      ]} />
    </>
  );
}
