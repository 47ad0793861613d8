// The table of nodes.
import { Hint } from '../actions/hint';
import { AddNode } from '../actions/node';
import { api, body } from '../api/client';
import type { Node, Schemas } from '../api/types';
import { asKnown, isLive } from '../live/connection';
import { cluster, nodes, zoneOf } from '../live/lists';
import { useRead, useResource } from '../live/resource';
import { ActionButton } from '../parts/dialog';
import { State, type Tone } from '../parts/icon';
import { Card, Check, Head, Meter } from '../parts/layout';
import { LoadedTable } from '../parts/table';
import { Name, Sentence } from '../parts/text';
import { ago, bytesOf, count, size } from '../text/format';

/** The words are those of `scrapctl`. */
const NODE_STATES: Record<Schemas['NodeState'], [Tone, string]> = {
  online: ['ok', 'online'], suspect: ['warn', 'unresponsive'], fenced: ['bad', 'offline'],
  away: ['warn', 'shut-down'],
};
const UNKNOWN = <span class="dim">–</span>;

export function nodeState({ metadata: { name }, status }: Node): [Tone, string] {
  // Without a leader, no state changes. The node that serves the page still reports which nodes it cannot reach.
  const isUnreachable = !isLive.value && cluster.reading.value.data?.findings
    ?.some((it) => it.code === 'node-unreachable' && it.subjects.includes(`nodes/${name}`));
  return isUnreachable ? ['bad', 'unreachable'] : asKnown(NODE_STATES[status.state]);
}

function NodeState({ node }: { node: Node }) {
  const [{ spec, status }, [tone, word]] = [node, nodeState(node)];
  const limit = status.draining ? 'drained' : spec.cordoned && 'cordoned';
  const battery = status.battery && (status.battery.low ? 'battery low' : 'on battery');
  const words = [word, limit, battery].filter(Boolean).join(', ');
  return <State tone={tone === 'ok' && battery ? 'warn' : tone}>{words}</State>;
}

function Share({ used, total }: { used: number; total: number }) {
  return <Meter share={used / total}>{size(used)} <span class="dim">of {size(total)}</span></Meter>;
}

export function Pool({ pool }: { pool: Node['status']['pool'] }) {
  if (!pool?.state) return UNKNOWN;
  if (pool.state !== 'online' || pool.errors || pool.what) {
    const errors = pool.errors ? `, ${count(pool.errors, 'error')}` : '';
    return <State tone="warn">{pool.state}{errors}{pool.what && <>. <Sentence text={pool.what} /></>}</State>;
  }
  const scrub = pool.busy ? 'scrub or repair in progress' : pool.scrubbed && `scrubbed ${ago(pool.scrubbed)}`;
  return <>online{scrub && <span class="dim">, {scrub}</span>}</>;
}

export function NodesCard() {
  const all = useResource(nodes);
  const online = all.data?.filter((it) => it.status.state === 'online').length ?? 0;
  const cpu = ({ status: { usage, facts } }: Node) =>
    usage ? <Meter share={usage.cpu / facts.cpu}>{Math.round((usage.cpu / facts.cpu) * 100)} %</Meter> : UNKNOWN;
  const memory = ({ status }: Node) => (
    <Share used={bytesOf(status.reserved.memory)} total={bytesOf(status.facts.memory)} />
  );
  const storage = ({ status: { usage, facts } }: Node) =>
    usage ? <Share used={bytesOf(usage.disk)} total={bytesOf(facts.disk)} /> : UNKNOWN;
  const role = ({ status }: Node) => (status.role === 'data' ? status.raft : `${status.role}, ${status.raft}`);
  return (
    <Card title="Nodes" aside={all.data && isLive.value && `${online} of ${all.data.length} online`}>
      <LoadedTable from={all} id={(it) => it.metadata.name} empty="" columns={[
        { head: 'Name', cell: (it) => <Name kind="nodes" name={it.metadata.name} /> },
        { head: 'State', class: 'text', cell: (it) => <NodeState node={it} /> },
        { head: 'Zone', class: 'wide text', cell: (it) => <bdi>{zoneOf(it)}</bdi> },
        { head: 'Role', class: 'wide', cell: role },
        { head: 'CPU', class: 'wide', cell: cpu },
        { head: 'Memory reserved', class: 'wide', cell: memory },
        { head: 'Storage', cell: storage },
        { head: 'Pool', class: 'wide text', cell: (it) => <Pool pool={it.status.pool} /> },
      ]} />
    </Card>
  );
}

function Quorum() {
  const { data } = useRead((query) => body(api.GET('/v1/cluster/quorum', { params: { query } })), [], {
    needs: 'readQuorum',
  });
  if (!data) return null;
  const { answering, voters, needed, nextLoss, hint, upgrades } = data;
  const tone = answering == null || answering < needed ? 'bad' : answering > needed ? 'ok' : 'warn';
  const title = answering == null
    ? 'No leader is known'
    : `${answering} of ${count(voters, 'voter')} answer; changes need ${needed}`;
  return (
    <Card title="Majority">
      <ul class="checks">
        <Check tone={tone} title={title}><Sentence text={nextLoss} />{hint && <>. <Hint text={hint} /></>}</Check>
        {upgrades?.map((it) => (
          <Check key={it.version} tone="dim" title={`Upgrade ${it.nodes.join(', ')} to ${it.version}`}>
            These functions wait for it: {it.functions.join(', ')}
          </Check>
        ))}
      </ul>
    </Card>
  );
}

export function NodesPage() {
  return (
    <>
      <Head title="Nodes">
        <ActionButton needs="manageNodes" kind="main" dialog={<AddNode />}>Add a node…</ActionButton>
      </Head>
      <NodesCard />
      <Quorum />
    </>
  );
}
