// Family members. Their applications have the label `owner`, and their devices have tokens for this label.
import { useSignal } from '@preact/signals';
import { Action, finished } from '../actions/action';
import { api } from '../api/client';
import type { Grain, Token } from '../api/types';
import { grains, tokens } from '../live/lists';
import { useResource } from '../live/resource';
import { ActionButton } from '../parts/dialog';
import { CheckField, ChecksField, NameField } from '../parts/fields';
import { Card, Loaded } from '../parts/layout';
import { Table } from '../parts/table';
import { Names } from '../parts/text';
import { inSequence, scrapctl } from '../text/command';
import { createLink, linkCommand, LinkFields, useLink } from './phone';
import { Ending, revoke, revokeCommand } from './revoke';
import { ownersOf } from './tokens';

/** The new value of the label of a grain. */
type Change = [grain: string, owner: string | null];

function grainsOf(owner: string | undefined, all: Grain[]): string[] {
  return all.filter((it) => owner && it.metadata.labels?.owner === owner).map((it) => it.metadata.name);
}

function memberOf({ role, grains }: Token): string | undefined {
  return role === 'owner' ? grains?.owner : undefined;
}

const patchOf = (owner: string | null) => ({ metadata: { labels: { owner } } });

async function relabel(changes: Change[]): Promise<void> {
  for (const [name, owner] of changes) {
    await api.PATCH('/v1/grains/{name}', { params: { path: { name }, query: { force: true } }, body: patchOf(owner) });
  }
}

function relabelCommand([grain, owner]: Change): string {
  return scrapctl('api', 'patch', `/v1/grains/${grain}?force=true`, '--data', JSON.stringify(patchOf(owner)));
}

function MemberForm({ existing, all }: { existing?: string; all: Grain[] }) {
  const [name, chosen] = [useSignal(existing ?? ''), useSignal(grainsOf(existing, all))];
  const [wantsLink, link] = [useSignal(!existing), useLink('365d')];
  const owner = name.value;
  const changes = [
    ...chosen.value.filter((it) => !grainsOf(owner, all).includes(it)).map((it): Change => [it, owner]),
    ...grainsOf(existing, all).filter((it) => !chosen.value.includes(it)).map((it): Change => [it, null]),
  ];
  const request = { role: 'owner' as const, grains: { owner }, ...link.request };
  const run = () => relabel(changes).then(() => (wantsLink.value ? createLink(request) : undefined));
  const command = inSequence(...changes.map(relabelCommand), wantsLink.value && linkCommand(request));
  const choices = all.filter((it) => !it.spec.proxy).map(({ metadata: { name, labels } }): [string, string] =>
    [name, labels?.owner && labels.owner !== owner ? `${name} (${labels.owner} would lose it)` : name]);
  return (
    <Action title={existing ?? 'New family member'} button={wantsLink.value ? 'Save and create the link' : 'Save'}
      command={command} run={run} isReady={existing ? command !== '' : chosen.value.length > 0}>
      {!existing && <NameField value={name} />}
      <ChecksField label="Applications" value={chosen} choices={choices}
        help="They can start, stop and restore these, and read and change all their data" />
      {existing && <CheckField label="Sign in another device" value={wantsLink} />}
      {wantsLink.value && <LinkFields {...link} />}
    </Action>
  );
}

function RemoveMember({ owner, all }: { owner: string; all: Grain[] }) {
  const known = useResource(tokens).data;
  const own = known?.filter((it) => memberOf(it) === owner) ?? [];
  const roots = own.filter(({ parent }) => !own.some((it) => it.name === parent));
  const changes = grainsOf(owner, all).map((it): Change => [it, null]);
  const run = async () => {
    for (const it of roots) await revoke(it);
    await relabel(changes);
  };
  return (
    <Action title={`Remove the access of ${owner}`} button="Remove now" isDangerous isReady={known !== undefined}
      command={inSequence(...roots.map(revokeCommand), ...changes.map(relabelCommand))} run={() => finished(run())}>
      <p>Their applications keep running, with all data.</p>
      <Ending title="These end immediately:" tokens={own} />
    </Action>
  );
}

export function Family() {
  // A member without applications stays listed while a device can sign in.
  const signedIn = useResource(tokens).data?.flatMap((it) => memberOf(it) ?? []) ?? [];
  const show = (all: Grain[]) => {
    const add = <ActionButton needs="manageTokens" dialog={<MemberForm all={all} />}>New family member…</ActionButton>;
    const buttons = (owner: string) => {
      const small = { needs: 'manageTokens', kind: 'small', about: owner } as const;
      return (
        <>
          <ActionButton {...small} dialog={<MemberForm existing={owner} all={all} />}>Change…</ActionButton>
          <ActionButton {...small} dialog={<RemoveMember owner={owner} all={all} />}>Remove…</ActionButton>
        </>
      );
    };
    const members = [...new Set([...ownersOf(all), ...signedIn])].sort();
    return (
      <Card title="Family members" aside={add}>
        <Table rows={members} id={(it) => it} empty="A family member sees only their own applications." columns={[
          { head: 'Name', cell: (it) => <bdi class="name">{it}</bdi> },
          { head: 'Applications', class: 'text', cell: (it) => <Names names={grainsOf(it, all)} /> },
          { head: 'Actions', class: 'buttons', cell: buttons },
        ]} />
        <p class="remark">To sign out one device, open <a class="link" href="/ui/settings/devices">Devices</a>.</p>
      </Card>
    );
  };
  return <Loaded from={useResource(grains)}>{show}</Loaded>;
}
