// Lists, sets and removes secrets. The API never returns their values.
import { useSignal } from '@preact/signals';
import { Action, finished } from '../actions/action';
import { api, body, named, putSecret } from '../api/client';
import { useRead } from '../live/resource';
import { ActionButton } from '../parts/dialog';
import { NameField, TextField } from '../parts/fields';
import { Card } from '../parts/layout';
import { LoadedTable } from '../parts/table';
import { scrapctl } from '../text/command';
import { ago } from '../text/format';

/** The secrets with stored compose projects. The second form is for grains with long names. */
const PROJECT = /^compose-(source|hashed)-/;

function SetSecret({ existing }: { existing?: string }) {
  const [name, value] = [useSignal(existing ?? ''), useSignal('')];
  return (
    <Action title={existing ? `Change the secret ${existing}` : 'New secret'} button="Save"
      command={scrapctl('secret', 'set', name.value)}
      run={() => finished(putSecret(name.value, value.value))}>
      {!existing && <NameField value={name} />}
      <TextField label="Value" value={value} rows={3} required help="Grains receive it when they start" />
    </Action>
  );
}

function Buttons({ name }: { name: string }) {
  const remove = (
    <Action title={`Remove the secret ${name}`} button="Remove now" isDangerous command={scrapctl('secret', 'rm', name)}
      run={() => finished(api.DELETE('/v1/secrets/{name}', named(name)))} />
  );
  return (
    <>
      <ActionButton needs="manageSecrets" kind="small" about={name} dialog={<SetSecret existing={name} />}>
        Change…
      </ActionButton>
      <ActionButton needs="manageSecrets" kind="small" about={name} dialog={remove}>Remove…</ActionButton>
    </>
  );
}

export function Secrets() {
  const secrets = useRead(async (query) => {
    const all = await body(api.GET('/v1/secrets', { params: { query } }));
    return all.filter((it) => !PROJECT.test(it.name));
  }, [], { everyMs: 30_000 });
  return (
    <Card title="Secrets" aside={<ActionButton needs="manageSecrets" dialog={<SetSecret />}>New secret…</ActionButton>}>
      <LoadedTable from={secrets} id={(it) => it.name} empty="There are no secrets." columns={[
        { head: 'Name', cell: (it) => <span class="name" title={it.name}>{it.name}</span> },
        {
          head: 'Set',
          class: 'wide text',
          cell: (it) => <>{ago(it.set)} <span class="dim">by <bdi>{it.by}</bdi></span></>,
        },
        { head: 'Used by', class: 'wide text', cell: (it) => it.grains.join(', ') || 'no grain' },
        { head: 'Actions', class: 'buttons', cell: (it) => <Buttons name={it.name} /> },
      ]} />
    </Card>
  );
}
