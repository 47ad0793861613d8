// The addresses at which a user reaches an application.
import type { Grain } from '../api/types';

/** Usual ports of services that a browser cannot open: mail, ssh, DNS, file shares, databases and the like. */
const OTHER_PORTS = [
  21, 22, 25, 53, 110, 139, 143, 445, 465, 587, 636, 853, 993, 995, 1883, 2049, 2222, 3306, 5432, 6379, 6881, 8883,
  22000, 25565, 27017,
];
const TLS_PORTS = [443, 8443, 9443];

export function isWebPort(port: number): boolean {
  return !OTHER_PORTS.includes(port);
}

interface Link {
  text: string;
  url?: string | null;
}

/** Returns the host names and the open TCP ports, those first that a browser can open. */
function linksOf({ spec, status: { state, routes = [], address, address6 } }: Grain): Link[] {
  // While the grain does not run, its ports work no better than its names.
  const named = (works: boolean) =>
    routes.filter((it) => (!it.problem || state !== 'running') === works).map(({ host, url }) => ({ text: host, url }));
  // The ports of the proxy respond only to host names.
  const host = !spec.proxy && (address ?? (address6 && `[${address6}]`));
  const ports = (spec.ingress ?? []).flatMap(({ port, protocol, from, host: name }): Link[] => {
    if (!host || !port || protocol === 'udp' || (name && !from)) return [];
    const [text, scheme] = [`${host}:${port}`, TLS_PORTS.includes(port) ? 'https' : 'http'];
    return [{ text, url: isWebPort(port) ? `${scheme}://${text}/` : undefined }];
  });
  return [...named(true), ...ports, ...named(false)].sort((a, b) => Number(!a.url) - Number(!b.url));
}

export function Address({ text, url }: Link) {
  const name = <bdi>{text}</bdi>;
  return url ? <a class="host" href={url} target="_blank" rel="noopener noreferrer">{name}</a> : name;
}

export function Addresses({ grain, limit }: { grain: Grain; limit: number }) {
  return linksOf(grain).slice(0, limit).map((it) => <Address key={it.text} {...it} />);
}

export function OpenButton({ grain }: { grain: Grain }) {
  const url = grain.status.state === 'running' && linksOf(grain)[0]?.url;
  return url && (
    <a class="btn main" href={url} target="_blank" rel="noopener noreferrer">
      Open<span class="sr"> {grain.metadata.name}</span>
    </a>
  );
}
