// The actions for orphans.
import { useSignal } from '@preact/signals';
import { api, body } from '../api/client';
import type { Orphan } from '../api/types';
import { CheckField, isName, NameField } from '../parts/fields';
import { scrapctl } from '../text/command';
import { count, size } from '../text/format';
import { Action, done, started } from './action';

const LISTED_FILES = 20;

interface Props {
  orphan: Orphan;
}

export function CopyOrphan({ orphan: { id } }: Props) {
  const call = (dryRun: boolean) =>
    body(api.POST('/v1/orphans/{id}/copy', { params: { path: { id } }, body: { dryRun } }));
  const plan = async () => {
    const { copied, different, more } = await call(true);
    const steps = [
      ...copied.map((path) => `copy \`${path}\``),
      ...different.map((path) => `skip \`${path}\`: the grain has another version`),
    ];
    const rest = more || steps.length > LISTED_FILES ? ['continue with further files'] : [];
    const refused = copied.length === 0 ? 'the grain lacks no file of this orphan' : undefined;
    return { steps: [...steps.slice(0, LISTED_FILES), ...rest], refused };
  };
  const run = async () => {
    const { copied, more } = await call(false);
    return done(`${more ? 'More than ' : ''}${count(copied.length, 'path')} copied`);
  };
  return (
    <Action title="Copy the missing files into the grain" button="Copy now" command={scrapctl('orphan', 'copy', id)}
      effects={{ downtime: ['None', 'The grain is not stopped'], loss: ['None', 'No existing file is changed'] }}
      plan={plan} isPlanCostly run={run} />
  );
}

export function ForkOrphan({ orphan: { id, grainName } }: Props) {
  const name = useSignal(`${grainName ?? 'grain'}-fork`);
  const call = (dryRun: boolean) =>
    api.POST('/v1/orphans/{id}/fork', { params: { path: { id } }, body: { name: name.value, dryRun } });
  return (
    <Action title="Create a grain from the orphan" button="Create now" isReady={isName(name.value)}
      command={scrapctl('orphan', 'fork', id, name.value)} plan={() => body(call(true))}
      run={() => started(call(false))}>
      <NameField label="Name of the new grain" value={name} />
    </Action>
  );
}

export function PromoteOrphan({ orphan: { id, grainName } }: Props) {
  const call = (dryRun: boolean) =>
    api.POST('/v1/orphans/{id}/promote', { params: { path: { id } }, body: { dryRun } });
  return (
    <Action title={`Make the orphan the data of ${grainName ?? 'its grain'}`} button="Promote now" isDangerous
      command={scrapctl('orphan', 'promote', id)} plan={() => body(call(true))}
      run={() => started(call(false))} leadsTo={`/ui/grains/${grainName ?? ''}`}
      effects={{
        downtime: ['A stop and a start', 'The grain is stopped while its data changes'],
        loss: ['Newer writes', 'The current data is kept only as an orphan'],
      }} />
  );
}

export function DiscardOrphan({ orphan: { id, grainName, newer } }: Props) {
  const isSure = useSignal(false);
  const call = (dryRun: boolean) =>
    api.POST('/v1/orphans/{id}/discard', { params: { path: { id } }, body: { dryRun } });
  return (
    <Action title="Delete the orphan permanently" button="Delete permanently" isDangerous
      command={scrapctl('orphan', 'discard', id)} plan={() => body(call(true))}
      run={() => started(call(false))} leadsTo={`/ui/grains/${grainName ?? ''}`}
      effects={{
        downtime: ['None', 'The grain is not stopped'], loss: [`About ${size(newer)}`, 'The writes of the orphan'],
      }}>
      <CheckField label="I do not need this data any more" value={isSure} required />
    </Action>
  );
}
