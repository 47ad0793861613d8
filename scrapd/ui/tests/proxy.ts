// The form for the proxy creates the same objects as the command that it shows. No node of a demo can start the proxy.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import {
  card, checkAccessibility, click, confirm, dialog, EARLY_LOG, field, leaveReplaced, open, page, scenario, see,
  shownCommand,
} from './browser';
import { grain, scrapctl, settingsOf } from './cluster';
import { digestOf, pretendContainers, shellWithContainers } from './containers';

const DIGEST = digestOf('d');
const objects = () => settingsOf('grains/proxy', 'policies', 'networks');
const runCommand = (command: string) => shellWithContainers(`echo token | { ${command} --no-wait; }`, DIGEST);

async function submit(button: string, values: Record<string, string>): Promise<string> {
  for (const [label, value] of Object.entries(values)) await field(label).fill(value);
  await checkAccessibility();
  const command = await shownCommand();
  await Promise.all([page.waitForResponse(/\/v1\/apply/), click(button, dialog())]);
  await dialog().locator('fieldset').waitFor({ state: 'detached' });
  await click('Close', dialog());
  return command;
}

async function removeProxy(): Promise<void> {
  await leaveReplaced();
  await scrapctl('rm', 'proxy', '--purge', '--yes');
  await scrapctl('policy', 'rm', 'proxy');
  await scrapctl('network', 'rm', 'grains');
}

scenario('new_proxy_is_that_of_the_command', async () => {
  await pretendContainers(DIGEST);
  await open('');
  await click('Set up the proxy');
  const command = await submit('Create now', {
    'Domain': 'home.test', 'Free addresses': '10.99.2.10-10.99.2.20', 'Name of this dashboard': 'scrap.home.test',
    'Email': 'ana@home.test', 'DNS provider': 'cloudflare', 'Variables of the provider': 'CF_DNS_API_TOKEN=token',
  });
  await see('forward the TCP ports 80 and 443 to 10.99.2.10', card('Proxy'));
  await checkAccessibility();
  const [ofForm, printed] = [await objects(), await scrapctl('proxy', 'info')];
  const lines = (await card('Proxy').locator('code').allTextContents()).flatMap((it) => it.split('\n'));
  assert.deepEqual([lines.length, lines.filter((it) => !printed.includes(it))], [5, []]);
  await removeProxy();
  await runCommand(command);
  assert.deepEqual(ofForm, await objects());
}, EARLY_LOG);

scenario('changed_proxy_keeps_its_other_settings_like_the_command', async () => {
  const before = 'scrapctl proxy create --replace --domain home.test --local 10.8.0.0/24 --no-keep-mac'
    + ' --dashboard scrap.home.test --dashboard-public';
  await runCommand(before);
  await open('grains/proxy');
  await click('Change…', card('Proxy'));
  await dialog().getByText('Another certificate authority').click();
  const command = await submit('Change now', {
    'VPS': 'vps.test:51821', 'Name of this dashboard': 'ui.home.test', 'ACME server': 'https://ca.test/dir',
    'Root certificate': 'token',
  });
  const ofForm = await objects();
  assert.deepEqual((await grain('proxy')).spec.proxy?.local, ['10.8.0.0/24']);
  await runCommand(before);
  await runCommand(command);
  assert.deepEqual(ofForm, await objects());
}, EARLY_LOG);

scenario('file_for_the_vps_is_that_of_the_command', async () => {
  await open('grains/proxy');
  await click('File for the VPS');
  await click('Show the file', dialog());
  await see('allow UDP port 51821 and the ports 80, 443', dialog());
  await checkAccessibility();
  const [download] = await Promise.all([page.waitForEvent('download'), click('Download', dialog())]);
  const printed = await scrapctl('network', 'tunnel', 'proxy');
  assert.equal(readFileSync(await download.path(), 'utf8'), printed);
  assert((await dialog().locator('.secret code').textContent())?.includes(printed));
  await confirm('Close');
  await removeProxy();
}, EARLY_LOG);
