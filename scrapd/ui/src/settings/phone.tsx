// Creates a one-time link that signs in another device, and shows it as a QR code.
import { Action, type Outcome } from '../actions/action';
import { api, body } from '../api/client';
import type { Schemas } from '../api/types';
import { Secret } from '../parts/text';
import { scrapctl } from '../text/command';
import { dayAndClock } from '../text/format';
import { AccessFields, accessOf, useAccess } from './tokens';

/** The empty modules around a code that scanners need. */
const QUIET_ZONE = 4;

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

export function PhoneLink() {
  const access = useAccess('30d');
  const { request, options } = accessOf(access);
  return (
    <Action title="Sign in a phone" button="Create the link" command={scrapctl('ui', '--link', options)}
      run={() => createLink(request)}>
      <AccessFields {...access} />
    </Action>
  );
}
