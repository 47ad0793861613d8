// Creates a one-time link that signs in another device, and shows it as a QR code.
import { useSignal } from '@preact/signals';
import { Action, type Outcome } from '../actions/action';
import { api, body } from '../api/client';
import { passkeyHosts } from '../api/passkeys';
import type { Schemas } from '../api/types';
import { TextField } from '../parts/fields';
import { Secret } from '../parts/text';
import { option, scrapctl } from '../text/command';
import { dayAndClock } from '../text/format';
import { AccessFields, accessOf, ExpiryField, roleOptions, useAccess } from './tokens';

/** The empty modules around a code that scanners need. */
const QUIET_ZONE = 4;
const DEVICE = String.raw`[\p{L}\p{N} '’,.\-_+\/&\(\)]{1,60}`;

function QrCode({ modules }: { modules: boolean[][] }) {
  const squares = modules.flatMap((row, y) => row.map((isDark, x) => (isDark ? `M${x} ${y}h1v1h-1z` : '')));
  return (
    <svg class="qr" viewBox={`0 0 ${modules.length} ${modules.length}`} role="img" aria-label="QR code of the link">
      <path d={squares.join('')} />
    </svg>
  );
}

export async function createLink(request: Schemas['LinkBody']): Promise<Outcome> {
  const { encode } = await import('uqr');
  const { url, validUntil, hasCertificate } = await body(api.POST('/v1/session/links', { body: request }));
  const content = (
    <div class="fields">
      <p>Scan the code with the phone. The link works once, until {dayAndClock(validUntil)}.</p>
      <QrCode modules={encode(url, { border: QUIET_ZONE }).data} />
      <Secret label="link" text={url} />
      {!hasCertificate && (
        <p class="warn">The phone will warn about the certificate, because none is configured for this address.</p>
      )}
    </div>
  );
  return { content };
}

export function linkCommand({ role, grains, device, expires }: Schemas['LinkBody']): string {
  return scrapctl('ui', '--link', roleOptions(role, grains), option('--device', device), option('--expires', expires));
}

/** Without passkeys, a device needs a new link after its session. Then the form proposes `lifetime`. */
export function useLink(lifetime: string) {
  const hasPasskeys = passkeyHosts().length > 0;
  const [device, expires] = [useSignal(''), useSignal(hasPasskeys ? '' : lifetime)];
  // Phones type a curly apostrophe, which the cluster rejects.
  const name = device.value.trim().replaceAll('’', "'");
  const request = { device: name || undefined, expires: expires.value || undefined };
  return { device, expires, hasPasskeys, request };
}

export function LinkFields({ device, expires, hasPasskeys }: ReturnType<typeof useLink>) {
  const help = 'Optional, such as 12h or 90d. By default, a session lasts 30 days, and a passkey 10 years';
  return (
    <>
      <TextField label="Device" value={device} pattern={DEVICE}
        help="Optional, such as Ana's phone. Up to 60 letters, digits and simple punctuation" />
      <ExpiryField value={expires} optionalHelp={hasPasskeys ? help : undefined} />
    </>
  );
}

export function PhoneLink() {
  const [access, link] = [useAccess(), useLink('30d')];
  const request = { ...accessOf(access), ...link.request };
  return (
    <Action title="Sign in a phone" button="Create the link" command={linkCommand(request)}
      run={() => createLink(request)}>
      <AccessFields {...access} />
      <LinkFields {...link} />
    </Action>
  );
}
