// The one modal dialog of the page. It does not belong to a screen, so it stays open when its object disappears.
import { signal } from '@preact/signals';
import { type ComponentChildren, Fragment } from 'preact';
import { useLayoutEffect, useRef } from 'preact/hooks';
import { may, type Permission } from '../api/roles';
import { isLive } from '../live/connection';

const opened = signal<{ key: number; content: ComponentChildren } | undefined>(undefined);
let openings = 0;

export function openDialog(content: ComponentChildren): void {
  opened.value = { key: ++openings, content };
}

export function closeDialog(): void {
  opened.value = undefined;
}

export function DialogHost() {
  const element = useRef<HTMLDialogElement>(null);
  const current = opened.value;
  useLayoutEffect(() => {
    if (current) element.current?.showModal();
    else element.current?.close();
    // The browser scrolls to the first button, which is at the end of a long review.
    element.current?.scrollTo(0, 0);
  }, [current]);
  // The event arrives late, possibly after the next dialog was opened.
  const onClose = () => !element.current?.open && closeDialog();
  const onClick = ({ target }: Event) => (target as Element).closest('a[href^="/ui/"]') && closeDialog();
  return (
    <dialog ref={element} class="card" aria-labelledby="dialog-title" onClose={onClose} onClick={onClick}>
      {current && <Fragment key={current.key}>{current.content}</Fragment>}
    </dialog>
  );
}

export function DialogTitle({ children }: { children: ComponentChildren }) {
  return <header><h2 id="dialog-title">{children}</h2></header>;
}

interface ActionButtonProps {
  needs: Permission;
  dialog: ComponentChildren;
  kind?: 'main' | 'small';
  /** The object of the action, for screen readers in lists with many equal buttons. */
  about?: string;
  children: ComponentChildren;
}

/** A button that opens the dialog of an action. It exists only for roles that may use it. */
export function ActionButton({ needs, dialog, kind, about, children }: ActionButtonProps) {
  if (!may(needs)) return null;
  return (
    <button type="button" class={`btn ${kind ?? ''}`} disabled={!isLive.value} onClick={() => openDialog(dialog)}>
      {children}{about && <span class="sr"> {about}</span>}
    </button>
  );
}
