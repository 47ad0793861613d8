// Formats sizes, durations and times.

const SIZE_UNITS = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];
const [SECOND, MINUTE, HOUR] = [1000, 60_000, 3_600_000];
export const DAY_MS = 86_400_000;

/** Parses a size of the API, such as `256MiB`. */
export function bytesOf(size: string | null | undefined): number {
  const [, number = '0', unit = 'B'] = /^([\d.]+)(\w+)$/.exec(size ?? '') ?? [];
  return Number(number) * 1024 ** SIZE_UNITS.indexOf(unit);
}

export function size(value: number | string | null | undefined): string {
  const bytes = typeof value === 'number' ? value : bytesOf(value);
  const power = Math.min(Math.floor(Math.log2(Math.max(bytes, 1)) / 10), SIZE_UNITS.length - 1);
  const number = bytes / 1024 ** power;
  return `${Number(number.toFixed(number < 100 ? 1 : 0))}\u00a0${SIZE_UNITS[power] ?? ''}`;
}

function rounded(ms: number, round: (value: number) => number): string {
  if (ms <= 0) return '0\u00a0s';
  if (ms < 10 * SECOND) return `${round(ms / 100) / 10}\u00a0s`;
  if (ms < 2 * MINUTE) return `${round(ms / SECOND)}\u00a0s`;
  if (ms < 2 * HOUR && ms !== HOUR) return `${round(ms / MINUTE)}\u00a0min`;
  if (ms < 2 * DAY_MS && ms !== DAY_MS) return `${round(ms / HOUR)}\u00a0h`;
  return `${round(ms / DAY_MS)}\u00a0d`;
}

export function span(ms: number): string {
  return rounded(ms, Math.round);
}

/** Formats an upper limit, which must not become smaller by rounding. */
export function spanAtMost(ms: number): string {
  return rounded(ms, Math.ceil);
}

export function age(time: string | number): string {
  return span(Math.max(SECOND, Math.round((Date.now() - new Date(time).getTime()) / SECOND) * SECOND));
}

export function ago(time: string | number): string {
  return `${age(time)} ago`;
}

const CLOCK = new Intl.DateTimeFormat('en-GB', { timeStyle: 'medium' });
const DAY = new Intl.DateTimeFormat('en-GB', { day: 'numeric', month: 'short' });

export function clock(time: string | number): string {
  return CLOCK.format(new Date(time));
}

export function day(time: string | number): string {
  const date = new Date(time);
  return DAY.format(date) + (date.getFullYear() === new Date().getFullYear() ? '' : ` ${date.getFullYear()}`);
}

export function dayAndClock(time: string | number): string {
  return `${day(time)}, ${clock(time)}`;
}

/** Returns the time of day for today, and otherwise the day. */
export function shortTime(time: string): string {
  return day(time) === day(Date.now()) ? clock(time).slice(0, 5) : day(time);
}

/** Returns the name of the month that the budgets count, which is the one in UTC. */
export function budgetMonth(): string {
  return new Date().toLocaleString('en-GB', { month: 'long', timeZone: 'UTC' });
}

export function count(number: number, one: string, many = `${one}s`): string {
  return `${number.toLocaleString('en')} ${number === 1 ? one : many}`;
}

export function capital(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1);
}

/** Returns the item with the highest value. */
export function highest<T>(items: T[], value: (item: T) => number): T | undefined {
  return items.reduce<T | undefined>(
    (best, it) => (best === undefined || value(it) > value(best) ? it : best), undefined,
  );
}

/** Escapes the characters that would reorder the text around them, such as the end of a file name. */
export function visible(text: string): string {
  return text.replace(/[\u202a-\u202e\u2066-\u2069]/g, (it) => `\\u${it.charCodeAt(0).toString(16)}`);
}

/** Returns a sentence of the API without its commands, and with everyday words for the terms of the cluster. */
export function inPlainWords(text: string): string {
  return text.split('; ').filter((it) => !/\bscrap(ctl|d) /.test(it)).join('; ')
    .replace(/(,| in| of)? epoch \d+/g, '')
    .replace(/(?<![\w`/-])(a )?grain(?=s?(?![\w`/-]))/g, (_, article) => (article ? 'an application' : 'application'))
    .replace(/\b(is|was) fenced\b/g, '$1 offline');
}
