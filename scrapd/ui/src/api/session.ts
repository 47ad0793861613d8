// The session of this browser. The cookie is not visible to the page, and the page stores no token.
import { signal } from '@preact/signals';
import { guessDevice } from '../text/device';
import { api, body, problemOf, type ShownProblem } from './client';
import type { Schemas } from './types';

export const session = signal<Schemas['SessionView'] | undefined>(undefined);
/** Why the link was rejected, or why the session cannot be read. */
export const sessionProblem = signal<ShownProblem | undefined>(undefined);

/** Redeems the code of a one-time link, if the URL has one, and reads the session. */
export async function openSession(): Promise<void> {
  const keep = (error: unknown) => void (sessionProblem.value = problemOf(error));
  const code = new URLSearchParams(location.hash.slice(1)).get('code');
  if (code) {
    history.replaceState(null, '', location.pathname + location.search);
    await api.POST('/v1/session', { body: { code, device: guessDevice() } }).catch(keep);
  }
  await readSession().catch(keep);
  session.value ??= { provider: false };
}

export async function readSession(): Promise<void> {
  session.value = await body(api.GET('/v1/session'));
}

// A reload removes all data of the previous user from the page.
export async function signIn(token: string): Promise<void> {
  await api.POST('/v1/session', { body: { token } });
  location.reload();
}

export async function signOut(): Promise<void> {
  await api.DELETE('/v1/session');
  location.assign('/ui/');
}
