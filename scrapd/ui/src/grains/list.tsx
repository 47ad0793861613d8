// The list of grains and volumes with its search, the orphans and the trash.
import { useLocation } from 'preact-iso';
import { Remove, Undelete } from '../actions/grain';
import { api, body, withQuery } from '../api/client';
import { may } from '../api/roles';
import type { Stored } from '../api/types';
import { grains, orphans, volumes } from '../live/lists';
import { useRead, useResource } from '../live/resource';
import { ActionButton } from '../parts/dialog';
import { Search } from '../parts/fields';
import { Card, Head, Loaded } from '../parts/layout';
import { Table } from '../parts/table';
import { count, dayAndClock } from '../text/format';
import { Orphans } from './orphans';
import { stateOf } from './status';
import { GrainTable } from './table';
import { NewVolume, VolumesCard } from './volumes';

/** Returns whether a grain has every word of a search. `KEY=VALUE` must be one of its labels exactly. */
function matches(it: Stored, search: string): boolean {
  const { metadata, status } = it;
  const labels = Object.entries(metadata.labels ?? {}).map(([key, value]) => `${key}=${value}`);
  const text = [metadata.name, stateOf(it)[1], status.node, status.address, ...labels].join('\n').toLowerCase();
  const has = (word: string) => (/.=./.test(word) ? labels.includes(word) : text.includes(word.toLowerCase()));
  return search.split(/\s+/).every(has);
}

function Trash() {
  const { data } = useRead((query) => {
    const init = { params: { query: { ...query, trashed: true } } };
    return Promise.all([body(api.GET('/v1/grains', init)), body(api.GET('/v1/volumes', init))]);
  }, [], { everyMs: 30_000 });
  const rows = data?.flat().filter((it) => it.status.state === 'trashed') ?? [];
  if (rows.length === 0) return null;
  const buttons = (it: Stored) => (
    <>
      <ActionButton needs="undelete" kind="small" about={it.metadata.name} dialog={<Undelete grain={it} />}>
        Restore…
      </ActionButton>
      <ActionButton needs="remove" kind="small" about={it.metadata.name} dialog={<Remove grain={it} />}>
        Delete…
      </ActionButton>
    </>
  );
  return (
    <Card title="Trash">
      <Table rows={rows} id={(it) => it.metadata.id ?? it.metadata.name} empty="" columns={[
        { head: 'Name', cell: (it) => <span class="name">{it.metadata.name}</span> },
        { head: 'Kind', class: 'wide', cell: (it) => it.kind },
        {
          head: 'Kept until',
          class: 'wide',
          cell: ({ status }) => status.trashedUntil && dayAndClock(status.trashedUntil),
        },
        may('remove') && { head: 'Actions', class: 'buttons', cell: buttons },
      ]} />
    </Card>
  );
}

export function GrainsPage() {
  const { query, route } = useLocation();
  const search = query.q ?? '';
  const all = useResource(grains);
  const found = all.data?.filter((it) => matches(it, search)) ?? [];
  const onInput = (q: string) => route(withQuery('/ui/grains', { q }), true);
  return (
    <>
      <Head title="Grains">
        <ActionButton needs="createVolume" dialog={<NewVolume />}>New volume…</ActionButton>
        {may('create') && <a class="btn main" href="/ui/new">New grain</a>}
      </Head>
      <section class="card">
        <header>
          <Search label="Name, label, node or state" value={search} onInput={onInput} />
          <div class="aside" role="status">{all.data && count(found.length, 'grain')}</div>
        </header>
        <Loaded from={all}>
          {() => <GrainTable rows={found} isFull empty={search ? 'No grain matches.' : 'There are no grains yet.'} />}
        </Loaded>
      </section>
      <VolumesCard rows={useResource(volumes).data?.filter((it) => matches(it, search)) ?? []} />
      <Orphans rows={useResource(orphans).data ?? []} />
      <Trash />
    </>
  );
}
