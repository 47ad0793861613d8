// Creates passkeys, and signs in with them. The library is loaded only for this.
import type {
  PublicKeyCredentialCreationOptionsJSON, PublicKeyCredentialRequestOptionsJSON,
} from '@simplewebauthn/browser';
import { guessDevice } from '../text/device';
import { api, ApiError, body } from './client';
import { readSession, session } from './session';

export function passkeyHosts(): string[] {
  return session.value?.passkeyHosts ?? [];
}

/** Returns whether passkeys work in this browser, at this address. */
export function passkeysWork(): boolean {
  return 'PublicKeyCredential' in window && passkeyHosts().includes(location.hostname);
}

/** Returns the address of the dashboard at which passkeys work, unless it is this one. */
export function otherPasskeyUrl(): URL | undefined {
  const url = session.value?.passkeyUrl;
  return url && !passkeyHosts().includes(location.hostname) ? new URL(url) : undefined;
}

function begin(register: boolean) {
  const challenge = body(api.POST('/v1/session/challenges', { body: { host: location.hostname, register } }));
  return Promise.all([import('@simplewebauthn/browser'), challenge as Promise<{ id: string; options: unknown }>]);
}

/** Browsers report a cancellation, a timeout and a missing passkey as the same error, for privacy. */
function explained(detail: string, ifNotAllowed: string) {
  return ({ name, message }: Error): never => {
    const hints: Partial<Record<string, string>> = {
      NotAllowedError: ifNotAllowed, AbortError: ifNotAllowed, InvalidStateError: 'this device has one already',
    };
    throw new ApiError({ status: 0, detail, hint: hints[name] ?? `the browser reports: ${message}` });
  };
}

export async function addPasskey(): Promise<void> {
  const [{ startRegistration }, { id, options }] = await begin(true);
  const credential = await startRegistration({ optionsJSON: options as PublicKeyCredentialCreationOptionsJSON })
    .catch(explained('no passkey was added', 'it was cancelled, or this device has no screen lock'));
  const device = session.value?.user?.device ?? guessDevice();
  await api.POST('/v1/session/passkeys', { body: { id, credential: { ...credential }, device } });
  await readSession();
}

export async function signInWithPasskey(): Promise<void> {
  const [{ startAuthentication }, { id, options }] = await begin(false);
  const credential = await startAuthentication({ optionsJSON: options as PublicKeyCredentialRequestOptionsJSON })
    .catch(explained('you are not signed in', 'it was cancelled, or this device has no passkey for this address'));
  await api.POST('/v1/session', { body: { passkey: { id, credential: { ...credential } }, device: guessDevice() } });
  location.reload();
}
