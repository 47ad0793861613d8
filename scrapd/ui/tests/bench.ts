// The browser of `make bench BENCH=dashboard`. It measures the first screen, and prints one line. Each line of its
// input is the number of dashboards to have open, which it confirms with another line.
import { createInterface } from 'node:readline';
import { type BrowserContextOptions, chromium, type Page } from 'playwright-core';

const LOADS = 7;
const [link = ''] = process.argv.slice(2);
const browser = await chromium.launch({ executablePath: process.env.CHROMIUM ?? '/usr/bin/chromium' });

/** Opens the overview with an empty cache. Returns when it shows grains, with the time since the navigation began. */
async function openOverview(url: string, options: BrowserContextOptions = {}): Promise<[Page, number]> {
  const page = await browser.newPage({ ...options, ignoreHTTPSErrors: true });
  page.on('pageerror', () => (process.exitCode = 1));
  await page.goto(url, { waitUntil: 'commit' });
  const shown = await page.waitForFunction(() => document.querySelector('.app') && performance.now());
  return [page, Number(await shown.jsonValue())];
}

async function transferred(page: Page): Promise<{ files: number; data: number }> {
  await page.evaluate(() => document.fonts.ready);
  const entries = await page.evaluate(() =>
    performance.getEntries().map((it) => it.toJSON() as Record<string, unknown>));
  const kilobytes = (part: string) => Math.round(entries
    .filter((it) => String(it.name).includes(part))
    .reduce((sum, it) => sum + Number(it.encodedBodySize ?? 0), 0) / 1000);
  return { files: kilobytes('/ui/'), data: kilobytes('/v1') };
}

const [first] = await openOverview(link);
const [url, storageState] = [first.url(), await first.context().storageState()];
const { files, data } = await transferred(first);
await first.close();
const times: number[] = [];
for (let at = 0; at < LOADS; at++) {
  const [page, time] = await openOverview(url, { storageState });
  times.push(Math.round(time));
  await page.close();
}
times.sort((a, b) => a - b);
console.log(`first screen: ${files} kB of files and ${data} kB of data, usable after ${times.join(', ')} ms`);
const open: Page[] = [];
for await (const line of createInterface(process.stdin)) {
  for (const page of open.splice(Number(line))) await page.close();
  while (open.length < Number(line)) open.push((await openOverview(url, { storageState }))[0]);
  console.log(open.length);
}
await browser.close();
