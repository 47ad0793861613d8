// Drives one page of Chromium. A scenario fails on any error in the console, which includes violations of the CSP.
import assert from 'node:assert/strict';
import { existsSync, readFileSync } from 'node:fs';
import { test } from 'node:test';
import { gunzipSync } from 'node:zlib';
import axe from 'axe-core';
import {
  type Browser, type BrowserContextOptions as PageOptions, chromium, type LaunchOptions, type Locator, type Page,
  type Route,
} from 'playwright-core';
import { folder, shell, until, WAIT_LIMIT_MS } from './cluster';

export const [DESKTOP, PHONE] = [{ width: 1440, height: 900 }, { width: 360, height: 740 }];
/** Markup, quotes for a shell, and right-to-left text with a character that reverses the direction. */
export const HOSTILE = `<img src=x onerror=alert(1)> it's $(id) "שלום" \u202eabc`;
/** What a family member must not read. */
export const JARGON = /grain|epoch|fenced|scrapctl|voter|leader/i;
const USAGE_ERROR = 2;
const CONTENT_TYPES: Record<string, string> = { html: 'text/html', js: 'text/javascript', css: 'text/css' };
/** A dialog repeats its dry run, so the real request can overtake one and remove its object. */
const LATE_DRY_RUN = /status of 404 .*[?&]dryRun=true/;
/** The page of a new grain can read its log before the first start has created it. */
export const EARLY_LOG = /status of 409 .*\/v1\/grains\/\w+\/logs\?tail=/;

let browser: Browser | undefined;
let pageOptions: PageOptions | undefined;
let errors: string[] = [];
export let page: Page;
export let link: string;

/** Replaces the bundle that a node embeds with the one in a folder. */
export async function serveBundle(to: Page, bundle: string): Promise<void> {
  await to.route('**/ui/**', async (route) => {
    const path = new URL(route.request().url()).pathname.replace('/ui', bundle);
    const file = existsSync(`${path}.gz`) ? path : `${bundle}/index.html`;
    const contentType = CONTENT_TYPES[file.replace(/.*\./, '')];
    await route.fulfill({ contentType, body: gunzipSync(readFileSync(`${file}.gz`)) });
  });
}

/** Returns a page with cookies of its own. */
export async function newPage(options?: PageOptions): Promise<Page> {
  assert(browser);
  const defaults = { viewport: DESKTOP, ignoreHTTPSErrors: true, timezoneId: 'UTC' };
  const it = await browser.newPage({ ...defaults, ...pageOptions, ...options });
  it.setDefaultTimeout(WAIT_LIMIT_MS);
  it.on('pageerror', (error) => errors.push(String(error)));
  it.on('dialog', (prompt) => {
    // No application starts in a demo, so the draft of an edit returns, and the page asks before it drops it.
    if (prompt.type() !== 'beforeunload') errors.push(`a script has run: ${prompt.message()}`);
    void prompt.accept();
  });
  it.on(
    'console', (message) => message.type() === 'error' && errors.push(`${message.text()} ${message.location().url}`),
  );
  if (process.env.BUNDLE) await serveBundle(it, process.env.BUNDLE);
  return it;
}

/** Lets the functions of this module use another page during `work`. */
export async function inPage(other: Page, work: () => Promise<void>): Promise<void> {
  const first = page;
  page = other;
  try {
    await work();
  } finally {
    page = first;
  }
}

export async function inNewPage(work: () => Promise<void>): Promise<void> {
  const other = await newPage();
  await inPage(other, work).finally(() => other.close());
}

/** `url` is the link that signs the browser in. `options` apply to all pages. */
export async function startBrowser(url: string, launch?: LaunchOptions, options?: PageOptions): Promise<void> {
  const executablePath = process.env.CHROMIUM ?? '/usr/bin/chromium';
  browser = await chromium.launch({ executablePath, args: ['--font-render-hinting=none'], ...launch });
  [link, pageOptions] = [url, options];
  page = await newPage();
}

export async function stopBrowser(): Promise<void> {
  await browser?.close();
}

/** Defines a test. Chromium logs each failed request: `expected` matches those that the test causes on purpose. */
export function scenario(name: string, work: () => Promise<void>, expected?: RegExp): void {
  test(name, async (context) => {
    errors = [];
    try {
      await work();
    } catch (error) {
      context.diagnostic(`${page.url()}\n${await page.locator('body').innerText()}\n${errors.join('\n')}`);
      await page.keyboard.press('Escape');
      throw error;
    }
    const isExpected = (it: string) => LATE_DRY_RUN.test(it) || expected?.test(it);
    assert.deepEqual(errors.filter((it) => !(it.startsWith('Failed to load resource') && isExpected(it))), []);
  });
}

export const dialog = () => page.locator('dialog[open]');
export const card = (title: string) => page.locator('section', { has: page.getByRole('heading', { name: title }) });
export const row = (text: string | RegExp, within: Page | Locator = page) =>
  within.locator('tr', { hasText: text }).first();
export const app = (name: string) => page.locator('.app', { has: page.getByRole('heading', { name, exact: true }) });
export const field = (label: string) => page.getByLabel(label, { exact: true });

export async function see(text: string | RegExp, within: Page | Locator = page): Promise<void> {
  await within.getByText(text).filter({ visible: true }).first().waitFor();
}

