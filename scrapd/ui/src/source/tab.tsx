// The tab that edits an application as it was written: its compose files, bound files and variables.
import { useSignal } from '@preact/signals';
import { hasSucceeded } from '../actions/progress';
import type { ShownProblem } from '../api/client';
import type { Grain, Source } from '../api/types';
import { FurtherFile, problemIn, SourceText } from '../create/editor';
import { isLive } from '../live/connection';
import { refreshAll, useRead } from '../live/resource';
import { useAttempt } from '../parts/attempt';
import { SelectField } from '../parts/fields';
import { Card, Check, Loaded, Note } from '../parts/layout';
import { ProblemNote, Sentence } from '../parts/text';
import { ago } from '../text/format';
import {
  conflictsOf, type Draft, draftOf, editOf, isEmpty, setDraft, settle, textOf, withFile, withTyped,
} from './draft';
import { Edits, FOLLOWS_GIT, followsGit, OUTDATED, readSource, reviewEdit } from './review';
import { type EditProps, Entry, Variables } from './variables';

/** A bound directory can have hundreds of files. */
const LISTED_FILES = 4;
const ROLES = { compose: 'Compose file', variables: 'Variables', bound: 'Bound file', secret: 'Secret' };

interface FilesProps extends EditProps {
  problemOfFile: (path: string) => ShownProblem | undefined;
}

function Notes({ grain, source, draft }: { grain: Grain; source: Source; draft: Draft }) {
  const conflicts = conflictsOf(draft, source);
  const images = Object.entries(source.images).map(([service, image]) => `${service} runs \`${image}\``);
  const warnings = [
    !source.current && OUTDATED,
    followsGit(grain) && FOLLOWS_GIT,
    draft.hasFailed && !isEmpty(draft) && 'the change has failed. Your edits are kept, so that you can correct them',
    ...conflicts.map((it) => `another client has changed \`${it}\` since you began. The review shows what you replace`),
  ];
  return (
    <>
      {warnings.map((it) => it && <Note key={it} tone="warn"><Sentence text={it} />.</Note>)}
      {images.length > 0 && (
        <Note tone="dim">
          <Sentence text={`since an update, ${images.join(', and ')}`} />. An edit keeps a service's image, unless you
          change its <code>image</code>.
        </Note>
      )}
    </>
  );
}

function ShownFile({ path, source, draft, onChange, problemOfFile }: FilesProps & { path: string }) {
  const [stored, edit, isMain] = [textOf(source, path), draft.files.get(path), path === source.files[0]?.path];
  const set = (text?: string | null) => onChange(withFile(draft, source, path, text));
  const toggle = () => set(edit === null || stored === undefined ? undefined : null);
  const button = !isMain && (
    <button type="button" class="btn small" onClick={toggle}>
      {edit === null ? 'Keep' : 'Remove'}<span class="sr"> {path}</span>
    </button>
  );
  const state = edit === null ? <span class="bad">Will be removed</span> : edit !== undefined && 'Edited';
  return (
    <Card title={path} aside={<>{state}{button}</>}>
      {edit !== null && (
        <SourceText label={`Content of ${path}`} text={edit ?? stored ?? ''} minRows={4} problem={problemOfFile(path)}
          onInput={set} />
      )}
    </Card>
  );
}

/** Returns the files with this role whose text the cluster shows. */
function pathsOf({ files }: Source, role: keyof typeof ROLES): string[] {
  return files.filter((it) => it.role === role && it.text != null).map((it) => it.path);
}

function BoundFiles(props: FilesProps) {
  const [all, chosen] = [pathsOf(props.source, 'bound'), useSignal('')];
  const isLong = all.length > LISTED_FILES;
  const shown = all.filter((it) => !isLong || it === chosen.value || props.draft.files.has(it));
  return (
    <>
      {isLong && (
        <div class="card fields">
          <SelectField label="Bound file" value={chosen} choices={[['', `Choose one of ${all.length}`], ...all]} />
        </div>
      )}
      {shown.map((it) => <ShownFile key={it} path={it} {...props} />)}
    </>
  );
}

function HiddenFiles({ source, draft, onChange, problemOfFile }: FilesProps) {
  const show = ({ path, role }: Source['files'][number]) => {
    const value = draft.files.get(path);
    const onEdit = (text?: string | null) => onChange(withFile(draft, source, path, text));
    const detail = role === 'variables' && value !== undefined ? 'This replaces all its variables' : ROLES[role];
    return (
      <Entry key={path} name={path} isNew={false} {...{ detail, value, onEdit }}>
        <div>
          <SourceText label={`Content of ${path}`} text={value ?? ''} minRows={4} problem={problemOfFile(path)}
            onInput={onEdit} />
        </div>
      </Entry>
    );
  };
  const hidden = source.files.filter((it) => it.text == null);
  return hidden.length > 0 && (
    <Card title="Hidden files" aside="They can be replaced, but not read">
      <ul class="entries">{hidden.map(show)}</ul>
    </Card>
  );
}

