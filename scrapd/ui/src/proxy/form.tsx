// The form that creates or changes the proxy.
import { useSignal } from '@preact/signals';
import { useMemo } from 'preact/hooks';
import { Action, outcomeOf, type Report } from '../actions/action';
import { pinImages } from '../actions/images';
import { api, ApiError, body, named, newSecretName, putSecret } from '../api/client';
import type { Grain, Schemas } from '../api/types';
import { HOST } from '../create/host';
import { grains, networks } from '../live/lists';
import { useResource } from '../live/resource';
import { SelectField, TextField } from '../parts/fields';
import { inSequence, pairsIn, scrapctl } from '../text/command';
import { type Choices, dashboardRule, newPolicy, newSpec, optionsOf, PROXY, withChoices } from './manifests';

const NEW_NETWORK = 'grains';
const apiVersion = 'scrap/v1';

/** Returns the objects that a new proxy needs and the cluster lacks. */
async function prerequisites(range?: string): Promise<Schemas['AnyManifest'][]> {
  const policies = await body(api.GET('/v1/policies'));
  const missing: Schemas['AnyManifest'][] = [];
  if (range) missing.push({ apiVersion, kind: 'Network', metadata: { name: NEW_NETWORK }, spec: { v4: range } });
  if (!policies.some((it) => it.metadata.name === PROXY)) {
    missing.push({ apiVersion, kind: 'Policy', metadata: { name: PROXY }, spec: newPolicy() });
  }
  return missing;
}

export function ProxyForm({ present }: { present?: Grain }) {
  const { proxy, tunnel } = present?.spec ?? {};
  const { acme } = proxy ?? {};
  const [domains, email] = [useSignal(proxy?.domains?.join(' ') ?? ''), useSignal(acme?.email ?? '')];
  const [provider, variableText] = [useSignal(acme?.dns?.provider ?? ''), useSignal('')];
  const [endpoint, chosenNetwork, range] = [useSignal(tunnel?.endpoint ?? ''), useSignal(''), useSignal('')];
  const dashboard = useSignal(dashboardRule(present?.spec ?? {})?.host ?? '');
  const [server, rootText] = [useSignal(acme?.server ?? ''), useSignal('')];
  const networkNames = useResource(networks).data?.map((it) => it.metadata.name);
  const lacksNetwork = !present && networkNames?.length === 0;
  const isNameTaken = useResource(grains).data?.some((it) => it.metadata.name === PROXY && !it.spec.proxy);

  const prefix = useMemo(() => newSecretName('dns'), []);
  const variables = Object.entries(pairsIn(provider.value.trim() && variableText.value))
    .map(([key, value], at) => ({ key, value, secret: `${prefix}-${at}` }));
  const secrets = { ...acme?.dns?.secrets, ...Object.fromEntries(variables.map((it) => [it.key, it.secret])) };
  const rootSecret = useMemo(() => newSecretName('acme-root'), []);
  const root = server.value.trim() && rootText.value.trim() ? { secret: rootSecret, value: rootText.value } : undefined;
  const choices: Choices = {
    domains: domains.value.split(' ').filter(Boolean),
    email: email.value.trim() || undefined,
    dns: provider.value.trim() ? { provider: provider.value.trim(), secrets } : undefined,
    ...server.value.trim() && { server: server.value.trim(), serverRoot: root?.secret ?? acme?.serverRoot },
    endpoint: endpoint.value.trim(),
    dashboard: dashboard.value.trim(),
  };
  const network = chosenNetwork.value || (networkNames?.[0] ?? NEW_NETWORK);
  const spec = withChoices(present?.spec ?? newSpec(network), choices);

  const run = async (report: Report) => {
    if (!present && isNameTaken) {
      throw new ApiError({ status: 0, detail: `grain ${PROXY} exists, and is not the proxy`, hint: 'rename it' });
    }
    // The grain can have changed while the form was open.
    const current = present && (await body(api.GET('/v1/grains/{name}', named(present.metadata.name))));
    const { name = PROXY, labels, annotations, modifyIndex } = current?.metadata ?? {};
    const applied = current
      ? withChoices(current.spec, choices)
      : { ...spec, app: spec.app && (await pinImages(spec.app, report)) };
    const others = current ? [] : await prerequisites(lacksNetwork ? range.value.trim() : undefined);
    for (const { secret, value } of [...variables, ...root ? [root] : []]) await putSecret(secret, value);
    const result = await body(api.POST('/v1/apply', {
      params: { query: { checkIndex: modifyIndex } },
      body: [...others, { apiVersion, kind: 'Grain', metadata: { name, labels, annotations }, spec: applied }],
    }));
    return outcomeOf(result);
  };
  const command = inSequence(
    lacksNetwork && scrapctl('network', 'create', NEW_NETWORK, range.value.trim()),
    ...variables.map((it) => scrapctl('secret', 'set', it.secret)),
    root && scrapctl('secret', 'set', root.secret, '--whole'),
    scrapctl('proxy', 'create', present && '--replace', optionsOf(spec)),
  );
  return (
    <Action title={present ? 'Change the proxy' : 'Set up the proxy'} button={present ? 'Change now' : 'Create now'}
      command={command} run={run} isReady={networkNames !== undefined}
      leadsTo={`/ui/grains/${present?.metadata.name ?? PROXY}`}>
      <TextField label="Domain" value={domains} required pattern={` *${HOST}( +${HOST})* *`}
        help="A subdomain only for your applications, such as home.example.org" />
      {lacksNetwork && (
        <TextField label="Free addresses" value={range} required
          help="Addresses of your network that the router does not assign, such as 192.168.1.200-192.168.1.240" />
      )}
      {!present && networkNames && networkNames.length > 1 && (
        <SelectField label="Network" value={chosenNetwork}
          choices={networkNames.map((it, at): [string, string] => [at === 0 ? '' : it, it])} />
      )}
      <TextField label="VPS" value={endpoint}
        help="Optional, if your router cannot forward ports: the name or IP address of a VPS for a tunnel" />
      <TextField label="Name of this dashboard" value={dashboard} pattern={` *${HOST} *`}
        help="Optional, such as scrap.home.example.org" />
      {spec.proxy?.acme && (
        <>
          <div class="row">
            <TextField label="Email" value={email} help="Optional, for the certificate authority" />
            <TextField label="DNS provider" value={provider}
              help="Optional, for certificates without open ports: its code in Traefik, such as cloudflare" />
          </div>
          {choices.dns && (
            <TextField label="Variables of the provider" value={variableText} rows={2} required={!acme?.dns}
              help="One KEY=VALUE in each line, such as CF_DNS_API_TOKEN=…. They are stored as secrets" />
          )}
          <details open={Boolean(acme?.server)}>
            <summary>Another certificate authority</summary>
            <div class="stack">
              <TextField label="ACME server" value={server} pattern=" *https://\S+ *" help="The URL of its directory" />
              <TextField label="Root certificate" value={rootText} rows={3}
                help="Optional: the PEM file that its HTTPS needs. If this is empty, a stored one stays" />
            </div>
          </details>
          {!choices.server && <p>The proxy accepts the terms of Let's Encrypt for you.</p>}
        </>
      )}
    </Action>
  );
}
