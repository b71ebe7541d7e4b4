/** The buttons. None destroys data, and each first says in a dialog what it will do. */
import type { ComponentChildren, VNode } from 'preact';
import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import type { Cost, VolumeAction, VolumeRow } from '../messages.js';
import { call, pathOf, usePolled } from './client.js';
import { Problem } from './parts.js';

interface VolumeButtonsProps {
  readonly volume: VolumeRow;
  readonly actions: readonly VolumeAction[];
}

export function VolumeButtons({ volume: { name, status }, actions }: VolumeButtonsProps): VNode {
  return (
    <div class="buttons">
      {actions.map(({ label, request, text, cost }) => (
        <Action key={request} label={label} request={request} volume={name}>
          {text !== undefined && <p>{text}</p>}
          {cost !== undefined && <CostQuestion path={pathOf(cost, { volume: name })} />}
        </Action>
      ))}
      <Action label="Resize" request="resize" volume={name}>
        <p>Its size is {status.size}. A volume can grow while it is in use, but never shrink.</p>
        <label>
          New size <input name="size" placeholder="such as 50G" autocomplete="off" required />
        </label>
      </Action>
    </div>
  );
}

/** Shows the button of a volume in the trash. */
export function RestoreButton({ id, name }: { id: string; name: string }): VNode {
  return (
    <Action label="Restore" request="restore" volume={name}>
      <input type="hidden" name="id" value={id} />
      <label>
        Name <input name="name" defaultValue={name} autocomplete="off" required />
      </label>
    </Action>
  );
}

function CostQuestion({ path }: { path: string }): VNode {
  const { value: cost, error } = usePolled<Cost>(path, 60_000);
  if (error !== undefined) return <Problem text={error} />;
  return (
    <>
      <p>{cost?.text ?? 'Estimating how long writers will wait…'}</p>
      {cost?.needsConsent && (
        <label>
          <input type="checkbox" name="yes" value="true" required /> Let them wait
        </label>
      )}
    </>
  );
}

interface ActionProps {
  readonly label: string;
  readonly request: string;
  readonly volume: string;
  /** The content of the dialog. Its inputs become parameters of the request. */
  readonly children: ComponentChildren;
}

function Action(props: ActionProps): VNode {
  const [isOpen, setOpen] = useState(false);
  const toggle = () => {
    setOpen(!isOpen);
  };
  return (
    <>
      <button onClick={toggle}>{props.label}</button>
      {isOpen && <Dialog {...props} onClose={toggle} />}
    </>
  );
}

function Dialog({ label, request, volume, children, onClose }: ActionProps & { onClose: () => void }): VNode {
  const dialog = useRef<HTMLDialogElement>(null);
  const [{ isBusy, error }, setState] = useState({ isBusy: false, error: '' });
  useLayoutEffect(() => dialog.current?.showModal(), []);
  const close = () => dialog.current?.close();
  const submit = (event: Event & { currentTarget: HTMLFormElement }) => {
    event.preventDefault();
    setState({ isBusy: true, error: '' });
    // No form has a file.
    const inputs = Object.fromEntries(new FormData(event.currentTarget)) as Record<string, string>;
    call('POST', pathOf(request, { volume, ...inputs })).then(close, (reason: unknown) => {
      setState({ isBusy: false, error: (reason as Error).message });
    });
  };
  return (
    <dialog ref={dialog} aria-label={`${label} ${volume}`} onClose={onClose}>
      <form onSubmit={submit}>
        <h2>
          {label} {volume}
        </h2>
        {children}
        <Problem text={error} />
        <div class="buttons">
          <button class="primary" disabled={isBusy}>
            {label}
          </button>
          <button type="button" onClick={close}>
            {isBusy ? 'Close' : 'Cancel'}
          </button>
        </div>
      </form>
    </dialog>
  );
}
