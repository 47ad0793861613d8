// Builds the objects and the options of `scrapctl proxy create`. A browser test compares them with the command's.
import type { Schemas } from '../api/types';
import { option, pairOptions } from '../text/command';

type Spec = Schemas['GrainSpec'];

/** The name of the grain, and of its policy. */
export const PROXY = 'proxy';
const SERVICE = 'traefik';
const DASHBOARD_PORT = 7272;
const RESOLVERS = ['9.9.9.9:53', '1.1.1.1:53'];

export interface Choices {
  domains: string[];
  email?: string;
  dns?: Schemas['DnsChallenge'];
  /** The ACME server instead of Let's Encrypt, and the secret with its root certificate. */
  server?: string;
  serverRoot?: string | null;
  /** The VPS. */
  endpoint?: string;
  /** The host name of the dashboard. */
  dashboard?: string;
}

/** It fails over at once, because all names are down meanwhile, and lost certificates can be ordered again. */
export function newPolicy(): Schemas['Policy'] {
  return {
    replicate: { every: '5s', copies: 2, spread: 'zone', alertAfter: '2m' },
    failover: { mode: 'auto', after: '0s', maxDataLoss: '30d' },
  };
}

export function newSpec(network: string): Spec {
  const service: Schemas['Service'] = {
    image: 'docker.io/library/traefik:v3',
    mounts: [{ kind: 'volume', source: 'certificates', target: '/data' }],
    network: { mode: 'grain' },
    process: { capDrop: ['ALL'], noNewPrivileges: true },
  };
  return {
    app: { services: { [SERVICE]: service } },
    resources: { cpu: 1, memory: '512MiB', disk: '256MiB' },
    network: { name: network, keepMac: true },
    ingress: [{ port: 80 }, { port: 443 }],
    protect: PROXY,
    proxy: { acme: {} },
  };
}

export function dashboardRule({ ingress }: Spec): Schemas['Ingress'] | undefined {
  return ingress?.find((it) => it.host);
}

/** Changes the settings that the form has, and keeps all others. */
export function withChoices(spec: Spec, choices: Choices): Spec {
  const { domains, email, dns, server, serverRoot, endpoint, dashboard } = choices;
  const { acme } = spec.proxy ?? {};
  const obsolete = [...Object.values(acme?.dns?.secrets ?? {}), acme?.serverRoot];
  const challenge = dns && { resolvers: acme?.dns?.resolvers ?? RESOLVERS, ...dns };
  const rule = { port: DASHBOARD_PORT, scheme: 'https', ...dashboardRule(spec), host: dashboard } as const;
  return {
    ...spec,
    secrets: spec.secrets?.filter((it) => !obsolete.includes(it)),
    proxy: { ...spec.proxy, domains, acme: acme && { ...acme, email, dns: challenge, server, serverRoot } },
    tunnel: endpoint ? { ports: [80, 443], ...spec.tunnel, endpoint } : undefined,
    ingress: [...spec.ingress?.filter((it) => !it.host) ?? [], ...(dashboard ? [rule] : [])],
  };
}

/** Returns the options for all settings, because the command removes those that it does not get. */
export function optionsOf(spec: Spec) {
  const { domains, acme, certificates, local, notLocal } = spec.proxy ?? {};
  const each = (name: string, values: string[] = []) => values.map((it) => [name, it]);
  const [dashboard, words] = [dashboardRule(spec), spec.app?.services[SERVICE]?.command];
  return [
    each('--domain', domains), !acme && '--no-acme', option('--email', acme?.email),
    option('--dns-provider', acme?.dns?.provider), pairOptions('--dns-secret', acme?.dns?.secrets ?? {}),
    acme?.dns?.resolvers?.join() !== RESOLVERS.join() && each('--dns-resolver', acme?.dns?.resolvers),
    option('--acme-server', acme?.server), option('--acme-server-root', acme?.serverRoot),
    option('--acme-retry-after', acme?.retryAfter),
    each('--certificate', certificates), each('--local', local), each('--not-local', notLocal),
    option('--tunnel', spec.tunnel?.endpoint),
    option('--dashboard', dashboard?.host), dashboard?.public && '--dashboard-public',
    option('--network', spec.network?.name), spec.network?.keepMac === false && '--no-keep-mac',
    words && ['--', words.map((it) => it.replaceAll('$$', '$'))],
  ];
}
