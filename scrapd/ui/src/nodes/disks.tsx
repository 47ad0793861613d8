// The disks of a node.
import type { Schemas } from '../api/types';
import { State, type Tone } from '../parts/icon';
import { Card } from '../parts/layout';
import { Table } from '../parts/table';
import { Sentence } from '../parts/text';
import { ago, size } from '../text/format';

type Disk = Schemas['DiskFacts'];

const TONES: Record<Disk['health'], Tone> = { good: 'ok', failing: 'bad', unknown: 'dim' };

function label({ path, model, serial }: Disk) {
  return <><bdi><b>{model ?? path}</b></bdi> <bdi>{serial}</bdi> {model && <span class="dim">{path}</span>}</>;
}

function health(disk: Disk) {
  const why = disk.problems.join(', ') || (disk.smartError && `no SMART: ${disk.smartError}`);
  return <State tone={TONES[disk.health]}>{disk.health}{why && <>. <Sentence text={why} /></>}</State>;
}

function content({ member, isSystem }: Disk) {
  return [member && `pool ${member.pool}`, isSystem && 'system'].filter(Boolean).join(', ');
}

function counters({ smart }: Disk) {
  if (!smart) return null;
  const kinds = (['reallocated', 'pending', 'uncorrectable'] as const).filter((it) => smart[it] != null);
  const wear = smart.wearPercent == null ? [] : [`${smart.wearPercent} % worn`];
  return [...kinds.map((it) => `${smart[it] ?? 0} ${it}`), ...wear, `read ${ago(smart.checked)}`].join(', ');
}

export function DisksCard({ rows }: { rows: Disk[] }) {
  return (
    <Card title="Disks">
      <Table rows={rows} id={(it) => it.id} empty="" columns={[
        { head: 'Disk', class: 'text', cell: label },
        { head: 'Health', class: 'text', cell: health },
        { head: 'Size', class: 'wide num', cell: (it) => it.size && size(it.size) },
        { head: 'Holds', class: 'wide', cell: content },
        { head: 'SMART', class: 'wide text', cell: counters },
      ]} />
    </Card>
  );
}
