// Shows what manifests would change, and applies them.
import { Action, done, type Outcome } from '../actions/action';
import { send, withQuery } from '../api/client';
import type { Schemas } from '../api/types';
import { Check } from '../parts/layout';
import { Sentence } from '../parts/text';
import { applyCommand } from '../text/command';

type ApplyView = Schemas['ApplyView'];

const VERBS = { created: 'Create', updated: 'Change', unchanged: 'No change in', pruned: 'Remove' };

/** Sends manifests as text, so that the errors of the cluster have their lines. */
export async function apply(text: string, query: { dryRun?: true; checkIndex?: number }): Promise<ApplyView> {
  const init = { method: 'POST', body: text, headers: { 'content-type': 'application/yaml' } };
  return (await (await send(new Request(withQuery('/v1/apply', query), init))).json()) as ApplyView;
}

function outcomeOf({ items }: ApplyView): Outcome {
  const operations = items.flatMap((it) => it.operation ?? []);
  return operations.length > 0 ? { operations } : done('Applied');
}

function Changes({ changes }: { changes: Schemas['FieldChange'][] }) {
  return changes.map(({ pointer, before, after }) => (
    <span key={pointer} class="change">
      <bdi>{pointer.slice(1).replaceAll('/', '.')}</bdi>
      {before !== undefined && <del>− <bdi>{JSON.stringify(before)}</bdi></del>}
      {after !== undefined && <ins>+ <bdi>{JSON.stringify(after)}</bdi></ins>}
    </span>
  ));
}

function Preview({ preview: { items, notes } }: { preview: ApplyView }) {
  const wordOf = (kind: string) => kind.replace('BackupTarget', 'target').toLowerCase();
  return (
    <ul class="checks">
      {items.map(({ kind, name, action, changes, restart }) => (
        <Check key={kind + name} tone={action === 'unchanged' ? 'dim' : 'plan'}
          title={`${VERBS[action]} ${wordOf(kind)} ${name}${restart?.length ? ', and restart it' : ''}`}>
          {!!changes?.length && <Changes changes={changes} />}
        </Check>
      ))}
      {notes?.map((text) => <Check key={text} tone="warn" title={<Sentence text={text} />} />)}
    </ul>
  );
}

interface Props {
  text: string;
  preview: ApplyView;
  onApplied: (grain?: string) => void;
}

export function ApplyDialog({ text, preview, onApplied }: Props) {
  const restarts = preview.items.some((it) => it.restart?.length);
  const run = async () => {
    const applied = await apply(text, { checkIndex: preview.index });
    onApplied(applied.items.find((it) => it.kind === 'Grain')?.name);
    return outcomeOf(applied);
  };
  return (
    <Action title="Review the changes" button="Apply now" isReady={preview.changed} command={applyCommand(text)}
      run={run}
      effects={restarts
        ? { downtime: ['A stop and a start', 'The change needs a restart'], loss: ['None', 'The files stay'] }
        : undefined}>
      <Preview preview={preview} />
    </Action>
  );
}
