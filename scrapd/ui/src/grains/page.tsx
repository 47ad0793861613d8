// The page of a grain or a volume: its heading with the actions, and its tabs.
import { RestoreSnapshot } from '../actions/data';
import { Clone, FailOver, Move, Remove, Restart, Start, Stop } from '../actions/grain';
import { Hint } from '../actions/hint';
import { OperationDialog } from '../actions/progress';
import { Update } from '../actions/update';
import { Events } from '../activity/events';
import { api, body } from '../api/client';
import { isMember, may } from '../api/roles';
import type { Grain } from '../api/types';
import { ManifestEditor } from '../create/editor';
import { isLive } from '../live/connection';
import { volumes } from '../live/lists';
import { useRead, useResource } from '../live/resource';
import { ActionButton, openDialog } from '../parts/dialog';
import { Badge } from '../parts/icon';
import { Head, Loaded, Note, Tabs } from '../parts/layout';
import { LabelList, Name, Names, Sentence } from '../parts/text';
import { NameButton } from '../proxy/name-form';
import { SourceTab } from '../source/tab';
import { age, ago } from '../text/format';
import { manifestOf } from '../text/manifest';
import { troubleOf } from './card';
import { Addresses, OpenButton } from './links';
import { Log } from './log';
import { SnapshotsAndBackups } from './snapshots';
import { isOffline, isVolume, shownState } from './status';
import { MemberSummary, Summary } from './summary';
import { TerminalTab } from './terminal';
import { usedSpace } from './volumes';

const LISTED_ADDRESSES = 4;

function Actions({ grain }: { grain: Grain }) {
  const { metadata: { name }, spec, status } = grain;
  const before = status.updates?.before;
  if (status.state === 'trashed') return null;
  return (
    <>
      <OpenButton grain={grain} />
      <NameButton grain={grain} />
      {isOffline(grain) && (
        <ActionButton needs="failOver" dialog={<FailOver grain={grain} />}>Fail over…</ActionButton>
      )}
      {spec.running === false && !isVolume(grain) && (
        <ActionButton needs="start" kind="main" dialog={<Start name={name} />}>Start…</ActionButton>
      )}
      {spec.running !== false && (
        <>
          <ActionButton needs="restart" dialog={<Restart name={name} />}>Restart…</ActionButton>
          <ActionButton needs="stop" dialog={<Stop name={name} />}>Stop…</ActionButton>
        </>
      )}
      {spec.app && <ActionButton needs="pull" dialog={<Update name={name} />}>Update…</ActionButton>}
      {before && (
        <ActionButton needs="restore" dialog={<RestoreSnapshot grain={name} snapshot={before} isUndo />}>
          Undo update…
        </ActionButton>
      )}
      {!isOffline(grain) && <ActionButton needs="move" dialog={<Move grain={grain} />}>Move…</ActionButton>}
      <ActionButton needs="clone" dialog={<Clone grain={grain} />}>Clone…</ActionButton>
      <ActionButton needs="remove" dialog={<Remove grain={grain} />}>Remove…</ActionButton>
    </>
  );
}

function HeadFacts({ grain }: { grain: Grain }) {
  const { metadata, spec, status } = grain;
  const { node, started, state, movingTo } = status;
  const addresses = <Addresses grain={grain} limit={LISTED_ADDRESSES} />;
  if (isMember()) return addresses;
  return (
    <>
      {addresses}
      {node && (
        <span>
          On {may('readNodes') ? <Name kind="nodes" name={node} /> : node}
          {isLive.value && state === 'running' && started && ` for ${age(started)}`}
          {movingTo && `, moving to ${movingTo}`}
        </span>
      )}
      {[status.address, status.address6].map((it) => it && <span key={it}>{it}</span>)}
      <span>Policy {spec.protect}</span>
      {isVolume(grain)
        ? <span>Volume, {usedSpace(status, spec.resources?.disk)} used</span>
        : <span>{spec.app ? 'Application' : `Template ${spec.template ?? ''}`}</span>}
      {spec.pool && <span>Prefers pool {spec.pool}</span>}
      {spec.adopt && <span>Adopted from <bdi>{spec.adopt.dataset}</bdi> on {spec.adopt.node}</span>}
      {status.children && <span>Contains <Names names={status.children.map((it) => it.name)} /></span>}
      <LabelList labels={metadata.labels} />
    </>
  );
}