/** Shows the first problem, which can be far above the button that has caused it. */
function revealProblem(): void {
  requestAnimationFrame(() => document.querySelector('main [role=alert]')?.scrollIntoView({ block: 'center' }));
}

function reviewUndo(grain: Grain, source: Source): Promise<void> {
  return reviewEdit(grain, source, { undo: true }, {
    title: 'Undo the last change', button: 'Undo now',
    changes: (
      <Check tone="plan" title="Go back to the previous files and variables">
        The data of the application stays as it is.
      </Check>
    ),
  });
}

function Editor({ grain, source }: { grain: Grain; source: Source }) {
  const id = grain.metadata.id ?? '';
  const [draft, attempt] = [draftOf(id), useAttempt()];
  const edit = editOf(withTyped(draft), source);
  const isEdited = !isEmpty(draft);
  const run = async (work: Promise<void>) => {
    const problem = await attempt.run(work);
    if (problem) revealProblem();
    if (problem?.status === 409) refreshAll();
  };
  const review = async () => {
    if (withTyped(draft).typed.value) throw new Error('the new variable has a value, but no name');
    await reviewEdit(grain, source, edit, {
      changes: <Edits source={source} edit={edit} />,
      after: (applied) => void settle(id, draft, hasSucceeded(applied)),
    });
  };
  const discard = () => {
    setDraft(id);
    attempt.clear();
  };

  const isStored = (path: string) => source.files.some((it) => it.path === path);
  const added = [...draft.files].filter(([path, text]) => text !== null && !isStored(path)).map(([path]) => path);
  const withFields = [...pathsOf(source, 'compose'), ...draft.files.keys()]
    .filter((it) => draft.files.get(it) !== null);
  const props: FilesProps = {
    source, draft, onChange: (it) => setDraft(id, it),
    problemOfFile: (it) => problemIn(it, withFields, attempt.problem),
  };
  const otherProblem = problemIn(undefined, withFields, attempt.problem);
  const addFile = (path: string) =>
    !isStored(path) && !added.includes(path) && setDraft(id, withFile(draft, source, path, ''));
  const isDisabled = attempt.isBusy || !isLive.value;
  return (
    <>
      <Notes grain={grain} source={source} draft={draft} />
      <div class="card bar">
        <p>{source.edited ? 'Edited' : 'Applied'} {ago(source.at)} by <bdi>{source.by}</bdi></p>
        {source.canUndo && (
          <button type="button" class="btn" disabled={isDisabled} onClick={() => void run(reviewUndo(grain, source))}>
            Undo the last change…
          </button>
        )}
      </div>
      <Variables {...props} />
      {pathsOf(source, 'compose').map((it) => <ShownFile key={it} path={it} {...props} />)}
      <BoundFiles {...props} />
      <HiddenFiles {...props} />
      {added.map((it) => <ShownFile key={it} path={it} {...props} />)}
      <div class="card"><FurtherFile onAdd={addFile} /></div>
      {otherProblem && <ProblemNote problem={otherProblem} />}
      <div class={`card bar ${isEdited ? 'sticky' : ''}`}>
        <div class="actions">
          {isEdited && <button type="button" class="btn" onClick={discard}>Discard my edits</button>}
          <button type="button" class="btn main" disabled={isDisabled || !isEdited}
            onClick={() => void run(review())}>Review…</button>
        </div>
      </div>
    </>
  );
}

function NoSource({ name }: { name: string }) {
  return (
    <Card title="No compose files are stored">
      <div class="fields">
        <p>This application was applied by an earlier version, launched from an image, or cloned.</p>
        <p>
          If you have its compose files, apply them once more with <code>scrapctl apply</code>, or paste them
          under <a class="link" href="/ui/new/compose">New application</a> with the name <b>{name}</b>. Unchanged files
          restart nothing. Until then, you can edit
          its <a class="link" href={`/ui/grains/${name}/manifest`}>manifest</a>.
        </p>
      </div>
    </Card>
  );
}

export function SourceTab({ grain }: { grain: Grain }) {
  const { name } = grain.metadata;
  const read = useRead(() => readSource(name), [name], { everyMs: 30_000 });
  return <Loaded from={read}>{(it) => (it ? <Editor grain={grain} source={it} /> : <NoSource name={name} />)}</Loaded>;
}
