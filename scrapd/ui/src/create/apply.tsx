// Shows what manifests would change, and applies them.
import { Action, done, type Outcome } from '../actions/action';
import { pinImages, withArchitecture } from '../actions/images';
import { api, ApiError, body, putSecret, send, withQuery } from '../api/client';
import type { GrainManifest, Schemas } from '../api/types';
import { openDialog } from '../parts/dialog';
import { Check } from '../parts/layout';
import { Sentence } from '../parts/text';
import { bytesOf } from '../text/format';
import { fieldName } from '../text/manifest';

type App = Schemas['App'];
type ApplyView = Schemas['ApplyView'];

const VERBS = { created: 'Create', updated: 'Change', unchanged: 'No change in', pruned: 'Remove' };

/** Sends manifests. As text, the errors of the cluster have their lines. */
async function apply(manifests: string | object[], query: { dryRun?: true; checkIndex?: number }): Promise<ApplyView> {
  const [body, type] = typeof manifests === 'string' ? [manifests, 'yaml'] : [JSON.stringify(manifests), 'json'];
  const init = { method: 'POST', body, headers: { 'content-type': `application/${type}` } };
  return (await (await send(new Request(withQuery('/v1/apply', query), init))).json()) as ApplyView;
}

function appOf(manifest: object): App | null | undefined {
  return (manifest as Partial<GrainManifest>).spec?.app;
}

async function withApps(manifests: object[], complete: (app: App) => Promise<App>): Promise<object[]> {
  const completed = structuredClone(manifests);
  for (const app of completed.map(appOf)) if (app) Object.assign(app, await complete(app));
  return completed;
}

export function outcomeOf({ items }: ApplyView): Outcome {
  const operations = items.flatMap((it) => it.operation ?? []);
  return operations.length > 0 ? { operations } : done('Applied');
}

function Changes({ changes }: { changes: Schemas['FieldChange'][] }) {
  return changes.map(({ pointer, before, after }) => (
    <span key={pointer} class="change">
      <bdi>{fieldName(pointer)}</bdi>
      {before !== undefined && <del>− <bdi>{JSON.stringify(before)}</bdi></del>}
      {after !== undefined && <ins>+ <bdi>{JSON.stringify(after)}</bdi></ins>}
    </span>
  ));
}

function Preview({ preview: { items, notes }, images }: { preview: ApplyView; images: string[] }) {
  const wordOf = (kind: string) => kind.replace('BackupTarget', 'target').toLowerCase();
  return (
    <ul class="checks">
      {images.map((it) => <Check key={it} tone="plan" title={<>Pull <bdi>{it}</bdi></>} />)}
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

/** Returns a note if no node has room for a new grain. There is none if the grain needs other objects of its text. */
async function lackOfRoom(grain: GrainManifest): Promise<string[]> {
  const { nodes } = await body(api.POST('/v1/place', { body: grain })).catch(() => ({ nodes: [] }));
  if (nodes.length === 0 || nodes.some((it) => it.score != null)) return [];
  const { memory, disk } = grain.spec.resources ?? {};
  const amount = (size?: string) => (bytesOf(size) > 0 ? size : 'the minimum');
  const reasons = nodes.map((it) => `${it.node}: ${it.reasons.join(', ')}`).join('; ');
  return [`no node can run it with ${amount(memory)} of memory and ${amount(disk)} of disk (${reasons})`];
}

/** Asks the cluster what a text would change, and opens the dialog that applies it. Throws if the text has errors. */
export async function review(source: Schemas['PrepareBody'], command: string, onApplied: (grain?: string) => void) {
  const { manifests, secret, notices } = await body(api.POST('/v1/apply/prepare', { body: source }));
  const other = source.name && (manifests as GrainManifest[]).find((it) => it.metadata.name !== source.name);
  if (other) {
    const detail = `the files name the project ${other.metadata.name}, and the form names it ${source.name ?? ''}`;
    const hint = 'use this name, or remove `COMPOSE_PROJECT_NAME` from `.env` and `name` from the compose files';
    throw new ApiError({ status: 0, detail, hint });
  }
  const services = manifests.flatMap((it) => Object.values(appOf(it)?.services ?? {}));
  const planned = await withApps(manifests, withArchitecture);
  const preview = await apply(services.length > 0 ? planned : source.text, { dryRun: true });
  const isNew = (it: GrainManifest) =>
    preview.items.some((item) => item.action === 'created' && item.name === it.metadata.name && appOf(it));
  const lacks = await Promise.all((planned as GrainManifest[]).filter(isNew).map(lackOfRoom));
  const run = async (report: (progress: string) => void) => {
    const pinned = services.length > 0 ? await withApps(manifests, (app) => pinImages(app, report)) : source.text;
    if (secret) await putSecret(secret.name, secret.value);
    const applied = await apply(pinned, { checkIndex: preview.index });
    onApplied(applied.items.find((it) => it.kind === 'Grain')?.name);
    return outcomeOf(applied);
  };
  const restarts = preview.items.some((it) => it.restart?.length);
  const images = [...new Set(services.filter((it) => !it.digest).map((it) => it.image))];
  const notes = [...lacks.flat(), ...notices, ...(preview.notes ?? [])];
  openDialog(
    <Action title="Review the changes" button="Apply now" isReady={preview.changed} command={command} run={run}
      effects={restarts
        ? { downtime: ['A stop and a start', 'The change needs a restart'], loss: ['None', 'The files stay'] }
        : undefined}>
      <Preview preview={{ ...preview, notes }} images={images} />
    </Action>,
  );
}
