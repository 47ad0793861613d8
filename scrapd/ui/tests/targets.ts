// The form for backup targets creates the same objects as the command that it shows.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import type { Schemas, Target } from '../src/api/types';
import {
  checkAccessibility, click, confirm, dialog, field, open, page, row, scenario, see, shownCommand,
} from './browser';
import { apply, folder, read, scrapctl, settingsOf, shell, startSftpServer } from './cluster';

async function fillForm(kind: string, values: Record<string, string>): Promise<void> {
  await open('backups/targets');
  await click('New target');
  await click(kind, dialog());
  for (const [label, value] of Object.entries({ Name: 'extra', ...values })) await field(label).fill(value);
}

/**
 * Submits the form, waits for `state` in the target's row, and then runs the form's command in the same initial state.
 * `secret` is the input of the command.
 */
async function compareWithCommand(state: RegExp, secret = '/dev/null'): Promise<void> {
  const policies = await read<Schemas['PolicyView'][]>('/v1/policies');
  const takeObjects = async () => {
    const objects = await settingsOf('targets', 'policies');
    for (const { metadata: { name }, spec } of policies) await apply('Policy', { name }, spec);
    await scrapctl('target', 'rm', 'extra', '--yes');
    return objects;
  };
  const command = await shownCommand();
  await click('Test and back up', dialog());
  await see((await scrapctl('backup', 'key')).trim(), dialog());
  await checkAccessibility();
  await confirm('Close');
  await see(state, row('extra'));
  const ofForm = await takeObjects();
  // The command fails after it has created the objects if the server does not respond.
  await shell(`{ ${command}; } <${secret} || true`);
  assert.deepEqual(ofForm, await takeObjects());
}

scenario('target_that_does_not_work_is_not_saved', async () => {
  const before = await settingsOf('targets', 'policies');
  await fillForm('USB disk', { Directory: '/dev/null/scrap' });
  await field('Node').selectOption('ben');
  await checkAccessibility();
  await click('Test and back up', dialog());
  await see('does not work, so it is not saved', dialog());
  await field('Name').fill('disk');
  await click('Test and back up', dialog());
  await see('exists already', dialog());
  assert.deepEqual(await settingsOf('targets', 'policies'), before);
});

scenario('target_on_the_own_disk_of_its_node_is_not_saved_without_consent', async () => {
  const before = await settingsOf('targets', 'policies');
  await field('Name').fill('extra');
  // The consent for the first directory does not apply to the second one.
  for (const directory of ['unmounted', 'extra']) {
    await field('Directory').fill(`${folder}/${directory}`);
    await click('Test and back up', dialog());
    await see(/on node ben's own disk, so the target is not saved|is saved/, dialog());
    assert.deepEqual(await settingsOf('targets', 'policies'), before);
    await field("Keep the backups on the node's own disk").check();
  }
  await checkAccessibility();
});

scenario('target_on_a_disk_is_that_of_the_command', async () => {
  await compareWithCommand(/on the same disk/);
});

scenario('target_on_an_sftp_server_is_that_of_the_command', async () => {
  const location = await startSftpServer();
  const [key, hostKey] = [await shell('cat client'), await shell('cat host.pub')];
  await fillForm('sftp server', { 'Location': location, 'Private key': key.trim(), 'Host key': hostKey });
  await compareWithCommand(/Last backup/, 'client');
});

// The server has no TLS and no buckets, so this test replaces the state of the target.
scenario('target_in_a_bucket_is_that_of_the_command', async () => {
  // The first poll is lost, the second one ends the test of the target, and the first backups never end.
  let polls = 0;
  await page.route('**/v1/targets/extra', (route) => {
    const status: Target['status'] = { busy: ++polls > 2, failing: [], backups: 0 };
    return polls === 1 ? route.abort() : route.fulfill({ json: { status } });
  });
  await shell('echo key >s3-key');
  const server = createServer().listen(0, '127.0.0.1').unref();
  await once(server, 'listening');
  const bucket = `https://127.0.0.1:${(server.address() as AddressInfo).port}/scrap`;
  await fillForm('S3', { 'Bucket': bucket, 'Access key ID': 'id', 'Secret access key': 'key' });
  await compareWithCommand(/s3:https/, 's3-key');
  await page.unrouteAll();
}, /ERR_FAILED .*targets\/extra/);