function Notes({ grain }: { grain: Grain }) {
  const { metadata, spec, status: { waiting, operation, updates } } = grain;
  const show = (id: string) => openDialog(<OperationDialog id={id} title={`Operation on ${metadata.name}`} />);
  const reason = troubleOf(grain);
  return (
    <>
      {reason && (
        <Note tone="warn">
          <b><Sentence text={reason} /></b>{waiting?.hint && <p><Hint text={waiting.hint} /></p>}
        </Note>
      )}
      {spec.app?.incoming && !isMember() && (
        <Note tone="warn">
          <b>Its services wait for their data.</b>
          <p>
            Unless <code>scrapctl {spec.app.incoming.dockerHost ? 'import' : 'apply'}</code> still runs, repeat it.
          </p>
        </Note>
      )}
      {updates?.undone && (
        <Note tone="warn">
          <b>An update was undone {ago(updates.undone.at)}.</b><p><Sentence text={updates.undone.why} /></p>
        </Note>
      )}
      {operation && may('readEvents') && (
        <Note tone="plan"
          button={<button type="button" class="btn small" onClick={() => show(operation)}>Show progress</button>}>
          <b>An operation is in progress.</b>
        </Note>
      )}
    </>
  );
}

function Content({ grain }: { grain: Grain }) {
  const [{ name, id }, [tone, word], hasProgram] = [grain.metadata, shownState(grain), !isVolume(grain)];
  const { app, proxy } = grain.spec;
  const volume = useResource(volumes).data?.find((it) => it.metadata.id === id);
  const source = hasProgram ? grain : volume;
  const summary = () => (isMember() ? <MemberSummary grain={grain} /> : <Summary grain={grain} />);
  const manifest = () => source && <ManifestEditor title="Manifest" text={manifestOf(source)} canEdit={may('apply')} />;
  return (
    <>
      <Head title={name} badge={<Badge tone={tone}>{word}</Badge>}
        facts={<HeadFacts grain={grain} />}>
        <Actions grain={grain} />
      </Head>
      <Notes grain={grain} />
      <Tabs base={`/ui/grains/${name}`} label="Details" tabs={[
        { id: '', title: 'Summary', content: summary },
        {
          id: 'logs', title: 'Logs', isShown: hasProgram && may('readLogs'),
          content: () => <Log kind="grains" name={name} />,
        },
        {
          id: 'terminal', title: 'Terminal', isShown: hasProgram && may('exec'),
          content: () => <TerminalTab grain={grain} />,
        },
        {
          id: 'snapshots', title: <>Snapshots<span class="wide"> and backups</span></>, isShown: may('readSnapshots'),
          content: () => <SnapshotsAndBackups grain={grain} />,
        },
        {
          id: 'compose', title: 'Compose', isShown: Boolean(app) && !proxy && may('editSource'),
          content: () => <SourceTab grain={grain} />,
        },
        { id: 'manifest', title: 'Manifest', isShown: !isMember(), content: manifest },
        {
          id: 'history', title: 'History', isShown: may('readEvents') && !isMember(),
          content: () => <Events grain={name} />,
        },
      ]} />
    </>
  );
}

export function GrainPage({ name }: { name: string }) {
  const grain = useRead((query) => body(api.GET('/v1/grains/{name}', { params: { path: { name }, query } })), [name]);
  return (
    <>
      {!grain.data && <Head title={name} />}
      <Loaded from={grain}>{(data) => <Content grain={data} />}</Loaded>
    </>
  );
}
