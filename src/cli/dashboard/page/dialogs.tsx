/** The frame of all dialogs. The page shows one at a time. */
import { type ComponentChildren, createContext, type VNode } from 'preact';
import { useContext, useLayoutEffect, useRef, useState } from 'preact/hooks';
import type { Overview } from '../messages.js';
import type { OverviewProps } from './parts.js';

/** Returns a `Dialog`. It is called again for each new overview. */
type ShowDialog = (overview: Overview) => VNode;

const SetDialog = createContext<(show: ShowDialog | null) => void>(() => undefined);

/** A dialog lives here, because its button often goes when its work succeeds. */
export function DialogHost({ overview, children }: OverviewProps & { children: ComponentChildren }): VNode {
  const [open, setOpen] = useState<{ readonly show: ShowDialog | null }>({ show: null });
  const setDialog = (show: ShowDialog | null) => {
    setOpen({ show });
  };
  return (
    <SetDialog.Provider value={setDialog}>
      {children}
      {open.show?.(overview)}
    </SetDialog.Provider>
  );
}

interface DialogButtonProps {
  readonly label: string;
  /** Why the button is disabled. */
  readonly blocker?: string | undefined;
  readonly show: ShowDialog;
}

export function DialogButton({ blocker, label, show }: DialogButtonProps): VNode {
  const setDialog = useContext(SetDialog);
  const open = () => {
    setDialog(show);
  };
  return (
    <button onClick={open} disabled={blocker !== undefined} title={blocker}>
      {label}
    </button>
  );
}

interface DialogProps {
  readonly title: string;
  readonly isWide?: boolean;
  /** Scrolls if it is long. */
  readonly children: ComponentChildren;
  /** Stays in sight above the buttons: a question, a result or an error. */
  readonly outcome?: ComponentChildren;
  /** Those beside the one that closes the dialog. */
  readonly buttons?: ComponentChildren;
  /** Closing it leaves something undone. */
  readonly isCancelable?: boolean;
  /** Gets the values of the inputs. */
  readonly onSubmit?: (inputs: Readonly<Record<string, string>>) => void;
  readonly onClose?: () => void;
}

export function Dialog(props: DialogProps): VNode {
  const { buttons, children, isCancelable, isWide, onClose, onSubmit, outcome, title } = props;
  const dialog = useRef<HTMLDialogElement>(null);
  const setDialog = useContext(SetDialog);
  const closeButton = useRef<HTMLButtonElement>(null);
  useLayoutEffect(() => dialog.current?.showModal(), []);
  // The input or the button that had the focus goes when the work begins.
  useLayoutEffect(() => {
    if (document.activeElement === document.body) closeButton.current?.focus();
  });
  const closed = () => {
    onClose?.();
    setDialog(null);
  };
  const submit = (event: Event & { currentTarget: HTMLFormElement }) => {
    event.preventDefault();
    // No form has a file.
    onSubmit?.(Object.fromEntries(new FormData(event.currentTarget)) as Record<string, string>);
  };
  return (
    <dialog ref={dialog} class={isWide ? 'wide' : undefined} aria-label={title} onClose={closed}>
      <form onSubmit={submit}>
        <h2>{title}</h2>
        <div class="content">{children}</div>
        <div class="outcome">{outcome}</div>
        <div class="buttons">
          <button ref={closeButton} type="button" onClick={() => dialog.current?.close()}>
            {isCancelable ? 'Cancel' : 'Close'}
          </button>
          {buttons}
        </div>
      </form>
    </dialog>
  );
}
