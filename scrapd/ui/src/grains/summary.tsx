// The first tab of a grain: its answers, the places of its data, its conditions, services, usage and downtime.
import type { ComponentChildren } from 'preact';
import { Action, finished } from '../actions/action';
import { Hint } from '../actions/hint';
import { api, body, named } from '../api/client';
import { may } from '../api/roles';
import type { Grain, Schemas } from '../api/types';
import { BackupState } from '../backups/status';
import { forecast, nodes, zoneOf } from '../live/lists';
import { useRead, useResource } from '../live/resource';
import { UsageCharts } from '../parts/charts';
import { ActionButton } from '../parts/dialog';
import { Icon, type IconName, SEVERITY_TONES, State, type Tone } from '../parts/icon';
import { Answers, Card, Check, Facts, Loaded } from '../parts/layout';
import { Table } from '../parts/table';
import { Sentence } from '../parts/text';
import { NameButton } from '../proxy/name-form';
import { ProxySteps } from '../proxy/steps';
import { scrapctl } from '../text/command';
import { age, bytesOf, size, span } from '../text/format';
import { grainAnswers } from './answers';
import { Safety } from './card';
import { Downtime } from './downtime';
import { LatestOutput } from './log';
import { Orphans } from './orphans';
import { Routes } from './routes';
import { isOffline, isVolume } from './status';
import { Tunnel } from './tunnel';
import { Devices, Mounts } from './volumes';

interface PlaceProps {
  icon: IconName;
  name: string;
  what: string;
  age: ComponentChildren;
  children?: ComponentChildren;
}

function Place({ icon, name, what, age, children }: PlaceProps) {
  return (
    <li><Icon name={icon} tone="dim" /><div><b>{name}</b><p>{what}</p></div><div>{children}</div><span>{age}</span></li>
  );
}

function CopyNote({ copy }: { copy: Schemas['CopyView'] }) {
  if (!copy.reachable) return <State tone="warn">Not reachable</State>;
  if (copy.trouble) return <State tone="warn"><Sentence text={copy.trouble} /></State>;
  if (copy.storesOnly) return <span class="dim">Only stores it: the node {copy.storesOnly}</span>;
  return bytesOf(copy.pending) > 0 ? <span class="dim">{size(copy.pending)} to send</span> : null;
}

function Places({ grain }: { grain: Grain }) {
  const { status } = grain;
  const allNodes = useResource(nodes).data;
  const inZone = (name: string) => {
    const zone = zoneOf(allNodes?.find((it) => it.metadata.name === name));
    return zone ? ` in zone ${zone}` : '';
  };
  const old = (text: string | false) => (text ? <><b>{text}</b> old</> : <span class="dim">unknown</span>);
  return (
    <Card title="Where the data is" aside={status.usage && `${size(status.usage.disk)} of files`}>
      <ul class="places">
        {status.node && (
          <Place icon="grain" name={status.node} age={<b>original</b>}
            what={`The ${isVolume(grain) ? 'volume' : 'grain'}${inZone(status.node)}`}>
            {isOffline(grain) && <State tone="bad">Not online</State>}
          </Place>
        )}
        {status.copies.map((it) => (
          <Place key={it.node} icon="node" name={it.node} what={`Copy${inZone(it.node)}`}
            age={old(it.lagMs != null && span(it.lagMs))}><CopyNote copy={it} /></Place>
        ))}
        {status.backups?.map((it) => (
          <Place key={it.target} icon="shield" name={it.target} what="Backup"
            age={it.lastGood ? old(age(it.lastGood)) : <span class="dim">none</span>}>
            <BackupState status={it} />
          </Place>
        ))}
      </ul>
    </Card>
  );
}

function Conditions({ grain }: { grain: Grain }) {
  const { status } = grain;
  const toneOf = (it: Schemas['Condition']) =>
    (it.severity ?? 'info') === 'info' && it.status ? 'ok' : SEVERITY_TONES[it.severity ?? 'info'];
  const titleOf = ({ type, status: holds }: Schemas['Condition']) =>
    holds == null ? `${type}: unknown` : holds ? type : `Not ${type.toLowerCase()}`;
  return (
    <Card title="Conditions">
      <ul class="checks">
        {status.conditions.filter((it) => it.type !== 'Healthy' || !isVolume(grain)).map((it) => (
          <Check key={it.type} tone={toneOf(it)} title={titleOf(it)}>
            <Sentence text={it.reason === 'FailsOver' ? `at this moment, ${it.message}` : it.message} />
            {it.hint && <>. <Hint text={it.hint} /></>}
          </Check>
        ))}
        {status.limitsError && <Check tone="dim" title="Without limits"><Sentence text={status.limitsError} /></Check>}
      </ul>
    </Card>
  );
}

