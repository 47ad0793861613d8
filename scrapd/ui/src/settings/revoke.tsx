// Revokes tokens. The cluster also revokes the passkeys and the sessions that descend from them.
import type { ComponentChildren } from 'preact';
import { Action, finished } from '../actions/action';
import { acceptNotFound, api, named } from '../api/client';
import type { Token } from '../api/types';
import { scrapctl } from '../text/command';

export function isDevice({ name, passkey }: Token): boolean {
  return Boolean(passkey) || name.startsWith('link-');
}

export function deviceOf({ name, device }: Token): string {
  return device ?? name;
}

export function descendantsOf({ name }: Token, all: Token[]): Token[] {
  return all.filter((it) => it.parent === name).flatMap((it) => [it, ...descendantsOf(it, all)]);
}

export function revokeCommand({ name }: Token): string {
  return scrapctl('token', 'revoke', name);
}

/** Revokes a token, unless it has ended meanwhile. */
export async function revoke({ name }: Token): Promise<void> {
  await api.DELETE('/v1/tokens/{name}', named(name)).catch(acceptNotFound);
}

export function Ending({ title, tokens }: { title: string; tokens: Token[] }) {
  const kindOf = (it: Token) => (it.passkey ? 'passkey' : isDevice(it) ? 'session' : 'token');
  const show = (it: Token) => <li key={it.name}>The {kindOf(it)} <bdi>{deviceOf(it)}</bdi></li>;
  return tokens.length > 0 && <div><p>{title}</p><ul class="steps">{tokens.map(show)}</ul></div>;
}

interface RevokeProps {
  title: string;
  button: string;
  token: Token;
  all: Token[];
  children: ComponentChildren;
}

export function Revoke({ token, all, children, ...texts }: RevokeProps) {
  return (
    <Action {...texts} isDangerous command={revokeCommand(token)} run={() => finished(revoke(token))}>
      {children}
      <Ending title="These also end:" tokens={descendantsOf(token, all)} />
    </Action>
  );
}
