// Lists, adds, tests and removes notifiers.
import { useSignal } from '@preact/signals';
import { Action, type Outcome, type Report } from '../actions/action';
import { acceptNotFound, api, ApiError, body, named, newSecretName, problemOf, putSecret } from '../api/client';
import { may } from '../api/roles';
import type { Schemas } from '../api/types';
import { grains } from '../live/lists';
import { useRead, useResource } from '../live/resource';
import { ActionButton } from '../parts/dialog';
import { ChecksField, NameField, SelectField, TextField } from '../parts/fields';
import { State } from '../parts/icon';
import { Card, Check } from '../parts/layout';
import { LoadedTable } from '../parts/table';
import { Sentence } from '../parts/text';
import { linesIn, option, scrapctl } from '../text/command';
import { ago, count } from '../text/format';

type Notifier = Schemas['NotifierView'];
type Severity = Schemas['Severity'];
type Spec = Omit<Schemas['NotifierSpec'], 'secret'>;
type Service = Schemas['NotifierService'];

const URL_FORMS: Record<Service, string> = {
  ntfy: 'https://ntfy.sh/TOPIC, with a long, random topic',
  mail: 'smtps://USER:PASSWORD@HOST',
  ping: 'The URL of a monitor that expects a call each minute',
  gotify: 'https://HOST/message?token=TOKEN',
  telegram: 'https://api.telegram.org/botTOKEN/sendMessage?chat_id=CHAT',
  discord: 'The URL of the webhook',
  slack: 'The URL of the webhook',
  matrix: 'https://HOST/_matrix/client/v3/rooms/ROOM/send/m.room.message',
  webhook: 'It gets each message as JSON',
};

const SEVERITIES: [Severity | '', string][] = [
  ['', 'Everything'], ['warning', 'Warnings and critical problems'], ['critical', 'Only critical problems'],
];

/** Returns the name of the secret with the URL. `scrapctl notify` uses the same one. */
function secretOf(notifier: string): string {
  return `notifier-${notifier}`;
}

/** Returns whether a secret was created for this notifier. The Ansible module adds a hash to the name. */
function isSecretOf(notifier: string, secret: string): boolean {
  return [secret, secret.replace(/-[0-9a-f]{16}$/, '')].includes(secretOf(notifier));
}

function testFrom(node: string, name: string, index: number): Promise<Schemas['NotifierTest']> {
  const test = api.POST('/v1/notifiers/{name}/test', { params: { path: { name }, query: { node, index } } });
  return body(test).catch((error: unknown) => ({ node, error: problemOf(error).detail }));
}

async function testFromVoters(name: string, report: Report, failure = `not every voter can send to ${name}`) {
  report('Every voter sends a test message');
  const { voters, index } = await body(api.GET('/v1/cluster'));
  const results = await Promise.all(voters.map((node) => testFrom(node, name, index)));
  const errors = results.flatMap(({ node, error }) => (error ? { pointer: '', detail: `from ${node}: ${error}` } : []));
  // As an error, the result leaves the form open for a correction.
  if (errors.length > 0) throw new ApiError({ status: 0, detail: failure, errors });
  const show = (node: string) => <Check key={node} tone="ok" title={`Accepted from ${node}`} />;
  return { content: <ul class="checks">{voters.map(show)}</ul> };
}

async function save(name: string, spec: Spec, secret: string): Promise<void> {
  await api.PUT('/v1/notifiers/{name}', {
    params: { path: { name }, query: { force: true } },
    body: { apiVersion: 'scrap/v1', kind: 'Notifier', metadata: { name }, spec: { ...spec, secret: secretOf(name) } },
  });
  await putSecret(secretOf(name), secret);
}

async function remove(name: string, secret?: string): Promise<undefined> {
  await api.DELETE('/v1/notifiers/{name}', { params: { path: { name }, query: { force: true } } });
  if (secret) await api.DELETE('/v1/secrets/{name}', named(secret)).catch(acceptNotFound);
}

/** Tests new settings under a temporary name, because the old URL cannot be read and restored. */
async function testReplacement(name: string, spec: Spec, secret: string, report: Report): Promise<Outcome> {
  const temporary = newSecretName(`${name}-test`);
  try {
    await save(temporary, spec, secret);
    return await testFromVoters(temporary, report, `the test has failed, so notifier ${name} is not replaced`);
  } finally {
    await remove(temporary, secretOf(temporary)).catch(acceptNotFound);
  }
}

