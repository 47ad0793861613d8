// Signing in and out at a node, and what each role gets. A request that a role may not send fails these tests.
import assert from 'node:assert/strict';
import type { Node, Schemas } from '../src/api/types';
import { DAY_MS } from '../src/text/format';
import {
  app, checkAccessibility, click, confirm, dialog, EARLY_LOG, field, inNewPage, JARGON, loaded, open, page, row,
  scenario, see, serveBundle, shownCommand,
} from './browser';
import { createToken, grain, read, scrapctl, settingsOf, shell } from './cluster';

const daysBetween = (from: string, to: string) => (Date.parse(to) - Date.parse(from)) / DAY_MS;

/** Opens the page of a node. Its scripts come from `dist`, because the node may embed an older build. */
async function openNode(): Promise<void> {
  await serveBundle(page, 'dist');
  await page.goto(`https://${(await read<Node>('/v1/nodes/ada')).status.addresses.api}/ui/`);
  await see('Sign in to SCRAP');
}

async function signIn(token: string): Promise<void> {
  await field('Token').fill(token);
  await page.keyboard.press('Enter');
}

/** Opens each link of a navigation, and returns their texts. */
async function visitAll(label: string, inEach?: () => Promise<unknown>): Promise<string[]> {
  const links = page.getByRole('navigation', { name: label }).getByRole('link');
  const texts = await links.allInnerTexts();
  for (const [at] of texts.entries()) {
    await links.nth(at).click();
    await loaded();
    await inEach?.();
  }
  return texts.map((it) => it.replace(/\s*\d.*$/s, ''));
}

const ROLES = [
  {
    options: ['--owner', 'ana'],
    sections: 'Overview Settings',
    tabs: 'Summary Logs Terminal Snapshots and backups',
    buttons: 'Restart… Stop…',
  },
  {
    options: ['--role', 'viewer'],
    sections: 'Overview Grains Nodes Backups Activity Settings',
    tabs: 'Summary Snapshots and backups Manifest History',
    buttons: '',
  },
  {
    options: ['--role', 'operator', '--grains', 'owner=ana'],
    sections: 'Overview Grains Activity Settings',
    tabs: 'Summary Logs Terminal Snapshots and backups Manifest History',
    buttons: 'Restart… Stop… Move… Remove…',
  },
];

for (const [at, { options, ...expected }] of ROLES.entries()) {
  scenario(`role_gets_only_what_the_api_allows: ${options.join(' ')}`, () => inNewPage(async () => {
    await openNode();
    await signIn(await createToken(`user-${at}`, ...options));
    await see('Live, from ada');
    const sections = await visitAll('Main', () => visitAll('Settings').then(() => visitAll('Activity')));
    await open('grains/wiki');
    const buttons = await page.locator('.head button').allInnerTexts();
    const tabs = await visitAll('Details');
    assert.deepEqual({ sections: sections.join(' '), tabs: tabs.join(' '), buttons: buttons.join(' ') }, expected);
  }));
}

scenario('family_member_reads_no_term_of_the_cluster_and_no_command', () => inNewPage(async () => {
  const checkWords = async () => assert.doesNotMatch(await page.locator('body').innerText(), JARGON);
  await openNode();
  await signIn(await createToken('member', '--owner', 'ana'));
  await app('wiki').waitFor();
  assert.equal(await page.locator('.app').count(), 1);
  await checkAccessibility();
  await visitAll('Main', checkWords);
  await open('grains/wiki');
  await checkAccessibility();
  await visitAll('Details', checkWords);
  await click('Restore…');
  await dialog().locator('.steps').waitFor();
  await checkWords();
  await click('Cancel', dialog());
  await click('Restart…');
  await click('Restart now', dialog());
  await see('Succeeded', dialog());
  await checkWords();
}));

scenario('limited_operator_creates_a_grain_with_its_labels', () => inNewPage(async () => {
  await openNode();
  await signIn(await createToken('team', '--role', 'operator', '--grains', 'team=a'));
  await click('Grains');
  await click('New grain');
  await field('Name').fill('job');
  await field('Command').fill('exec sleep 9999');
  await click('Review');
  await confirm('Create now', 'Succeeded');
  await see('team=a');
  await open('settings');
  await scrapctl('rm', 'job', '--purge', '--yes');
}), EARLY_LOG);

