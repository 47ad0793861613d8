// Creates, changes, moves and removes a grain with the generated TypeScript client.

import assert from 'node:assert/strict';
import { client } from './api/client.gen.js';
import {
  create, delete_, exec, get, list, listNodes, migrate, put, putSecret, restore, snapshot,
} from './api/index.js';

const name = 'typescript';
const path = { name };
const query = { wait: '60s' };

/** Checks that an operation has ended successfully. `migrate` and `restore` can also return the plan of a dry run. */
function checkFinished({ data, error }: { data?: object; error?: unknown }) {
  assert.ok(data && 'state' in data && data.state === 'succeeded', JSON.stringify(data ?? error));
}

client.setConfig({ baseUrl: process.env.SCRAP_URL });
assert.equal((await list()).error?.code, 'who-are-you');
client.setConfig({ auth: process.env.SCRAP_TOKEN });

const secret = await putSecret({ path, body: new Blob(['value']) });
assert.equal(secret.data?.name, name);

checkFinished(await create({
  query,
  body: {
    apiVersion: 'scrap/v1',
    kind: 'Grain',
    metadata: { name },
    spec: { command: ['sleep', 'infinity'], secrets: [name] },
  },
}));

const { data: grain } = await get({ path });
assert.ok(grain);
grain.spec.protect = 'relaxed';
const changed = await put({ path, body: grain });
assert.equal(changed.data?.spec.protect, 'relaxed', JSON.stringify(changed.error));
assert.equal((await put({ path, body: grain })).error?.code, 'changed');

const output = await exec({ path, body: { command: ['echo', 'hello'] }, parseAs: 'text' });
assert.match(String(output.data), /hello\n/);

checkFinished(await snapshot({ path, query, body: { name: 'first' } }));
checkFinished(await restore({ path, query, body: { snapshot: 'first' } }));

const owner = (await get({ path })).data?.status.node;
const nodes = (await listNodes()).data ?? [];
const other = nodes.map((node) => node.metadata.name).find((node) => node !== owner);
checkFinished(await migrate({ path, query, body: { to: other } }));
assert.equal((await get({ path })).data?.status.node, other);

const removed = await delete_({ path, query: { purge: true, force: true } });
assert.equal(removed.response?.status, 204);
assert.equal((await get({ path })).error?.code, 'not-found');
