// Volumes and devices in lists and on the page of a grain. A volume has the page of a grain, because they share names.
import { Action, started } from '../actions/action';
import { api } from '../api/client';
import type { Grain, Schemas, Volume } from '../api/types';
import { LabelsField, PolicyField, SIZE, useSettings } from '../create/settings';
import { NameField, TextField } from '../parts/fields';
import { Card, Check } from '../parts/layout';
import { Table } from '../parts/table';
import { Name, Names, Sentence } from '../parts/text';
import { option, pairOptions, pairsIn, scrapctl } from '../text/command';
import { bytesOf, size } from '../text/format';
import { GrainState } from './table';

export function usedSpace({ usage }: Grain['status'], limit?: string | null): string {
  return `${usage ? size(usage.disk) : '–'}${bytesOf(limit) > 0 ? ` of ${size(limit)}` : ''}`;
}

export function VolumesCard({ rows }: { rows: Volume[] }) {
  if (rows.length === 0) return null;
  const copies = ({ status }: Volume) => status.copies.map((it) => it.node).join(', ') || 'none';
  const users = ({ status }: Volume) => <Names names={status.usedBy?.map((it) => it.grain)} />;
  return (
    <Card title="Volumes">
      <Table rows={rows} id={(it) => it.metadata.name} empty="" columns={[
        { head: 'Name', cell: (it) => <Name kind="grains" name={it.metadata.name} /> },
        { head: 'State', cell: (it) => <GrainState grain={it} /> },
        { head: 'Used', class: 'text', cell: (it) => usedSpace(it.status, it.spec.size) },
        { head: 'Copies', class: 'wide text', cell: copies },
        { head: 'Policy', class: 'wide', cell: (it) => it.spec.policy },
        { head: 'Mounted by', class: 'wide text', cell: users },
      ]} />
    </Card>
  );
}

/** The mounts of a grain or of a volume, and its group. */
export function Mounts({ grain: { spec, status } }: { grain: Grain }) {
  const mounts: Schemas['VolumeMount'][] =
    spec.volumes ?? status.usedBy?.map(({ grain, readOnly }) => ({ name: grain, readOnly })) ?? [];
  if (mounts.length === 0) return null;
  const source = ({ name, directory }: Schemas['VolumeMount']) =>
    (name ? <Name kind="grains" name={name} /> : <>{directory} <span class="dim">(directory of the node)</span></>);
  return (
    <Card title={spec.volumes ? 'Volumes' : 'Mounted by'}>
      <Table rows={mounts} id={(it) => JSON.stringify(it)} empty="" columns={[
        { head: 'Name', class: 'text', cell: source },
        mounts.some((it) => it.path) && { head: 'Path', class: 'text', cell: (it) => <bdi>{it.path}</bdi> },
        { head: 'Access', cell: (it) => (it.readOnly ? 'read-only' : 'writable') },
      ]} />
      {status.group && (
        <p class="remark"><span>It moves and fails over together with <Names names={status.group} />.</span></p>
      )}
    </Card>
  );
}

export function Devices({ grain: { status } }: { grain: Grain }) {
  return status.devices && (
    <Card title="Devices">
      <ul class="checks">
        {status.devices.map(({ source, path, optional, problem }) => (
          <Check key={path} tone={problem ? (optional ? 'dim' : 'bad') : 'ok'}
            title={`${source}${problem ? ' is missing' : ''}`}>
            {optional ? 'Optional' : 'Required'}, at {path}{problem && <>. <Sentence text={problem} /></>}
          </Check>
        ))}
      </ul>
    </Card>
  );
}

export function NewVolume() {
  const settings = useSettings();
  const metadata = { name: settings.name.value, labels: pairsIn(settings.labels.value) };
  const spec = { size: settings.disk.value || undefined, policy: settings.policy.value || undefined };
  const options = [option('--size', spec.size), option('--policy', spec.policy)];
  const body = { apiVersion: 'scrap/v1', kind: 'Volume', metadata, spec } as const;
  const run = () => started(api.POST('/v1/volumes', { body }));
  return (
    <Action title="New volume" button="Create now" run={run} leadsTo={`/ui/grains/${metadata.name}`}
      command={scrapctl('volume', 'create', metadata.name, options, pairOptions('--label', metadata.labels))}>
      <NameField value={settings.name} />
      <TextField label="Size" value={settings.disk} pattern={SIZE} help="Such as 500GiB. By default, no limit" />
      <PolicyField settings={settings} /><LabelsField settings={settings} />
    </Action>
  );
}
