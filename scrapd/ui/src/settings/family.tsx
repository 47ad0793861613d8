// Family members. Their applications have the label `owner`, and their devices have tokens for this label.
import { useSignal } from '@preact/signals';
import { Action, finished } from '../actions/action';
import { api } from '../api/client';
import type { Grain } from '../api/types';
import { grains } from '../live/lists';
import { useResource } from '../live/resource';
import { ActionButton } from '../parts/dialog';
import { CheckField, ChecksField, NameField } from '../parts/fields';
import { Card, Loaded } from '../parts/layout';
import { Table } from '../parts/table';
import { Names } from '../parts/text';
import { inSequence, option, scrapctl } from '../text/command';
import { createLink } from './phone';
import { ExpiryField, ownersOf } from './tokens';

function grainsOf(owner: string | undefined, all: Grain[]): string[] {
  return all.filter((it) => owner && it.metadata.labels?.owner === owner).map((it) => it.metadata.name);
}

function MemberForm({ existing, all }: { existing?: string; all: Grain[] }) {
  const [name, chosen] = [useSignal(existing ?? ''), useSignal(grainsOf(existing, all))];
  const [wantsLink, expires] = [useSignal(!existing), useSignal('365d')];
  const owner = name.value;
  const labelled = (value: string | null) => (grain: string) =>
    ({ grain, patch: { metadata: { labels: { owner: value } } } });
  const changes = [
    ...chosen.value.filter((it) => !grainsOf(owner, all).includes(it)).map(labelled(owner)),
    ...grainsOf(existing, all).filter((it) => !chosen.value.includes(it)).map(labelled(null)),
  ];
  const relabel = async () => {
    for (const { grain, patch } of changes) {
      await api.PATCH('/v1/grains/{name}', { params: { path: { name: grain }, query: { force: true } }, body: patch });
    }
  };
  const run = () => wantsLink.value
    ? relabel().then(() => createLink({ role: 'owner', grains: { owner }, expires: expires.value }))
    : finished(relabel());
  const command = inSequence(
    ...changes.map(({ grain, patch }) =>
      scrapctl('api', 'patch', `/v1/grains/${grain}?force=true`, '--data', JSON.stringify(patch))),
    wantsLink.value && scrapctl('ui', '--link', option('--owner', owner), option('--expires', expires.value)),
  );
  const choices = all.filter((it) => !it.spec.proxy).map(({ metadata: { name, labels } }): [string, string] =>
    [name, labels?.owner && labels.owner !== owner ? `${name} (${labels.owner} would lose it)` : name]);
  return (
    <Action title={existing ?? 'New family member'} button={wantsLink.value ? 'Save and create the link' : 'Save'}
      command={command} run={run} isReady={existing ? command !== '' : chosen.value.length > 0}>
      {!existing && <NameField value={name} />}
      <ChecksField label="Applications" value={chosen} choices={choices}
        help="They can start, stop and restore these, and read and change all their data" />
      {existing && <CheckField label="Sign in another device" value={wantsLink} />}
      {wantsLink.value && <ExpiryField value={expires} />}
    </Action>
  );
}

export function Family() {
  const show = (all: Grain[]) => {
    const add = <ActionButton needs="manageTokens" dialog={<MemberForm all={all} />}>New family member…</ActionButton>;
    const change = (owner: string) => (
      <ActionButton needs="manageTokens" kind="small" about={owner} dialog={<MemberForm existing={owner} all={all} />}>
        Change…
      </ActionButton>
    );
    return (
      <Card title="Family members" aside={add}>
        <Table rows={ownersOf(all)} id={(it) => it} empty="A family member sees only their own applications." columns={[
          { head: 'Name', cell: (it) => <bdi class="name">{it}</bdi> },
          { head: 'Applications', class: 'text', cell: (it) => <Names names={grainsOf(it, all)} /> },
          { head: 'Actions', class: 'buttons', cell: change },
        ]} />
        <p class="remark">To sign out a device, revoke its token.</p>
      </Card>
    );
  };
  return <Loaded from={useResource(grains)}>{show}</Loaded>;
}
