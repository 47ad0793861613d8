// Lists, creates and revokes tokens.
import { type Signal, useSignal } from '@preact/signals';
import { Action, finished } from '../actions/action';
import { api, body, named } from '../api/client';
import type { Grain, Labels, Role } from '../api/types';
import { grains } from '../live/lists';
import { useRead, useResource } from '../live/resource';
import { ActionButton } from '../parts/dialog';
import { NameField, SelectField, TextField } from '../parts/fields';
import { Card, Loaded } from '../parts/layout';
import { Table } from '../parts/table';
import { LabelList, Secret } from '../parts/text';
import { option, scrapctl } from '../text/command';
import { day } from '../text/format';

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
  expires: Signal<string>;
}

export function useAccess(expires: string): Access {
  return { role: useSignal<Role>('viewer'), owner: useSignal(''), expires: useSignal(expires) };
}

/** Returns the fields of a request, and the same as options of `scrapctl`. */
export function accessOf({ role, owner, expires }: Access) {
  const isOwner = role.value === 'owner';
  const labels: Labels | undefined = isOwner ? { owner: owner.value } : undefined;
  const options = [
    isOwner ? option('--owner', owner.value) : ['--role', role.value], option('--expires', expires.value),
  ];
  return { request: { role: role.value, grains: labels, expires: expires.value }, options };
}

/** Returns the family members: the values of the label `owner`. */
export function ownersOf(all: Grain[] = []): string[] {
  return [...new Set(all.flatMap((it) => it.metadata.labels?.owner ?? []))].sort();
}

export function ExpiryField({ value }: { value: Signal<string> }) {
  return <TextField label="Valid for" value={value} required pattern="[0-9]+(m|h|d)" help="Such as 12h or 30d" />;
}

export function AccessFields({ role, owner, expires, isForPrograms }: Access & { isForPrograms?: boolean }) {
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
      <ExpiryField value={expires} />
    </>
  );
}

function NewToken() {
  const [name, access] = [useSignal(''), useAccess('365d')];
  const { request, options } = accessOf(access);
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
    </Action>
  );
}

function Revoke({ name }: { name: string }) {
  return (
    <Action title={`Revoke the token ${name}`} button="Revoke now" isDangerous
      command={scrapctl('token', 'revoke', name)}
      run={() => finished(api.DELETE('/v1/tokens/{name}', named(name)))}>
      <p>Its open sessions end immediately.</p>
    </Action>
  );
}

export function Tokens() {
  const tokens = useRead((query) => body(api.GET('/v1/tokens', { params: { query } })), [], { everyMs: 30_000 });
  return (
    <Card title="Tokens" aside={<ActionButton needs="manageTokens" dialog={<NewToken />}>New token…</ActionButton>}>
      <Loaded from={tokens}>
        {(rows) => (
          <Table rows={rows.filter((it) => !it.used)} id={(it) => it.name} empty="There are no tokens." columns={[
            { head: 'Name', cell: (it) => <span class="name" title={it.name}>{it.name}</span> },
            { head: 'Role', class: 'text', cell: (it) => <>{it.role} <LabelList labels={it.grains} /></> },
            {
              head: 'Created',
              class: 'wide text',
              cell: (it) => <>{day(it.created)} <span class="dim">by <bdi>{it.by}</bdi></span></>,
            },
            { head: 'Expires', class: 'wide', cell: (it) => day(it.until) },
            {
              head: 'Actions', class: 'buttons',
              cell: ({ name }) => (
                <ActionButton needs="manageTokens" kind="small" about={name} dialog={<Revoke name={name} />}>
                  Revoke…
                </ActionButton>
              ),
            },
          ]} />
        )}
      </Loaded>
    </Card>
  );
}
