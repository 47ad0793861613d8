// The page of a node.
import { ConfirmOff, Drain, RemoveNode, SwitchNode } from '../actions/node';
import { may } from '../api/roles';
import type { Node, Schemas } from '../api/types';
import { ManifestEditor } from '../create/editor';
import { Log } from '../grains/log';
import { GrainTable } from '../grains/table';
import { VolumesCard } from '../grains/volumes';
import { grains, nodes, volumes } from '../live/lists';
import { useResource } from '../live/resource';
import { UsageCharts } from '../parts/charts';
import { ActionButton } from '../parts/dialog';
import { Badge, State } from '../parts/icon';
import { Card, Facts, Head, Loaded, Note, Tabs } from '../parts/layout';
import { Table } from '../parts/table';
import { LabelList, Names, Sentence } from '../parts/text';
import { ago, count, size, span } from '../text/format';
import { manifestOf } from '../text/manifest';
import { ChecksCard } from './checks';
import { DisksCard } from './disks';
import { nodeState, Pool } from './list';

function Actions({ node: { metadata: { name }, spec, status } }: { node: Node }) {
  const switchButton = (verb: 'cordon' | 'uncordon' | 'undrain', text: string) => (
    <ActionButton needs="manageNodes" dialog={<SwitchNode name={name} verb={verb} />}>{text}</ActionButton>
  );
  const isOnline = status.state === 'online';
  return (
    <>
      {status.grains.length === 0 && !status.volumes && (
        <ActionButton needs="manageNodes" dialog={<RemoveNode name={name} />}>Remove…</ActionButton>
      )}
      {spec.cordoned ? switchButton('uncordon', 'Uncordon…') : switchButton('cordon', 'Cordon…')}
      {status.draining && switchButton('undrain', 'Undrain…')}
      {isOnline && !status.draining && (
        <ActionButton needs="manageNodes" kind="main" dialog={<Drain name={name} />}>Drain…</ActionButton>
      )}
      {!isOnline && !status.off && (
        <ActionButton needs="manageNodes" kind="main" dialog={<ConfirmOff name={name} />}>
          Confirm that it is off…
        </ActionButton>
      )}
    </>
  );
}

const FENCED = 'it does not respond, so its grains may start elsewhere. Check its power and its cable';

function Devices({ rows }: { rows: Schemas['NodeDeviceView'][] }) {
  const users = ({ refused, grains: names }: Schemas['NodeDeviceView']) => {
    if (refused) return <State tone="dim">Refused: {refused}</State>;
    return names.length > 0 ? <Names names={names} /> : <span class="dim">free</span>;
  };
  return (
    <Card title="Devices">
      <Table rows={rows} id={(it) => it.source + it.files.join()} empty="" columns={[
        { head: 'Device', class: 'text', cell: (it) => <bdi><b>{it.source}</b> {it.description}</bdi> },
        { head: 'Path', class: 'wide text', cell: (it) => <bdi>{it.files[0]}</bdi> },
        { head: 'Used by', class: 'text', cell: users },
      ]} />
    </Card>
  );
}

function VolumePools({ rows }: { rows: Schemas['VolumePoolView'][] }) {
  return (
    <Card title="Pools for volumes">
      <Table rows={rows} id={(it) => it.name} empty="" columns={[
        { head: 'Pool', class: 'text', cell: (it) => <><b>{it.name}</b> <bdi class="dim">{it.dataset}</bdi></> },
        { head: 'State', class: 'text', cell: (it) => <Pool pool={it.storage} /> },
        { head: 'Free', class: 'num', cell: (it) => it.storage.free && size(it.storage.free) },
        { head: 'Stores', class: 'wide text', cell: (it) => <Names names={it.volumes} /> },
      ]} />
    </Card>
  );
}

function Summary({ node }: { node: Node }) {
  const { metadata: { name }, status } = node;
  const { facts, reserved, pool, battery, cannotWriteVolumes } = status;
  const copies = count(status.copies.length, 'other grain or volume', 'other grains and volumes');
  const own = useResource(grains).data?.filter((it) => it.status.node === name) ?? [];
  return (
    <>
      {status.state === 'online' && may('readUsage') && (
        <UsageCharts kind="nodes" name={name} now={status.usage} limits={facts} />
      )}
      <Card title="Grains" aside={`It keeps copies of ${copies}`}>
        <GrainTable rows={own} empty="The node owns no grain." />
      </Card>
      <VolumesCard rows={useResource(volumes).data?.filter((it) => it.status.node === name) ?? []} />
      {status.pools && <VolumePools rows={status.pools} />}
      {status.disks && <DisksCard rows={status.disks} />}
      {status.devices && <Devices rows={status.devices} />}
      <Card title="Machine">
        <Facts facts={[
          ['Pool', <Pool pool={pool} />],
          ['Free storage', pool?.free && size(pool.free)],
          ['Unlocked by', status.encryption?.sources?.join(', ')],
          ['Not encrypted', status.encryption?.plain?.map((it) => it.name).join(', ')],
          ['Reserved',
            `${reserved.cpu} of ${count(facts.cpu, 'core')}, ${size(reserved.memory)} of ${size(facts.memory)}`],
          ['Battery', battery && `In use since ${ago(battery.since)}${battery.low ? ', low' : ''}`],
          ['System', `${facts.os} on ${facts.arch}`],
          ['Runtimes', facts.runtimes?.join(', ')],
          ['Directories for grains', status.directories?.join(', ')],
          ['Containers cannot write to volumes', cannotWriteVolumes && <Sentence text={cannotWriteVolumes} />],
          ['Version', facts.version],
          ['API', status.addresses.api],
          ['Between nodes', status.addresses.peer],
        ]} />
      </Card>
      {may('checkNodes') && <ChecksCard name={name} />}
    </>
  );
}

function Content({ node }: { node: Node }) {
  const { metadata: { name, labels }, spec, status } = node;
  const [tone, word] = nodeState(node);
  const facts = (
    <>
      <span>Role {status.role}, {status.raft}</span>
      {status.state !== 'online' && status.silentMs != null && <span>Last response {span(status.silentMs)} ago</span>}
      {status.off && <span>Confirmed off</span>}
      {status.draining && <span>Drained</span>}
      {spec.cordoned && <span>Cordoned</span>}
      <LabelList labels={labels} />
    </>
  );
  const manifest = () => <ManifestEditor title="Manifest" text={manifestOf(node)} canEdit={may('manageNodes')} />;
  return (
    <>
      <Head title={name} badge={<Badge tone={tone}>{word}</Badge>} facts={facts}>
        <Actions node={node} />
      </Head>
      {[status.state === 'fenced' && FENCED, status.runtime, ...(status.network ?? [])].map((text) => text && (
        <Note key={text} tone="warn"><b><Sentence text={text} /></b></Note>
      ))}
      <Tabs base={`/ui/nodes/${name}`} label="Node" tabs={[
        { id: '', title: 'Summary', content: () => <Summary node={node} /> },
        { id: 'logs', title: 'Log', isShown: may('readNodeLogs'), content: () => <Log kind="nodes" name={name} /> },
        { id: 'manifest', title: 'Manifest', content: manifest },
      ]} />
    </>
  );
}

export function NodePage({ name }: { name: string }) {
  const show = (all: Node[]) => {
    const node = all.find((it) => it.metadata.name === name);
    return node ? <Content node={node} /> : <Head title={name} facts="The cluster has no node with this name." />;
  };
  return <Loaded from={useResource(nodes)}>{show}</Loaded>;
}
