// The tunnel of a grain to its VPS.
import { Action } from '../actions/action';
import { api, body, named } from '../api/client';
import type { Grain, Schemas } from '../api/types';
import { isLive } from '../live/connection';
import { ActionButton } from '../parts/dialog';
import type { Tone } from '../parts/icon';
import { Card, Check } from '../parts/layout';
import { Secret, Sentence } from '../parts/text';
import { scrapctl } from '../text/command';
import { saveFile } from '../text/tar';

const WIREGUARD_PORT = 51820;

const STATES: Record<Schemas['TunnelState'], [Tone, string]> = {
  'off': ['dim', 'Off'],
  'connecting': ['plan', 'Connecting'],
  'connected': ['dim', 'Connected, not all ports are checked'],
  'open': ['ok', 'Open'],
  'not-forwarded': ['warn', 'Not forwarded'],
  'silent': ['warn', 'No response'],
  'failed': ['warn', 'Failed'],
};

/** Returns the commands that install the file on a VPS with Debian or Ubuntu. */
function installation(file: string): string {
  return [
    'apt-get install -y --no-install-recommends wireguard-tools nftables conntrack </dev/null',
    `(umask 077; cat >/etc/wireguard/scrap.conf) <<'END_OF_FILE'\n${file.trimEnd()}\nEND_OF_FILE`,
    '[ ! -e /etc/apparmor.d/wg-quick ] ||',
    '  sed -n s/^#net/net/p /etc/wireguard/scrap.conf | tee /etc/sysctl.d/scrap.conf | sysctl -qp -',
    'systemctl enable wg-quick@scrap && systemctl restart wg-quick@scrap\n',
  ].join('\n');
}

export function VpsFile({ grain: { metadata: { name }, spec: { tunnel } } }: { grain: Grain }) {
  const port = /^(?:\[.*\]|[^:]*):(\d+)$/.exec(tunnel?.endpoint ?? '')?.[1] ?? WIREGUARD_PORT;
  const run = async () => {
    const { text } = await body(api.GET('/v1/grains/{name}/tunnel', named(name)));
    const content = (
      <div class="fields">
        <p>At the provider of the VPS, allow UDP port {port} and the ports {tunnel?.ports?.join(', ')}.</p>
        <p>Then run these commands as root on the VPS. They write /etc/wireguard/scrap.conf, and start the tunnel.</p>
        <button type="button" class="btn" onClick={() => saveFile('scrap.conf', [text])}>Download only the file</button>
        <Secret label="commands" text={installation(text)} />
      </div>
    );
    return { content };
  };
  return (
    <Action title="File for the VPS" button="Show the file" command={scrapctl('network', 'tunnel', name)} run={run}>
      <p>It contains the private key of the VPS. Install it again after each change of a tunnel.</p>
    </Action>
  );
}

export function Tunnel({ grain }: { grain: Grain }) {
  const { spec, status } = grain;
  if (!spec.tunnel || !status.tunnel) return null;
  const { endpoint, ports = [], outbound = [] } = spec.tunnel;
  const { state, problem } = status.tunnel;
  const [tone, words] = STATES[state];
  const file = <ActionButton needs="manageProxy" dialog={<VpsFile grain={grain} />}>File for the VPS…</ActionButton>;
  return (
    <Card title="Tunnel" aside={isLive.value ? file : 'Last known state'}>
      <ul class="checks routes">
        <Check tone={isLive.value ? tone : 'dim'} title={<bdi>{endpoint}</bdi>}>
          <span>{words}</span>
          <span>{ports.length > 0 && `Public ports: ${ports.join(', ')}`}</span>
          <span>{outbound.length > 0 && `Outbound ports: ${outbound.join(', ')}`}</span>
          {problem && <span class="warn"><Sentence text={problem} /></span>}
        </Check>
      </ul>
    </Card>
  );
}
