// The edits of an application's files that are not applied yet. They exist only in the memory of the page.
import { signal } from '@preact/signals';
import type { Source, SourceEdit } from '../api/types';

export type Variable = NonNullable<SourceEdit['variables']>[number];

/** `null` removes a file or a variable. */
export interface Draft {
  files: Map<string, string | null>;
  variables: Variable[];
  /** The content of the form for a new variable. */
  typed: Variable & { value: string };
  /** The stored text of each file at its first edit. */
  base: Map<string, string | undefined>;
  /** Whether it was applied, and its operation has failed. */
  hasFailed?: boolean;
}

const EMPTY: Draft = { files: new Map(), variables: [], typed: { file: '.env', name: '', value: '' }, base: new Map() };

/** The drafts by the id of their grain. They stay while the user visits other screens, such as the log. */
const drafts = signal(new Map<string, Draft>());

addEventListener('beforeunload', (event) => {
  if (![...drafts.value.values()].every(isEmpty)) event.preventDefault();
});

export function draftOf(id: string): Draft {
  return drafts.value.get(id) ?? EMPTY;
}

export function setDraft(id: string, draft = EMPTY): void {
  drafts.value = new Map(drafts.value).set(id, draft);
}

export function isEmpty({ files, variables, typed }: Draft): boolean {
  return files.size + variables.length === 0 && !typed.name.trim() && !typed.value;
}

/** Removes a draft that was applied. It comes back if the change fails, unless the user has begun another one. */
export async function settle(id: string, draft: Draft, hasSucceeded: Promise<boolean>): Promise<void> {
  setDraft(id);
  if (!(await hasSucceeded) && isEmpty(draftOf(id))) setDraft(id, { ...draft, hasFailed: true });
}

/** Returns the text of a file as a text field has it. */
export function textOf(source: Source, path: string): string | undefined {
  return source.files.find((it) => it.path === path)?.text?.replaceAll('\r\n', '\n');
}

/** Returns the draft with the edit of a file. Without `text`, the file stays as it is. */
export function withFile(draft: Draft, source: Source, path: string, text?: string | null): Draft {
  const [files, base, stored] = [new Map(draft.files), new Map(draft.base), textOf(source, path)];
  if (!files.has(path)) base.set(path, stored);
  if (text === undefined || text === stored) files.delete(path);
  else files.set(path, text);
  return { ...draft, files, base };
}

export function isSame(one: Omit<Variable, 'value'>, other: Omit<Variable, 'value'>): boolean {
  return one.file === other.file && one.name === other.name;
}

/** Returns the draft with the edit of a variable. Without a value, the variable stays as it is. */
export function withVariable(draft: Draft, edit: Variable): Draft {
  const all = draft.variables.some((it) => isSame(it, edit)) ? draft.variables : [...draft.variables, edit];
  const variables = all.map((it) => (isSame(it, edit) ? edit : it)).filter((it) => it.value !== undefined);
  return { ...draft, variables };
}

/** Returns the draft with the variable of the form, if it has a name. */
export function withTyped(draft: Draft): Draft {
  const name = draft.typed.name.trim();
  if (!name) return draft;
  return { ...withVariable(draft, { ...draft.typed, name }), typed: { ...draft.typed, name: '', value: '' } };
}

/** Returns the files that another client has changed since the user began to edit them. */
export function conflictsOf({ files, base }: Draft, source: Source): string[] {
  const conflicts = ([path, text]: [string, string | null]) =>
    ![base.get(path), text ?? undefined].includes(textOf(source, path));
  return [...files].filter(conflicts).map(([path]) => path);
}

/** Returns what the draft changes in the source. A file keeps its line endings. */
export function editOf(draft: Draft, source: Source): Omit<SourceEdit, 'revision'> {
  const files = [...draft.files].flatMap(([path, text]): [string, string | null][] => {
    const stored = source.files.find((it) => it.path === path);
    if (text === null) return stored ? [[path, null]] : [];
    if (text === textOf(source, path)) return [];
    return [[path, stored?.text?.includes('\r\n') ? text.replaceAll('\n', '\r\n') : text]];
  });
  const variables = draft.variables.filter((edit) => {
    const stored = source.variables.find((it) => isSame(it, edit));
    return edit.value === null ? stored : edit.value !== stored?.value;
  });
  return { files: Object.fromEntries(files), variables };
}
