// Lists the variables of an application, and edits them one by one. The cluster returns no secret value.
import type { ComponentChildren } from 'preact';
import { useRef } from 'preact/hooks';
import type { Source } from '../api/types';
import { onSubmit, SelectField, TextField } from '../parts/fields';
import { Card } from '../parts/layout';
import { type Draft, isSame, type Variable, withTyped, withVariable } from './draft';
import { ValueField } from './value';

export interface EditProps {
  source: Source;
  draft: Draft;
  onChange: (draft: Draft) => void;
}

interface EntryProps {
  name: string;
  detail: ComponentChildren;
  /** The edit: a new value, `null` for the removal, or none. */
  value?: string | null;
  isNew: boolean;
  /** The value with which a replacement begins. */
  initial?: string;
  onEdit: (value?: string | null) => void;
  children: ComponentChildren;
}

/** A variable or a file that can be replaced without being shown. The children are the field for the new value. */
export function Entry({ name, detail, value, isNew, initial = '', onEdit, children }: EntryProps) {
  const item = useRef<HTMLLIElement>(null);
  const choose = (edit?: string | null) => {
    onEdit(edit);
    requestAnimationFrame(() => item.current?.querySelector<HTMLElement>('input, textarea')?.focus());
  };
  const button = (text: string, edit?: string | null) => (
    <button type="button" class="btn small" onClick={() => choose(edit)}>{text}<span class="sr"> {name}</span></button>
  );
  return (
    <li ref={item}>
      <div>
        <code><bdi>{name}</bdi></code><p>{value === null ? <span class="bad">Will be removed</span> : detail}</p>
      </div>
      <div class="actions">
        {value === undefined ? button('Replace', initial) : button(isNew ? 'Remove' : 'Keep')}
        {value === undefined && button('Remove', null)}
      </div>
      {typeof value === 'string' && children}
    </li>
  );
}

function NewVariable({ files, draft, onChange }: Omit<EditProps, 'source'> & { files: string[] }) {
  const bind = (key: keyof Variable) => ({
    get value() { return draft.typed[key]; },
    set value(text) { onChange({ ...draft, typed: { ...draft.typed, [key]: text } }); },
  });
  const [name, value, file] = [bind('name'), bind('value'), bind('file')];
  return (
    <form onSubmit={onSubmit(() => onChange(withTyped(draft)))}>
      <div class="fields">
        <div class="row">
          <TextField label="New variable" value={name} required pattern=" *[A-Za-z_][A-Za-z0-9_.\-]* *"
            help="A service gets it through ${NAME} or env_file in the compose file" />
          <ValueField label="Value" value={value} isMasked />
          {files.length > 1 && <SelectField label="File" value={file} choices={files} />}
        </div>
      </div>
      <footer><button class="btn" disabled={!name.value.trim()}>Add the variable</button></footer>
    </form>
  );
}

export function Variables({ source, draft, onChange }: EditProps) {
  const added = draft.variables.filter((edit) => !source.variables.some((it) => isSame(it, edit)));
  const paths = source.files.filter((it) => it.role === 'variables').map((it) => it.path);
  const show = ({ file, name, value: shown }: Variable, isNew: boolean) => {
    const value = draft.variables.find((it) => isSame(it, { file, name }))?.value;
    const onEdit = (value?: string | null) => onChange(withVariable(draft, { file, name, value }));
    const place = file !== '.env' && <>, {file ? <>in <bdi>{file}</bdi></> : 'from the environment'}</>;
    const detail = isNew ? 'New' : shown ? <bdi class="value">{shown}</bdi> : shown === '' ? 'Empty' : 'Hidden';
    return (
      <Entry key={`${file} ${name}`} {...{ name, value, isNew, onEdit }} initial={shown ?? ''}
        detail={<>{detail}{place}</>}>
        <ValueField label={`New value of ${name}`} isMasked={isNew || shown == null} value={{
          get value() { return value ?? ''; },
          set value(typed) { onEdit(typed); },
        }} />
      </Entry>
    );
  };
  return (
    <Card title="Variables" aside="Secret values are never shown">
      <ul class="entries">{source.variables.map((it) => show(it, false))}{added.map((it) => show(it, true))}</ul>
      <NewVariable files={[...new Set(['.env', ...paths])]} draft={draft} onChange={onChange} />
    </Card>
  );
}
