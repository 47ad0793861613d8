// Shows text of the API and of users. It always stays text, and cannot change the direction of the text around it.
import type { ComponentChildren } from 'preact';
import { useState } from 'preact/hooks';
import type { ShownProblem } from '../api/client';
import { isMember } from '../api/roles';
import type { Labels } from '../api/types';
import { knownNames } from '../live/lists';
import { capital, dayAndClock, inPlainWords, visible } from '../text/format';
import { Icon, Mark } from './icon';

const TIMESTAMP = /\b\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?Z/g;
const MANUAL_PAGE = /(?<![\w/])(docs\/[\w/-]+\.md(?:#[\w-]+)?)/;

/** Turns the pages of the manual in a text into links. The nodes serve them. */
function withLinks(text: string) {
  const link = (path: string) => <a class="link" href={`/ui/${path}`} target="_blank">{path}</a>;
  return text.split(MANUAL_PAGE).map((part, at) => (at % 2 === 1 ? link(part) : part));
}

interface SentenceProps {
  text: string;
  /** Returns what to show instead of a piece of code, if anything. */
  replace?: (code: string) => ComponentChildren;
}

/** Shows a sentence of the API, with local times. Text in backticks becomes code, and stays as it is. */
export function Sentence(props: SentenceProps) {
  const text = isMember() ? inPlainWords(props.text) : props.text;
  const beginsWithName = /^(scrap|docs\/)/.test(text)
    || knownNames.peek().has(/^[\w-]*/.exec(text)?.[0] ?? '');
  const local = (time: string) => (Number.isNaN(Date.parse(time)) ? time : dayAndClock(time));
  const parts = (beginsWithName ? text : capital(text)).split(/`([^`]*)`|(\bscrapctl [^`;,]*(?=;|$))/);
  const code = (part: string) => props.replace?.(part) ?? <code><bdi>{part}</bdi></code>;
  const show = (part: string | undefined, at: number) =>
    part && (at % 3 === 0 ? withLinks(part.replace(TIMESTAMP, local)) : code(part));
  return <bdi dir="ltr">{parts.map(show)}</bdi>;
}

export function Name({ kind, name }: { kind: 'grains' | 'nodes'; name: string }) {
  return <a class="name" href={`/ui/${kind}/${name}`} title={name}>{name}</a>;
}

/** Links to grains or volumes. */
export function Names({ names = [] }: { names?: string[] }) {
  return <>{names.map((it, at) => [at > 0 && ', ', <a key={it} class="link" href={`/ui/grains/${it}`}>{it}</a>])}</>;
}

export function LabelList({ labels, href }: { labels?: Labels; href?: (pair: string) => string }) {
  return (
    <span class="chips">
      {Object.entries(labels ?? {}).map(([key, value]) => {
        const text = <>{key}=<bdi>{value}</bdi></>;
        const pair = `${key}=${value}`;
        return href
          ? <a key={key} href={href(pair)} title={pair}>{text}</a>
          : <span key={key} title={pair}>{text}</span>;
      })}
    </span>
  );
}

export function CopyButton({ text, label }: { text: string; label: string }) {
  const [copied, setCopied] = useState<string>();
  const copy = () => void navigator.clipboard.writeText(text).then(() => setCopied(text), () => undefined);
  return (
    <button type="button" class="icon" aria-label={copied === text ? 'Copied' : label} title={label} onClick={copy}>
      {copied === text ? <Mark tone="ok" /> : <Icon name="copy" />}
    </button>
  );
}

/** Shows a command. Of a command with input, it shows the first line and copies all. */
export function Command({ text }: { text: string }) {
  if (isMember()) return null;
  // A line must not break at the hyphens of an option.
  const words = visible(text).replace(/( <<'EOF_*')\n.*/s, '$1 …').split(/( +)/);
  return (
    <span class="command" data-command={text}>
      <code><bdi dir="ltr">{words.map((it) => (it.startsWith('-') ? <span>{it}</span> : it))}</bdi></code>
      <CopyButton text={text} label="Copy the command" />
    </span>
  );
}

/** Shows a value to copy, such as one that the cluster returns only once. */
export function Secret({ text, label }: { text: string; label: string }) {
  return <div class="secret"><code>{text}</code><CopyButton text={text} label={`Copy the ${label}`} /></div>;
}

interface ProblemProps {
  problem: ShownProblem;
  /** Shows the hint, if it is to be more than a sentence. */
  showHint?: (text: string) => ComponentChildren;
}

export function ProblemNote({ problem, showHint = (text) => <Sentence text={text} /> }: ProblemProps) {
  const details = [
    ...(problem.errors ?? []).filter((it) => it.detail !== problem.detail).map((it) => it.detail),
    ...(problem.candidates ?? []).map((it) => `${it.node}: ${it.reasons.join('; ')}`),
  ];
  return (
    <div class="note bad" role="alert">
      <Mark tone="bad" />
      <div>
        <b><Sentence text={problem.detail} /></b>
        {details.map((text) => <p key={text}><Sentence text={text} /></p>)}
        {problem.hint && <p>{showHint(problem.hint)}</p>}
      </div>
    </div>
  );
}
