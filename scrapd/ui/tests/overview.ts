// The overview, the navigation, and the live data.
import assert from 'node:assert/strict';
import type { Locator } from 'playwright-core';
import type { Grain, Node, Schemas } from '../src/api/types';
import {
  answer, app, card, checkAccessibility, click, confirm, dialog, field, leaveReplaced, open, page, PHONE, row,
  scenario, screenshot, see, setHidden,
} from './browser';
import { apply, grain, read, scrapctl, until } from './cluster';

scenario('overview_answers_from_the_api', async () => {
  await open('');
  for (const text of ['All 3 applications', 'All would return', '3 of 3 proven', '3 of 3 kept']) await see(text);
  for (const text of ['running', '2 copies on other machines', /^Backed up .* restore tested/]) {
    await see(text, app('wiki'));
  }
  await until('the cluster is healthy', async () => (await page.locator('.hero .badge').textContent()) === 'healthy');
  await checkAccessibility();
});

// The grains of a demo are processes, which have no addresses and no images, so this test replaces the responses.
scenario('card_has_the_link_and_the_update_of_its_application', async () => {
  const like = async (name: string, spec: Grain['spec'], status: Partial<Grain['status']>): Promise<Grain> => {
    const it = await grain(name);
    return { ...it, spec: { ...it.spec, ...spec }, status: { ...it.status, ...status } };
  };
  const [host, image] = ['photos.home.example.org', 'localhost:5000/photos:1'];
  const routes = [{ host, url: `https://${host}/`, grain: 'photos', port: 80, scheme: 'http' as const, public: false }];
  const photos = await like('photos', { app: { services: { web: { image } } } }, { routes });
  await answer('/v1/grains', [
    await like('mail', { ingress: [{ port: 993 }] }, { address: '192.168.1.201' }),
    photos,
    await like('wiki', { ingress: [{ port: 22 }, { port: 8080 }] }, { address: '192.168.1.203' }),
  ]);
  let checks = 0;
  await page.route('**/photos/updates', (route) => {
    checks += 1;
    return route.fulfill({ json: [{ service: 'web', image, newerTags: ['2'] }] });
  });
  await open('');
  const urlIn = (within: Locator) => within.getByRole('link', { name: /^Open/ }).first().getAttribute('href');
  assert.equal(await urlIn(app('photos')), `https://${host}/`);
  assert.equal(await urlIn(app('wiki')), 'http://192.168.1.203:8080/');
  await see('192.168.1.201:993', app('mail'));
  assert.equal(await app('mail').locator('[target=_blank]').count(), 0);
  await see('An update is available', app('photos'));
  assert.equal(checks, 1);
  await checkAccessibility();
  await screenshot('overview', 'light', { width: 1440, height: 1000 });
  await screenshot('phone', 'dark', PHONE);

  await answer('/v1/grains/photos', photos);
  await click('Details', app('photos'));
  assert.equal(await urlIn(page.locator('.head')), `https://${host}/`);
  assert.match(await page.locator('.head .actions').innerText(), /^Open.*Remove…$/s);
  await leaveReplaced();
  await open('');
});

scenario('map_shows_the_forecast_of_the_chosen_node', async () => {
  const node = (await grain('wiki')).status.node ?? '';
  await page.getByRole('group', { name: 'Node or zone' }).getByRole('button', { name: node }).click();
  await see(`Without ${node},`, card('What if this fails now?'));
  await see('wiki', page.locator('.node.off'));
  await see('+ wiki', page.locator('.node:not(.off)'));
});

scenario('overview_warns_of_a_zone_with_the_majority', async () => {
  const setZone = (name: string, zone: string) => apply('Node', { name, labels: { zone } }, {});
  for (const name of ['ada', 'ben']) await setZone(name, 'cellar');
  await open('');
  await see('Without zone cellar: no majority is left');
  await see('No majority of the voters would remain');
  await card('Notes').waitFor();
  await checkAccessibility();
  await setZone('ben', 'attic');
});

scenario('screens_stay_small_with_1000_grains_on_12_nodes', async () => {
  const [one, node] = [await grain('wiki'), await read<Node>('/v1/nodes/ada')];
  const nodes = Array.from({ length: 12 }, (_, at): Node => (
    { ...node, metadata: { ...node.metadata, name: `node-${at}`, labels: { zone: `zone-${at % 3}` } } }));
  const grains = Array.from({ length: 1000 }, (_, at): Grain => (
    {
      ...one, metadata: { ...one.metadata, name: `grain-${at}` }, status: { ...one.status, node: `node-${at % 12}` },
    }));
  const failures = nodes.map(({ metadata: { name } }, at): Schemas['FailureView'] => {
    const start = { node: `node-${(at + 1) % 12}`, lossMs: 1, lossNowMs: 1, answersAfterMs: 1, isMeasured: true };
    const effect = { node: name, outcome: 'starts', breaksPolicy: false, start } as const;
    const own = grains.filter((it) => it.status.node === name).map((it) => ({ ...effect, name: it.metadata.name }));
    return { nodes: [name], keepsQuorum: true, summary: '', grains: own };
  });
  for (const [path, json] of Object.entries({ grains, nodes, forecast: { failures } })) {
    await page.route(`**/v1/${path}`, (route) => route.fulfill({ json }));
  }
  await open('');
  await see('84 grains to place');
  await checkAccessibility();
  await click('All 1,000 applications');
  await click('Show more');
  assert.equal(await page.locator('tbody tr').count(), 150);
  await page.unrouteAll();
  await open('');
});

