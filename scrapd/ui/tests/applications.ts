// Applications from images. The nodes of a demo run no containers and reach no registry. So these tests replace the
// responses about images, and let the cluster check each manifest of the page with a dry run.
import assert from 'node:assert/strict';
import type { Route } from 'playwright-core';
import type { Grain, GrainManifest, Operation, Schemas } from '../src/api/types';
import {
  answer, card, checkAccessibility, click, confirm, dialog, field, HOSTILE, leaveReplaced, open, page, row, scenario,
  see, shownCommand,
} from './browser';
import { apply, grain, read, scrapctl } from './cluster';
import { digestOf, pretendContainers } from './containers';

let sent: GrainManifest | undefined;

async function endedOperation(): Promise<Operation | undefined> {
  return (await read<Operation[]>('/v1/operations')).find((it) => it.state === 'succeeded');
}

function keepManifest(json: unknown) {
  return (route: Route) => {
    if (route.request().method() !== 'POST') return route.fallback();
    [sent] = [route.request().postDataJSON() as GrainManifest | GrainManifest[]].flat();
    return route.fulfill({ json });
  };
}

async function checkedSpec(): Promise<Schemas['GrainSpec']> {
  assert(sent);
  const status = await page.evaluate(async (body) => {
    const init = { method: 'POST', body, headers: { 'content-type': 'application/json' } };
    const response = await fetch('/v1/apply?dryRun=true', init);
    return response.ok || (await response.text());
  }, JSON.stringify({ ...sent, metadata: { name: 'checked' } }));
  assert.equal(status, true);
  return sent.spec;
}

scenario('console_shows_the_refusal_of_the_node', async () => {
  const wiki = await grain('wiki');
  await answer('/v1/grains/wiki', { ...wiki, spec: { ...wiki.spec, template: 'debian' } });
  await open('grains/wiki/terminal');
  await click('Open the console');
  await see('does not support this', page.getByRole('alert'));
  await page.unrouteAll();
});

scenario('image_form_explains_that_no_node_runs_containers', async () => {
  await open('new/image');
  await see('No node can run images');
});

scenario('image_form_pins_the_digest_and_keeps_variables_secret', async () => {
  await pretendContainers(digestOf('a'));
  await page.route('**/v1/grains', keepManifest(await endedOperation()));
  await open('new/image');
  await field('Name').fill('site');
  await field('Image').fill('localhost:5000/nginx:1.27');
  await field('Ports').fill('80:8080');
  await field('Volumes').fill('/srv/data');
  await field('Variables').fill(`PASSWORD=${HOSTILE}`);
  await click('Review');
  await confirm('Create now', 'Succeeded');
  const { app } = await checkedSpec();
  assert.deepEqual([app?.services.site?.digest, app?.services.site?.env], [digestOf('a'), { PASSWORD: '${PASSWORD}' }]);
  await leaveReplaced();
}, /status of 404 .*grains\/site/);

scenario('application_is_updated_and_restarts_a_service', async () => {
  assert(sent);
  const wiki = await grain('wiki');
  const updates = { onTrial: false, before: wiki.status.snapshots.at(-1) };
  const view: Grain = { ...wiki, spec: sent.spec, status: { ...wiki.status, updates } };
  const newer: Schemas['NewerImagesView'] = {
    service: 'site', image: 'localhost:5000/nginx:1.27', newerTags: ['1.28'],
  };
  const service: Schemas['ServiceView'] = { name: 'site', activity: 'failed', words: HOSTILE };
  const stopped: Schemas['ServiceView'] = { name: 'cron', activity: 'inactive', words: 'stopped' };
  await pretendContainers(digestOf('b'));
  await answer('/v1/grains/wiki', view);
  await answer('/v1/grains/wiki/updates', [newer]);
  await answer('/v1/grains/wiki/services', { services: [service, stopped] });
  for (const verb of ['restart', 'stop', 'start']) await answer(`/v1/grains/wiki/services/${verb}`, {});
  await page.route('**/v1/apply?checkIndex=*', keepManifest({ items: [{ operation: (await endedOperation())?.id }] }));

  await open('grains/wiki');
  await click('Restart…', row(HOSTILE, card('Services')));
  await confirm('Restart now');
  await click('Stop…', row(HOSTILE, card('Services')));
  await confirm('Stop now');
  await click('Start…', row('cron', card('Services')));
  await confirm('Start now');
  await click('Update…');
  await see('Until it is healthy', dialog());
  await confirm('Update now', 'Succeeded');
  const { image, digest } = (await checkedSpec()).app?.services.site ?? {};
  assert.deepEqual([image, digest], ['localhost:5000/nginx:1.28', digestOf('b')]);
  await click('Undo update');
  await confirm('Undo now', 'Succeeded');
  await leaveReplaced();
});

