// A volume from its creation to the trash, and a device that is pulled.
import assert from 'node:assert/strict';
import { appendFileSync, closeSync, openSync, readFileSync, rmSync, symlinkSync } from 'node:fs';
import type { Volume } from '../src/api/types';
import { card, checkAccessibility, click, confirm, dialog, field, open, page, row, scenario, see } from './browser';
import { apply, demo, folder, grain, NODES, read, scrapctl, shell, until } from './cluster';

const STICK = `${folder}/stick`;
const SLEEPER = { template: 'process', command: ['sleep', '9999'], resources: { memory: '64MiB' } };
const volume = () => read<Volume>('/v1/volumes/films');
const untilRunning = (name: string) => until('it runs', async () => (await grain(name)).status.state === 'running');

scenario('form_creates_a_volume_without_the_actions_of_a_program', async () => {
  await open('grains');
  await click('New volume');
  await field('Name').fill('films');
  await field('Size').fill('1GiB');
  await field('Policy').selectOption('home');
  await confirm('Create now', 'Succeeded');
  await see('available', page.locator('.head'));
  assert.deepEqual(await page.locator('.head button, .tabs a').allInnerTexts(), [
    'Move…', 'Clone…', 'Remove…', 'Summary', 'Snapshots and backups', 'Manifest', 'History',
  ]);
  await click('Manifest');
  await field('Manifest in YAML').fill((await field('Manifest in YAML').inputValue()).replace('1GiB', '2GiB'));
  await click('Review');
  await confirm('Apply now', 'Applied');
  assert.deepEqual((await volume()).spec, { size: '2GiB', policy: 'home' });
});

scenario('volume_moves_with_its_grain', async () => {
  await apply('Grain', { name: 'player' }, { ...SLEEPER, volumes: [{ name: 'films' }] });
  await untilRunning('player');
  await open('grains');
  await row(/films.*available.*of 2\sGiB.*home.*player/, card('Volumes')).waitFor();
  await checkAccessibility();
  await click('player', card('Volumes'));
  await see('together with films', card('Volumes'));
  await click('films', card('Volumes'));
  await see('writable', row('player', card('Mounted by')));
  await checkAccessibility();
  const { node } = (await volume()).status;
  const to = NODES.find((it) => it !== node) ?? '';
  await click('Move…');
  await field('To').selectOption(to);
  await see(/player/, dialog());
  await confirm('Move now', 'Succeeded');
  assert.equal((await grain('player')).status.node, to);
  await open(`nodes/${to}`);
  await click('films', card('Volumes'));
});

scenario('file_of_a_volume_is_put_back', async () => {
  await untilRunning('player');
  await shell('echo first | scrapctl push - films:/list.txt');
  await click('Snapshots');
  await click('Take a snapshot');
  await field('Name').fill('monday');
  await confirm('Take it now', 'Succeeded');
  await shell('echo second | scrapctl push - films:/list.txt');
  await field('Hide automatic ones').check();
  await click('Files', row('monday'));
  await click('Put back', row('list.txt'));
  await confirm('Put it back', 'is restored');
  assert.equal(await scrapctl('pull', 'films:/list.txt', '-'), 'first\n');
});

scenario('volume_goes_to_the_trash_only_when_unused', async () => {
  await click('films');
  await click('Remove…');
  await see(/player/, dialog());
  assert(await dialog().getByRole('button', { name: 'Move to the trash' }).isDisabled());
  await scrapctl('rm', 'player', '--purge', '--yes');
  await confirm('Move to the trash');
  await click('Restore…', row('films', card('Trash')));
  await confirm('Restore now');
  await see('available', row('films', card('Volumes')));
  await scrapctl('volume', 'rm', 'films', '--purge', '--yes');
}, /status of 404 .*\/v1\/grains\/films/);

scenario('pages_show_who_has_a_device_and_that_it_is_pulled', async () => {
  const terminal = openSync('/dev/ptmx', 'r+');
  const number = /tty-index:\s*(\d+)/.exec(readFileSync(`/proc/self/fdinfo/${terminal}`, 'utf8'))?.[1] ?? '';
  symlinkSync(`/dev/pts/${number}`, STICK);
  await page.goto('about:blank');
  await scrapctl('node', 'drain', 'cleo');
  await demo('kill', 'cleo');
  const offer = `[devices]\nzigbee = "${STICK}"\nzeros = "/dev/zero"\n[directories]\nnas = "${folder}/backups"\n`;
  appendFileSync(`${folder}/demo/cleo/scrapd.toml`, offer);
  await demo('restart', 'cleo');
  await scrapctl('node', 'undrain', 'cleo');
  await until('the node reports it', async () => (await scrapctl('node', 'devices')).includes('zigbee'));
  await apply('Grain', { name: 'lights' }, { ...SLEEPER, devices: [{ source: 'zigbee' }] });
  await untilRunning('lights');
  await open('nodes/cleo');
  await see('Refused', row('zeros', card('Devices')));
  await see('nas', card('Machine'));
  await checkAccessibility();
  await click('lights', row('zigbee', card('Devices')));
  await see(/^zigbee$/, card('Devices'));
  rmSync(STICK);
  closeSync(terminal);
  await see('zigbee is missing', card('Devices'));
  await checkAccessibility();
  await page.goto('about:blank');
  await scrapctl('rm', 'lights', '--purge', '--yes');
});
