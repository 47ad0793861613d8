// The snapshots and the backups of a grain.
import { useSignal } from '@preact/signals';
import { BackUp, RemoveSnapshot, RestoreSnapshot, TakeSnapshot } from '../actions/data';
import { Clone } from '../actions/grain';
import { api, body } from '../api/client';
import { may } from '../api/roles';
import type { Grain, Schemas } from '../api/types';
import { filesUrl } from '../backups/source';
import { BackupList } from '../backups/list';
import { backups } from '../live/lists';
import { useRead, useResource } from '../live/resource';
import { ActionButton } from '../parts/dialog';
import { CheckField } from '../parts/fields';
import { Card, Loaded } from '../parts/layout';
import { Table } from '../parts/table';
import { dayAndClock, size } from '../text/format';

type Snapshot = Schemas['SnapshotView'];

function Buttons({ of, snapshot }: { of: Grain; snapshot: Snapshot }) {
  const grain = of.metadata.name;
  const shared = { kind: 'small', about: snapshot.name ?? dayAndClock(snapshot.created) } as const;
  return (
    <>
      {snapshot.purpose === 'user' && (
        <ActionButton needs="removeSnapshot" {...shared} dialog={<RemoveSnapshot grain={grain} snapshot={snapshot} />}>
          Delete…
        </ActionButton>
      )}
      <ActionButton needs="clone" {...shared} dialog={<Clone grain={of} snapshot={snapshot.guid} />}>
        Clone…
      </ActionButton>
      <a class="btn small" href={filesUrl({ kind: 'snapshot', id: snapshot.guid, grain, time: snapshot.created })}>
        Files<span class="sr"> {shared.about}</span>
      </a>
      <ActionButton needs="restore" {...shared} dialog={<RestoreSnapshot grain={grain} snapshot={snapshot} />}>
        Restore…
      </ActionButton>
    </>
  );
}

function Snapshots({ grain }: { grain: Grain }) {
  const { name } = grain.metadata;
  const read = useRead(
    (query) => body(api.GET('/v1/grains/{name}/snapshots', { params: { path: { name }, query } })),
    [name], { everyMs: 15_000 },
  );
  const onlyNamed = useSignal(false);
  const aside = (
    <>
      <CheckField label="Hide automatic ones" value={onlyNamed} />
      <ActionButton needs="snapshot" dialog={<TakeSnapshot grain={name} />}>Take a snapshot…</ActionButton>
    </>
  );
  const taken = (it: Snapshot) => <><b>{dayAndClock(it.created)}</b><p class="dim">{it.name ?? it.purpose}</p></>;
  return (
    <Card title="Snapshots" aside={aside}>
      <Loaded from={read}>
        {({ snapshots, unanswered }) => (
          <>
            {!!unanswered?.length && (
              <p class="remark warn">No response from {unanswered.join(', ')}: there may be more.</p>
            )}
            <Table rows={snapshots.filter((it) => !onlyNamed.value || it.purpose !== 'automatic').reverse()}
              id={(it) => it.guid} pageRows={10} empty="There are no such snapshots." columns={[
                { head: 'Taken', class: 'text', cell: taken },
                { head: 'On', class: 'wide text', cell: (it) => it.nodes.join(', ') },
                snapshots.some((it) => it.written) && {
                  head: 'Written', class: 'wide num', cell: (it) => it.written && size(it.written),
                },
                may('readFiles') && {
                  head: 'Actions', class: 'buttons', cell: (it) => <Buttons of={grain} snapshot={it} />,
                },
              ]} />
          </>
        )}
      </Loaded>
    </Card>
  );
}

function Backups({ grain: { metadata: { name, id }, status } }: { grain: Grain }) {
  const aside = !!status.backups?.length && (
    <>
      <ActionButton needs="backUp" dialog={<BackUp grain={name} test />}>Test a restore…</ActionButton>
      <ActionButton needs="backUp" dialog={<BackUp grain={name} />}>Back up…</ActionButton>
    </>
  );
  return (
    <Card title="Backups" aside={aside}>
      <Loaded from={useResource(backups)}>{(all) => <BackupList series={all.filter((it) => it.id === id)} />}</Loaded>
    </Card>
  );
}

export function SnapshotsAndBackups({ grain }: { grain: Grain }) {
  return <><Snapshots grain={grain} />{may('readBackups') && <Backups grain={grain} />}</>;
}
