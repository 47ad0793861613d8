// Changes the host names of a grain: in its spec, or in an override file of its compose project.
import type { Schemas } from '../api/types';
import { yaml } from '../text/manifest';

type Spec = Schemas['GrainSpec'];
type App = Schemas['App'];

export const HOST_FILE = 'compose.host.yaml';
const HEADER = '# The form for host names writes this file. It overrides the names in the other files.\n';

/** A rule with a host name. In an application, `port` is that of the service. */
export type HostName = Schemas['Ingress'] & { service?: string };

function tcpPorts({ ports = [] }: Schemas['Service']): Schemas['PublishedPort'][] {
  return ports.filter((it) => it.protocol !== 'udp');
}

/** Returns the TCP ports on which a service is known to listen. */
export function portsOf(app: App | null | undefined, service: string): number[] {
  const found = app?.services[service];
  return found ? tcpPorts(found).map((it) => it.target) : [];
}

export function namesOf({ app, ingress = [] }: Spec): HostName[] {
  const services = Object.entries(app?.services ?? {});
  return ingress.filter((it) => it.host).map((rule) => {
    for (const [service, it] of services) {
      const published = tcpPorts(it).find(({ port }) => port === rule.port);
      if (published) return { ...rule, service, port: published.target };
    }
    return { ...rule, service: services.find(([, it]) => it.network?.mode === 'grain')?.[0] };
  });
}

/** Returns the port of the grain that leads to a port of a service, and publishes it if necessary. */
function publish({ services }: App, name: string, target: number): number {
  const mode = services[name]?.network?.mode;
  const owner = services[mode?.startsWith('service:') ? mode.replace('service:', '') : name];
  if (!owner || mode === 'grain') return target;
  const published = tcpPorts(owner).find((it) => it.target === target);
  if (published) return published.port;
  const taken = Object.values(services).flatMap(tcpPorts).map((it) => it.port);
  let port = target;
  while (taken.includes(port)) port++;
  owner.ports = [...(owner.ports ?? []), { port, target }];
  return port;
}

/** Returns the spec with exactly these names. A grain without a network joins `network`. */
export function withNames(present: Spec, names: HostName[], network?: string): Spec {
  const spec = structuredClone(present);
  const rules = names.map(({ service, ...rule }) =>
    (spec.app && service && rule.port ? { ...rule, port: publish(spec.app, service, rule.port) } : rule));
  const ingress = [...(spec.ingress ?? []).filter((it) => !it.host), ...rules];
  return { ...spec, ingress, network: spec.network ?? (network ? { name: network } : undefined) };
}

/** Returns the blocks `x-scrap` of a service in YAML, without the values that are the default. */
function blocksOf(names: HostName[], service?: string): string | undefined {
  const blocks = names.filter((it) => it.service === service).map((it) => ({
    host: it.host, port: it.port, public: it.public || undefined, scheme: it.scheme === 'http' ? undefined : it.scheme,
    tls: it.tls === false ? false : undefined, auth: it.auth, authPath: it.authPath,
    proxyProtocol: it.proxyProtocol || undefined,
  }));
  return blocks.length > 0 ? yaml(blocks) : undefined;
}

/** Returns the file that turns the names of the other files into the wanted ones, or `null` if none is needed. */
export function hostFile(written: HostName[], wanted: HostName[], network?: string): string | null {
  const services = new Set([...written, ...wanted].flatMap((it) => it.service ?? []));
  const changed = [...services].filter((it) => blocksOf(written, it) !== blocksOf(wanted, it)).map((service) => {
    const blocks = blocksOf(wanted, service)?.replace(/^(?=.)/gm, '      ');
    // Without `x-scrap`, the labels for Traefik would give the service a name.
    const body = blocks ? `!override\n${blocks}` : "!reset null\n    labels: {traefik.enable: 'false'}\n";
    return `  ${yaml(service).trim()}:\n    x-scrap: ${body}`;
  });
  if (changed.length === 0 && !network) return null;
  const joins = network ? yaml({ 'x-scrap': { network: { name: network } } }) : '';
  return HEADER + joins + (changed.length > 0 ? `services:\n${changed.join('')}` : '');
}
