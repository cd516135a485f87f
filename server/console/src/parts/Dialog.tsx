// Modal dialogs. The browser's `dialog` element keeps the focus inside, closes on Escape and returns the focus.

import type { ComponentChildren } from "preact";
import { useId, useLayoutEffect, useRef, useState } from "preact/hooks";
import { type ApiError, asApiError } from "../api/client";
import { Store, useStore } from "../state/store";
import { Icon } from "./Icon";
import { ErrorNotice } from "./states";
import { announce } from "./Toast";

const shown = new Store<ComponentChildren>(null);

/** Shows a `Dialog` or `FormDialog` in place of any other. */
export function openDialog(dialog: ComponentChildren): void {
  shown.set(dialog);
}

export function closeDialog(): void {
  shown.set(null);
}

export function DialogOutlet() {
  return <>{useStore(shown)}</>;
}

export function Dialog(props: { title: string; isWide?: boolean; children: ComponentChildren }) {
  const [element, titleId] = [useRef<HTMLDialogElement>(null), useId()];
  useLayoutEffect(() => {
    const [dialog, opener] = [element.current, document.activeElement];
    dialog?.showModal();
    dialog?.querySelector<HTMLElement>("input, select, .dismiss")?.focus();
    return () => queueMicrotask(() => opener instanceof HTMLElement && opener.focus());
  }, []);
  return (
    <dialog ref={element} class={props.isWide ? "wide" : ""} aria-labelledby={titleId} onClose={closeDialog}>
      <div class="dialog-heading">
        <h2 id={titleId}>{props.title}</h2>
        <button type="button" class="plain" aria-label="Close" onClick={closeDialog}>
          <Icon name="close" />
        </button>
      </div>
      {props.children}
    </dialog>
  );
}

interface FormDialogProps {
  title: string;
  /** The label of the button that acts. */
  verb: string;
  isDestructive?: boolean;
  /** Returns the message of its success, if there is one. After an error the dialog stays open. */
  action: () => Promise<string | void>;
  children: ComponentChildren;
}

/** Asks before an action, with or without fields. The focus never begins on the button that acts. */
export function FormDialog({ title, verb, isDestructive, action, children }: FormDialogProps) {
  const [error, setError] = useState<ApiError | null>(null);
  const [isBusy, setBusy] = useState(false);
  const submit = async (event: Event) => {
    event.preventDefault();
    if (isBusy) return;
    const own = shown.value;
    setBusy(true);
    setError(null);
    try {
      const message = await action();
      if (message) announce(message);
      if (shown.value === own) closeDialog();
    } catch (failure) {
      if (shown.value === own) setError(asApiError(failure));
      else announce(asApiError(failure).message, "critical");
    }
    setBusy(false);
  };
  return (
    <Dialog title={title}>
      <form class="stack" onSubmit={submit}>
        {children}
        {error && <ErrorNotice error={error.body} />}
        <div class="actions end">
          <button type="button" class="dismiss" onClick={closeDialog}>
            Not now
          </button>
          <button class={isDestructive ? "danger" : "primary"} aria-disabled={isBusy}>
            {isBusy && <span class="spinner" />}
            {verb}
          </button>
        </div>
      </form>
    </Dialog>
  );
}
