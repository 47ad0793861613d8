// Shows what manifests would change, and applies them.
import type { ComponentChildren } from 'preact';
import { Action, outcomeOf, type Report } from '../actions/action';
import { pinImages, withArchitecture } from '../actions/images';
import { api, ApiError, body, isTemporary, named, problemOf, putSecret, send, withQuery } from '../api/client';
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

function Changes({ changes }: { changes: Schemas['FieldChange'][] }) {
  return changes.map(({ pointer, before, after }) => (
    <span key={pointer} class="change">
      <bdi>{fieldName(pointer)}</bdi>
      {before !== undefined && <del>− <bdi>{JSON.stringify(before)}</bdi></del>}
      {after !== undefined && <ins>+ <bdi>{JSON.stringify(after)}</bdi></ins>}
    </span>
  ));
}

interface PreviewProps {
  preview: ApplyView;
  images: string[];
  children: ComponentChildren;
}

function Preview({ preview: { items, notes }, images, children }: PreviewProps) {
  const wordOf = (kind: string) => kind.replace('BackupTarget', 'target').toLowerCase();
  return (
    <ul class="checks">
      {children}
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

export interface Review {
  title?: string;
  button?: string;
  command: string;
  /** The text of the manifests, if the user has written it. */
  text?: string;
  /** Items of the list of changes, before those of the manifests. */
  changes?: ComponentChildren;
  /** Whether `before` or `after` change something, so that the button is needed for unchanged manifests, too. */
  hasOwnChanges?: boolean;
  /** Runs after the pulls, so that a failed pull changes nothing. */
  before?: () => Promise<unknown>;
  after?: (applied: ApplyView) => unknown;
}

/** Asks the cluster what manifests would change, and opens the dialog that applies them. */
export async function reviewPrepared({ manifests, notices }: Schemas['PreparedView'], review: Review): Promise<void> {
  const { title = 'Review the changes', button = 'Apply now', command, changes, hasOwnChanges = false } = review;
  const services = manifests.flatMap((it) => Object.values(appOf(it)?.services ?? {}));
  const text = services.length > 0 ? undefined : review.text;
  const planned = await withApps(manifests, withArchitecture);
  const preview = await apply(text ?? planned, { dryRun: true });
  const isNew = (it: GrainManifest) =>
    preview.items.some((item) => item.action === 'created' && item.name === it.metadata.name && appOf(it));
  const lacks = await Promise.all((planned as GrainManifest[]).filter(isNew).map(lackOfRoom));
  const run = async (report: Report) => {
    const pinned = text ?? (await withApps(manifests, (app) => pinImages(app, report)));
    await review.before?.();
    const applied = await apply(pinned, { checkIndex: preview.index });
    await review.after?.(applied);
    return outcomeOf(applied);
  };
  const restarts = preview.items.some((it) => it.restart?.length);
  const images = [...new Set(services.filter((it) => !it.digest).map((it) => it.image))];
  const notes = [...lacks.flat(), ...notices, ...(preview.notes ?? [])];
  openDialog(
    <Action title={title} button={button} isReady={preview.changed || hasOwnChanges} command={command} run={run}
      effects={restarts
        ? { downtime: ['A stop and a start', 'The change needs a restart'], loss: ['None', 'The files stay'] }
        : undefined}>
      <Preview preview={{ ...preview, notes }} images={images}>{changes}</Preview>
    </Action>,
  );
}

/** Opens the dialog that applies manifests or a compose project. Throws if the text has errors. */
export async function review(files: Schemas['PrepareBody'], command: string, onApplied: (grain?: string) => void) {
  const prepared = await body(api.POST('/v1/apply/prepare', { body: files }));
  const { manifests, secret, source } = prepared;
  const other = files.name && (manifests as GrainManifest[]).find((it) => it.metadata.name !== files.name);
  if (other) {
    const detail = `the files name the project ${other.metadata.name}, and the form names it ${files.name ?? ''}`;
    const hint = 'use this name, or remove `COMPOSE_PROJECT_NAME` from `.env` and `name` from the compose files';
    throw new ApiError({ status: 0, detail, hint });
  }
  await reviewPrepared(prepared, {
    command,
    text: files.text,
    changes: source && <Check tone="plan" title="Store the files, so that you can edit them later" />,
    hasOwnChanges: Boolean(source),
    before: async () => secret && putSecret(secret.name, secret.value),
    after: async ({ items }) => {
      const grain = items.find((it) => it.kind === 'Grain')?.name;
      if (grain && source) await storeSource(grain, source);
      onApplied(grain);
    },
  });
}

async function storeSource(name: string, source: Schemas['ProjectSource']): Promise<void> {
  await api.PUT('/v1/grains/{name}/source', { ...named(name), body: source }).catch((error: unknown) => {
    const problem = problemOf(error);
    throw new ApiError({
      status: 0,
      detail: `the application is applied, but its files are not stored: ${problem.detail}`,
      hint: isTemporary(problem) ? 'close this dialog, and apply the files again' : problem.hint,
    });
  });
}
