// The fields of forms. Each one reads and writes a signal.
import type { Signal } from '@preact/signals';
import type { ComponentChildren } from 'preact';
import { useId } from 'preact/hooks';

interface FieldProps<T> {
  label: string;
  value: Pick<Signal<T>, 'value'>;
  help?: string;
}

interface TextProps extends FieldProps<string> {
  placeholder?: string;
  required?: boolean;
  pattern?: string;
  /** Number of lines of a field with several lines. */
  rows?: number;
  type?: 'password';
}

type Link = { id: string; 'aria-describedby'?: string };

export function Field(
  { label, help, children }: { label: string; help?: string; children: (link: Link) => ComponentChildren },
) {
  const id = useId();
  return (
    <div class="field">
      <label for={id}>{label}</label>
      {children({ id, 'aria-describedby': help && `${id}-help` })}
      {help && <small id={`${id}-help`}>{help}</small>}
    </div>
  );
}

export function TextField({ label, help, value, rows, type, pattern, ...rest }: TextProps) {
  const shared = {
    value: value.value,
    spellcheck: false,
    autocomplete: 'off',
    autocapitalize: 'off' as const,
    ...rest,
    onInput: (event: { currentTarget: { value: string } }) => (value.value = event.currentTarget.value),
  };
  // Browsers add the title to their message about a pattern.
  const title = pattern && help;
  const input = (link: Link) => type
    ? <input {...link} {...shared} type="password" />
    : <input {...link} {...shared} {...{ pattern, title }} />;
  return (
    <Field label={label} help={help}>
      {(link) => (rows ? <textarea {...link} {...shared} rows={rows} /> : input(link))}
    </Field>
  );
}

const NAME = '[a-z0-9]([a-z0-9\\-]{0,61}[a-z0-9])?';

export function isName(text: string): boolean {
  return new RegExp(`^${NAME}$`).test(text);
}

export function NameField({ label = 'Name', value }: { label?: string; value: Signal<string> }) {
  return <TextField label={label} value={value} required pattern={NAME} help="Lowercase letters, digits and hyphens" />;
}

/** A choice is its value, or its value and its text. */
type Choice<T> = T | [T, string];

function pairsOf<T extends string>(choices: Choice<T>[]): [T, string][] {
  return choices.map((it) => (Array.isArray(it) ? it : [it, it]));
}

export function SelectField<T extends string>(
  { label, help, value, choices }: FieldProps<T> & { choices: Choice<T>[] },
) {
  return (
    <Field label={label} help={help}>
      {(link) => (
        <select {...link} value={value.value} onChange={(event) => (value.value = event.currentTarget.value as T)}>
          {pairsOf(choices).map(([id, text]) => <option key={id} value={id}>{text}</option>)}
        </select>
      )}
    </Field>
  );
}

export function CheckField({ label, value, required }: FieldProps<boolean> & { required?: boolean }) {
  const toggle = () => (value.value = !value.value);
  return (
    <label class="tick">
      <input type="checkbox" checked={value.value} required={required} onChange={toggle} />{label}
    </label>
  );
}

/** Lets the user choose any number of values. */
export function ChecksField({ label, help, value, choices }: FieldProps<string[]> & { choices: Choice<string>[] }) {
  const toggle = (id: string) =>
    (value.value = value.value.includes(id) ? value.value.filter((it) => it !== id) : [...value.value, id]);
  return (
    <fieldset class="field">
      <legend>{label}</legend>
      {pairsOf(choices).map(([id, text]) => (
        <label key={id} class="tick">
          <input type="checkbox" checked={value.value.includes(id)} onChange={() => toggle(id)} /><bdi>{text}</bdi>
        </label>
      ))}
      {help && <small>{help}</small>}
    </fieldset>
  );
}

interface SegmentsProps<T> {
  label: string;
  value: T;
  choices: [T, ComponentChildren][];
  onChange: (value: T) => void;
}

export function Segments<T extends string>({ label, value, choices, onChange }: SegmentsProps<T>) {
  return (
    <div class="seg" role="group" aria-label={label}>
      {choices.map(([id, text]) => (
        <button key={id} type="button" aria-pressed={id === value} onClick={() => onChange(id)}>{text}</button>
      ))}
    </div>
  );
}

export function Search({ label, value, onInput }: { label: string; value: string; onInput: (text: string) => void }) {
  return (
    <input type="search" class="search" aria-label={label} placeholder={label} value={value} spellcheck={false}
      onInput={(event) => onInput(event.currentTarget.value)} />
  );
}

/** Returns the handler that replaces the submission of a form. */
export function onSubmit(work: () => unknown) {
  return (event: Event) => {
    event.preventDefault();
    work();
  };
}