/** Clicks the button or the link whose name begins with this text. */
export async function click(name: string, within: Page | Locator = page): Promise<void> {
  const start = { name: new RegExp(`^${name}`) };
  await within.getByRole('button', start).or(within.getByRole('link', start)).first().click();
}

export async function loaded(): Promise<void> {
  await page.locator('h1').waitFor();
  await until('everything is loaded', async () => (await page.locator('.loading, .live.waiting').count()) === 0);
}

export async function open(path: string): Promise<void> {
  await page.goto(new URL(`/ui/${path}`, page.url().startsWith('http') ? page.url() : link).href);
  await loaded();
}

/** Replaces the responses for a path of the API. */
export async function answer(path: string, json: unknown): Promise<void> {
  await page.route((url) => url.pathname === path, (route) => route.fulfill({ json }));
}

/** Runs `cause`, and returns the next request for a URL without sending it. */
export async function holdNext(url: RegExp, cause: () => Promise<void>): Promise<Route> {
  const held: Route[] = [];
  await page.route(url, (route) => held.push(route), { times: 1 });
  await cause();
  await until(`the page requests ${url.source}`, () => Promise.resolve(held.length > 0));
  assert(held[0]);
  return held[0];
}

/** Ends all replacements. It leaves the page first, which would ask the cluster for objects that only they had. */
export async function leaveReplaced(): Promise<void> {
  await page.goto('about:blank');
  await page.unrouteAll();
}

export async function setHidden(value: boolean): Promise<void> {
  await page.evaluate((value) => {
    Object.defineProperty(document, 'hidden', { value, configurable: true });
    document.dispatchEvent(new Event('visibilitychange'));
  }, value);
}

export async function shownCommand(): Promise<string> {
  return (await dialog().locator('footer .command').getAttribute('data-command')) ?? '';
}

/** Checks that `scrapctl` accepts the command of the dialog. It gets no cluster, so the command has no effect. */
async function checkCommand(): Promise<void> {
  const command = await shownCommand();
  const script = `scrapctl() { command scrapctl --timeout 50ms "$@"; }\n${command}`;
  const failure = await shell(script, { SCRAP_SERVER: `unix:${folder}/none.sock` })
    .then(() => undefined, (error: unknown) => error as { code: number; stderr: string });
  const isRejected = failure?.code === USAGE_ERROR && /--help|Usage:|yntax error/.test(failure.stderr);
  assert(!isRejected, `${command}\n${failure?.stderr ?? ''}`);
}

/** Checks the command of the dialog, and submits it. */
export async function confirm(button: string, result?: string | RegExp): Promise<void> {
  await checkCommand();
  await submit(button, result);
}

/** Presses the main button of the dialog. Waits for `result` and closes the dialog, or waits until it closes. */
export async function submit(button: string, result?: string | RegExp): Promise<void> {
  await click(button, dialog());
  if (result) {
    await see(result, dialog());
    await click('Close', dialog());
  }
  await dialog().waitFor({ state: 'detached' });
}

async function violations(): Promise<string[]> {
  const found = await page.evaluate(async () => {
    const tags = ['wcag2a', 'wcag2aa', 'wcag21a', 'wcag21aa', 'wcag22aa'];
    const { axe: injected } = window as unknown as { axe: typeof axe };
    const results = await injected.run({ runOnly: tags, resultTypes: ['violations'], preload: false });
    const boxes = [document.documentElement, ...document.querySelectorAll('.table, dialog[open]')];
    return [
      ...results.violations.flatMap(
        (it) => it.nodes.map((node) => `${it.id}: ${node.html} ${node.failureSummary ?? ''}`),
      ),
      ...boxes.filter((it) => it.scrollWidth > it.clientWidth).map((it) => `too wide: ${it.textContent.slice(0, 80)}`),
      ...[...document.images].map((it) => `text has become an image: ${it.src}`),
    ];
  });
  return found;
}

/** Checks the present screen with axe in both themes, at the widths of a desktop and of a phone. */
export async function checkAccessibility(): Promise<void> {
  await loaded();
  if (!(await page.evaluate(() => 'axe' in window))) await page.evaluate(axe.source);
  const [found, initial] = [[] as string[], page.viewportSize() ?? DESKTOP];
  for (const size of [PHONE, DESKTOP]) {
    await page.setViewportSize(size);
    for (const colorScheme of ['dark', 'light'] as const) {
      await page.emulateMedia({ colorScheme });
      found.push(...(await violations()).map((it) => `${page.url()}, ${size.width} px, ${colorScheme}: ${it}`));
    }
  }
  await page.setViewportSize(initial);
  assert.deepEqual(found, []);
}

/** Writes a picture for the documentation, if `SCREENSHOTS` is set. */
export async function screenshot(name: string, colorScheme: 'light' | 'dark', size = DESKTOP): Promise<void> {
  if (!process.env.SCREENSHOTS) return;
  await page.setViewportSize(size);
  await page.emulateMedia({ colorScheme });
  await loaded();
  await page.mouse.move(0, 0);
  await page.screenshot({ path: `../../docs/images/dashboard-${name}.png` });
  await page.setViewportSize(DESKTOP);
  await page.emulateMedia({ colorScheme: 'light' });
}
