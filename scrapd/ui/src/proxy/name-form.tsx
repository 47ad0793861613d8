// The form that gives an existing grain a host name, or changes or removes one.
import { useSignal } from '@preact/signals';
import { useLayoutEffect } from 'preact/hooks';
import { api, ApiError, body, named } from '../api/client';
import { may } from '../api/roles';
import type { Grain, GrainManifest, Source } from '../api/types';
import { type Review, reviewPrepared } from '../create/apply';
import { HOST, PUBLIC_LABEL } from '../create/host';
import { isWebPort } from '../grains/links';
import { isVolume } from '../grains/status';
import { grains } from '../live/lists';
import { useResource } from '../live/resource';
import { useAttempt } from '../parts/attempt';
import { ActionButton, closeDialog, DialogTitle } from '../parts/dialog';
import { CheckField, onSubmit, SelectField, TextField } from '../parts/fields';
import { Check, Loaded } from '../parts/layout';
import { ProblemNote } from '../parts/text';
import { FOLLOWS_GIT, followsGit, readSource, reviewEdit, sendEdit } from '../source/review';
import { applyCommand } from '../text/command';
import { manifestOf } from '../text/manifest';
import { ProxyForm } from './form';
import { HOST_FILE, hostFile, type HostName, namesOf, portsOf, withNames } from './names';

async function reviewInSource(
  grain: Grain, source: Source, wanted: HostName[], review: Partial<Review>, network?: string,
): Promise<void> {
  const editWith = (text: string | null) =>
    ({ files: text !== null || source.files.some((it) => it.path === HOST_FILE) ? { [HOST_FILE]: text } : undefined });
  const namesWith = async (text: string | null) => {
    const { manifests } = await sendEdit(grain.metadata.name, source, editWith(text), true);
    return (manifests as GrainManifest[]).flatMap((it) => namesOf(it.spec));
  };
  const text = hostFile(await namesWith(null), wanted, network);
  const facts = (it: HostName) => [it.host, it.port, it.public ?? false].join();
  const fixed = (await namesWith(text)).find((it) => !wanted.map(facts).includes(facts(it)));
  if (fixed) {
    const detail = `the compose files set \`${fixed.host ?? ''}\` in a way that this form cannot override`;
    throw new ApiError({ status: 0, detail, hint: 'change it in the tab Compose' });
  }
  await reviewEdit(grain, source, editWith(text), review);
}

/** Opens the review for the replacement of the name `old` with `next`. Each of them can be absent. */
async function reviewName(name: string, proxy?: Grain, old?: HostName, next?: HostName): Promise<void> {
  // The grain can have changed while the form was open.
  const grain = await body(api.GET('/v1/grains/{name}', named(name)));
  const source = grain.spec.app && (await readSource(name));
  const others = namesOf(grain.spec).filter((it) => it.host !== old?.host || it.scheme !== old?.scheme);
  const wanted = next ? [...others, next] : others;
  const network = next && !grain.spec.network ? proxy?.spec.network?.name : undefined;
  const changes = (
    <>
      {old && old.host !== next?.host && <Check tone="plan" title={<>Remove the name <bdi>{old.host}</bdi></>} />}
      {next && (
        <Check tone="plan" title={<><bdi>{next.host}</bdi> leads to port {next.port} of {next.service ?? name}</>}>
          {next.public ? 'Everybody on the internet can reach it.' : 'Only the local network can reach it.'}
        </Check>
      )}
      {network && <Check tone="plan" title={`Join the network ${network}`}>It gets an IP address there.</Check>}
    </>
  );
  if (source?.current) return reviewInSource(grain, source, wanted, { changes }, network);
  const { apiVersion, kind, metadata: { labels, annotations } } = grain;
  const spec = withNames(grain.spec, wanted, network);
  const manifest = { apiVersion, kind, metadata: { name, labels, annotations }, spec };
  const notices = followsGit(grain) ? [FOLLOWS_GIT] : [];
  await reviewPrepared({ manifests: [manifest], notices }, { command: applyCommand(manifestOf(manifest)), changes });
}