scenario('wrong_and_revoked_tokens_lead_to_the_sign_in_page', () => inNewPage(async () => {
  await openNode();
  await see('scrapctl ui --link --role admin');
  await signIn('scrap_wrong');
  await page.getByRole('alert').waitFor();
  await checkAccessibility();
  await signIn(await createToken('brief', '--owner', 'ana'));
  await see('1 application is running');
  assert.equal(await page.evaluate(() => document.cookie + Object.keys(localStorage).join()), '');
  await scrapctl('token', 'revoke', 'brief');
  await see('Your session has ended');
}), /status of 40[01]/);

scenario('page_has_a_manifest_with_icons_for_its_installation', async () => {
  await open('');
  const browser = await page.context().newCDPSession(page);
  const { errors, data = '' } = await browser.send('Page.getAppManifest');
  assert.deepEqual(errors, []);
  const { icons } = JSON.parse(data) as { icons: { src: string }[] };
  const widths = await page.evaluate((icons) => Promise.all(icons.map(async ({ src }) =>
    (await createImageBitmap(await (await fetch(src)).blob())).width)), icons);
  assert.deepEqual(widths, [192, 512]);
});

scenario('link_for_a_phone_signs_in_once', async () => {
  await open('settings');
  await click('Sign in a phone');
  await click('Create the link', dialog());
  await dialog().getByRole('img', { name: 'QR code' }).waitFor();
  await checkAccessibility();
  const url = await dialog().locator('.secret code').innerText();
  await confirm('Close');
  await inNewPage(async () => {
    await page.goto(url);
    await click('Settings');
    await see('viewer');
    await page.context().setOffline(true);
    await see('Open it on');
    assert.equal(await page.getByRole('link', { name: 'Open it on' }).count(), 2);
    await page.context().setOffline(false);
    await see('Live, from');
    await click('Sign out');
    await see('Sign in to SCRAP');
    await page.goto(url);
    await page.getByRole('alert').waitFor();
  });
}, /status of 4\d\d .*session|ERR_INTERNET_DISCONNECTED/);

scenario('family_member_gets_the_label_and_the_token_of_the_command', async () => {
  const takeObjects = async (url: string) => {
    await inNewPage(async () => {
      await page.goto(url);
      await see('mail');
    });
    const tokens = (await read<Schemas['TokenView'][]>('/v1/tokens')).filter((it) => it.grains?.owner === 'kim');
    const access = tokens.map(
      (it) => [it.role, it.grains, it.device, Math.round(daysBetween(it.created, it.until))],
    );
    const objects = [access, await settingsOf('grains')];
    await open('settings/family');
    await click('Remove…', row('kim'));
    await see("The session Kim's phone", dialog());
    await confirm('Remove now');
    await row('kim').waitFor({ state: 'detached' });
    return objects;
  };
  await open('settings/family');
  await click('New family member');
  await field('Name').fill('kim');
  await field('mail').check();
  await field('Device').fill("Kim's phone");
  await see('wiki (ana would lose it)', dialog());
  await checkAccessibility();
  const command = await shownCommand();
  await click('Save and create the link', dialog());
  await dialog().getByRole('img', { name: 'QR code' }).waitFor();
  const url = await dialog().locator('.secret code').innerText();
  await confirm('Close');
  assert.deepEqual((await grain('mail')).metadata.labels, { app: 'mail', owner: 'kim' });
  const ofForm = await takeObjects(url);
  assert.deepEqual(ofForm, await takeObjects(/https:\S+#code=\S+/.exec(await shell(command))?.[0] ?? ''));
});

// The demo has no identity provider, so this test replaces the responses of the login.
scenario('device_flow_passes_its_token_to_the_session', () => inNewPage(async () => {
  const bearer = await createToken('account', '--role', 'viewer');
  let isApproved = false;
  const begun = { ask: 'ask', code: 'ABCD-1234', url: 'https://localhost/device' };
  await page.route('**/v1/session', (route) => route.fulfill({ json: { provider: true } }), { times: 1 });
  await page.route('**/v1/login', (route) => route.fulfill({ json: begun }));
  await page.route('**/v1/login/token', (route) =>
    route.fulfill(isApproved ? { status: 201, json: { bearer } } : { status: 202 }));
  await openNode();
  await click('Sign in with the identity provider');
  await see(begun.code);
  isApproved = true;
  await see('Live, from ada');
}));
