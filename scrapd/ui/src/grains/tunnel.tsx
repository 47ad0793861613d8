// The tunnel of a grain to its VPS.
import type { Grain, Schemas } from '../api/types';
import { isLive } from '../live/connection';
import type { Tone } from '../parts/icon';
import { Card, Check } from '../parts/layout';
import { Sentence } from '../parts/text';

const STATES: Record<Schemas['TunnelState'], [Tone, string]> = {
  'off': ['dim', 'Off'],
  'connecting': ['plan', 'Connecting'],
  'connected': ['dim', 'Connected, not all ports are checked'],
  'open': ['ok', 'Open'],
  'not-forwarded': ['warn', 'Not forwarded'],
  'silent': ['warn', 'No response'],
  'failed': ['warn', 'Failed'],
};

export function Tunnel({ grain: { metadata: { name }, spec, status } }: { grain: Grain }) {
  if (!spec.tunnel || !status.tunnel) return null;
  const { endpoint, ports = [], outbound = [] } = spec.tunnel;
  const { state, problem } = status.tunnel;
  const [tone, words] = STATES[state];
  return (
    <Card title="Tunnel" aside={!isLive.value && 'Last known state'}>
      <ul class="checks routes">
        <Check tone={isLive.value ? tone : 'dim'} title={<bdi>{endpoint}</bdi>}>
          <span>{words}</span>
          <span>{ports.length > 0 && `Public ports: ${ports.join(', ')}`}</span>
          <span>{outbound.length > 0 && `Outbound ports: ${outbound.join(', ')}`}</span>
          {problem && <span class="warn"><Sentence text={problem} /></span>}
        </Check>
      </ul>
      <p class="remark"><Sentence text={`\`scrapctl network tunnel ${name}\` prints the file for the VPS.`} /></p>
    </Card>
  );
}
