// Snapshots, backups and their files.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import type { Schemas } from '../src/api/types';
import {
  card, checkAccessibility, click, confirm, dialog, field, open, page, row, scenario, see, shownCommand,
} from './browser';
import { apply, folder, read, scrapctl, shell } from './cluster';

const FILE = `<img src=x onerror=alert(1)> it's #1 & שלום ${'z'.repeat(150)}.txt`;

const inWiki = (script: string) => scrapctl('exec', 'wiki', '--', 'sh', '-c', script, 'sh', `pages/${FILE}`);
const write = (text: string) => inWiki(`echo ${text} > "$1"`);
const content = async () => (await inWiki('cat "$1"')).trim();

scenario('button_takes_a_snapshot', async () => {
  await write('first');
  await open('grains/wiki/snapshots');
  await click('Take a snapshot');
  await field('Name').fill('monday');
  await confirm('Take it now', 'Succeeded');
  await field('Hide automatic ones').check();
  await row('monday').waitFor();
  await checkAccessibility();
});

scenario('file_of_a_snapshot_is_downloaded_and_put_back', async () => {
  await click('Files', row('monday'));
  await click('pages');
  const [download] = await Promise.all([page.waitForEvent('download'), click('Download', row('.txt'))]);
  assert.equal(readFileSync(await download.path(), 'utf8'), 'first\n');
  await checkAccessibility();
  await click('Put back', row('.txt'));
  await write('second');
  await shell(await shownCommand());
  assert.equal(await content(), 'first');
  await write('third');
  await confirm('Put it back', 'is restored');
  assert.equal(await content(), 'first');
});

scenario('folder_is_put_back_after_a_snapshot_that_expires', async () => {
  await inWiki('rm -r pages');
  await click('Top');
  await click('Put back', row('pages'));
  await confirm('Put it back', 'is restored');
  assert.equal(await content(), 'first');
  const { snapshots } = await read<Schemas['SnapshotsView']>('/v1/grains/wiki/snapshots');
  // The leader recognizes them by this name.
  assert.equal(snapshots.filter((it) => /^before-put-back-\d{8}-\d{6}-\d{3}$/.test(it.name ?? '')).length, 2);
});

scenario('snapshot_is_cloned_restored_and_deleted', async () => {
  await write('fourth');
  await open('grains/wiki/snapshots');
  await field('Hide automatic ones').check();
  await click('Clone…', row('monday'));
  await field('Start the new grain').check();
  await confirm('Clone now', 'Succeeded');
  assert.equal((await scrapctl('pull', `wiki-copy:/pages/${FILE}`, '-')).trim(), 'first');
  await scrapctl('rm', 'wiki-copy', '--purge', '--yes');
  await click('Restore…', row('monday'));
  await see('Newer writes', dialog());
  await confirm('Restore now', 'Succeeded');
  assert.equal(await content(), 'first');
  await click('Delete…', row('monday'));
  await confirm('Delete permanently');
  await row('monday').waitFor({ state: 'detached' });
});

scenario('buttons_make_and_test_a_backup', async () => {
  await write('saved');
  await click('Back up…');
  await confirm('Back up now', '1 backup made');
  await click('Test a restore');
  await confirm('Test now', '1 restore test passed');
  await see('restore tested', card('Backups').locator('tbody tr').first());
});

scenario('file_of_a_backup_is_put_back', async () => {
  await inWiki('rm "$1"');
  await click('Files', card('Backups'));
  await click('pages');
  await click('Put back', row('.txt'));
  await confirm('Put it back', 'is restored');
  assert.equal(await content(), 'saved');
});

scenario('backup_replaces_the_data_of_its_grain', async () => {
  await write('unwanted');
  await open('grains/wiki/snapshots');
  await click('Restore…', card('Backups'));
  await confirm('Restore now', 'Succeeded');
  assert.equal(await content(), 'saved');
});

scenario('backup_of_a_removed_grain_becomes_a_new_one', async () => {
  await scrapctl('rm', 'photos', '--purge', '--yes');
  await open('backups');
  await click('photos');
  await checkAccessibility();
  await click('Restore…', card('Backups of the removed grain'));
  await field('Restore it as a new grain').check();
  await confirm('Restore now', 'Succeeded');
  await scrapctl('rm', 'photos-restored', '--purge', '--yes');
});

scenario('target_is_verified_and_shows_the_recovery_key', async () => {
  await click('Back up all');
  await confirm('Back up now', '2 backups made');
  await click('Targets');
  await checkAccessibility();
  await click('Verify…');
  await confirm('Verify now', 'is requested');
  await click('Recovery key');
  await confirm('Show the key', (await scrapctl('backup', 'key')).trim());
});

scenario('new_target_gets_backups_and_warns_of_its_disk_and_of_having_no_policy', async () => {
  const policies = await read<Schemas['PolicyView'][]>('/v1/policies');
  await click('Write a manifest');
  const example = await field('Manifest in YAML').inputValue();
  await field('Manifest in YAML').fill(example.replace('/mnt/backup/scrap', `${folder}/usb`));
  await click('Review');
  await see('Change policy home', dialog());
  await confirm('Apply now', 'Applied');
  await scrapctl('target', 'wait', 'my-target');
  assert.notEqual(await scrapctl('backup', 'ls', 'wiki', '--target', 'my-target', '-o', 'name'), '');
  await open('backups/targets');
  await see('is on the same disk', row('my-target'));
  await checkAccessibility();

  for (const { metadata: { name }, spec } of policies) await apply('Policy', { name }, spec);
  const target = await read<Schemas['TargetView']>('/v1/targets/my-target');
  await apply('BackupTarget', { name: 'my-target' }, { ...target.spec, optIn: true });
  await open('backups/targets');
  await see('no policy uses', row('my-target'));
  await scrapctl('target', 'rm', 'my-target', '--yes');
});
