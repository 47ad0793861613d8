// Adds a passkey to the own session: as an offer after the sign-in, and in the settings.
import { useSignal } from '@preact/signals';
import { api, body } from '../api/client';
import { addPasskey, otherPasskeyUrl, passkeyHosts, passkeysWork } from '../api/passkeys';
import { isMember, may } from '../api/roles';
import { session } from '../api/session';
import { useAttempt } from '../parts/attempt';
import { Icon, Mark, State } from '../parts/icon';
import { Card } from '../parts/layout';
import { ProblemNote } from '../parts/text';

/** The browser stores the name of the session that has declined the offer. */
const DECLINED = 'scrap-passkey-declined';
const PURPOSE = 'With a passkey, you sign in with your fingerprint, your face or the PIN of this device.';

export function PasskeyOffer() {
  const [{ start, isBusy, problem }, isAdded] = [useAttempt(), useSignal(false)];
  const declined = useSignal(localStorage.getItem(DECLINED));
  const user = session.value?.user;
  if (isAdded.value) return <div class="note" role="status"><Mark tone="ok" /><b>Your passkey is added.</b></div>;
  if (!user?.mayAddPasskey || user.hasPasskey || !passkeysWork() || declined.value === user.name) return null;
  const add = () => start(addPasskey().then(() => (isAdded.value = true)));
  const decline = () => localStorage.setItem(DECLINED, (declined.value = user.name));
  return (
    <section class="reasons" aria-label="Passkey">
      <div class="note">
        <Icon name="shield" />
        <div><b>Sign in faster next time</b><p>{PURPOSE} You can also add it later, in Settings.</p></div>
        <span class="actions">
          <button type="button" class="btn main" disabled={isBusy} onClick={add}>Add a passkey</button>
          <button type="button" class="btn" onClick={decline}>Not now</button>
        </span>
      </div>
      {problem && <ProblemNote problem={problem} />}
    </section>
  );
}

/** A session belongs to one host name, so an admin needs a link to get to another one. */
async function continueAt(url: URL): Promise<void> {
  const { code } = await body(api.POST('/v1/session/links', { body: { role: 'admin' } }));
  location.assign(`${url.href}#code=${code}`);
}

function Choice({ start, isBusy }: ReturnType<typeof useAttempt>) {
  const [user, url] = [session.value?.user, otherPasskeyUrl()];
  const button = (text: string, work: () => Promise<void>) =>
    <p><button type="button" class="btn" disabled={isBusy} onClick={() => start(work())}>{text}</button></p>;
  if (user?.hasPasskey) return <State tone="ok">You have a passkey. It stays when you sign out.</State>;
  if (passkeysWork()) return button('Add a passkey', addPasskey);
  if (url && may('manageTokens')) return button(`Continue at ${url.hostname}`, () => continueAt(url));
  if (url) return <p>Passkeys work only at {url.hostname}. Ask for a new link, which leads there.</p>;
  if (passkeyHosts().length > 0) return <p>This browser does not support passkeys.</p>;
  return <p>The dashboard needs a name first. Enter one in the form of the proxy, on the overview.</p>;
}

export function Passkey() {
  const attempt = useAttempt();
  const user = session.value?.user;
  const isPossible = may('manageTokens') && !passkeysWork() || user?.hasPasskey || user?.mayAddPasskey;
  if (!isPossible || (isMember() && passkeyHosts().length === 0)) return null;
  return (
    <Card title="Passkey">
      <div class="fields" aria-live="polite"><p>{PURPOSE}</p><Choice {...attempt} /></div>
      {attempt.problem && <ProblemNote problem={attempt.problem} />}
    </Card>
  );
}
