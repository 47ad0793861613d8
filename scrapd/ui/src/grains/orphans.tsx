// Orphans: data that a node had written, but not copied, when its grain failed over.
import { CopyOrphan, DiscardOrphan, ForkOrphan, PromoteOrphan } from '../actions/orphan';
import { api, body, slowApi } from '../api/client';
import { may } from '../api/roles';
import type { Orphan } from '../api/types';
import { filesUrl } from '../backups/source';
import { useRead } from '../live/resource';
import { ActionButton } from '../parts/dialog';
import { Card, Head, Loaded } from '../parts/layout';
import { Table } from '../parts/table';
import { Name } from '../parts/text';
import { dayAndClock, size } from '../text/format';

export function Orphans({ rows }: { rows: Orphan[] }) {
  if (rows.length === 0) return null;
  const link = (it: Orphan) => (
    <a class="btn small" href={`/ui/orphans/${it.id}`}>Inspect<span class="sr"> {it.id}</span></a>
  );
  return (
    <Card title="Orphans" aside="Diverged data that was kept instead of overwritten">
      <Table rows={rows} id={(it) => it.id} empty="" columns={[
        { head: 'Grain', cell: (it) => <span class="name">{it.grainName ?? 'removed'}</span> },
        { head: 'On', class: 'text', cell: (it) => it.node },
        { head: 'Kept since', class: 'wide', cell: (it) => dayAndClock(it.kept) },
        { head: 'Newer data', class: 'num', cell: (it) => (it.missing ? 'missing' : size(it.newer)) },
        may('readOrphans') && { head: 'Actions', class: 'buttons', cell: link },
      ]} />
    </Card>
  );
}

function Differences({ orphan: { id, grainName } }: { orphan: Orphan }) {
  const diff = useRead(() => body(slowApi.GET('/v1/orphans/{id}/diff', { params: { path: { id } } })), [id], {
    once: true,
  });
  const files = <a href={filesUrl({ kind: 'orphan', id, grain: grainName ?? '' })}>All its files</a>;
  return (
    <Card title="Changes since the last common snapshot" aside={files}>
      <Loaded from={diff}>
        {({ changes, more }) => (
          <>
            <Table rows={changes} id={(it) => it.kind + it.path} empty="No file has changed." columns={[
              { head: 'Change', cell: (it) => it.kind },
              {
                head: 'Path',
                class: 'text',
                cell: (it) => <code>{it.from && <><bdi>{it.from}</bdi> → </>}<bdi>{it.path}</bdi></code>,
              },
            ]} />
            {more && <p class="remark">There are more changes than this list contains.</p>}
          </>
        )}
      </Loaded>
    </Card>
  );
}

function Content({ orphan }: { orphan: Orphan }) {
  const { grainName, node, kept, newer, missing, writtenUntil } = orphan;
  const facts = (
    <>
      {grainName && <span>Of <Name kind="grains" name={grainName} /></span>}
      <span>On <Name kind="nodes" name={node} /> since {dayAndClock(kept)}</span>
      <span>{missing ? 'Its node does not have the data any more' : `About ${size(newer)} of newer data`}</span>
      {writtenUntil && <span>Written until {dayAndClock(writtenUntil)}</span>}
    </>
  );
  return (
    <>
      <Head title="Orphan" facts={facts}>
        <ActionButton needs="manageOrphans" dialog={<DiscardOrphan orphan={orphan} />}>Delete…</ActionButton>
        {!missing && grainName && (
          <>
            <ActionButton needs="manageOrphans" dialog={<PromoteOrphan orphan={orphan} />}>Promote…</ActionButton>
            <ActionButton needs="manageOrphans" dialog={<ForkOrphan orphan={orphan} />}>Fork…</ActionButton>
            <ActionButton needs="manageOrphans" kind="main" dialog={<CopyOrphan orphan={orphan} />}>
              Copy missing files…
            </ActionButton>
          </>
        )}
      </Head>
      {may('manageOrphans') && !missing && <Differences orphan={orphan} />}
    </>
  );
}

export function OrphanPage({ id }: { id: string }) {
  const orphan = useRead((query) => body(api.GET('/v1/orphans/{id}', { params: { path: { id }, query } })), [id]);
  return (
    <>{!orphan.data && <Head title="Orphan" />}<Loaded from={orphan}>{(data) => <Content orphan={data} />}</Loaded></>
  );
}
