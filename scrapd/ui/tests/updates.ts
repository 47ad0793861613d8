// The daily check for updates. It covers only running applications, which a demo lacks, so these tests replace them.
import assert from 'node:assert/strict';
import type { Grain } from '../src/api/types';
import { answer, app, click, leaveReplaced, open, page, scenario, see } from './browser';
import { grain } from './cluster';
import { digestOf } from './containers';

const image = 'localhost:5000/web:1';
const RESPONSES = {
  broken: { status: 502, json: { detail: 'the node cannot check it' } },
  offline: { json: [{ service: 'web', image, newerTags: [], error: 'the registry does not respond' }] },
  old: { json: [{ service: 'web', image, newerTags: ['2'] }] },
  recent: { json: [{ service: 'web', image, newerTags: [] }] },
};
let asked: string[] = [];

/** Opens the overview with a new version of the last application. Returns the applications that the page checks. */
async function checkedWith(digit: string): Promise<string[]> {
  const wiki = await grain('wiki');
  const like = (name: string): Grain => ({
    ...wiki,
    metadata: { ...wiki.metadata, name },
    spec: { app: { services: { web: { image, digest: digestOf(name === 'recent' ? digit : '0') } } } },
    status: { ...wiki.status, state: 'running' },
  });
  asked = [];
  await answer('/v1/grains', Object.keys(RESPONSES).map(like));
  await open('');
  await see('Up to date', app('recent'));
  return asked;
}

scenario('overview_checks_each_version_once_a_day_and_hides_failures', async () => {
  for (const [name, response] of Object.entries(RESPONSES)) {
    await page.route(`**/${name}/updates`, (route) => {
      asked.push(name);
      return route.fulfill(response);
    });
  }
  assert.deepEqual(await checkedWith('1'), Object.keys(RESPONSES));
  assert.doesNotMatch(await page.locator('.applications').innerText(), /failed|cannot|respond/);
  assert.deepEqual(await checkedWith('2'), ['recent']);
  await see('An update is available', app('old'));
  await page.evaluate(() => {
    localStorage.setItem('scrap-updates', localStorage.getItem('scrap-updates')?.replace(/"at":\d+/g, '"at":1') ?? '');
  });
  assert.deepEqual(await checkedWith('3'), Object.keys(RESPONSES));
}, /status of 502/);

scenario('button_checks_all_applications_and_shows_failures', async () => {
  asked = [];
  await click('Check for updates');
  await see('cannot check it', page.getByRole('alert'));
  await see('The check for updates has failed', app('offline'));
  assert.deepEqual(asked, Object.keys(RESPONSES));
  await leaveReplaced();
}, /status of 502/);
