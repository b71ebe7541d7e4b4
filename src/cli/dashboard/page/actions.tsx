/** The buttons. None destroys data, and each first says in a dialog what it will do. */
import type { ComponentChildren, VNode } from 'preact';
import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import type { Action, Cost, Overview, RunButton, Subject } from '../messages.js';
import { call, pathOf, usePolled } from './client.js';
import { type OverviewProps, Problem } from './parts.js';
import { RunButtons } from './runs.js';

/** Returns why an action cannot work now, or undefined if it can. */
function blockerTo(
  { request }: Action,
  { host, kind, name }: Subject,
  overview: Overview,
): string | undefined {
  const found =
    kind === 'volume'
      ? overview.volumes.find((one) => one.name === name)
      : overview.applications?.find((one) => one.kind === kind && one.name === name && one.host === host);
  return found?.blocker ?? found?.disabled[request];
}

/** Shows all buttons of a volume or a project, and why some are disabled. */
export function Buttons({
  subject,
  overview,
  runs = [],
}: OverviewProps & { subject: Subject; runs?: readonly RunButton[] }): VNode {
  const actions = overview.layout.actions.filter(({ kind }) => kind === subject.kind);
  const reasons = new Set(actions.flatMap((action) => blockerTo(action, subject, overview) ?? []));
  return (
    <div class="buttons">
      {Array.from(reasons, (reason) => (
        <small>Disabled: {reason}</small>
      ))}
      <RunButtons buttons={runs} />
      {actions.map((action) => (
        <ActionButton key={action.request} action={action} subject={subject} overview={overview} />
      ))}
    </div>
  );
}

interface ActionButtonProps extends OverviewProps {
  readonly action: Action;
  readonly subject: Subject;
  /** The button also has the name of its subject. */
  readonly isNamed?: boolean;
}

export function ActionButton({ action, subject, overview, isNamed }: ActionButtonProps): VNode {
  const { cost, label, request, text } = action;
  const { host = '', kind, name } = subject;
  const query = kind === 'volume' ? { volume: name } : { project: name, host };
  return (
    <DialogButton
      label={label}
      name={name}
      caption={isNamed ? `${label} ${name}` : label}
      blocker={blockerTo(action, subject, overview)}
      request={request}
      query={query}
    >
      {text !== undefined && <p>{text}</p>}
      {cost !== undefined && <CostQuestion path={pathOf(cost, query)} />}
      {request === 'resize' && (
        <SizeQuestion size={overview.volumes.find((one) => one.name === name)?.status.size} />
      )}
    </DialogButton>
  );
}

function SizeQuestion({ size }: { size: string | undefined }): VNode {
  return (
    <>
      <p>
        Its size is {size}. A volume can grow, but never shrink. On some hosts, you must then restart its
        containers.
      </p>
      <label>
        New size <input name="size" placeholder="such as 50G" autocomplete="off" required />
      </label>
    </>
  );
}

/** Shows the button of a volume in the trash. */
export function RestoreButton({ id, name }: { id: string; name: string }): VNode {
  return (
    <DialogButton label="Restore" name={name} request="restore" query={{ id }}>
      <label>
        Name <input name="name" defaultValue={name} autocomplete="off" required />
      </label>
    </DialogButton>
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

interface DialogProps {
  readonly label: string;
  /** Of the volume or the project. */
  readonly name: string;
  /** The text of the button that opens the dialog. Default: the label. */
  readonly caption?: string;
  /** Why that button is disabled. */
  readonly blocker?: string | undefined;
  readonly request: string;
  readonly query: Readonly<Record<string, string>>;
  /** The content of the dialog. Its inputs become parameters of the request. */
  readonly children: ComponentChildren;
}

function DialogButton(props: DialogProps): VNode {
  const [isOpen, setOpen] = useState(false);
  const toggle = () => {
    setOpen(!isOpen);
  };
  return (
    <>
      <button onClick={toggle} disabled={props.blocker !== undefined} title={props.blocker}>
        {props.caption ?? props.label}
      </button>
      {isOpen && <Dialog {...props} onClose={toggle} />}
    </>
  );
}

function Dialog({
  label,
  name,
  request,
  query,
  children,
  onClose,
}: DialogProps & { onClose: () => void }): VNode {
  const dialog = useRef<HTMLDialogElement>(null);
  const [{ isBusy, error }, setState] = useState({ isBusy: false, error: '' });
  useLayoutEffect(() => dialog.current?.showModal(), []);
  const close = () => dialog.current?.close();
  const submit = (event: Event & { currentTarget: HTMLFormElement }) => {
    event.preventDefault();
    setState({ isBusy: true, error: '' });
    // No form has a file.
    const inputs = Object.fromEntries(new FormData(event.currentTarget)) as Record<string, string>;
    call('POST', pathOf(request, { ...query, ...inputs })).then(close, (reason: unknown) => {
      setState({ isBusy: false, error: (reason as Error).message });
    });
  };
  return (
    <dialog ref={dialog} aria-label={`${label} ${name}`} onClose={onClose}>
      <form onSubmit={submit}>
        <h2>
          {label} {name}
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
