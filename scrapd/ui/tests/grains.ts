// The list of grains, the tabs of a grain, and its actions.
import assert from 'node:assert/strict';
import type { Schemas } from '../src/api/types';
import {
  answer, card, checkAccessibility, click, confirm, dialog, EARLY_LOG, field, HOSTILE, leaveReplaced, open, page, row,
  scenario, screenshot, see, shownCommand,
} from './browser';
import { apply, folder, grain, NODES, scrapctl, shell, until } from './cluster';

const ODD = `odd-${'x'.repeat(59)}`;
const LONG_WORD = 'y'.repeat(300);
const badge = () => page.locator('.head .badge');

scenario('text_of_users_stays_text', async () => {
  const script = 'printf "%s\\n" "$TEXT"; while :; do cat more 2>/dev/null && rm more; sleep 0.2; done';
  const metadata = { name: ODD, labels: { note: 'z'.repeat(63) }, annotations: { text: `${HOSTILE}\n${LONG_WORD}` } };
  const env = { TEXT: `${HOSTILE}\n${LONG_WORD}` };
  await apply('Grain', metadata, { template: 'process', command: ['sh', '-c', script], env });
  await open('grains');
  await see('note=zzz', row(ODD));
  await checkAccessibility();
  await click(ODD);
  await see(HOSTILE, card('Latest output'));
  await see(HOSTILE, card('Annotations'));
  await checkAccessibility();
});

scenario('log_follows_new_output_and_filters_it', async () => {
  await click('Logs');
  await see(LONG_WORD);
  await scrapctl('exec', ODD, '--', 'sh', '-c', 'echo a later line > new && mv new more');
  await see('a later line');
  await checkAccessibility();
  await field('Filter the lines').fill('LATER');
  await page.getByText(LONG_WORD).waitFor({ state: 'detached' });
});

scenario('manifest_of_a_grain_changes_nothing_until_it_is_edited', async () => {
  await click('Manifest');
  await click('Review');
  await see(`No change in grain ${ODD}`, dialog());
  await click('Cancel', dialog());
  const text = await field('Manifest in YAML').inputValue();
  await field('Manifest in YAML').fill(text.replace('  env:\n', '  env:\n    MODE: EOF\n'));
  await click('Review');
  await see('and restart it', dialog());
  await checkAccessibility();
  await shell(await shownCommand());
  assert.equal((await grain(ODD)).spec.env?.MODE, 'EOF');
  await click('Apply now', dialog());
  await dialog().getByRole('alert').waitFor();
  await click('Cancel', dialog());
  await click('History');
  await row('was created').waitFor();
}, /status of 409 .*apply/);

scenario('search_selects_by_name_and_by_label', async () => {
  await open('grains');
  await page.getByRole('searchbox').pressSequentially('pho');
  await see(/^1 grain$/);
  await page.getByRole('searchbox').fill('');
  await click('owner=ana');
  await until(
    'only wiki is listed', async () => (await page.locator('tbody .name').allTextContents()).join() === 'wiki',
  );
});

scenario('move_shows_downtime_and_loss_before_its_button', async () => {
  const { node } = (await grain('wiki')).status;
  const to = NODES.find((it) => it !== node) ?? '';
  await click('wiki');
  await click('Move…');
  await field('To').selectOption(to);
  await see(`Start it on node ${to}`, dialog());
  await see(/^About \d/, dialog());
  assert.equal(await shownCommand(), `scrapctl migrate wiki --to ${to}`);
  await checkAccessibility();
  await screenshot('move', 'light');
  await confirm('Move now', 'Down for');
  assert.equal((await grain('wiki')).status.node, to);
});

scenario('summary_shows_copies_usage_and_downtime', async () => {
  await see('Move', card('Downtime in'));
  await see('Copy in zone', card('Where the data is'));
  await until('three charts are drawn', async () => (await card('Usage').locator('canvas').count()) === 3);
  await screenshot('grain', 'dark', { width: 1440, height: 1000 });
  await Promise.all([page.waitForResponse(/usage\?range=90d/), click('90 d')]);
});

