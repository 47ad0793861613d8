// Shows what manifests would change, and applies them.
import { Action, done, type Outcome } from '../actions/action';
import { pinImages, withArchitecture } from '../actions/images';
import { api, body, putSecret, send, withQuery } from '../api/client';
import type { GrainManifest, Schemas } from '../api/types';
import { openDialog } from '../parts/dialog';
import { Check } from '../parts/layout';
import { Sentence } from '../parts/text';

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

/** Asks the cluster what a text would change, and opens the dialog that applies it. Throws if the text has errors. */
export async function review(source: Schemas['PrepareBody'], command: string, onApplied: (grain?: string) => void) {
  const { manifests, secret, notices } = await body(api.POST('/v1/apply/prepare', { body: source }));
  const services = manifests.flatMap((it) => Object.values(appOf(it)?.services ?? {}));
  const completed = async (complete: (app: App) => Promise<App>) =>
    services.length > 0 ? withApps(manifests, complete) : source.text;
  const preview = await apply(await completed(withArchitecture), { dryRun: true });
  const run = async (report: (progress: string) => void) => {
    const pinned = await completed((app) => pinImages(app, report));
    if (secret) await putSecret(secret.name, secret.value);
    const applied = await apply(pinned, { checkIndex: preview.index });
    onApplied(applied.items.find((it) => it.kind === 'Grain')?.name);
    return outcomeOf(applied);
  };
  const restarts = preview.items.some((it) => it.restart?.length);
  const images = [...new Set(services.filter((it) => !it.digest).map((it) => it.image))];
  openDialog(
    <Action title="Review the changes" button="Apply now" isReady={preview.changed} command={command} run={run}
      effects={restarts
        ? { downtime: ['A stop and a start', 'The change needs a restart'], loss: ['None', 'The files stay'] }
        : undefined}>
      <Preview preview={{ ...preview, notes: [...notices, ...(preview.notes ?? [])] }} images={images} />
    </Action>,
  );
}
