// The settings that grains from a template and from an image have in common.
import { type Signal, signal } from '@preact/signals';
import { useMemo } from 'preact/hooks';
import { session } from '../api/session';
import type { GrainManifest, Schemas } from '../api/types';
import { networks, policies } from '../live/lists';
import { useResource } from '../live/resource';
import { SelectField, TextField } from '../parts/fields';
import { option, pairOptions, pairsIn } from '../text/command';

export const SIZE = '[0-9]+(\\.[0-9]{1,3})?(B|KiB|MiB|GiB|TiB)';
const FIELDS = ['name', 'policy', 'network', 'cpu', 'memory', 'disk', 'env', 'labels', 'host'] as const;

type Texts = Record<(typeof FIELDS)[number], Signal<string>>;
export type Settings = Texts & { isPublic: Signal<boolean> };

export function useSettings(): Settings {
  return useMemo(() => {
    const settings = Object.fromEntries(FIELDS.map((it) => [it, signal('')])) as Texts;
    // A limited token can only create grains with its labels.
    settings.labels.value = Object.entries(session.value?.user?.grains ?? {}).map((it) => it.join('=')).join('\n');
    return { ...settings, isPublic: signal(false) };
  }, []);
}

/** Resources that apply if the user chooses none. They are those of `scrapctl launch`. */
export const CONTAINER_RESOURCES = { cpu: 1, memory: '512MiB' };

export function manifestWith(settings: Settings, spec: Schemas['GrainSpec']): GrainManifest {
  const { name, policy, cpu, memory, disk, labels } = settings;
  const resources = {
    cpu: cpu.value ? Number(cpu.value) : spec.resources?.cpu,
    memory: memory.value || spec.resources?.memory,
    disk: disk.value || spec.resources?.disk,
  };
  return {
    apiVersion: 'scrap/v1',
    kind: 'Grain',
    metadata: { name: name.value, labels: labels.value.trim() ? pairsIn(labels.value) : undefined },
    spec: { ...spec, resources, protect: policy.value || undefined },
  };
}

export function launchOptions({ policy, cpu, memory, disk, env, labels }: Settings) {
  return [
    option('--policy', policy.value), option('--cpu', cpu.value), option('--memory', memory.value),
    option('--disk', disk.value),
    pairOptions('--env', pairsIn(env.value)), pairOptions('--label', pairsIn(labels.value)),
  ];
}

/** Returns the network that the user has chosen, or else the first one. */
export function useNetwork(settings: Settings): string | undefined {
  return useResource(networks).data?.map((it) => it.metadata.name)
    .find((it) => !settings.network.value || it === settings.network.value);
}

export function PolicyField({ settings }: { settings: Settings }) {
  const all = useResource(policies).data?.map((it) => it.metadata.name);
  const shared = { label: 'Policy', value: settings.policy, help: 'Copies, failover and backups' };
  return all ? <SelectField {...shared} choices={[['', 'The default'], ...all]} /> : <TextField {...shared} />;
}

export function LabelsField({ settings }: { settings: Settings }) {
  return <TextField label="Labels" value={settings.labels} rows={3} help="One KEY=VALUE in each line" />;
}

interface FieldsProps {
  settings: Settings;
  isContainer: boolean;
  /** Whether a size without a value is automatic. */
  isAuto?: boolean;
}

export function SettingsFields({ settings, isContainer, isAuto }: FieldsProps) {
  const help = (example: string) => (isAuto ? `Automatic, or a limit such as ${example}` : `Such as ${example}`);
  const allNetworks = useResource(networks).data?.map((it) => it.metadata.name) ?? [];
  const networkChoices = allNetworks.map((it, at): [string, string] => [at === 0 ? '' : it, it]);
  return (
    <>
      <div class="row">
        <PolicyField settings={settings} />
        {isContainer && allNetworks.length > 0 && (
          <SelectField label="Network" value={settings.network} choices={networkChoices} />
        )}
      </div>
      <div class="row">
        <TextField label="CPU cores" value={settings.cpu} pattern="[0-9]+(\.[0-9]{1,3})?" help={help('0.5')} />
        <TextField label="Memory" value={settings.memory} pattern={SIZE} help={help('512MiB')} />
        <TextField label="Disk" value={settings.disk} pattern={SIZE} help={help('4GiB')} />
      </div>
      <div class="row">
        <TextField label="Variables" value={settings.env} rows={3} help="One KEY=VALUE in each line" />
        <LabelsField settings={settings} />
      </div>
    </>
  );
}
