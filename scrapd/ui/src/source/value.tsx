// The field for the value of a variable. It is a `textarea`, because an `input` replaces line breaks with spaces.
import type { Signal } from '@preact/signals';
import type { TargetedInputEvent, TargetedKeyboardEvent } from 'preact';
import { Field } from '../parts/fields';
import { count } from '../text/format';

const MAX_ROWS = 6;

interface ValueProps {
  label: string;
  value: Pick<Signal<string>, 'value'>;
  isMasked: boolean;
}

/** Enter submits the form, as in a field with one line. Shift+Enter inserts a line break. */
function onKeyDown(event: TargetedKeyboardEvent<HTMLTextAreaElement>): void {
  if (event.key !== 'Enter' || event.shiftKey || event.isComposing) return;
  event.preventDefault();
  event.currentTarget.form?.requestSubmit();
}

export function ValueField({ label, value, isMasked }: ValueProps) {
  const onInput = ({ currentTarget: field, inputType }: TargetedInputEvent<HTMLTextAreaElement>) => {
    // A password is often copied with the end of its line. A key with several lines can need its final line break.
    if (inputType !== 'insertLineBreak' && /^.*\n$/.test(field.value)) field.value = field.value.slice(0, -1);
    value.value = field.value;
  };
  const lines = value.value.replace(/\n$/, '').split('\n').length;
  const end = value.value.endsWith('\n') ? ', with a line break at the end' : '';
  return (
    <Field label={label} help={value.value.includes('\n') ? `The value has ${count(lines, 'line')}${end}` : undefined}>
      {(link) => (
        <textarea {...link} {...{ onInput, onKeyDown }} value={value.value} class={isMasked ? 'masked' : undefined}
          rows={Math.min(lines, MAX_ROWS)} spellcheck={false} autocomplete="off" autocapitalize="off"
          autoCorrect="off" />
      )}
    </Field>
  );
}
