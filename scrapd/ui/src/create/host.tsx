// The name under which the proxy serves a new grain, as with `scrapctl launch --host NAME[:PORT] --public`.
import type { Schemas } from '../api/types';
import { CheckField, TextField } from '../parts/fields';
import type { Settings } from './settings';

export const HOST = '([a-zA-Z0-9\\-]+\\.)+[a-zA-Z0-9\\-]+';
export const PUBLIC_LABEL = 'Public: the internet can also reach this name';
const DEFAULT_PORT = 80;

/** Returns the ingress rules and the options for the name. `ports` are the published TCP ports. */
export function hostOf({ host, isPublic }: Settings, network: string | undefined, ports: number[] = []) {
  const text = network ? host.value.trim() : '';
  if (!text) return { rules: [], options: [] };
  const [name, port = ports[0] ?? DEFAULT_PORT] = text.split(':');
  const rule = { port: Number(port), host: name, public: isPublic.value || undefined } satisfies Schemas['Ingress'];
  return { rules: [rule], options: ['--host', text, isPublic.value && '--public'] };
}

export function HostFields({ settings, ports = [] }: { settings: Settings; ports?: number[] }) {
  const needsPort = ports.length > 1;
  const help = needsPort
    ? `With one of the ports, such as photos.example.org:${ports[0] ?? ''}`
    : `Such as photos.example.org for port ${ports[0] ?? DEFAULT_PORT}, or photos.example.org:2283`;
  return (
    <>
      <TextField label="Host name" value={settings.host} pattern={` *${HOST}(:[0-9]{1,5})${needsPort ? '' : '?'} *`}
        help={`Optional, for HTTPS through the proxy. ${help}`} />
      <CheckField label={PUBLIC_LABEL} value={settings.isPublic} />
    </>
  );
}
