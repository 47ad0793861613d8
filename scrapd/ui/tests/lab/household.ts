// The lab that `tests/lab/dashboard` has started, and a phone in its network.
import { execFile } from 'node:child_process';
import { createHash, X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import { rmSync } from 'node:fs';
import { createServer } from 'node:http';
import { json } from 'node:stream/consumers';
import { after, before } from 'node:test';
import { promisify } from 'node:util';
import type { Page } from 'playwright-core';
import { app, click, field, link, loaded, open, page, see, startBrowser, stopBrowser } from '../browser';
import { folder, until } from '../cluster';

const { SCRAP_LAB: name = '', SCRAP_LAB_SCRIPTS: scripts = '', SCRAP_LAB_DIR = '', SCREENSHOTS } = process.env;
export const labFolder = SCRAP_LAB_DIR;
export const [CLIENT, ACME_SERVER] = ['10.99.0.250', '8.8.8.8'];
/** The application gets the first address of the network, and the proxy the second. */
export const PROXY_ADDRESS = '10.99.1.11';
export const [DASHBOARD, APPLICATION] = ['scrap.home.test', 'notes.home.test'];

export const messages: { title: string; text: string; url: string }[] = [];
const webhook = createServer((request, response) => {
  void json(request).then((message) => messages.push(message as (typeof messages)[number])).then(() => response.end());
});

async function run(script: string, ...args: string[]): Promise<string> {
  return (await promisify(execFile)(`${scripts}/${script}`, ['--name', name, ...args])).stdout;
}

export const lab = (...args: string[]) => run('lab', ...args);
export const ingress = (...args: string[]) => run('ingress', ...args);

/** Returns the hash of the key that signs the certificates of the proxy, as Chromium expects it. */
async function issuerHash(): Promise<string> {
  const url = `https://${ACME_SERVER}:15000/intermediates/0`;
  const pem = await lab('client', '--', 'curl', '-fsS', '--cacert', `${labFolder}/ingress/acme.pem`, url);
  const key = new X509Certificate(pem).publicKey.export({ type: 'spki', format: 'der' });
  return createHash('sha256').update(key).digest('base64');
}

before(async () => {
  await once(webhook.listen(`${labFolder}/dashboard/webhook.sock`), 'listening');
  const printed = await lab('exec', 'ada', '--', 'scrapctl', 'ui', '--link', '--role', 'admin');
  const args = [
    `--host-resolver-rules=MAP *.home.test ${PROXY_ADDRESS}, MAP * ~NOTFOUND, EXCLUDE 10.99.*`,
    `--ignore-certificate-errors-spki-list=${await issuerHash()}`,
  ];
  await startBrowser(
    /https:\S+#code=\S+/.exec(printed)?.[0] ?? printed,
    { executablePath: `${labFolder}/dashboard/chromium`, args },
    { viewport: { width: 390, height: 844 }, hasTouch: true },
  );
  await page.goto(link);
  await loaded();
});

after(async () => {
  await stopBrowser();
  webhook.close();
  rmSync(folder, { recursive: true });
});

export async function fill(values: Record<string, string>): Promise<void> {
  for (const [label, value] of Object.entries(values)) await field(label).fill(value);
}

/** Gives the page an authenticator like that of a phone, which keeps passkeys and verifies its user. */
export async function addAuthenticator(): Promise<void> {
  const browser = await page.context().newCDPSession(page);
  await browser.send('WebAuthn.enable');
  await browser.send('WebAuthn.addVirtualAuthenticator', {
    options: {
      protocol: 'ctap2', transport: 'internal', hasResidentKey: true, hasUserVerification: true, isUserVerified: true,
    },
  });
}

/** Opens the application with the button on the overview. Reloads it until it shows `text`, and then runs `work`. */
export async function visit(text: string, work?: (tab: Page) => Promise<void>): Promise<void> {
  await open('');
  const [tab] = await Promise.all([page.context().waitForEvent('page'), click('Open', app('notes'))]);
  const url = (await app('notes').getByRole('link', { name: 'Open' }).getAttribute('href')) ?? '';
  await until(`${url} shows "${text}"`, async () => {
    await tab.goto(url);
    return (await tab.getByText(text, { exact: true }).count()) > 0;
  });
  await work?.(tab);
  await tab.close();
}

/** Writes a picture into the folder `SCREENSHOTS`, if it is set. */
export async function picture(name: string): Promise<void> {
  if (SCREENSHOTS) await page.screenshot({ path: `${SCREENSHOTS}/${name}.png` });
}

/** Replaces the text in the application. */
export async function write(tab: Page, text: string): Promise<void> {
  await tab.getByLabel('Text').fill(text);
  await click('Save', tab);
  await see(text, tab);
}