scenario('forms_give_a_name_that_opens_no_other_port', async () => {
  await apply('Network', { name: 'lan' }, { v4: '10.99.1.0/24' });
  await pretendContainers(digestOf('a'));
  await page.route('**/v1/grains', keepManifest(await endedOperation()));
  await answer('/v1/templates', [{ metadata: { name: 'debian' } }]);
  await open('new');
  await field('Name').fill('site');
  await field('Host name').fill('site.example.org');
  await click('Review');
  await see(/ingress:\s+- port: 80\s+host: site.example.org\s+resources/, dialog());
  assert.equal(await shownCommand(), 'scrapctl launch debian site --network lan --host site.example.org');

  await open('new/image');
  await field('Name').fill('site');
  await field('Image').fill('localhost:5000/nginx:1.27');
  await field('Ports').fill('22 25');
  await field('Host name').fill('site.example.org');
  assert.equal(await field('Host name').and(page.locator(':invalid')).count(), 1);
  await field('Host name').fill('site.example.org:8080');
  await page.getByLabel('Public').check();
  await click('Review');
  assert.match(await shownCommand(), / --host site.example.org:8080 --public$/);
  await confirm('Create now', 'Succeeded');
  const { app, ingress } = await checkedSpec();
  assert.deepEqual(app?.services.site?.ports?.map((it) => it.port), [22, 25, 8080]);
  assert.deepEqual(ingress?.slice(2), [{ port: 8080, host: 'site.example.org', public: true }]);
  await leaveReplaced();
  await scrapctl('network', 'rm', 'lan');
}, /status of 404 .*grains\/site/);

scenario('compose_form_shows_errors_in_their_files_and_pins_the_images', async () => {
  const compose = (key: string) =>
    `services:\n  web:\n    image: localhost:5000/nginx:1.27\n    ${key}: app.env\n    environment: {TITLE: $TITLE}\n`;
  await pretendContainers(digestOf('c'));
  await page.route('**/v1/apply?checkIndex=*', keepManifest({ items: [{ operation: (await endedOperation())?.id }] }));
  await open('new/compose');
  await field('Name').fill('shop');
  await field('Content of compose.yaml').fill(compose('env_fil'));
  await field('Content of .env').fill("\nTITLE='open");
  await click('Review');
  await click('Line 2', card('.env'));
  await field('Content of .env').fill(`TITLE=${HOSTILE.replace('$', '')}`);
  await click('Review');
  await click('Line 4', card('compose.yaml'));
  await checkAccessibility();
  await field('Content of compose.yaml').fill(compose('env_file'));
  await click('Review');
  await see('app.env', page.getByRole('alert'));
  await field('Further file').fill('./app.env');
  await click('Add the file');
  await field('Content of app.env').fill('PASSWORD=unguessable');
  await click('Manifest');
  await click('Compose');
  await field('Disk').fill('3GiB');
  await click('Review');
  await see('Pull localhost:5000/nginx:1.27', dialog());
  await see('Create grain shop', dialog());
  await see(/No node can run it with .* 3GiB of disk/, dialog());
  await confirm('Apply now', 'Succeeded');
  const { app } = await checkedSpec();
  assert.equal(app?.services.web?.digest, digestOf('c'));
  assert.doesNotMatch(JSON.stringify(app), /unguessable|onerror/);
  assert((await read<Schemas['SecretView'][]>('/v1/secrets')).some((it) => it.name === app.secret));
  await page.unrouteAll();
}, /status of 400 .*prepare/);

scenario('compose_form_uses_its_name_and_no_other', async () => {
  await pretendContainers(digestOf('c'));
  await open('new/compose');
  await field('Name').fill('shop-test');
  await field('Content of compose.yaml').fill('name: shop\nservices:\n  web:\n    image: localhost:5000/nginx\n');
  await click('Review');
  await see('Create grain shop-test', dialog());
  await click('Cancel', dialog());
  await field('Content of .env').fill('COMPOSE_PROJECT_NAME=shop');
  await click('Review');
  await see('The files name the project shop,', page.getByRole('alert'));
  await page.unrouteAll();
});
