// The settings: the own session, devices, policies, networks, templates, secrets and tokens.
import type { ComponentChildren } from 'preact';
import { useEffect } from 'preact/hooks';
import { isMember, may } from '../api/roles';
import { readSession, session, signOut } from '../api/session';
import type { Schemas } from '../api/types';
import { info } from '../live/connection';
import { networks, policies, templates } from '../live/lists';
import { useResource } from '../live/resource';
import { useAttempt } from '../parts/attempt';
import { ActionButton } from '../parts/dialog';
import { Card, Facts, Head, Tabs } from '../parts/layout';
import { LoadedTable } from '../parts/table';
import { LabelList, ProblemNote } from '../parts/text';
import { count, size } from '../text/format';
import { Devices } from './devices';
import { Family } from './family';
import { Notifiers } from './notifiers';
import { Objects } from './objects';
import { Passkey } from './passkey';
import { PhoneLink } from './phone';
import { Secrets } from './secrets';
import { Tokens } from './tokens';

const EXAMPLE_POLICY = {
  replicate: { every: '15s', copies: 2 },
  failover: { mode: 'auto', after: '3m', maxDataLoss: '1m' },
  availability: { downtime: '1h' },
};

function Session() {
  const user = session.value?.user;
  const { start, problem } = useAttempt();
  const facts: [string, ComponentChildren][] = isMember()
    ? [['User', <bdi>{user?.grains.owner ?? user?.name}</bdi>], ['Device', user?.device && <bdi>{user.device}</bdi>]]
    : [
      ['User', <bdi>{user?.name}</bdi>],
      ['Role', user?.role],
      ['Limited to', Object.keys(user?.grains ?? {}).length > 0 && <LabelList labels={user?.grains} />],
      ['Node', info.value && `${info.value.node}, version ${info.value.version}`],
    ];
  const aside = (
    <>
      <ActionButton needs="manageTokens" dialog={<PhoneLink />}>Sign in a phone…</ActionButton>
      <button type="button" class="btn" onClick={() => start(signOut())}>Sign out</button>
    </>
  );
  return (
    <Card title="This session" aside={aside}>
      {problem && <ProblemNote problem={problem} />}
      <Facts facts={[...facts, ['Third-party code', <a href="/ui/licences.txt">Licences</a>]]} />
    </Card>
  );
}

function Policies() {
  type Policy = Schemas['PolicyView'];
  const copies = ({ spec: { replicate: it } }: Policy) =>
    it?.copies ? `${it.copies}, ${it.mode === 'sync' ? 'synchronous' : `every ${it.every ?? ''}`}` : 'none';
  const failover = ({ spec: { failover: it } }: Policy) =>
    it?.mode === 'auto' ? `after ${it.after ?? ''}, with a loss up to ${it.maxDataLoss ?? ''}` : 'manual';
  const backups = ({ metadata: { name }, spec: { backup } }: Policy) => {
    if (backup?.targets) return backup.targets.join(', ') || 'none';
    return backup || name === 'standard' ? 'all targets' : 'by default';
  };
  return (
    <Objects kind="policy" from={useResource(policies)} example={EXAMPLE_POLICY} columns={[
      { head: 'Copies', class: 'text', cell: copies },
      { head: 'Failover', class: 'wide', cell: failover },
      { head: 'Backups to', class: 'wide text', cell: backups },
      { head: 'Downtime budget', class: 'wide', cell: ({ spec }) => spec.availability?.downtime ?? 'none' },
    ]} />
  );
}

function Networks() {
  return (
    <Objects kind="network" from={useResource(networks)} example={{ v4: '192.168.1.128/26' }} columns={[
      { head: 'Addresses', class: 'text', cell: ({ spec }) => [spec.v4, spec.v6].filter(Boolean).join(', ') },
      { head: 'Used by', class: 'wide', cell: ({ status }) => count(status.grains.length, 'grain') },
    ]} />
  );
}

function Templates() {
  const empty = <>There are no templates. <code>scrapctl template import</code> adds one.</>;
  return (
    <Card title="Templates">
      <LoadedTable from={useResource(templates)} id={(it) => it.metadata.name} empty={empty} columns={[
        { head: 'Name', cell: (it) => <span class="name">{it.metadata.name}</span> },
        { head: 'Description', class: 'wide text', cell: ({ status }) => <bdi>{status.description}</bdi> },
        { head: 'System', class: 'text', cell: ({ status }) => `${status.os} on ${status.arch}` },
        { head: 'Size', class: 'wide num', cell: ({ status }) => size(status.size) },
        { head: 'Used by', cell: ({ status }) => count(status.grains.length, 'grain') },
      ]} />
    </Card>
  );
}

export function SettingsPage() {
  // The dashboard can have got a name for passkeys since the page was loaded.
  useEffect(() => void readSession().catch(() => undefined), []);
  return (
    <>
      <Head title="Settings" />
      <Tabs base="/ui/settings" label="Settings" tabs={[
        { id: '', title: 'Session', content: () => <><Session /><Passkey /></> },
        { id: 'family', title: 'Family', isShown: may('manageTokens'), content: () => <Family /> },
        { id: 'devices', title: 'Devices', isShown: may('manageTokens'), content: () => <Devices /> },
        { id: 'notifications', title: 'Notifications', isShown: may('readNotifiers'), content: () => <Notifiers /> },
        { id: 'policies', title: 'Policies', isShown: may('readPolicies'), content: () => <Policies /> },
        { id: 'networks', title: 'Networks', isShown: may('readNetworks'), content: () => <Networks /> },
        { id: 'templates', title: 'Templates', isShown: may('readTemplates'), content: () => <Templates /> },
        { id: 'secrets', title: 'Secrets', isShown: may('manageSecrets'), content: () => <Secrets /> },
        { id: 'tokens', title: 'Tokens', isShown: may('manageTokens'), content: () => <Tokens /> },
      ]} />
    </>
  );
}
