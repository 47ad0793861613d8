// Shows the manifest of a new grain with the nodes that could run it, and creates the grain.
import { Action, type Report, started } from '../actions/action';
import { api, body } from '../api/client';
import { may } from '../api/roles';
import type { DryRun, GrainManifest } from '../api/types';
import { grains, volumes } from '../live/lists';
import { Sentence } from '../parts/text';
import { manifestOf } from '../text/manifest';

interface Props {
  manifest: GrainManifest;
  command: string;
  notes?: string[];
  /** Completes the manifest before it is sent, for example with the digests of its images. */
  prepare?: (report: Report) => Promise<GrainManifest>;
}

async function planOf(manifest: GrainManifest, isComplete: boolean): Promise<DryRun> {
  const { name } = manifest.metadata;
  const stored = [...(grains.reading.peek().data ?? []), ...(volumes.reading.peek().data ?? [])];
  const kind = stored.find((it) => it.metadata.name === name)?.kind.toLowerCase();
  if (kind) return { steps: [], refused: `${kind} ${name} exists already`, hint: 'choose another name' };
  if (!isComplete) return { steps: ['pull its images', 'create it on the best node, and start it'] };
  if (!may('readPlacement')) return { steps: ['create it on the best node, and start it'] };
  const { nodes } = await body(api.POST('/v1/place', { body: manifest }));
  if (nodes[0]?.score != null) {
    return { steps: [`create it on the best node, which is ${nodes[0].node} now, and start it`] };
  }
  return {
    steps: [],
    refused: 'no node can run it',
    hint: nodes.map((it) => `${it.node}: ${it.reasons.join(', ')}`).join('; '),
  };
}

export function LaunchDialog({ manifest, command, notes, prepare }: Props) {
  const { name } = manifest.metadata;
  const run = async (report: Report) =>
    started(api.POST('/v1/grains', { body: (await prepare?.(report)) ?? manifest }));
  return (
    <Action title={`Create ${name}`} button="Create now" command={command} plan={() => planOf(manifest, !prepare)}
      run={run} leadsTo={`/ui/grains/${name}`}>
      <pre dir="ltr">{manifestOf(manifest)}</pre>
      {notes?.map((text) => <p key={text}><Sentence text={text} /></p>)}
    </Action>
  );
}
