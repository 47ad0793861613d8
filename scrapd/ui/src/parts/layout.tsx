// The building blocks of a screen.
import type { ComponentChildren } from 'preact';
import { useLocation } from 'preact-iso';
import { isLive } from '../live/connection';
import type { Reading } from '../live/resource';
import { Mark, type Tone } from './icon';
import { ProblemNote } from './text';

interface Parent {
  children?: ComponentChildren;
}

interface HeadProps extends Parent {
  title: string;
  badge?: ComponentChildren;
  facts?: ComponentChildren;
}

/** The heading of a screen. Its children are the buttons. */
export function Head({ title, badge, facts, children }: HeadProps) {
  return (
    <div class="head">
      <div><h1><bdi>{title}</bdi></h1>{badge}{facts && <p>{facts}</p>}</div>
      <div class="actions">{children}</div>
    </div>
  );
}

export function Card({ title, aside, children }: Parent & { title: string; aside?: ComponentChildren }) {
  return (
    <section class="card">
      <header><h2><bdi>{title}</bdi></h2>{aside && <div class="aside">{aside}</div>}</header>
      {children}
    </section>
  );
}

export function Empty({ children }: Parent) {
  return <div class="empty">{children}</div>;
}

/** Shows a result, or why there is none. An old result comes with its problem, unless the frame reports one. */
export function Loaded<T>({ from, children }: { from: Reading<T>; children: (data: T) => ComponentChildren }) {
  const { data, problem } = from;
  if (data === undefined) return problem ? <ProblemNote problem={problem} /> : <p class="empty loading">Loading…</p>;
  return <>{problem && isLive.value && <ProblemNote problem={problem} />}{children(data)}</>;
}

export interface Answer {
  label: string;
  tone?: Tone;
  title: string;
  detail: ComponentChildren;
  href?: string;
}

export function Answers({ answers }: { answers: (Answer | false | undefined)[] }) {
  const show = ({ label, tone, title, detail, href }: Answer) => {
    const content = (
      <><span class="label">{label}</span><strong>{tone && <Mark tone={tone} />}{title}</strong><p>{detail}</p></>
    );
    return href ? <a key={label} href={href}>{content}</a> : <div key={label}>{content}</div>;
  };
  return <div class="card answers">{answers.map((it) => it && show(it))}</div>;
}

export function Check({ tone, title, children }: Parent & { tone: Tone; title: ComponentChildren }) {
  const label = { ok: 'Good', warn: 'Warning', bad: 'Problem', dim: 'Note', plan: 'In progress' }[tone];
  return <li><Mark tone={tone} label={label} /><div><b>{title}</b>{children && <p>{children}</p>}</div></li>;
}

/** A message in a box of its own. Only a warning and a problem have a coloured box. */
export function Note({ tone, button, children }: Parent & { tone: Tone; button?: ComponentChildren }) {
  const kind = tone === 'warn' || tone === 'bad' ? `note ${tone}` : 'note';
  return <div class={kind}><Mark tone={tone} /><div>{children}</div>{button}</div>;
}

export function Facts({ facts }: { facts: [string, ComponentChildren][] }) {
  const known = facts.filter(([, value]) => value);
  return <dl class="facts">{known.map(([name, value]) => <div key={name}><dt>{name}</dt><dd>{value}</dd></div>)}</dl>;
}

export interface Tab {
  /** The last part of the path. It is empty for the first tab. */
  id: string;
  title: ComponentChildren;
  isShown?: boolean;
  content: () => ComponentChildren;
}

/** Shows the tab that the URL selects below `base`. */
export function Tabs({ base, label, tabs }: { base: string; label: string; tabs: Tab[] }) {
  const shown = tabs.filter((it) => it.isShown !== false);
  const id = useLocation().path.split('/')[base.split('/').length] ?? '';
  const current = shown.find((it) => it.id === id) ?? shown[0];
  return (
    <>
      <nav class="tabs" aria-label={label}>
        {shown.map((it) => (
          <a key={it.id} href={it.id ? `${base}/${it.id}` : base} aria-current={it === current ? 'page' : undefined}>
            {it.title}
          </a>
        ))}
      </nav>
      <div class="stack" key={`${base}/${current?.id ?? ''}`}>{current?.content()}</div>
    </>
  );
}

export function Meter({ share, tone, children }: Parent & { share: number; tone?: Tone }) {
  return (
    <span class="use">
      <span class="meter wide">
        {share > 0 && <i class={tone} style={{ width: `${Math.min(share, 1) * 100}%` }} />}
      </span>
      <span>{children}</span>
    </span>
  );
}