function Fields({ grain, proxy, old }: { grain: Grain; proxy?: Grain; old?: HostName }) {
  const [{ name }, { app, ingress }] = [grain.metadata, grain.spec];
  const { domains: [domain] = [], acme, certificates = [] } = proxy?.spec.proxy ?? {};
  const services = Object.keys(app?.services ?? {});
  const likelyPort = (ports: number[]) => ports.find(isWebPort);
  const first = old?.service ?? services.find((it) => likelyPort(portsOf(app, it))) ?? services[0] ?? '';
  const portsIn = (service: string) =>
    (app ? portsOf(app, service) : ingress?.flatMap((it) => (it.protocol === 'udp' ? [] : it.port ?? [])) ?? []);
  const suggestion = domain && namesOf(grain.spec).length === 0 ? `${name}.${domain}` : '';
  const [host, service] = [useSignal(old?.host ?? suggestion), useSignal(first)];
  const [port, isPublic] = [useSignal(''), useSignal(old?.public ?? false)];
  const { run, isBusy, problem } = useAttempt();
  // An ordinary effect runs a frame later, and could replace a port that was typed meanwhile.
  useLayoutEffect(() => service.subscribe((chosen) => {
    const kept = chosen === first ? old?.port : undefined;
    port.value = `${kept ?? likelyPort(portsIn(chosen)) ?? ''}`;
  }), []);
  const review = (next?: HostName) => run(reviewName(name, proxy, old, next));
  const submit = () => review({
    ...(old ?? { tls: acme || certificates.length > 0 ? undefined : false }),
    host: host.value.trim().toLowerCase(), service: service.value || undefined, port: Number(port.value),
    public: isPublic.value || undefined,
  });
  return (
    <form onSubmit={onSubmit(submit)}>
      <fieldset class="fields" disabled={isBusy}>
        <TextField label="Host name" value={host} required pattern={` *${HOST} *`}
          help={`Such as ${name}.${domain ?? 'example.org'}. Some applications also need it in a variable`} />
        <div class="row">
          {services.length > 1 && <SelectField label="Service" value={service} choices={services} />}
          <TextField label="Port" value={port} required pattern=" *[1-9][0-9]{0,4} *"
            help={app ? 'The port inside of the container. It need not be published' : 'The port of its web server'} />
        </div>
        <CheckField label={PUBLIC_LABEL} value={isPublic} />
      </fieldset>
      {problem && <ProblemNote problem={problem} />}
      <footer>
        <button type="button" class="btn" onClick={closeDialog}>Cancel</button>
        {old && (
          <button type="button" class="btn" disabled={isBusy} onClick={() => void review()}>
            Remove the name…
          </button>
        )}
        <button class="btn main" disabled={isBusy}>Review…</button>
      </footer>
    </form>
  );
}

function NoProxy() {
  return (
    <>
      <div class="fields">
        <p>
          Names need the proxy, which serves all applications with HTTPS.
          {may('manageProxy') ? ' Set it up once, and then come back here.' : ' Ask an administrator to set it up.'}
        </p>
      </div>
      <footer>
        <button type="button" class="btn" onClick={closeDialog}>Cancel</button>
        <ActionButton needs="manageProxy" kind="main" dialog={<ProxyForm />}>Set up the proxy…</ActionButton>
      </footer>
    </>
  );
}

function NameForm({ grain }: { grain: Grain }) {
  const [names, choice] = [namesOf(grain.spec), useSignal('0')];
  const choices = names.map((it, at): [string, string] => [`${at}`, it.host ?? '']);
  const show = (all: Grain[]) => {
    const proxy = all.find((it) => it.spec.proxy);
    // A grain with a name can have a proxy outside of the cluster.
    if (!proxy && names.length === 0) return <NoProxy />;
    return (
      <>
        {names.length > 0 && (
          <div class="fields lead">
            <SelectField label="Name to change" value={choice} choices={[...choices, ['new', 'Add another name']]} />
          </div>
        )}
        <Fields key={choice.value} grain={grain} proxy={proxy} old={names[Number(choice.value)]} />
      </>
    );
  };
  const { name } = grain.metadata;
  return (
    <>
      <DialogTitle>{names.length > 0 ? `Change the host name of ${name}` : `Give ${name} a host name`}</DialogTitle>
      <Loaded from={useResource(grains)}>{show}</Loaded>
    </>
  );
}

/** The button for the form. `isNamed` selects the grains that get it: those with a name, or those without one. */
export function NameButton({ grain, isNamed = false }: { grain: Grain; isNamed?: boolean }) {
  const { proxy, template } = grain.spec;
  // A process has no address of its own, and the form of the proxy has the name of the dashboard.
  if (proxy || template === 'process' || isVolume(grain) || namesOf(grain.spec).length > 0 !== isNamed) return null;
  return (
    <ActionButton needs="apply" about={grain.metadata.name} dialog={<NameForm grain={grain} />}>
      {isNamed ? 'Change the name…' : 'Give it a name…'}
    </ActionButton>
  );
}
