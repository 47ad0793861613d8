// Builds command lines for a POSIX shell, and parses the lists that forms accept.
import type { Labels } from '../api/types';

type Argument = string | false | null | undefined | Argument[];

export function quote(word: string): string {
  return /^[\w@%+:,./-][\w@%+=:,./-]*$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;
}

function wordsOf(argument: Argument): string[] {
  if (Array.isArray(argument)) return argument.flatMap(wordsOf);
  return argument ? [quote(argument)] : [];
}

/** Returns a command of `scrapctl`. Arguments without a value are left out. */
export function scrapctl(...args: Argument[]): string {
  return ['scrapctl', ...wordsOf(args)].join(' ');
}

/** Joins commands, so that each one runs only after the success of the previous one. */
export function inSequence(...commands: (string | false | undefined)[]): string {
  return commands.filter(Boolean).join(' && ');
}

/** Returns an option with its value, or nothing without a value. */
export function option(name: string, value: string | null | undefined): Argument {
  return value ? [name, value] : undefined;
}

/** Returns an option once for each pair. */
export function pairOptions(name: string, pairs: Labels): Argument {
  return Object.entries(pairs).map(([key, value]) => [name, `${key}=${value}`]);
}

/** Returns the command that applies a manifest, with the manifest as its input. */
export function applyCommand(manifest: string): string {
  let end = 'EOF';
  while (manifest.includes(end)) end += '_';
  return `scrapctl apply -f - <<'${end}'\n${manifest.trimEnd()}\n${end}`;
}

export function linesIn(text: string): string[] {
  return text.split('\n').map((line) => line.trim()).filter(Boolean);
}

/** Parses one `KEY=VALUE` in each line. */
export function pairsIn(text: string): Labels {
  return Object.fromEntries(linesIn(text).map((line) => {
    const [key = '', ...value] = line.split('=');
    return [key, value.join('=')];
  }));
}
