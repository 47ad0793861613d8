// The node that serves the page loses its power, and returns. Then the majority is lost.
import assert from 'node:assert/strict';
import type { Orphan } from '../src/api/types';
import {
  app, card, checkAccessibility, click, confirm, dialog, field, open, page, row, scenario, see,
} from './browser';
import { apply, demo, grain, NODES, read, scrapctl, until } from './cluster';

const OUTAGE = /status of 5\d\d|net::ERR_/;
/** The page of a node reads its usage until the response to its removal has arrived. */
const LATE_USAGE = /status of 404 .*\/v1\/nodes\/\w+\/usage\?/;
let victim = '';

async function servingNode(): Promise<string> {
  await see('Live, from');
  return (await page.locator('.live').innerText()).replace('Live, from ', '');
}

scenario('page_explains_the_loss_of_its_node', async () => {
  await open('');
  victim = await servingNode();
  await apply('Policy', {
    name: 'careful',
  }, { replicate: { every: '1h', alertAfter: '3h' }, failover: { mode: 'manual' } });
  const spec = { template: 'process', command: ['sleep', '9999'], policy: 'careful', placement: { prefer: victim } };
  await apply('Grain', { name: 'ledger' }, spec);
  if ((await grain('ledger')).status.node !== victim) await scrapctl('migrate', 'ledger', '--to', victim);
  await until('it has a copy', async () => (await grain('ledger')).status.lagMs != null);
  await scrapctl('exec', 'ledger', '--', 'sh', '-c', 'echo late > late.txt');
  await demo('kill', victim);
  await see(victim, page.getByRole('region', { name: 'Problems' }));
  await until('another node serves the page', async () => (await servingNode()) !== victim);
  await see('down', app('ledger'));
  const problems = page.getByRole('region', { name: 'Problems' });
  await click('Fail over ledger', problems);
  await click('Cancel', dialog());
  await until('the node is one problem', async () => (await problems.getByRole('listitem').count()) === 1);
  await see('1 problem needs you');
  await see(/\d consequences/, problems);
  await see(/^ledger may be down because/, problems);
  await see(/^ledger may be down because .* It waits for \w+, or for a failover by hand/, app('ledger'));
  assert.doesNotMatch(await problems.innerText(), /scrapctl/);
  await checkAccessibility();
}, OUTAGE);

scenario('failover_shows_its_loss_before_its_button', async () => {
  await click('Details', app('ledger'));
  await see(/^ledger may be down because/, page.locator('.note'));
  await click('Fail over…');
  await field('Accepted loss').fill('1h');
  await field(`I have verified that ${victim} is off`).check();
  await see(/^Up to \d/, dialog());
  await checkAccessibility();
  await confirm('Fail over now', 'Succeeded');
  assert.notEqual((await grain('ledger')).status.node, victim);
}, OUTAGE);

scenario('orphan_shows_its_difference_and_returns_a_file', async () => {
  await demo('restart', victim);
  await click('Inspect', card('Orphans'));
  await see('added', row('late.txt'));
  await checkAccessibility();
  await click('Copy missing files');
  await confirm('Copy now', '1 path copied');
  assert.equal(await scrapctl('exec', 'ledger', '--', 'cat', 'late.txt'), 'late\n');
  await click('All its files');
  await click('Put back', row('late.txt'));
  await confirm('Put it back', 'is restored');
  await page.goBack();
}, OUTAGE);

scenario('orphan_is_forked_promoted_and_deleted', async () => {
  const orphans = async () => (await read<Orphan[]>('/v1/orphans')).filter((it) => it.grainName === 'ledger');
  const [first] = await orphans();
  await click('Fork…');
  await confirm('Create now', 'Succeeded');
  await click('Promote…');
  await confirm('Promote now', 'Succeeded');
  await until('the previous data is an orphan', async () => (await orphans()).some((it) => it.id !== first?.id));
  await open(`orphans/${(await orphans()).find((it) => it.id !== first?.id)?.id ?? ''}`);
  await click('Delete…');
  await field('I do not need this data any more').check();
  await confirm('Delete permanently', 'Succeeded');
}, /status of 4\d\d .*orphans/);

scenario('node_is_confirmed_off', async () => {
  await open('');
  const serving = await servingNode();
  victim = NODES.find((it) => it !== serving && it !== victim) ?? '';
  await scrapctl('node', 'drain', victim);
  await demo('kill', victim);
  await open(`nodes/${victim}`);
  await click('Confirm that it is off');
  await field(`I have verified that ${victim} is off`).check();
  await confirm('Confirm');
  await see('Confirmed off');
}, OUTAGE);

scenario('page_shows_the_age_of_its_state_without_a_majority', async () => {
  await open('');
  const serving = await servingNode();
  await demo('kill', NODES.find((it) => it !== serving && it !== victim) ?? '');
  await see(`${serving} has no contact with a leader`);
  await open('');
  await see(/last known state of .* old/);
  await see('The current state is unknown');
  await see(/^(was |unknown)/, app('wiki'));
  await see(`Node ${victim} does not answer`, page.locator('.note.bad'));
  await see('unreachable', row(victim, card('Nodes')));
  assert.equal(await page.locator('.note.bad').count(), 1);
  assert.equal(await page.getByText('would return').count(), 0);
  await checkAccessibility();
  const [manual] = await Promise.all([
    page.context().waitForEvent('page'),
    page.getByRole('link', { name: 'docs/reference/the-majority-is-gone.md' }).click(),
  ]);
  await manual.getByRole('heading', { level: 1, name: /quorum|majority/i }).waitFor();
  await manual.close();

  await demo('kill', serving);
  await see(`Node ${serving} does not respond.`);
  await app('wiki').waitFor();
  await demo('up');
  await see('Live, from');
}, OUTAGE);

scenario('drained_node_is_removed', async () => {
  const orphans = await read<Orphan[]>('/v1/orphans');
  for (const { id } of orphans) await scrapctl('orphan', 'discard', id, '--yes');
  await open(`nodes/${victim}`);
  await click('Remove…');
  await confirm('Remove now');
  await see('2 of 2 online');
}, new RegExp(`${OUTAGE.source}|${LATE_USAGE.source}`));
