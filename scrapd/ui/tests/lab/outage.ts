// The node of the application loses its power. Afterwards, a file of the backup is restored.
import assert from 'node:assert/strict';
import { app, card, click, confirm, field, JARGON, open, page, row, scenario, see } from '../browser';
import { until } from '../cluster';
import { APPLICATION, DASHBOARD, lab, messages, picture, visit, write } from './household';

const OUTAGE = /status of 5\d\d|net::ERR_/;
let victim = '';

async function message(title: RegExp): Promise<string> {
  const find = () => messages.find((it) => title.test(it.title));
  await until(`a title matches ${title.source}`, () => Promise.resolve(find())).catch((error: unknown) => {
    throw new Error(JSON.stringify(messages, undefined, 2), { cause: error });
  });
  assert.equal(new URL(find()?.url ?? '').host, DASHBOARD);
  return find()?.text ?? '';
}

scenario('page_and_message_explain_a_power_cut', async () => {
  await open('grains/notes');
  victim = await page.locator('.head a[href^="/ui/nodes/"]').innerText();
  await open('');
  await see('2 copies on other machines', app('notes'));
  await lab('kill', victim);
  const outlook = new RegExp(`notes is down because ${victim} is off.* It starts on .* in .*, with data from`);
  await see(outlook, app('notes'));
  await see(APPLICATION, app('notes'));
  await picture('outage');
  const text = await message(/^notes is down/);
  assert.match(text, outlook);
  assert.doesNotMatch(text.replace(/https:\S+/, ''), JARGON);
  await see('1 problem needs you');
  assert.doesNotMatch(await page.getByRole('region', { name: 'Problems' }).innerText(), /scrapctl/);
}, OUTAGE);

scenario('application_starts_elsewhere_when_its_node_is_confirmed_off', async () => {
  await click(`Confirm that ${victim} is off`);
  await field(`I have verified that ${victim} is off`).check();
  await picture('confirm-off');
  await confirm('Confirm');
  await visit('Buy milk');
  await picture('after-failover');
}, OUTAGE);

scenario('file_of_the_backup_is_put_back', async () => {
  await visit('Buy milk', (tab) => write(tab, 'A mistake'));
  await open('grains/notes/snapshots');
  await click('Files', card('Backups'));
  await click('notes', page.locator('tbody'));
  await click('Put back', row('notes.txt'));
  await picture('put-back');
  await confirm('Put it back', 'is restored');
  await visit('Buy milk');
}, OUTAGE);

// Messages are sent at intervals, so the previous test has used the time.
scenario('message_reports_that_the_application_is_back', async () => {
  assert.match(await message(/^notes is back/), /running again on \w+\. At most .* were lost/);
}, OUTAGE);
