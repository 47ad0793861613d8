// The host names of grains: their links, their certificates, and the last answers through the proxy.
import type { ComponentChildren } from 'preact';
import { may } from '../api/roles';
import type { Route, Schemas } from '../api/types';
import { isLive } from '../live/connection';
import { grains } from '../live/lists';
import type { Reading } from '../live/resource';
import { ActionButton } from '../parts/dialog';
import type { Tone } from '../parts/icon';
import { Card, Check, Empty, Loaded } from '../parts/layout';
import { Sentence } from '../parts/text';
import { ProxyForm } from '../proxy/form';
import { ago, count, day, span } from '../text/format';
import { Address } from './links';

const LISTED_ROUTES = 12;
/** The node of the proxy checks each name every five minutes. An older check than this proves nothing. */
const CHECK_VALID_MS = 11 * 60_000;

function toneOf({ check, problem, grain }: Route, isCurrent: boolean): Tone {
  if (problem) return 'warn';
  if (!check || !isCurrent || Date.now() - Date.parse(check.at) > CHECK_VALID_MS) return 'dim';
  // The last check can be older than the stop of the grain.
  if (grains.reading.value.data?.find((it) => it.metadata.name === grain)?.status.state !== 'running') return 'dim';
  const status = check.status ?? 0;
  if (check.error || status >= 500) return 'warn';
  if (check.noCertificateSince) return check.ordered ? 'plan' : 'warn';
  return status >= 400 ? 'dim' : 'ok';
}

function answerOf({ at, error, status }: Schemas['RouteCheck']): string {
  const response = status === 401 ? 'Asked for a sign-in' : `Responded with ${status ?? 'TLS'}`;
  return `${error ? 'No response' : `${response},`} ${ago(at)}`;
}

function certificateOf({ certificate, ordered, nextOrder, noCertificateSince }: Schemas['RouteCheck']) {
  if (certificate) return `Certificate until ${day(certificate.expires)}`;
  if (ordered) return 'Certificate ordered';
  const wait = nextOrder ? Date.parse(nextOrder) - Date.now() : 0;
  return wait > 0 ? `Certificate missing, next order in ${span(wait)}` : noCertificateSince && 'Certificate missing';
}

function List({ routes, isCurrent }: { routes: Route[]; isCurrent: boolean }) {
  const show = (route: Route) => {
    const { host, url, grain, port, scheme, auth, check, problem } = route;
    const facts = [`port ${port}`, !url && scheme, route.public ? 'public' : 'local', auth && 'login'];
    return (
      <Check key={`${host} ${scheme}`} tone={toneOf(route, isCurrent)} title={<Address text={host} url={url} />}>
        <span><a href={`/ui/grains/${grain}`}>{grain}</a>, {facts.filter(Boolean).join(', ')}</span>
        <span>{check ? answerOf(check) : 'Not checked'}</span>
        <span>{check && certificateOf(check)}</span>
        {problem && <span class="warn"><Sentence text={problem} /></span>}
      </Check>
    );
  };
  return <ul class="checks routes">{routes.map(show)}</ul>;
}

/** Lists names. Without any, it explains how a service gets one. The children are further buttons. */
export function Routes({ from, children }: { from: Reading<Route[]>; children?: ComponentChildren }) {
  const all = grains.reading.value.data;
  const proxy = all?.find((it) => it.spec.proxy);
  // The list of a limited token can lack the proxy.
  const lacksProxy = all && !proxy && may('readCluster');
  const isCurrent = isLive.value && !from.problem;
  const show = (routes: Route[]) => {
    if (routes.length === 0) {
      const where = 'with the button on its card';
      const text = `an application gets a host name with HTTPS ${lacksProxy ? 'from the proxy' : where}.`;
      return <Empty><Sentence text={text} /></Empty>;
    }
    const rest = routes.slice(LISTED_ROUTES);
    return (
      <>
        <List routes={routes.slice(0, LISTED_ROUTES)} isCurrent={isCurrent} />
        {rest.length > 0 && (
          <details>
            <summary class="more">{count(rest.length, 'more name')}</summary>
            <List routes={rest} isCurrent={isCurrent} />
          </details>
        )}
        {lacksProxy && <p class="remark">These names do not work until the proxy is set up.</p>}
      </>
    );
  };
  const setUp = lacksProxy
    ? <ActionButton needs="manageProxy" dialog={<ProxyForm />}>Set up the proxy…</ActionButton>
    : proxy && <a href={`/ui/grains/${proxy.metadata.name}`}>Show the proxy</a>;
  const aside = isCurrent ? <>{setUp}{children}</> : 'Last known state';
  return <Card title="Names" aside={aside}><Loaded from={from}>{show}</Loaded></Card>;
}
