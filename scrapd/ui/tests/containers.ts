// The nodes of a demo run no containers and reach no registry. These functions replace the responses about both.
import { once } from 'node:events';
import { createServer, request } from 'node:http';
import type { Node, Schemas } from '../src/api/types';
import { answer, click, dialog, page } from './browser';
import { folder, read, shell } from './cluster';

export const digestOf = (digit: string) => `sha256:${digit.repeat(64)}`;

async function nodesWithContainers(): Promise<Node[]> {
  const nodes = await read<Node[]>('/v1/nodes');
  nodes.forEach((it) => it.status.facts.runtimes?.push('lxc'));
  return nodes;
}

function pullEvents(digest: string): string {
  const pulled: Schemas['ImageView'] = { digest, architecture: 'x86_64', architectures: ['x86_64'], size: '1MiB' };
  const events: Schemas['PullEvent'][] = [{ layer: { digest, done: '1KiB', total: '1MiB' } }, { pulled }];
  return events.map((it) => `data: ${JSON.stringify(it)}\n\n`).join('');
}

export async function pretendContainers(digest: string): Promise<void> {
  await answer('/v1/nodes', await nodesWithContainers());
  const body = pullEvents(digest);
  await page.route('**/v1/images/pull', (route) => route.fulfill({ contentType: 'text/event-stream', body }));
}

/** Runs commands of `scrapctl` that get the same replaced responses as the page. */
export async function shellWithContainers(command: string, digest: string): Promise<string> {
  const replaced: Partial<Record<string, [string, string]>> = {
    '/v1/nodes': ['application/json', JSON.stringify(await nodesWithContainers())],
    '/v1/images/pull': ['text/event-stream', pullEvents(digest)],
  };
  const server = createServer((incoming, outgoing) => {
    const { url: path = '', method, headers } = incoming;
    const [type, body] = replaced[path] ?? [];
    if (type) return void outgoing.writeHead(200, { 'content-type': type }).end(body);
    const target = { socketPath: `${folder}/demo/ada/run/scrapd.sock`, path, method, headers };
    incoming.pipe(request(target, (it) => it.pipe(outgoing.writeHead(it.statusCode ?? 502, it.headers))));
  });
  await once(server.listen(`${folder}/containers.sock`), 'listening');
  return shell(command, { SCRAP_SERVER: `unix:${folder}/containers.sock` }).finally(() => server.close());
}

/** Applies the changes of a review, and closes it without waiting for a start. */
export async function applyReviewed(button = 'Apply now'): Promise<void> {
  await click(button, dialog());
  await dialog().locator('fieldset').waitFor({ state: 'detached' });
  await click('Close', dialog());
  await dialog().waitFor({ state: 'detached' });
}
