// Host names. The grains of a demo are processes, which cannot have names, so these tests replace the responses.
import assert from 'node:assert/strict';
import type { Cluster, Finding, Grain, Route } from '../src/api/types';
import {
  answer, card, checkAccessibility, holdNext, HOSTILE, leaveReplaced, open, page, scenario, see, setHidden,
} from './browser';
import { grain, read } from './cluster';

const LONG_HOST = `${'w'.repeat(63)}.example.org`;
const inMinutes = (minutes: number) => new Date(Date.now() + minutes * 60_000).toISOString();
const entry = (host: string) => card('Names').getByRole('listitem').filter({ hasText: host });

function routeOf(host: string, rest: Partial<Route> = {}): Route {
  return { host, url: `https://${host}/`, grain: 'wiki', port: 80, scheme: 'http', public: false, ...rest };
}

/** Returns names, each with its mark and a part of its text. */
function examples(): [Route, string, RegExp][] {
  const at = inMinutes(-3);
  const good = { at, status: 200, certificate: { expires: '2099-03-29T12:00:00Z', issuer: 'R3' } };
  const missing = { at, status: 200, noCertificateSince: at };
  return [
    [
      routeOf('good.test', { public: true, auth: 'auth.test', check: good }),
      'Good', /wiki, port 80, public, login\s+Responded with 200, 3.min ago\s+Certificate until 29 Mar 2099/,
    ],
    [routeOf(LONG_HOST), 'Note', /local\s+Not checked/],
    [routeOf('old.test', { check: { ...good, at: inMinutes(-30) } }), 'Note', /30.min ago/],
    [routeOf('tcp.test', { url: undefined, scheme: 'tcp', check: { at } }), 'Good', /tcp, local\s+Responded with TLS/],
    [routeOf('new.test', { check: { ...missing, ordered: true } }), 'In progress', /Certificate ordered/],
    [routeOf('late.test', { check: { ...missing, nextOrder: inMinutes(15) } }), 'Warning', /next order in 15.min/],
    [routeOf('down.test', { check: { at, error: 'timeout' }, problem: HOSTILE }), 'Warning', /No response.*<img/s],
  ];
}

/** Makes the page check its connection at once. */
async function pollNow(): Promise<void> {
  for (const value of [true, false]) await setHidden(value);
}

async function mailAsProxy(): Promise<Grain> {
  const mail = await grain('mail');
  return { ...mail, spec: { ...mail.spec, proxy: { domains: ['test'] } } };
}

scenario('overview_lists_names_and_marks_only_checked_ones_as_good', async () => {
  await open('');
  await see('Set up the proxy', card('Names'));
  await answer('/v1/routes', examples().map(([route]) => route));
  await open('');
  for (const [{ host, url }, mark, text] of examples()) {
    assert.match(await entry(host).innerText(), text);
    assert.equal(await entry(host).getByRole('img').getAttribute('aria-label'), mark, host);
    const link = entry(host).locator(`a[href="https://${host}/"][target=_blank][rel="noopener noreferrer"]`);
    assert.equal(await link.count(), url ? 1 : 0, host);
  }
  await see('until the proxy is set up', card('Names'));
  await checkAccessibility();
});

scenario('no_name_is_marked_as_good_without_a_connection', async () => {
  const probe = await holdNext(/selector=scrap-dashboard/, pollNow);
  await page.route('**/v1', (route) => route.abort());
  await pollNow();
  await see('Last known state', card('Names'));
  // The earlier poll succeeds after the later one has failed.
  await holdNext(/\/v1$/, () => probe.continue());
  assert.equal(await card('Names').getByRole('img', { name: 'Good' }).count(), 0);
  await leaveReplaced();
}, /net::ERR_FAILED/);

scenario('grain_shows_its_names_and_the_proxy_its_steps', async () => {
  const wiki = await grain('wiki');
  await answer('/v1/grains/wiki', { ...wiki, status: { ...wiki.status, routes: [routeOf(LONG_HOST)] } });
  await answer('/v1/grains/mail', await mailAsProxy());
  await open('grains/wiki');
  await page.locator('.head').getByRole('link', { name: LONG_HOST }).waitFor();
  await see('Not checked', entry(LONG_HOST));
  await checkAccessibility();
  await open('grains/mail');
  await see('*.test', card('Proxy'));
  await leaveReplaced();
});

scenario('grain_shows_its_tunnel_and_why_it_is_down', async () => {
  const wiki = await grain('wiki');
  const spec = { ...wiki.spec, tunnel: { endpoint: 'vps.test', ports: [25, '3478/udp'], outbound: [25] } };
  const examples = [
    [{ state: 'open' }, 'Good', /vps.test\s+Open\s+Public ports: 25, 3478.udp\s+Outbound ports: 25/],
    [{ state: 'silent', problem: HOSTILE }, 'Warning', /No response.*<img/s],
  ] as const;
  for (const [tunnel, mark, text] of examples) {
    await answer('/v1/grains/wiki', { ...wiki, spec, status: { ...wiki.status, tunnel } });
    await open('grains/wiki');
    await card('Tunnel').getByRole('img', { name: mark }).waitFor();
    assert.match(await card('Tunnel').innerText(), text);
  }
  await see('File for the VPS', card('Tunnel'));
  await checkAccessibility();
  await leaveReplaced();
});

scenario('reasons_of_names_lead_to_the_log_of_the_proxy_or_to_the_grain', async () => {
  const links = {
    'certificate-missing': 'mail/logs', 'certificate-expiring': 'mail/logs',
    'route-failing': 'wiki', 'no-proxy': 'wiki',
  };
  const findings = Object.keys(links).map((code): Finding => (
    { code, severity: 'warning', subjects: ['grains/wiki'], message: code }));
  await answer('/v1/cluster', { ...(await read<Cluster>('/v1/cluster')), findings });
  await answer('/v1/grains', [await grain('wiki'), await mailAsProxy()]);
  await open('');
  for (const [code, path] of Object.entries(links)) {
    const link = page.locator('.reasons li', { hasText: code }).getByRole('link');
    assert.equal(await link.getAttribute('href'), `/ui/grains/${path}`);
  }
  await leaveReplaced();
});
