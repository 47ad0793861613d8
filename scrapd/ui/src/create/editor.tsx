// Shows a manifest as text. An edited one is checked by the cluster, which reports errors with their lines.
import { useSignal } from '@preact/signals';
import type { ComponentChildren } from 'preact';
import { useRef, useState } from 'preact/hooks';
import type { ShownProblem } from '../api/client';
import { isLive } from '../live/connection';
import { useAttempt } from '../parts/attempt';
import { onSubmit, TextField } from '../parts/fields';
import { Card } from '../parts/layout';
import { CopyButton, ProblemNote, Sentence } from '../parts/text';
import { applyCommand } from '../text/command';
import { review } from './apply';

interface SourceProps {
  label: string;
  text: string;
  onInput?: (text: string) => void;
  problem?: ShownProblem;
  minRows?: number;
}

/** A text field with line numbers. The errors of `problem` are marked, and listed below it. */
export function SourceText({ label, text, onInput, problem, minRows = 12 }: SourceProps) {
  const area = useRef<HTMLTextAreaElement>(null);
  const lines = text.split('\n');
  const rows = Math.max(lines.length + 1, minRows);
  const errors = problem?.errors ?? [];
  const select = (line: number) => {
    const start = lines.slice(0, line - 1).reduce((sum, it) => sum + it.length + 1, 0);
    area.current?.focus();
    area.current?.setSelectionRange(start, start + (lines[line - 1]?.length ?? 0));
  };
  return (
    <>
      <div class="source">
        <div aria-hidden="true">
          {lines.map((_, at) => (
            <div key={at} class={errors.some((it) => it.line === at + 1) ? 'wrong' : ''}>{at + 1}</div>
          ))}
        </div>
        <textarea ref={area} aria-label={label} aria-invalid={errors.length > 0} value={text} rows={rows} wrap="off"
          dir="ltr" readOnly={!onInput} spellcheck={false} autocapitalize="off"
          onInput={(event) => onInput?.(event.currentTarget.value)} />
      </div>
      {problem && errors.length === 0 && <ProblemNote problem={problem} />}
      {errors.length > 0 && (
        <div class="note bad errors" role="alert">
          {errors.map(({ line, detail, hint }, at) => (
            <div key={at}>
              {line && <button type="button" class="link" onClick={() => select(line)}>Line {line}</button>}
              <b><Sentence text={detail} /></b>{hint && <p><Sentence text={hint} /></p>}
            </div>
          ))}
        </div>
      )}
    </>
  );
}

/** Returns the part of a problem that concerns one of `paths`, or without `path` the part that concerns none. */
export function problemIn(path: string | undefined, paths: string[], problem?: ShownProblem): ShownProblem | undefined {
  const pointerOf = (it: string) => `/files/${it.replaceAll('~', '~0').replaceAll('/', '~1')}`;
  if (!problem?.errors?.length) return path === undefined ? problem : undefined;
  const errors = problem.errors.filter(({ pointer }) => paths.find((it) => pointerOf(it) === pointer) === path);
  return errors.length > 0 ? { ...problem, errors } : undefined;
}

export function FurtherFile({ onAdd }: { onAdd: (path: string) => void }) {
  const typed = useSignal('');
  const path = typed.value.trim().replace(/^(\.\/)+/, '');
  const add = () => {
    onAdd(path);
    typed.value = '';
  };
  return (
    <div class="fields lookup">
      <TextField label="Further file" value={typed} placeholder="Such as app.env" />
      <button type="button" class="btn" disabled={!path} onClick={add}>Add the file</button>
    </div>
  );
}

interface EditorProps {
  title: string;
  /** The present manifest. The editor follows it until the user types. */
  text: string;
  canEdit: boolean;
  aside?: ComponentChildren;
  /** Adds further manifests to the text before its review. */
  complete?: (text: string) => Promise<string>;
  onApplied?: (grain?: string) => void;
}

export function ManifestEditor({ title, text, canEdit, aside, complete, onApplied }: EditorProps) {
  const [draft, setDraft] = useState<{ text: string; base: string }>();
  const { run, clear, problem } = useAttempt();
  const shown = draft?.text ?? text;
  const reset = () => {
    setDraft(undefined);
    clear();
  };
  const applied = (grain?: string) => {
    reset();
    onApplied?.(grain);
  };
  const openReview = async () => {
    const whole = complete ? await complete(shown) : shown;
    await review({ text: whole }, applyCommand(whole), applied);
  };
  const onInput = (typed: string) => setDraft({ text: typed, base: draft?.base ?? text });
  return (
    <Card title={title} aside={<>{aside}<CopyButton text={shown} label="Copy the manifest" /></>}>
      <form onSubmit={onSubmit(() => run(openReview()))}>
        <SourceText label="Manifest in YAML" text={shown} problem={problem} onInput={canEdit ? onInput : undefined} />
        {draft && draft.base !== text && (
          <p class="remark warn" role="status">Another client has changed this object since you began.</p>
        )}
        {canEdit && (
          <footer>
            {draft && <button type="button" class="btn" onClick={reset}>Discard my edits</button>}
            <button class="btn main" disabled={!isLive.value}>Review…</button>
          </footer>
        )}
      </form>
    </Card>
  );
}
