// Pulls the images of an application. The cluster accepts a service only with the digest of its image.
import { api, ApiError, body, slowApi } from '../api/client';
import { eventsOf } from '../api/streams';
import type { Node, Schemas } from '../api/types';
import { bytesOf, size } from '../text/format';
import type { Report } from './action';

type App = Schemas['App'];

/** Returns the architectures of the nodes that run containers, the most frequent one first. */
export function architecturesOf(nodes: Node[]): string[] {
  const able = nodes.filter(({ status }) => status.role === 'data' && status.facts.runtimes?.includes('lxc'));
  const all = able.map((it) => it.status.facts.arch);
  const frequency = (arch: string) => all.filter((it) => it === arch).length;
  return [...new Set(all)].sort((a, b) => frequency(b) - frequency(a));
}

async function pull(request: Schemas['PullBody'], report: Report): Promise<Schemas['ImageView']> {
  report(`Pulling ${request.image}`);
  const { response } = await slowApi.POST('/v1/images/pull', { body: request, parseAs: 'stream' });
  const layers = new Map<string, number>();
  for await (const event of eventsOf<Schemas['PullEvent']>(response)) {
    if ('pulled' in event) return event.pulled;
    if ('failed' in event) throw new ApiError({ status: 0, ...event.failed });
    layers.set(event.layer.digest, bytesOf(event.layer.done));
    report(`Pulling ${request.image}: ${size([...layers.values()].reduce((sum, it) => sum + it))}`);
  }
  throw new ApiError({ status: 0, detail: `the pull of \`${request.image}\` has ended early` });
}

async function requireArchitectures(): Promise<string[]> {
  const all = architecturesOf(await body(api.GET('/v1/nodes')));
  if (all.length > 0) return all;
  const hint = 'set `runtime = "lxc"` under `[host]` on a Linux node, and install crun';
  throw new ApiError({ status: 0, detail: 'no node can run applications', hint });
}

/** Returns the application as a dry run needs it: with an architecture, but without a pull. */
export async function withArchitecture(app: App): Promise<App> {
  return { ...app, architecture: app.architecture ?? (await requireArchitectures())[0] };
}

/** Returns the host in the name of an image, as `scrapd` determines it. */
function registryOf(image: string): string {
  const host = /^([^/]*[.:][^/]*|localhost)\//.exec(image)?.[1];
  return host === undefined || host === 'index.docker.io' ? 'docker.io' : host;
}

/** Returns the application with a digest for each service. */
export async function pinImages(app: App, report: Report): Promise<App> {
  const all = await requireArchitectures();
  const pinned = structuredClone(app);
  const secret = app.pullSecret;
  const registries = new Set(Object.values(app.services).map((it) => registryOf(it.image)));
  // An uploaded image has no registry.
  registries.delete('localhost');
  const login = secret && registries.size > 1 ? { secret, severalRegistries: true } : { secret };
  for (const service of Object.values(pinned.services).filter((it) => !it.digest)) {
    const { image } = service;
    const architectures = pinned.architecture ? [pinned.architecture] : all;
    const pulled = await pull({ image, ...login, architectures }, report);
    pinned.architecture = pulled.architecture;
    Object.assign(service, { digest: pulled.digest, architectures: pulled.architectures });
    // Only voters have the login, so a private image is pulled for their architectures, too.
    const others = secret ? all.filter((it) => it !== pulled.architecture && pulled.architectures?.includes(it)) : [];
    for (const other of others) await pull({ image, ...login, architectures: [other] }, report);
  }
  return pinned;
}
