// The settings and the nodes.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import type { Node, Schemas } from '../src/api/types';
import {
  answer, card, checkAccessibility, click, confirm, dialog, field, HOSTILE, open, page, row, scenario, see,
} from './browser';
import { apply, grain, read, scrapctl, shell } from './cluster';

async function remove(name: string, button = 'Remove'): Promise<void> {
  await click(`${button}…`, row(name));
  await confirm(`${button} now`);
  await row(name).waitFor({ state: 'detached' });
}

scenario('examples_of_new_objects_are_valid', async () => {
  for (const [tab, kind] of [['policies', 'policy'], ['networks', 'network']] as const) {
    await open(`settings/${tab}`);
    await click(`New ${kind}`);
    await click('Review');
    await confirm('Apply now', 'Applied');
    await row(`my-${kind}`).waitFor();
    await checkAccessibility();
    await remove(`my-${kind}`);
  }
  await click('Templates');
  await see('There are no templates');
});

scenario('editor_shows_the_difference_and_changes_a_policy', async () => {
  await click('Policies');
  await click('home');
  const text = await field('Manifest in YAML').inputValue();
  await field('Manifest in YAML').fill(text.replace('downtime: 1h', 'downtime: 2h'));
  await click('Review');
  await see('"2h"', dialog().locator('ins'));
  assert.equal(await dialog().locator('.change').count(), 1);
  await confirm('Apply now', 'Applied');
  assert.equal((await read<Schemas['PolicyView']>('/v1/policies/home')).spec.availability?.downtime, '2h');
});

scenario('dialog_shows_a_refusal', async () => {
  for (const [path, name, user] of [
    ['backups/targets', 'disk', 'home'], ['settings/policies', 'home', 'wiki'],
  ] as const) {
    await open(path);
    await click('Remove…', row(name));
    await click('Remove now', dialog());
    await see(user, dialog().getByRole('alert'));
    await confirm('Cancel');
  }
}, /status of 409 /);

scenario('secret_is_set_changed_and_removed', async () => {
  await click('Secrets');
  await click('New secret');
  await field('Name').fill('smtp');
  await field('Value').fill('first');
  await confirm('Save');
  await click('Change…', row('smtp'));
  await field('Value').fill('second');
  await confirm('Save');
  await checkAccessibility();
  await remove('smtp');
});

scenario('notifier_is_added_tested_from_every_voter_and_removed', async () => {
  const received: (string | undefined)[] = [];
  let status = 200;
  const service = createServer((request, response) => {
    received.push(request.headers.authorization);
    response.writeHead(status).end();
  });
  await once(service.listen(0, '127.0.0.1').unref(), 'listening');
  await click('Notifications');
  await click('New notifier');
  await field('Name').fill('phone');
  await field('Service').selectOption('webhook');
  await field('URL').fill(`http://127.0.0.1:${(service.address() as AddressInfo).port}/hook?a=1&b=2`);
  await field('Headers').fill('Authorization: Bearer 123');
  await field('Messages').selectOption('critical');
  await field('wiki').check();
  await checkAccessibility();
  await confirm('Add and test', 'Accepted from cleo');
  await see('critical, wiki', row('phone'));
  assert.deepEqual(received.slice(0, 3), Array(3).fill('Bearer 123'));
  status = 500;
  await click('Test…', row('phone'));
  await click('Send now', dialog());
  await see('From cleo:', dialog());
  await click('Cancel', dialog());
  await see('500', row('phone'));
  await remove('phone');
  assert(!(await read<Schemas['SecretView'][]>('/v1/secrets')).some((it) => it.name === 'notifier-phone'));
  service.close();
});

scenario('notifier_is_removed_with_the_secret_from_ansible_but_with_no_other', async () => {
  for (const [secret, stays] of [['notifier-chat-0123456789abcdef', false], ['notifier-chat-2', true]] as const) {
    await shell(`echo no URL | scrapctl secret set ${secret}`);
    await apply('Notifier', { name: 'chat' }, { service: 'webhook', secret });
    await open('settings/notifications');
    await remove('chat');
    assert.equal((await read<Schemas['SecretView'][]>('/v1/secrets')).some((it) => it.name === secret), stays);
  }
});

scenario('token_is_created_and_revoked', async () => {
  await click('Tokens');
  await click('New token');
  await field('Name').fill('laptop');
  await field('Role').selectOption('owner');
  await field('User').fill('Ana');
  await see('No application belongs to Ana. Known users: ana', dialog());
  await field('User').fill('ana');
  await confirm('Create now', /^scrap_/);
  await see('owner=ana', row('laptop'));
  await checkAccessibility();
  await remove('laptop', 'Revoke');
});

scenario('invitation_shows_the_command_for_a_new_node', async () => {
  await click('Nodes');
  await see('3 of 3 voters answer');
  await checkAccessibility();
  await click('Add a node');
  await confirm('Create the invitation', 'scrapd join -');
});

scenario('node_is_cordoned_and_drained', async () => {
  const name = (await grain('wiki')).status.node ?? '';
  await click(name, card('Nodes'));
  await row('wiki').waitFor();
  await checkAccessibility();
  for (const verb of ['Cordon', 'Uncordon']) {
    await click(`${verb}…`);
    await confirm(`${verb} now`);
  }
  await click('Drain…');
  await see('wiki', dialog());
  await confirm('Drain now', 'Succeeded');
  assert.deepEqual((await read<Node>(`/v1/nodes/${name}`)).status.grains, []);
  await click('Undrain…');
  await confirm('Undrain now');
  await click('Log');
  await page.locator('.log bdi').first().waitFor();
  await click('Manifest');
  await click('Review');
  await see(`No change in node ${name}`, dialog());
  await click('Cancel', dialog());
});

scenario('node_is_checked_only_on_request', async () => {
  const path = '/v1/nodes/ben/checks';
  let requests = 0;
  await page.route(`**${path}`, (route) => {
    requests += 1;
    return route.continue();
  });
  await open('nodes/ben');
  await click('Run checks');
  await see('Remedy: for real services', card('Checks'));
  await see(/^Passed: .*ports/, card('Checks'));
  await scrapctl('node', 'cordon', 'ben');
  await see('Cordoned');
  await scrapctl('node', 'uncordon', 'ben');
  await page.getByText('Cordoned').waitFor({ state: 'detached' });
  assert.equal(requests, 1);

  const checks = ['ok', 'note', 'warning', 'failed'].map((it) => ({ topic: it, result: it, message: HOSTILE }));
  await answer(path, { ...(await read<object>(path)), checks });
  await click('Run checks');
  await see('Passed: ok');
  const titles = await card('Checks').locator('li b').allInnerTexts();
  assert.deepEqual(titles.map((it) => it.split(':')[0]), ['failed', 'warning', 'note', 'Passed']);
  await checkAccessibility();

  // An error replaces the results.
  await page.route(`**${path}`, (route) => route.continue({ url: `${route.request().url()}-unknown` }));
  await click('Run checks');
  await see('has no endpoint', card('Checks'));
  assert.equal(await card('Checks').locator('li').count(), 0);
  await page.unrouteAll();
}, /status of 404 .*\/checks/);