scenario('buttons_stop_start_and_restart_a_grain', async () => {
  for (const [verb, state] of [['Stop', 'stopped'], ['Start', 'running'], ['Restart', 'running']] as const) {
    await click(`${verb}…`);
    await confirm(`${verb} now`, 'Succeeded');
    await see(state, badge());
  }
});

scenario('failed_start_shows_the_log', async () => {
  await open('new');
  await field('Name').fill('faulty');
  await field('Command').fill('echo cannot open the database; exit 1');
  await click('Review');
  await click('Create now', dialog());
  await see('cannot open the database', dialog().locator('.log'));
  await checkAccessibility();
  await click('Open the log', dialog());
  await dialog().waitFor({ state: 'detached' });
  await open('grains/wiki');
  await scrapctl('rm', 'faulty', '--purge', '--yes');
}, EARLY_LOG);

scenario('terminal_runs_a_shell', async () => {
  await click('Terminal');
  await click('Open a shell');
  await see(/[$#]/, page.locator('.xterm-rows'));
  await page.keyboard.type('echo "$SCRAP_GRAIN-$((6 * 7))"\n');
  await see('wiki-42');
  await checkAccessibility();
  await page.keyboard.type('exit 3\n');
  await see('The session has ended with the status 3');
  await page.keyboard.press('Shift+Tab');
  assert.equal(await page.locator('.xterm :focus').count(), 0);
});

scenario('move_is_followed_and_cancelled', async () => {
  const command = ['sh', '-c', `trap '' TERM; until rm ${folder}/may-stop; do sleep 0.1; done 2>/dev/null`];
  await apply('Grain', { name: 'slow' }, { template: 'process', command, stop: { timeout: '2m' } });
  await scrapctl('migrate', 'slow', '--no-wait');
  await open('grains/slow');
  await click('Show progress');
  await see(/^Stop/, dialog());
  await Promise.all([page.waitForResponse((it) => it.request().method() === 'DELETE'), click('Cancel the operation')]);
  await shell('touch may-stop');
  await see('Cancelled', dialog());
  await confirm('Close');
  await open('grains');
  await apply('Grain', { name: 'slow' }, { template: 'process', command, stop: { timeout: '1s' } });
  await scrapctl('rm', 'slow', '--purge', '--yes');
});

scenario('clone_goes_through_the_trash', async () => {
  await open(`grains/${ODD}`);
  await click('Clone…');
  await field('Name of the new grain').fill('twin');
  await confirm('Clone now', 'Succeeded');
  const remove = async () => {
    await open('grains/twin');
    await click('Remove…');
    await confirm('Move to the trash');
  };
  await remove();
  await click('Restore…', row('twin', card('Trash')));
  await confirm('Restore now');
  await remove();
  await click('Delete…', row('twin', card('Trash')));
  await field('I do not need its data any more').check();
  await confirm('Delete permanently');
  await card('Trash').waitFor({ state: 'detached' });
  await scrapctl('rm', ODD, '--purge', '--yes');
}, /status of 4\d\d .*grains\/twin/);

// The grains of a demo are processes, which cannot be synchronous, so this test replaces the response.
scenario('page_shows_each_state_of_the_synchronous_copy', async () => {
  const mail = await grain('mail');
  const active: Schemas['SyncView'] = { state: 'active', copy: 'ben', roundsPerMinute: 9, delayMs: 80 };
  const cases: [Partial<Schemas['SyncView']>, RegExp][] = [
    [{}, /Active on ben\s+Adds about 80 ms/],
    [{ waitingMs: 40_000 }, /Slow\s+A response has waited 40.s/],
    [{ state: 'starting' }, /Starting\s+Responses wait/],
    [{ state: 'suspended', why: 'node ben is not online' }, /can lose acknowledged writes: node ben/],
    [{ state: 'silent', why: HOSTILE }, /no response after a write: .*<img/s],
  ];
  for (const [change, text] of cases) {
    await answer('/v1/grains/mail', { ...mail, status: { ...mail.status, sync: { ...active, ...change } } });
    await open('grains/mail');
    await until(`the page shows ${text.source}`, async () => text.test(await page.locator('.answers').innerText()));
  }
  await checkAccessibility();
  await leaveReplaced();
});
