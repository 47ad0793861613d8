// The icons, and the marks of a state. A state is always an icon, a word and a colour.
import type { ComponentChildren } from 'preact';

const RING = 'M8 1.5a6.5 6.5 0 1 0 0 13a6.5 6.5 0 1 0 0-13';
const PATHS = {
  ok: `${RING}M5.2 8.2l2 2 3.6-4.2`,
  warn: 'M8 2 14.7 13.7H1.3zM8 6.5v3M8 11.6v.1',
  bad: `${RING}M5.8 5.8l4.4 4.4m0-4.4-4.4 4.4`,
  dim: `${RING}M5.5 8h5`,
  plan: `${RING}M8 4.7V8l2.3 1.5`,
  info: `${RING}M8 7.5V11M8 5v.1`,
  to: 'M3 8h10M9 4l4 4-4 4',
  home: 'M1.5 8.5h3l2-5.5 3 10 2-4.5h3',
  grain: 'M8 1.7 13.7 4.8v6.4L8 14.3l-5.7-3.1V4.8zM2.5 5 8 8l5.5-3M8 8v6',
  node: 'M2.5 2.5h11V7h-11zM2.5 9h11v4.5h-11z',
  shield: 'M8 1.7 13.3 3.7V8c0 3-2.3 5.2-5.3 6.3C5 13.2 2.7 11 2.7 8V3.7z',
  knobs: 'M2 5h12M2 11h12M6 3v4M10.5 9v4',
  find: 'M7 2.5a4.5 4.5 0 1 0 0 9a4.5 4.5 0 1 0 0-9M10.5 10.5l3.3 3.3',
  theme: `${RING}M8 1.5v13M9.2 2v12M10.4 2.5v11M11.6 3v10M12.8 4v8M13.8 6v4`,
  copy: 'M5.5 5.5h8v8h-8zM10.5 3V2.5h-8v8H3',
  folder: 'M2 3.5h4.5L8 5.5h6v7H2z',
  file: 'M3.5 2H9l3.5 3.5V14h-9zM9 2v3.5h3.5',
};

export type IconName = keyof typeof PATHS;
/** `plan` is for forecasts and for work in progress, and `dim` for states that are neither good nor bad. */
export type Tone = 'ok' | 'warn' | 'bad' | 'dim' | 'plan';

export const SEVERITY_TONES = { info: 'dim', warning: 'warn', critical: 'bad' } as const;

export function Icon({ name, tone, label }: { name: IconName; tone?: Tone; label?: string }) {
  const meaning = label ? { role: 'img' as const, 'aria-label': label } : { 'aria-hidden': true };
  return <svg class={`i ${tone ?? ''}`} viewBox="0 0 16 16" {...meaning}><path d={PATHS[name]} /></svg>;
}

export function Mark({ tone, label }: { tone: Tone; label?: string }) {
  return <Icon name={tone} tone={tone} label={label} />;
}

interface StateProps {
  tone: Tone;
  children: ComponentChildren;
}

export function State({ tone, children }: StateProps) {
  return <span class={`state ${tone === 'ok' ? '' : tone}`}><Mark tone={tone} /><span>{children}</span></span>;
}

export function Badge({ tone, children }: StateProps) {
  return <span class={`badge ${tone}`}><Icon name={tone} />{children}</span>;
}

export function Logo() {
  return (
    <svg class="logo" viewBox="0 0 28 28" aria-hidden="true">
      <path d="M14 3 25 9l-11 6L3 9z" fill="var(--ink)" stroke="var(--ink)" />
      <path d="m3 14.5 11 6 11-6" stroke="var(--plan)" />
      <path d="m3 20 11 6 11-6" stroke="var(--fill)" />
    </svg>
  );
}