const SERVICE_TONES: Record<Schemas['ServiceActivity'], Tone> = {
  active: 'ok', changing: 'plan', inactive: 'dim', failed: 'bad',
};

const SERVICE_VERBS = { start: 'Start', stop: 'Stop', restart: 'Restart' };

/** The share of their space from which temporary files cause a warning. */
const LAYERS_WARNING = 0.8;

function Services({ name, app }: { name: string; app?: Schemas['App'] | null }) {
  const read = useRead(() => body(api.GET('/v1/grains/{name}/services', named(name))), [name], { everyMs: 15_000 });
  const layers = read.data?.writable_layers;
  const button = (verb: keyof typeof SERVICE_VERBS, service: string) => (
    <ActionButton needs={`${verb}Service`} kind="small" about={service} dialog={(
      <Action title={`${SERVICE_VERBS[verb]} ${service} in ${name}`} button={`${SERVICE_VERBS[verb]} now`}
        command={scrapctl(verb, name, '--service', service)}
        run={() => finished(api.POST(`/v1/grains/{name}/services/${verb}`, {
          params: { path: { name }, query: { service } },
        }))} />
    )}>
      {SERVICE_VERBS[verb]}…
    </ActionButton>
  );
  return (
    <Card title="Services">
      <Loaded from={read}>
        {({ services }) => (
          <Table rows={services} id={(it) => it.name} pageRows={10} empty="No service is listed." columns={[
            {
              head: 'Name',
              class: 'text',
              cell: (it) => <><b><bdi>{it.name}</bdi></b> <span class="dim">{app?.services[it.name]?.image}</span></>,
            },
            {
              head: 'State',
              class: 'text',
              cell: (it) => <State tone={SERVICE_TONES[it.activity]}><bdi>{it.words}</bdi></State>,
            },
            {
              head: 'Restarts',
              class: 'wide text',
              cell: ({ restarts: it }) => it && <bdi>{it.count}, last: {it.reason}</bdi>,
            },
            may('restartService') && {
              head: 'Actions', class: 'buttons',
              cell: (it) => it.activity === 'inactive'
                ? button('start', it.name)
                : <>{button('restart', it.name)} {button('stop', it.name)}</>,
            },
          ]} />
        )}
      </Loaded>
      {layers && bytesOf(layers.used) >= LAYERS_WARNING * bytesOf(layers.limit) && (
        <p class="warn">
          The caches and temporary files of the services use {size(layers.used)} of at most {size(layers.limit)}. Remove
          files in /tmp and /var/cache, or raise the disk limit and restart the grain.
        </p>
      )}
    </Card>
  );
}

export function MemberSummary({ grain }: { grain: Grain }) {
  const { metadata: { name }, spec: { app }, status: { state } } = grain;
  return (
    <>
      <Card title="Your data"><div class="fields"><Safety grain={grain} /></div></Card>
      {app && ['running', 'unhealthy'].includes(state) && <Services name={name} app={app} />}
    </>
  );
}

export function Summary({ grain }: { grain: Grain }) {
  const { metadata: { name, annotations }, spec: { resources, template }, status } = grain;
  const notes = Object.entries(annotations ?? {});
  const hasServices = template !== 'process' && ['running', 'unhealthy'].includes(status.state);
  const isReachable = Boolean(status.node) && status.state !== 'lost';
  const { limits = resources ?? {}, reserved } = status.resources ?? {};
  return (
    <>
      <Answers answers={grainAnswers(grain, useResource(forecast))} />
      {status.routes?.[0] && <Routes from={{ data: status.routes }}><NameButton grain={grain} isNamed /></Routes>}
      <ProxySteps grain={grain} />
      <Tunnel grain={grain} />
      <Orphans rows={status.orphans ?? []} />
      <div class="two"><Places grain={grain} /><Conditions grain={grain} /></div>
      <Mounts grain={grain} /><Devices grain={grain} />
      {hasServices && may('readServices') && <Services name={name} app={grain.spec.app} />}
      {!isVolume(grain) && (
        <>
          {may('readUsage') && <UsageCharts kind="grains" name={name} now={status.usage} {...{ limits, reserved }} />}
          <div class="two">
            {may('readLogs') && isReachable && <LatestOutput name={name} />}<Downtime grain={grain} />
          </div>
        </>
      )}
      {notes.length > 0 && (
        <Card title="Annotations"><Facts facts={notes.map(([key, text]) => [key, <bdi>{text}</bdi>])} /></Card>
      )}
    </>
  );
}