scenario('reason_appears_live_and_its_button_ends_it', async () => {
  await scrapctl('cluster', 'disarm');
  await click('Enable', page.getByRole('region', { name: 'Problems' }));
  await confirm('Enable now');
  assert(!(await read<Schemas['ClusterView']>('/v1/cluster')).disarmed?.length);
});

scenario('reason_leads_to_the_log_of_a_failing_grain', async () => {
  await scrapctl('launch', 'process', 'broken', '--no-wait', '--', 'sh', '-c', 'echo cannot open the database; exit 1');
  await click('Show (log|broken)', page.getByRole('region', { name: 'Problems' }));
  await see('cannot open the database');
  await open('');
  await scrapctl('rm', 'broken', '--purge', '--yes');
});

scenario('failed_backup_has_a_short_title_and_buttons_instead_of_commands', async () => {
  const message = 'backups of wiki to target disk fail: node ada: restic: no config file;'
    + ' hint: mount the disk. If it is new, create the repository: `scrapctl target init disk`';
  const [subjects, hint] = [['targets/disk', 'grains/wiki'], 'scrapctl target info disk'];
  const findings = [{ code: 'backups-failing', severity: 'warning', subjects, message, hint }];
  await answer('/v1/cluster', { ...(await read<Schemas['ClusterView']>('/v1/cluster')), findings });
  await open('');
  const problems = page.getByRole('region', { name: 'Problems' });
  assert.equal(await problems.locator('b').innerText(), 'Backups of wiki to target disk fail');
  assert.doesNotMatch(await problems.innerText(), /scrapctl/);
  await checkAccessibility();
  await click('Create the repository', problems);
  await confirm('Create now', 'is requested');
  await page.unrouteAll();
});

scenario('headline_names_an_orphan', async () => {
  await answer('/v1/cluster', { ...(await read<Schemas['ClusterView']>('/v1/cluster')), findings: [], orphans: 1 });
  await open('');
  await see('1 orphan needs your decision');
  await page.unrouteAll();
});

scenario('keyboard_reaches_a_grain_and_its_dialog', async () => {
  await page.keyboard.press('Control+k');
  await page.keyboard.type('wik');
  await see('wiki', dialog());
  await checkAccessibility();
  await page.keyboard.press('Enter');
  await see('Where the data is');
  const stop = page.getByRole('button', { name: 'Stop…' });
  const hasFocus = () => stop.evaluate((it) => it === document.activeElement);
  await until('the button has the focus', () => page.keyboard.press('Tab').then(hasFocus));
  await page.keyboard.press('Enter');
  await see('Stop wiki', dialog());
  await page.keyboard.press('Escape');
  await until('the focus has returned', hasFocus);
});

scenario('theme_stays_after_a_reload', async () => {
  await click('Switch between light and dark');
  await open('');
  assert.equal(await page.locator('html').getAttribute('data-theme'), 'dark');
  await page.evaluate(() => localStorage.clear());
});

scenario('hidden_tab_closes_its_stream', async () => {
  const isStream = (it: { url(): string }) => it.url().endsWith('/v1/events');
  await Promise.all([page.waitForResponse(isStream), open('grains')]);
  await Promise.all([page.waitForEvent('requestfailed', isStream), setHidden(true)]);
  await Promise.all([page.waitForResponse(isStream), setHidden(false)]);
});

scenario('page_reloads_after_an_upgrade', async () => {
  const upgraded = { ...(await read<Schemas['ApiInfo']>('/v1')), version: '99.0.0' };
  await page.route('**/v1', (route) => route.fulfill({ json: upgraded }), { times: 1 });
  await page.waitForEvent('load');
});

scenario('activity_lists_events_operations_and_the_audit_log', async () => {
  await open('activity');
  await field('Search the last 500 events').fill('grain wiki');
  await row('wiki was created').waitFor();
  await checkAccessibility();
  await click('Operations');
  await checkAccessibility();
  await click('Create wiki');
  await see('Succeeded', dialog());
  await click('Close', dialog());
  await click('Audit');
  await row('wiki').waitFor();
  await checkAccessibility();
});
