// Lists the browsers that are signed in, and the passkeys. Both are tokens.
import { session } from '../api/session';
import type { Token } from '../api/types';
import { tokens } from '../live/lists';
import { useResource } from '../live/resource';
import { ActionButton } from '../parts/dialog';
import { Card, Loaded } from '../parts/layout';
import { Table } from '../parts/table';
import { LabelList } from '../parts/text';
import { day, shortTime } from '../text/format';
import { PhoneLink } from './phone';
import { descendantsOf, deviceOf, isDevice, Revoke } from './revoke';

interface DeviceProps {
  token: Token;
  all: Token[];
}

function isThisBrowser({ name }: Token): boolean {
  // The name of a user is "token NAME (DEVICE)".
  return session.value?.user?.name.split(' ')[1] === name;
}

function lastUseOf(token: Token, all: Token[]): string {
  return [token, ...descendantsOf(token, all)].map((it) => it.lastUse ?? it.created).sort().at(-1) ?? token.created;
}

/** Returns the passkey with which a browser has signed in. */
function passkeyOf({ parent }: Token, all: Token[]): Token | undefined {
  return all.find((it) => it.passkey && it.name === parent);
}

function EndButton({ token, all }: DeviceProps) {
  const [verb, device] = [token.passkey ? 'Remove' : 'Sign out', deviceOf(token)];
  const passkey = passkeyOf(token, all);
  const dialog = (
    <Revoke title={token.passkey ? `Remove the passkey ${device}` : `Sign out ${device}`} button={`${verb} now`}
      token={token} all={all}>
      <p>{token.passkey ? 'It stops working on every device.' : 'The browser is signed out immediately.'}</p>
      {passkey && (
        <p class="warn">
          It can sign in again with the passkey <bdi>{deviceOf(passkey)}</bdi>. If the device is lost, remove that
          passkey instead.
        </p>
      )}
      {[token, ...descendantsOf(token, all)].some(isThisBrowser) && <p class="warn">This signs you out.</p>}
    </Revoke>
  );
  return <ActionButton needs="manageTokens" kind="small" about={device} dialog={dialog}>{verb}…</ActionButton>;
}

function Device({ token, all }: DeviceProps) {
  const passkey = passkeyOf(token, all);
  const kind = token.passkey ? 'Passkey' : isThisBrowser(token) ? 'This browser' : 'Browser';
  return (
    <>
      <b><bdi title={token.name}>{deviceOf(token)}</bdi></b>
      <p class="dim">{kind}{passkey && <>, with the passkey <bdi>{deviceOf(passkey)}</bdi></>}</p>
    </>
  );
}

function User({ token: { role, grains } }: { token: Token }) {
  return role === 'owner' && grains?.owner ? <bdi>{grains.owner}</bdi> : <>{role} <LabelList labels={grains} /></>;
}

export function Devices() {
  const orderOf = (it: Token) => [it.grains?.owner, it.role, deviceOf(it), !it.passkey].join();
  const show = (all: Token[]) => (
    <Table rows={all.filter(isDevice).sort((a, b) => orderOf(a).localeCompare(orderOf(b)))} id={(it) => it.name}
      empty="No device has signed in with a link or a passkey." columns={[
        { head: 'Device', class: 'text', cell: (it) => <Device token={it} all={all} /> },
        { head: 'User', class: 'text', cell: (it) => <User token={it} /> },
        { head: 'Last use', cell: (it) => shortTime(lastUseOf(it, all)) },
        { head: 'Expires', class: 'wide', cell: (it) => day(it.until) },
        { head: 'Actions', class: 'buttons', cell: (it) => <EndButton token={it} all={all} /> },
      ]} />
  );
  const add = <ActionButton needs="manageTokens" dialog={<PhoneLink />}>Sign in a phone…</ActionButton>;
  return (
    <Card title="Devices" aside={add}>
      <Loaded from={useResource(tokens)}>{show}</Loaded>
      <p class="remark">The last use is exact to an hour.</p>
    </Card>
  );
}
