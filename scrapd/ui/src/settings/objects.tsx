// Lists, edits and removes objects that have a manifest: policies, networks and backup targets.
import type { ComponentChildren } from 'preact';
import { useLocation } from 'preact-iso';
import { Action, finished } from '../actions/action';
import { api, withQuery } from '../api/client';
import { may } from '../api/roles';
import { ManifestEditor } from '../create/editor';
import type { Reading } from '../live/resource';
import { ActionButton } from '../parts/dialog';
import { Card } from '../parts/layout';
import { type Column, LoadedTable } from '../parts/table';
import { scrapctl } from '../text/command';
import { capital } from '../text/format';
import { manifestOf, type ObjectView } from '../text/manifest';

const KINDS = {
  policy: { plural: 'policies', manifestKind: 'Policy', needs: 'managePolicies' },
  network: { plural: 'networks', manifestKind: 'Network', needs: 'manageNetworks' },
  target: { plural: 'targets', manifestKind: 'BackupTarget', needs: 'manageTargets' },
} as const;

interface Props<T> {
  kind: keyof typeof KINDS;
  from: Reading<T[]>;
  columns: Column<T>[];
  /** The spec with which a new object begins. */
  example: object;
  /** The dialog that creates the usual objects without a manifest. */
  form?: ComponentChildren;
  /** Adds further manifests to that of a new object. */
  complete?: (text: string) => Promise<string>;
  buttons?: (object: T) => ComponentChildren;
  aside?: ComponentChildren;
  remark?: string;
}

function RemoveObject({ kind, name }: { kind: keyof typeof KINDS; name: string }) {
  const params = { path: { name }, query: { force: true } };
  return (
    <Action title={`Remove the ${kind} ${name}`} button="Remove now" isDangerous command={scrapctl(kind, 'rm', name)}
      run={() => finished(api.DELETE(`/v1/${KINDS[kind].plural}/{name}`, { params }))}>
      <p>The cluster refuses this while the {kind} is in use.</p>
    </Action>
  );
}

export function Objects<T extends ObjectView>(props: Props<T>) {
  const { kind, from, columns, example, form, complete, buttons, aside, remark } = props;
  const { plural, manifestKind, needs } = KINDS[kind];
  const { path, query, route } = useLocation();
  const edited = query.new
    ? { apiVersion: 'scrap/v1', kind: manifestKind, metadata: { name: `my-${kind}` }, spec: example }
    : from.data?.find((it) => it.metadata.name === query.name);
  if (edited) {
    return (
      <ManifestEditor title={query.new ? `New ${kind}` : `${capital(kind)} ${edited.metadata.name}`}
        text={manifestOf(edited)} canEdit={may(needs)} aside={<a href={path}>All {plural}</a>}
        complete={query.new ? complete : undefined} onApplied={() => route(path)} />
    );
  }
  const link = ({ metadata: { name } }: T) => <a class="name" href={withQuery(path, { name })}>{name}</a>;
  const actions = (it: T) => (
    <>
      {buttons?.(it)}
      <ActionButton needs={needs} kind="small" about={it.metadata.name}
        dialog={<RemoveObject kind={kind} name={it.metadata.name} />}>Remove…</ActionButton>
    </>
  );
  const create = may(needs) && (
    <>
      <a class="btn" href={withQuery(path, { new: true })}>{form ? 'Write a manifest' : `New ${kind}`}</a>
      {form && <ActionButton needs={needs} kind="main" dialog={form}>New {kind}…</ActionButton>}
    </>
  );
  return (
    <Card title={capital(plural)} aside={<>{aside}{create}</>}>
      <LoadedTable from={from} id={(it) => it.metadata.name} empty={`There are no ${plural}.`}
        columns={[
          { head: 'Name', cell: link }, ...columns, { head: 'Actions', class: 'buttons', cell: actions },
        ]} />
      {remark && !!from.data?.length && <p class="remark">{remark}</p>}
    </Card>
  );
}