function AddNotifier({ existing }: { existing: string[] }) {
  const [name, service, url] = [useSignal(''), useSignal<Service>('ntfy'), useSignal('')];
  const [headerText, toText, fromText] = [useSignal(''), useSignal(''), useSignal('')];
  const [leastSeverity, chosen] = [useSignal<Severity | ''>(''), useSignal<string[]>([])];
  const grainNames = useResource(grains).data?.map((it) => it.metadata.name) ?? [];
  const [isMail, hasMessages] = [service.value === 'mail', service.value !== 'ping'];
  const filters = hasMessages ? { severity: leastSeverity.value || undefined, grains: chosen.value } : {};
  const [headers, to] = isMail ? [[], linesIn(toText.value)] : [linesIn(headerText.value), []];
  const from = isMail ? fromText.value.trim() || undefined : undefined;
  const run = async (report: Report) => {
    const spec = { service: service.value, to, from, ...filters };
    const secret = [url.value.trim(), ...headers].join('\n');
    const present = (await body(api.GET('/v1/notifiers'))).find((it) => it.metadata.name === name.value);
    // The record of a failure ends only with a test of the notifier itself, so a failing one is replaced at once.
    const isWorking = present !== undefined && present.status.error == null;
    const tested = isWorking ? await testReplacement(name.value, spec, secret, report) : undefined;
    await save(name.value, spec, secret);
    return tested ?? testFromVoters(name.value, report);
  };
  const options = [
    headers.map((it) => ['--header', it]), to.map((it) => ['--to', it]), option('--from', from),
    option('--severity', filters.severity), filters.grains?.map((it) => ['--grain', it]),
  ];
  return (
    <Action title="New notifier" button={existing.includes(name.value) ? 'Replace and test' : 'Add and test'} run={run}
      command={scrapctl('notify', 'add', name.value, service.value, url.value.trim(), options)}>
      <div class="row">
        <NameField value={name} />
        <SelectField label="Service" value={service} choices={Object.keys(URL_FORMS) as Service[]} />
      </div>
      <TextField label="URL" value={url} required pattern="\s*(https?|smtps?)://\S+\s*"
        help={URL_FORMS[service.value]} />
      {isMail ? (
        <div class="row">
          <TextField label="Recipients" value={toText} rows={2} required help="One address in each line" />
          <TextField label="Sender" value={fromText} help="By default, the first recipient" />
        </div>
      ) : <TextField label="Headers" value={headerText} rows={2} help="Such as Authorization: Bearer TOKEN" />}
      {hasMessages && <SelectField label="Messages" value={leastSeverity} choices={SEVERITIES} />}
      {hasMessages && grainNames.length > 0 && (
        <ChecksField label="Only about" value={chosen} choices={grainNames}
          help="Choose none for all applications. Critical problems of the whole cluster are always sent" />
      )}
    </Action>
  );
}

function Buttons({ notifier: { metadata: { name }, spec: { secret } }, all }: { notifier: Notifier; all: Notifier[] }) {
  const ownsSecret = isSecretOf(name, secret) && all.filter((it) => it.spec.secret === secret).length === 1;
  const testDialog = (
    <Action title={`Test ${name}`} button="Send now" command={scrapctl('notify', 'test', name)}
      run={(report) => testFromVoters(name, report)}>
      <p>Every voter sends a message, because each of them can become the leader.</p>
    </Action>
  );
  const removeDialog = (
    <Action title={`Remove the notifier ${name}`} button="Remove now" isDangerous
      command={scrapctl('notify', 'rm', name)} run={() => remove(name, ownsSecret ? secret : undefined)}>
      <p>Messages that it has not delivered are dropped.</p>
    </Action>
  );
  return (
    <>
      <ActionButton needs="manageNotifiers" kind="small" about={name} dialog={testDialog}>Test…</ActionButton>
      <ActionButton needs="manageNotifiers" kind="small" about={name} dialog={removeDialog}>Remove…</ActionButton>
    </>
  );
}

function Deliveries({ notifier: { spec, status: { error, outbox, delivered } } }: { notifier: Notifier }) {
  const waiting = outbox.length > 0 && count(outbox.length, 'message waits', 'messages wait');
  if (error) return <State tone="warn"><Sentence text={error} />{waiting && `. ${waiting}`}</State>;
  if (waiting) return <State tone="plan">{waiting}</State>;
  if (delivered) return <State tone="ok">Delivered {ago(delivered)}</State>;
  return <State tone="dim">{spec.service === 'ping' ? 'No failure is reported' : 'No message yet'}</State>;
}

export function Notifiers() {
  const notifiers = useRead((query) => body(api.GET('/v1/notifiers', { params: { query } })), []);
  const all = notifiers.data ?? [];
  const empty = 'No message is sent when something breaks.';
  const add = <AddNotifier existing={all.map((it) => it.metadata.name)} />;
  return (
    <Card title="Notifiers" aside={<ActionButton needs="manageNotifiers" dialog={add}>New notifier…</ActionButton>}>
      <LoadedTable from={notifiers} id={(it) => it.metadata.name} empty={empty} columns={[
        { head: 'Name', cell: (it) => <span class="name">{it.metadata.name}</span> },
        {
          head: 'Service',
          class: 'wide text',
          cell: ({ spec }) => <>{spec.service} <bdi>{spec.to?.join(', ')}</bdi></>,
        },
        {
          head: 'Only',
          class: 'wide text',
          cell: ({ spec }) => [spec.severity, ...spec.grains ?? []].filter(Boolean).join(', '),
        },
        { head: 'State', class: 'text', cell: (it) => <Deliveries notifier={it} /> },
        may('manageNotifiers') && {
          head: 'Actions', class: 'buttons', cell: (it) => <Buttons notifier={it} all={all} />,
        },
      ]} />
    </Card>
  );
}
