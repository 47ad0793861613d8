// The replacement of a notifier.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { click, confirm, dialog, field, open, scenario, see } from './browser';
import { read, scrapctl, settingsOf } from './cluster';

scenario('notifier_is_replaced_only_if_its_test_works', async () => {
  let lastPath: string | undefined;
  const service = createServer((request, response) => {
    lastPath = request.url;
    response.writeHead(lastPath === '/wrong' ? 401 : 200).end();
  });
  await once(service.listen(0, '127.0.0.1').unref(), 'listening');
  const url = `http://127.0.0.1:${(service.address() as AddressInfo).port}`;
  const objects = async () =>
    [await settingsOf('notifiers'), (await read<{ name: string }[]>('/v1/secrets')).map((it) => it.name)];
  await scrapctl('notify', 'add', 'pager', 'webhook', `${url}/old`);
  const before = await objects();
  const assertSendsTo = async (path: string) => {
    await scrapctl('notify', 'test', 'pager');
    assert.deepEqual([lastPath, await objects()], [path, before]);
  };

  await open('settings/notifications');
  await click('New notifier');
  await field('Name').fill('pager');
  await field('Service').selectOption('webhook');
  await field('URL').fill(`${url}/wrong`);
  await click('Replace and test', dialog());
  await see('From cleo:', dialog());
  await assertSendsTo('/old');
  await see('pager is not replaced', dialog());

  await field('URL').fill(`${url}/new`);
  await confirm('Replace and test', 'Accepted from cleo');
  await assertSendsTo('/new');
  await scrapctl('notify', 'rm', 'pager');
  service.close();
});
