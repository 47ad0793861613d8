// From an empty cluster to the grains `wiki`, `mail` and `photos`, with backups.
import assert from 'node:assert/strict';
import {
  checkAccessibility, click, confirm, dialog, EARLY_LOG, field, HOSTILE, link, open, page, row, scenario, see,
  shownCommand,
} from './browser';
import { grain, shell, startBackupServer } from './cluster';

const targetAndPolicy = (repository: string) => `apiVersion: scrap/v1
kind: BackupTarget
metadata: {name: disk}
spec: {restic: {repository: '${repository}'}, allowPlaintext: true}
---
apiVersion: scrap/v1
kind: Policy
metadata: {name: home}
spec:
  replicate: {every: 2s}
  failover: {mode: auto, after: 0s, maxDataLoss: 5m}
  backup: {targets: [disk]}
  availability: {downtime: 1h}
`;
const SERVER = 'mkdir -p pages; for it in / /recipes /garden; do echo "GET $it 200"; done; exec sleep 9999';

async function fillForm(name: string, labels: string): Promise<void> {
  await field('Name').fill(name);
  await field('Command').fill(SERVER);
  await field('Policy').selectOption('home');
  await field('Memory').fill('256MiB');
  await field('Labels').fill(labels);
}

scenario('link_signs_in_and_leaves_no_code_in_the_url', async () => {
  await page.goto(link);
  await see('Live, from');
  assert.equal(new URL(page.url()).hash, '');
});

scenario('empty_cluster_shows_the_next_step', async () => {
  await see('Run your first application');
  await checkAccessibility();
});

scenario('editor_creates_a_backup_target_and_a_policy', async () => {
  await click('Show backups');
  await click('Targets');
  await click('Write a manifest');
  await field('Manifest in YAML').fill(targetAndPolicy(await startBackupServer()));
  await click('Review');
  await see('Create target disk', dialog());
  await confirm('Apply now', 'Applied');
  await row('disk').waitFor();
});

scenario('form_creates_a_grain_from_a_template', async () => {
  await click('Overview');
  await click('New application');
  await click('Template');
  await fillForm('wiki', 'owner=ana');
  await checkAccessibility();
  await click('Review');
  await see('Create it on the best node', dialog());
  await confirm('Create now', 'Succeeded');
  await page.getByRole('heading', { name: 'wiki', level: 1 }).waitFor();
  assert.deepEqual((await grain('wiki')).metadata.labels, { owner: 'ana' });
}, EARLY_LOG);

scenario('shown_command_keeps_quotes_and_markup', async () => {
  await open('new');
  await fillForm('mail', 'app=mail');
  await field('Variables').fill(`GREETING=${HOSTILE}`);
  await click('Review');
  await shell(await shownCommand());
  const { spec } = await grain('mail');
  assert.deepEqual([spec.env, spec.command, spec.protect], [{ GREETING: HOSTILE }, ['sh', '-c', SERVER], 'home']);
  await see('mail exists already', dialog());
  await click('Cancel', dialog());
});

scenario('editor_shows_errors_at_their_lines', async () => {
  const manifest = (key: string) =>
    `apiVersion: scrap/v1\nkind: Grain\nmetadata: {name: photos}\nspec:\n  template: process\n  ${key}: home\n`
    + '  command: [sleep, "9999"]\n  resources: {memory: 1GiB}\n';
  await click('Manifest');
  await field('Manifest in YAML').fill(manifest('polcy'));
  await click('Review');
  await click('Line 6');
  await checkAccessibility();
  await field('Manifest in YAML').fill(manifest('policy'));
  await click('Review');
  await see('Create grain photos', dialog());
  await confirm('Apply now', 'Succeeded');
}, /status of 4\d\d .*apply/);
