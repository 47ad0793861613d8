// The actions that start, stop, move, clone and remove a grain.
import { useSignal } from '@preact/signals';
import { api, body, named } from '../api/client';
import type { DryRun, Grain, Stored } from '../api/types';
import { isVolume } from '../grains/status';
import { useRead } from '../live/resource';
import { CheckField, NameField, SelectField, TextField } from '../parts/fields';
import { option, pairOptions, pairsIn, scrapctl } from '../text/command';
import { Action, finished, started } from './action';

const DATA_STAY: [string, string] = ['None', 'Its files stay as they are'];

export function Start({ name }: { name: string }) {
  return (
    <Action title={`Start ${name}`} button="Start now" command={scrapctl('start', name)}
      run={() => started(api.POST('/v1/grains/{name}/start', named(name)))} />
  );
}

export function Stop({ name }: { name: string }) {
  return (
    <Action title={`Stop ${name}`} button="Stop now" command={scrapctl('stop', name)}
      effects={{ downtime: ['Until you start it', 'It stays stopped'], loss: DATA_STAY }}
      run={() => started(api.POST('/v1/grains/{name}/stop', named(name)))} />
  );
}

export function Restart({ name }: { name: string }) {
  return (
    <Action title={`Restart ${name}`} button="Restart now" command={scrapctl('restart', name)}
      effects={{ downtime: ['A stop and a start', 'It stays on its node'], loss: DATA_STAY }}
      run={() => started(api.POST('/v1/grains/{name}/restart', named(name)))} />
  );
}

export function Move({ grain }: { grain: Grain }) {
  const { name } = grain.metadata;
  const to = useSignal('');
  const read = () => body(api.GET('/v1/grains/{name}/placement', named(name)));
  const others = useRead(read, [name], { needs: 'readPlacement', once: true }).data?.nodes.filter((it) => !it.current);
  const choices = others?.map((it): [string, string] => [
    it.node, it.score == null ? `${it.node} (unsuitable)` : it.node,
  ]);
  const call = (dryRun: boolean) =>
    api.POST('/v1/grains/{name}/migrate', { ...named(name), body: { to: to.value || undefined, dryRun } });
  return (
    <Action title={`Move ${name} from ${grain.status.node ?? 'its node'}`} button="Move now"
      command={scrapctl('migrate', name, option('--to', to.value))}
      effects={{ downtime: ['No estimate', 'The plan states none'], loss: ['None', 'The last writes are sent first'] }}
      plan={() => body(call(true))} run={() => started(call(false))}>
      <SelectField label="To" value={to}
        choices={[['', 'The best node'], ...(choices ?? grain.status.copies.map((it) => it.node))]} />
    </Action>
  );
}

export function FailOver({ grain }: { grain: Stored }) {
  const { name } = grain.metadata;
  const [to, acceptLoss, ownerIsOff] = [useSignal(''), useSignal(''), useSignal(false)];
  const owner = grain.status.node ?? 'its node';
  const call = (dryRun: boolean) => api.POST('/v1/grains/{name}/failover', {
    ...named(name),
    body: {
      to: to.value || undefined, acceptLoss: acceptLoss.value || undefined, ownerIsOff: ownerIsOff.value, dryRun,
    },
  });
  const options = [option('--to', to.value), option('--accept-loss', acceptLoss.value)];
  return (
    <Action title={`Fail over ${name} from ${owner}`} button="Fail over now" isDangerous
      command={scrapctl('failover', name, options, ownerIsOff.value && '--owner-is-off')}
      effects={{
        downtime: ['Until it has started', 'It starts from a copy'], loss: ['Unknown', 'The plan states no limit'],
      }}
      plan={() => body(call(true))} run={() => started(call(false))}>
      <SelectField label="To" value={to}
        choices={[['', 'The newest copy'], ...grain.status.copies.map((it) => it.node)]} />
      <TextField label="Accepted loss" value={acceptLoss} help="Such as 5m. By default, the limit of its policy" />
      <CheckField label={`I have verified that ${owner} is off`} value={ownerIsOff} />
    </Action>
  );
}

export function Clone({ grain, snapshot }: { grain: Grain; snapshot?: string }) {
  const { name } = grain.metadata;
  const [newName, envText, running] = [useSignal(`${name}-copy`), useSignal(''), useSignal(false)];
  const env = pairsIn(envText.value);
  const request = { name: newName.value, snapshot, env, running: running.value };
  const options = [option('--snapshot', snapshot), pairOptions('--env', env), running.value && '--start'];
  return (
    <Action title={`Clone ${name}`} button="Clone now" command={scrapctl('clone', name, newName.value, options)}
      effects={{ downtime: ['None', `${name} is not stopped`], loss: ['None', `${name} keeps its data`] }}
      run={() => started(api.POST('/v1/grains/{name}/clone', { ...named(name), body: request }))}>
      <NameField label={`Name of the new ${isVolume(grain) ? 'volume' : 'grain'}`} value={newName} />
      {!isVolume(grain) && (
        <>
          <TextField label="Other variables" value={envText} rows={2}
            help="One KEY=VALUE in each line, such as its port" />
          <CheckField label="Start the new grain" value={running} />
        </>
      )}
    </Action>
  );
}

/** Moves a grain or a volume to the trash, or deletes one that is there. */
export function Remove({ grain }: { grain: Stored }) {
  const { name, id = name } = grain.metadata;
  const purge = grain.status.state === 'trashed';
  const isSure = useSignal(false);
  // A grain in the trash can have the name of another grain.
  const call = (dryRun: boolean) => api.DELETE('/v1/grains/{name}', {
    params: { path: { name: id ?? name }, query: { purge, discardOrphans: purge, dryRun, force: true } },
  });
  const loss: [string, string] = purge
    ? ['All its data', 'With its copies, snapshots and orphans']
    : ['None for 7 days', 'Then the trash deletes its data'];
  return (
    <Action title={purge ? `Delete ${name} permanently` : `Move ${name} to the trash`} isDangerous
      button={purge ? 'Delete permanently' : 'Move to the trash'}
      command={purge ? scrapctl('rm', id, '--purge') : scrapctl('rm', name)}
      effects={isVolume(grain)
        ? undefined
        : { downtime: [purge ? 'Permanent' : 'Until you restore it', 'It does not run any more'], loss }}
      plan={async () => (await body(call(true))) as DryRun} run={() => finished(call(false))}
      leadsTo={purge ? undefined : '/ui/grains'}>
      {purge && <CheckField label="I do not need its data any more" value={isSure} required />}
    </Action>
  );
}

export function Undelete({ grain: { metadata } }: { grain: Stored }) {
  const id = metadata.id ?? metadata.name;
  return (
    <Action title={`Restore ${metadata.name} from the trash`} button="Restore now" command={scrapctl('undelete', id)}
      run={() => finished(api.POST('/v1/grains/{name}/undelete', named(id)))} />
  );
}
