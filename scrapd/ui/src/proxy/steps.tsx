// What the operator has to set up outside of the cluster, as in `scrapctl proxy info`.
import type { Grain } from '../api/types';
import { ActionButton } from '../parts/dialog';
import { Card } from '../parts/layout';
import { Secret } from '../parts/text';
import { ProxyForm } from './form';

function resolverLines(domain: string, addresses: string[]): Record<string, string[]> {
  return {
    'dnsmasq, or Pi-hole in misc.dnsmasq_lines':
      [`local=/${domain}/`, ...addresses.map((it) => `address=/${domain}/${it}`)],
    'AdGuard Home, in Custom filtering rules': addresses.map((it) => `||${domain}^$dnsrewrite=${it}`),
    'Unbound, under server:': [
      `local-zone: "${domain}." redirect`,
      ...addresses.map((it) => `local-data: "${domain}. ${it.includes(':') ? 'AAAA' : 'A'} ${it}"`),
    ],
  };
}

export function ProxySteps({ grain }: { grain: Grain }) {
  const { spec: { proxy, tunnel, network }, status: { address, address6, mac } } = grain;
  if (!proxy) return null;
  const { domains = [] } = proxy;
  const lines = domains.map((it) => resolverLines(it, [address ?? [], address6 ?? []].flat()));
  const change = <ActionButton needs="manageProxy" dialog={<ProxyForm present={grain} />}>Change…</ActionButton>;
  return (
    <Card title="Proxy" aside={change}>
      <ol class="steps">
        <li>
          {tunnel ? 'Set up the VPS with the file of the tunnel below.' : (
            <>
              In your router, {address && `forward the TCP ports 80 and 443 to ${address}`}
              {address6 && `${address ? ', and ' : ''}allow the TCP ports 80 and 443 to ${address6}`}.
              {network?.keepMac && mac && ` The device has the MAC address ${mac}.`}
            </>
          )}
        </li>
        <li>
          In public DNS, point <b>{domains.map((it) => `*.${it}`).join(', ')}</b> to
          {tunnel ? ' the VPS' : ' the public address of the router'}. These two steps are for public names, and for
          certificates without a DNS provider.
        </li>
        <li>
          Add these lines to the DNS server of your network:
          {Object.keys(lines[0] ?? {}).map((server) => (
            <details key={server}>
              <summary>{server}</summary>
              <Secret label="lines" text={lines.flatMap((it) => it[server]).join('\n')} />
            </details>
          ))}
        </li>
      </ol>
    </Card>
  );
}
