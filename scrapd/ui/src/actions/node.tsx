// The actions for nodes.
import { useSignal } from '@preact/signals';
import { api, body, named } from '../api/client';
import type { DryRun, Schemas } from '../api/types';
import { CheckField, SelectField } from '../parts/fields';
import { Secret } from '../parts/text';
import { quote, scrapctl } from '../text/command';
import { dayAndClock } from '../text/format';
import { Action, finished, started } from './action';

export function Drain({ name }: { name: string }) {
  const call = (dryRun: boolean) => api.POST('/v1/nodes/{name}/drain', { ...named(name), body: { dryRun } });
  return (
    <Action title={`Drain ${name}`} button="Drain now" command={scrapctl('node', 'drain', name)}
      effects={{
        downtime: ['One move each', 'Its grains move away'], loss: ['None', 'The last writes are sent first'],
      }}
      plan={() => body(call(true))} run={() => started(call(false))} />
  );
}

const SWITCHES = {
  undrain: ['Undrain', 'The node can run grains again.'],
  cordon: ['Cordon', 'The node gets no new grains and copies. Existing ones stay.'],
  uncordon: ['Uncordon', 'The node can get new grains and copies again.'],
} as const;

export function SwitchNode({ name, verb }: { name: string; verb: keyof typeof SWITCHES }) {
  const [word, effect] = SWITCHES[verb];
  return (
    <Action title={`${word} ${name}`} button={`${word} now`} command={scrapctl('node', verb, name)}
      run={() => finished(api.POST(`/v1/nodes/{name}/${verb}`, named(name)))}>
      <p>{effect}</p>
    </Action>
  );
}

export function ConfirmOff({ name }: { name: string }) {
  const isOff = useSignal(false);
  const call = (dryRun: boolean) => api.POST('/v1/nodes/{name}/confirm-off', { ...named(name), body: { dryRun } });
  return (
    <Action title={`Confirm that ${name} is off`} button="Confirm" isDangerous
      command={scrapctl('node', 'confirm-off', name)}
      effects={{
        downtime: ['Until they start', 'Grains no longer wait for it'], loss: ['Not stated', 'See each grain below'],
      }}
      plan={async () => (await body(call(true))) as DryRun} run={() => finished(call(false))}>
      <p>If the node still runs, its grains could run twice.</p>
      <CheckField label={`I have verified that ${name} is off`} value={isOff} required />
    </Action>
  );
}

export function RemoveNode({ name }: { name: string }) {
  const call = (dryRun: boolean) =>
    api.DELETE('/v1/nodes/{name}', { params: { path: { name }, query: { dryRun, force: true } } });
  return (
    <Action title={`Remove ${name} from the cluster`} button="Remove now" isDangerous
      command={scrapctl('node', 'rm', name)} plan={() => body(call(true))}
      run={() => finished(call(false))} leadsTo="/ui/nodes" />
  );
}

export function AddNode() {
  const [role, worker] = [useSignal<Schemas['NodeRole']>('data'), useSignal(false)];
  const run = async () => {
    const name = `join-${crypto.randomUUID().slice(-12)}`;
    const node = { role: role.value, worker: worker.value };
    const { pass, token } = await body(api.POST('/v1/tokens', { body: { name, role: 'join', node } }));
    const content = (
      <div class="fields">
        <p>Run this as root on the new machine. It works once, until {dayAndClock(token.until)}.</p>
        <Secret label="command" text={`echo ${quote(pass)} | scrapd join - && service scrapd start`} />
      </div>
    );
    return { content };
  };
  return (
    <Action title="Add a node" button="Create the invitation" run={run}
      command={scrapctl('node', 'add', '--role', role.value, worker.value && '--worker')}>
      <SelectField label="Role" value={role} choices={[
        ['data', 'Data: runs grains and keeps copies'],
        ['storage', 'Storage: keeps copies'],
        ['witness', 'Witness: votes'],
      ]} />
      <CheckField label="Worker: it never votes, because other people can reach the machine" value={worker} />
    </Action>
  );
}

export function Arm({ node }: { node?: string }) {
  return (
    <Action title={`Enable automatic failover${node ? ` for ${node}` : ''}`} button="Enable now"
      command={scrapctl('cluster', 'arm', node && ['--node', node])}
      run={() => finished(api.POST('/v1/cluster/arm', { body: { node } }))} />
  );
}
