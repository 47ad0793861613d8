// Compares two texts line by line.

const CONTEXT_LINES = 2;
/** Above this product of the numbers of differing lines, the result is correct but not the shortest one. */
const CELLS_MAX = 4_000_000;

export interface DiffLine {
  /** `gap` stands for unchanged lines that are left out. */
  kind: 'same' | 'removed' | 'added' | 'gap';
  text: string;
}

function linesOf(text: string): string[] {
  return text ? text.replace(/\n$/, '').split('\n') : [];
}

function as(kind: DiffLine['kind'], lines: string[]): DiffLine[] {
  return lines.map((text) => ({ kind, text }));
}

/** Keeps the longest common subsequence. */
function align(old: string[], now: string[]): DiffLine[] {
  if (old.length * now.length > CELLS_MAX) return [...as('removed', old), ...as('added', now)];
  const lengths = new Uint16Array((old.length + 1) * (now.length + 1));
  const cell = (a: number, b: number) => a * (now.length + 1) + b;
  const common = (a: number, b: number) => lengths[cell(a, b)] ?? 0;
  for (let a = old.length - 1; a >= 0; a--) {
    for (let b = now.length - 1; b >= 0; b--) {
      lengths[cell(a, b)] = old[a] === now[b] ? common(a + 1, b + 1) + 1 : Math.max(common(a + 1, b), common(a, b + 1));
    }
  }
  const lines: DiffLine[] = [];
  for (let [a, b] = [0, 0]; a < old.length || b < now.length;) {
    const isRemoved = a < old.length && (b === now.length || common(a + 1, b) >= common(a, b + 1));
    const kind = old[a] === now[b] ? 'same' : isRemoved ? 'removed' : 'added';
    lines.push({ kind, text: (kind === 'added' ? now[b] : old[a]) ?? '' });
    if (kind !== 'added') a++;
    if (kind !== 'removed') b++;
  }
  return lines;
}

/** Returns the changed lines, with the lines around them. */
export function diff(before: string, after: string): DiffLine[] {
  const [old, now] = [linesOf(before), linesOf(after)];
  const shorter = Math.min(old.length, now.length);
  let [start, end] = [0, 0];
  while (start < shorter && old[start] === now[start]) start++;
  while (start + end < shorter && old.at(-1 - end) === now.at(-1 - end)) end++;
  const middle = align(old.slice(start, old.length - end), now.slice(start, now.length - end));
  const all = [...as('same', old.slice(0, start)), ...middle, ...as('same', old.slice(old.length - end))];
  const isShown = (at: number) =>
    all.slice(Math.max(at - CONTEXT_LINES, 0), at + CONTEXT_LINES + 1).some((it) => it.kind !== 'same');
  return all.flatMap((line, at) => (isShown(at) ? line : isShown(at + 1) && at > 0 ? as('gap', ['']) : []));
}
