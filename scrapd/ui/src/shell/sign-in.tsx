// The page for a browser without a session.
import { useSignal } from '@preact/signals';
import { useEffect, useState } from 'preact/hooks';
import { api, body, isRejected, problemOf } from '../api/client';
import { otherPasskeyUrl, passkeysWork, signInWithPasskey } from '../api/passkeys';
import { isMember } from '../api/roles';
import { session, sessionProblem, signIn } from '../api/session';
import { pause } from '../api/streams';
import type { Schemas } from '../api/types';
import { onSubmit, TextField } from '../parts/fields';
import { Logo } from '../parts/icon';
import { Card } from '../parts/layout';
import { Command, ProblemNote } from '../parts/text';

const POLL_MS = 1000;
const CREATED = 201;

function showProblem(error: unknown): void {
  sessionProblem.value = problemOf(error);
}

function Passkey() {
  const [isBusy, url] = [useSignal(false), otherPasskeyUrl()];
  const begin = () => {
    [isBusy.value, sessionProblem.value] = [true, undefined];
    void signInWithPasskey().catch(showProblem).finally(() => (isBusy.value = false));
  };
  if (!url && !passkeysWork()) return null;
  return (
    <Card title="With a passkey">
      <div class="fields">
        {url
          ? <p>Passkeys work at <a class="link" href={url.href}>{url.hostname}</a>.</p>
          : <button class="btn main" disabled={isBusy.value} onClick={begin}>Sign in with a passkey</button>}
      </div>
    </Card>
  );
}

/** Signs in with the device flow of the identity provider. */
function Provider() {
  const [login, setLogin] = useState<Schemas['LoginBegun']>();
  const run = async () => {
    sessionProblem.value = undefined;
    const begun = await body(api.POST('/v1/login', { body: {} }));
    if (!/^https?:\/\//.test(begun.url)) throw new Error('the identity provider has returned no web address');
    setLogin(begun);
    for (;;) {
      const { response } = await api.POST('/v1/login/token', { body: { ask: begun.ask }, parseAs: 'stream' });
      if (response.status === CREATED) return signIn(((await response.json()) as Schemas['TokenMade']).bearer);
      await pause(POLL_MS);
    }
  };
  const begin = () => void run().catch(showProblem).finally(() => setLogin(undefined));
  return (
    <Card title="With your account">
      <div class="fields" aria-live="polite">
        {login ? (
          <>
            <p>
              Confirm the login at your identity provider{login.code && <>, with the code <code>{login.code}</code></>}.
            </p>
            <a class="btn main" href={login.url} target="_blank" rel="noreferrer">Open the identity provider</a>
          </>
        ) : <button type="button" class="btn main" onClick={begin}>Sign in with the identity provider</button>}
      </div>
    </Card>
  );
}

export function SignIn() {
  const token = useSignal('');
  useEffect(() => {
    document.title = 'Sign in · SCRAP';
  }, []);
  return (
    <main class="sign-in stack">
      <div><Logo /><h1>Sign in to SCRAP</h1></div>
      {isRejected.value && session.value?.user && <p role="status">Your session has ended.</p>}
      {sessionProblem.value && <ProblemNote problem={sessionProblem.value} />}
      <Passkey />
      {session.value?.provider && <Provider />}
      <Card title="With a link">
        <div class="fields">
          <p>Ask the person who runs your applications for a link. They create it in Settings, under Family.</p>
        </div>
      </Card>
      {!isMember() && (
        <Card title="From a terminal">
          <div class="fields">
            <div><p>Open the dashboard, already signed in:</p><Command text="scrapctl ui" /></div>
            <div>
              <p>Or print a one-time link for an admin's phone:</p><Command text="scrapctl ui --link --role admin" />
            </div>
            <div><p>For a family member, such as ana:</p><Command text="scrapctl ui --link --owner ana" /></div>
          </div>
        </Card>
      )}
      <Card title="With a token">
        <form class="fields" onSubmit={onSubmit(() => signIn(token.value.trim()).catch(showProblem))}>
          <TextField label="Token" type="password" value={token} required placeholder="scrap_…" />
          <button class="btn">Sign in</button>
        </form>
      </Card>
    </main>
  );
}
