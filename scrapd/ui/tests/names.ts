// The form for the host name of an existing application. The cluster stores it, but no node of a demo can start it.
import assert from 'node:assert/strict';
import type { Source } from '../src/api/types';
import {
  app, card, checkAccessibility, click, dialog, EARLY_LOG, field, leaveReplaced, open, page, row, scenario, see,
} from './browser';
import { grain, read, scrapctl } from './cluster';
import { applyReviewed, digestOf, pretendContainers, shellWithContainers } from './containers';

const DIGEST = digestOf('f');
const COMPOSE = `services:
  db: {image: localhost:5000/postgres, ports: ['5432:5432']}
  web: {image: localhost:5000/nginx, ports: ['8080:80']}
`;
const EXPECTED = new RegExp(`${EARLY_LOG.source}|status of 404 .*plain/source`);

async function namesOf(name: string): Promise<string[]> {
  const { ingress = [] } = (await grain(name)).spec;
  return ingress.filter((it) => it.host).map((it) => `${it.host ?? ''}:${it.port ?? ''}${it.public ? ' public' : ''}`);
}

async function submit(button = 'Review'): Promise<void> {
  await click(button, dialog());
  await applyReviewed();
}

async function openForm(name: string): Promise<void> {
  await open(`grains/${name}`);
  await click('Change the name', card('Names'));
}

async function editCompose(text: string): Promise<void> {
  await open('grains/forum/compose');
  await field('Content of compose.yaml').fill(text);
  await click('Review');
  await applyReviewed();
}

scenario('name_form_leads_to_the_form_of_the_proxy', async () => {
  await shellWithContainers('scrapctl launch --image localhost:5000/nginx plain --no-wait', DIGEST);
  await pretendContainers(DIGEST);
  await open('grains/plain/compose');
  await see('No compose files are stored');
  await open('new/compose');
  await field('Name').fill('forum');
  await field('Content of compose.yaml').fill(COMPOSE);
  await click('Review');
  await applyReviewed();
  await click('Give it a name');
  await click('Set up the proxy', dialog());
  await field('Domain').waitFor();
  await click('Cancel', dialog());
  const command = 'scrapctl network create grains 10.99.3.0/24 && scrapctl proxy create --domain home.test --no-wait';
  await shellWithContainers(command, DIGEST);
}, EXPECTED);

scenario('name_without_files_changes_the_spec', async () => {
  await open('');
  await click('Give it a name', app('plain'));
  await field('Port').fill('3000');
  await submit();
  assert.deepEqual(await namesOf('plain'), ['plain.home.test:3000']);
  const { spec } = await grain('plain');
  assert.deepEqual([spec.app?.services.plain?.ports?.map((it) => it.target), spec.network?.name], [[3000], 'grains']);
  await openForm('plain');
  await submit('Remove the name');
  assert.deepEqual(await namesOf('plain'), []);
}, EXPECTED);

scenario('name_is_stored_with_the_files_and_survives_an_edit', async () => {
  await open('grains/forum');
  await click('Give it a name');
  assert.deepEqual([await field('Service').inputValue(), await field('Port').inputValue()], ['web', '80']);
  await checkAccessibility();
  await submit();
  assert.deepEqual(await namesOf('forum'), ['forum.home.test:8080']);
  await openForm('forum');
  await field('Host name').fill('talk.home.test');
  await field('Port').fill('3000');
  await page.getByLabel('Public').check();
  await checkAccessibility();
  await submit();
  await editCompose(COMPOSE.replace('5432:', '5433:'));
  assert.deepEqual(await namesOf('forum'), ['talk.home.test:3000 public']);
  await openForm('forum');
  await submit('Remove the name');
  assert.deepEqual((await read<Source>('/v1/grains/forum/source')).files.map((it) => it.path), ['compose.yaml']);
}, EXPECTED);

scenario('name_form_overrides_the_names_of_the_files', async () => {
  const labels = "labels: ['traefik.http.routers.a.rule=Host(`a.home.test`)']";
  await editCompose(COMPOSE.replace('ports', `${labels}, ports`).replace("80']", "80'], x-scrap: {host: b.home.test}"));
  await openForm('forum');
  await submit('Remove the name');
  assert.deepEqual(await namesOf('forum'), ['b.home.test:8080']);
  await openForm('forum');
  await field('Service').selectOption('db');
  await field('Port').fill('81');
  await submit();
  await openForm('forum');
  await field('Name to change').selectOption('Add another name');
  await field('Host name').fill('c.home.test');
  await field('Service').selectOption('web');
  await submit();
  assert.deepEqual(await namesOf('forum'), ['b.home.test:81', 'c.home.test:8080']);
}, EXPECTED);

scenario('name_from_the_catalogue_is_changed', async () => {
  await open('new/compose');
  await click('Search', card('Catalogue'));
  await click('Use', row('echo'));
  await see('not tested by SCRAP', card('Grain echo'));
  await click('Review');
  await applyReviewed();
  await openForm('echo');
  await field('Host name').fill('other.home.test');
  await submit();
  assert.match((await namesOf('echo')).join(), /^other.home.test:\d+$/);
  await leaveReplaced();
  for (const name of ['echo', 'forum', 'plain', 'proxy']) await scrapctl('rm', name, '--purge', '--yes');
  await scrapctl('policy', 'rm', 'proxy');
  await scrapctl('network', 'rm', 'grains');
}, EXPECTED);
