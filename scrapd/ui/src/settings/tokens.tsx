// Lists, creates and revokes tokens.
import { type Signal, useSignal } from '@preact/signals';
import { Action } from '../actions/action';
import { api, body } from '../api/client';
import type { Grain, Labels, Role, Token } from '../api/types';
import { grains, tokens } from '../live/lists';
import { useResource } from '../live/resource';
import { ActionButton } from '../parts/dialog';
import { NameField, SelectField, TextField } from '../parts/fields';
import { Card, Loaded } from '../parts/layout';
import { Table } from '../parts/table';
import { LabelList, Secret } from '../parts/text';
import { option, scrapctl } from '../text/command';
import { day } from '../text/format';
import { isDevice, Revoke } from './revoke';

const ROLES: [Role, string][] = [
  ['viewer', 'Viewer: sees everything except the data'],
  ['owner', 'Owner: a family member, who uses their own applications'],
  ['operator', 'Operator: manages all grains'],
  ['admin', 'Admin: everything'],
];
const PROGRAM_ROLE: [Role, string] = ['integration', 'Integration: reads health and metrics'];

interface Access {
  role: Signal<Role>;
  owner: Signal<string>;
}

export function useAccess(): Access {
  return { role: useSignal<Role>('viewer'), owner: useSignal('') };
}

/** Returns the fields of a request. */
export function accessOf({ role, owner }: Access): { role: Role; grains?: Labels } {
  return { role: role.value, grains: role.value === 'owner' ? { owner: owner.value } : undefined };
}

export function roleOptions(role: Role, grains?: Labels) {
  return role === 'owner' ? option('--owner', grains?.owner) : ['--role', role];
}

/** Returns the family members: the values of the label `owner`. */
export function ownersOf(all: Grain[] = []): string[] {
  return [...new Set(all.flatMap((it) => it.metadata.labels?.owner ?? []))].sort();
}

export function ExpiryField({ value, optionalHelp }: { value: Signal<string>; optionalHelp?: string }) {
  return (
    <TextField label="Valid for" value={value} required={!optionalHelp} pattern="[0-9]+(m|h|d)"
      help={optionalHelp ?? 'Such as 12h or 30d'} />
  );
}

export function AccessFields({ role, owner, isForPrograms }: Access & { isForPrograms?: boolean }) {
  const owners = ownersOf(useResource(grains).data);
  return (
    <>
      <SelectField label="Role" value={role} choices={isForPrograms ? [...ROLES, PROGRAM_ROLE] : ROLES} />
      {role.value === 'owner' && (
        <TextField label="User" value={owner} required help="The value of the label owner of the grains" />
      )}
      {role.value === 'owner' && owner.value && !owners.includes(owner.value) && (
        <p class="warn" role="status">
          No application belongs to <bdi>{owner.value}</bdi>.{owners.length > 0 && ` Known users: ${owners.join(', ')}`}
        </p>
      )}
    </>
  );
}

function NewToken() {
  const [name, access, expires] = [useSignal(''), useAccess(), useSignal('365d')];
  const request = { ...accessOf(access), expires: expires.value };
  const options = [roleOptions(request.role, request.grains), option('--expires', request.expires)];
  const run = async () => {
    const { bearer, pass } = await body(api.POST('/v1/tokens', { body: { name: name.value, ...request } }));
    const content = (
      <div class="fields">
        <p>The token is shown only now. Use it to sign in, or in programs:</p>
        <Secret label="token" text={bearer} />
        <p>The connection string for <code>scrapctl context add</code>:</p>
        <Secret label="connection string" text={pass} />
      </div>
    );
    return { content };
  };
  return (
    <Action title="New token" button="Create now" command={scrapctl('token', 'create', name.value, options)} run={run}>
      <NameField value={name} />
      <AccessFields {...access} isForPrograms />
      <ExpiryField value={expires} />
    </Action>
  );
}

function RevokeButton({ token, all }: { token: Token; all: Token[] }) {
  const dialog = (
    <Revoke title={`Revoke the token ${token.name}`} button="Revoke now" token={token} all={all}>
      <p>Its open sessions end immediately.</p>
    </Revoke>
  );
  return <ActionButton needs="manageTokens" kind="small" about={token.name} dialog={dialog}>Revoke…</ActionButton>;
}

export function Tokens() {
  const isListed = (it: Token) => !it.used && !isDevice(it);
  return (
    <Card title="Tokens" aside={<ActionButton needs="manageTokens" dialog={<NewToken />}>New token…</ActionButton>}>
      <Loaded from={useResource(tokens)}>
        {(all) => (
          <Table rows={all.filter(isListed)} id={(it) => it.name} empty="There are no tokens." columns={[
            { head: 'Name', cell: (it) => <span class="name" title={it.name}>{it.name}</span> },
            { head: 'Role', class: 'text', cell: (it) => <>{it.role} <LabelList labels={it.grains} /></> },
            {
              head: 'Created',
              class: 'wide text',
              cell: (it) => <>{day(it.created)} <span class="dim">by <bdi>{it.by}</bdi></span></>,
            },
            { head: 'Expires', class: 'wide', cell: (it) => day(it.until) },
            { head: 'Actions', class: 'buttons', cell: (it) => <RevokeButton token={it} all={all} /> },
          ]} />
        )}
      </Loaded>
    </Card>
  );
}
