// A family member gets access, and signs in with a passkey. Their phone accepts only valid certificates.
import assert from 'node:assert/strict';
import type { Page } from 'playwright-core';
import {
  app, checkAccessibility, click, confirm, dialog, field, inPage, JARGON, newPage, open, page, row, scenario, see,
} from '../browser';
import { addAuthenticator, DASHBOARD, fill, picture } from './household';

const DEVICE = "Ana's phone";
const USER_AGENT = 'Mozilla/5.0 (Linux; Android 10; K) AppleWebKit/537.36 Chrome/130.0.0.0 Mobile Safari/537.36';
const REJECTED = /status of 401 /;
let phone: Page;

const passkey = () => row(`${DEVICE}Passkey`);
const session = () => row(`Android, ChromeBrowser, with the passkey ${DEVICE}`);

async function useLink(): Promise<void> {
  await fill({ Device: 'Ana’s phone' });
  await picture('member-form');
  await click('Save and create the link', dialog());
  const url = await dialog().locator('.secret code').innerText();
  await confirm('Close');
  await phone.goto(url);
}

async function signIn(): Promise<void> {
  await click('Sign in with a passkey');
  await app('notes').waitFor();
}

async function failToSignIn(): Promise<void> {
  await page.reload();
  await click('Sign in with a passkey');
  await page.getByRole('alert').waitFor();
  await picture('passkey-rejected');
  assert.doesNotMatch(await page.getByRole('alert').innerText(), JARGON);
}

scenario('device_without_a_passkey_gets_a_plain_message', async () => {
  phone = await newPage({ ignoreHTTPSErrors: false, userAgent: USER_AGENT });
  await inPage(phone, async () => {
    await addAuthenticator();
    await page.goto(`https://${DASHBOARD}/ui/`);
    await click('Sign in with a passkey');
    await see('this device has no passkey', page.getByRole('alert'));
    await picture('sign-in');
    await checkAccessibility();
  });
});

scenario('family_member_adds_a_passkey_and_signs_in_with_it', async () => {
  await open('settings/family');
  await click('New family member');
  await fill({ Name: 'ana' });
  await field('notes').check();
  await useLink();
  await inPage(phone, async () => {
    await app('notes').waitFor();
    await picture('passkey-offer');
    await checkAccessibility();
    assert.doesNotMatch(await page.locator('body').innerText(), JARGON);
    await click('Add a passkey');
    await see('Your passkey is added');
    await click('Settings');
    await see('You have a passkey');
    await picture('member-settings');
    await click('Sign out');
    await signIn();
    assert.equal(await page.getByRole('region', { name: 'Passkey' }).count(), 0);
  });
});

scenario('passkey_outlasts_the_end_of_its_session', async () => {
  await open('settings/tokens');
  assert.deepEqual(await page.locator('td .name').allInnerTexts(), ['lab']);
  await click('Devices');
  await see(/^ana$/, passkey());
  await see('admin', row('This browser'));
  await picture('devices');
  await checkAccessibility();
  await click('Sign out…', session());
  await see('It can sign in again with the passkey', dialog());
  await confirm('Sign out now');
  await see('Your session has ended', phone);
  await inPage(phone, signIn);
}, REJECTED);

scenario('removed_passkey_ends_its_session_and_is_rejected', async () => {
  await open('settings/devices');
  await click('Remove…', passkey());
  await see('The session Android, Chrome', dialog());
  await picture('remove-passkey');
  await confirm('Remove now');
  await row(DEVICE).waitFor({ state: 'detached' });
  await inPage(phone, failToSignIn);
}, REJECTED);

scenario('removed_member_loses_sessions_and_passkeys', async () => {
  await open('settings/family');
  await click('Change…', row('ana'));
  await field('Sign in another device').check();
  await useLink();
  await inPage(phone, async () => {
    await app('notes').waitFor();
    await click('Not now');
    await click('Settings');
    await click('Add a passkey');
    await see('You have a passkey');
  });
  await click('Remove…', row('ana'));
  await see(`The passkey ${DEVICE}`, dialog());
  await confirm('Remove now');
  await row('ana').waitFor({ state: 'detached' });
  await inPage(phone, failToSignIn);
  await phone.close();
}, REJECTED);
