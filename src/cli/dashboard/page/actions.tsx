/** The buttons. None destroys data, and each first says in a dialog what it will do. */
import type { ComponentChildren, VNode } from 'preact';
import { useState } from 'preact/hooks';
import type { Action, BegunAction, Cost, Overview, Query, RunButton, Subject } from '../messages.js';
import { OperationState } from './activity.js';
import { call, pathOf, usePolled } from './client.js';
import { Dialog, DialogButton } from './dialogs.js';
import { type OverviewProps, Problem, WithCommands } from './parts.js';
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

/** Shows all buttons of a volume or a project, and below them why some are disabled. */
export function Buttons({
  subject,
  overview,
  runs = [],
}: OverviewProps & { subject: Subject; runs?: readonly RunButton[] }): VNode {
  const actions = overview.layout.actions.filter(({ kind }) => kind === subject.kind);
  const reasons = new Set(actions.flatMap((action) => blockerTo(action, subject, overview) ?? []));
  const labelsFor = (reason: string) =>
    actions.filter((action) => blockerTo(action, subject, overview) === reason).map(({ label }) => label);
  return (
    <>
      <div class="buttons">
        <RunButtons buttons={runs} />
        {actions.map((action) => (
          <ActionButton key={action.request} action={action} subject={subject} overview={overview} />
        ))}
      </div>
      {Array.from(reasons, (reason) => (
        <small class="reason">
          <strong>{labelsFor(reason).join(', ')}:</strong> disabled, because <WithCommands text={reason} />
        </small>
      ))}
    </>
  );
}

interface ActionButtonProps extends OverviewProps {
  readonly action: Action;
  readonly subject: Subject;
}

function ActionButton({ action, subject, overview }: ActionButtonProps): VNode {
  const { cost, label, request, text } = action;
  const { host = '', kind, name } = subject;
  const query = kind === 'volume' ? { volume: name } : { project: name, host };
  const show = (now: Overview) => (
    <RequestDialog label={label} name={name} request={request} query={query} overview={now}>
      {text !== undefined && <p>{text}</p>}
      {cost !== undefined && <CostQuestion path={pathOf(cost, query)} />}
      {request === 'resize' && (
        <SizeQuestion size={now.volumes.find((one) => one.name === name)?.status.size} />
      )}
    </RequestDialog>
  );
  return <DialogButton label={label} blocker={blockerTo(action, subject, overview)} show={show} />;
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
  const show = (overview: Overview) => (
    <RequestDialog label="Restore" name={name} request="restore" query={{ id }} overview={overview}>
      <label>
        Name <input name="name" defaultValue={name} autocomplete="off" required />
      </label>
    </RequestDialog>
  );
  return <DialogButton label="Restore" show={show} />;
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

interface RequestDialogProps extends OverviewProps {
  readonly label: string;
  /** Of the volume or the project. */
  readonly name: string;
  readonly request: string;
  readonly query: Query;
  /** The content of the dialog. Its inputs become parameters of the request. */
  readonly children: ComponentChildren;
}

interface RequestState {
  readonly isBusy?: boolean;
  readonly error?: string;
  readonly begun?: BegunAction;
}

/** Sends a request, and then follows its operation. */
function RequestDialog({ label, name, request, query, overview, children }: RequestDialogProps): VNode {
  const [{ begun, error, isBusy = false }, setState] = useState<RequestState>({});
  const submit = (inputs: Query) => {
    setState({ isBusy: true });
    call<BegunAction>('POST', pathOf(request, { ...query, ...inputs })).then(
      (answer) => {
        setState({ begun: answer });
      },
      (reason: unknown) => {
        setState({ error: (reason as Error).message });
      },
    );
  };
  return (
    <Dialog
      title={`${label} ${name}`}
      isCancelable={!begun && !isBusy}
      onSubmit={submit}
      outcome={begun ? <OperationState id={begun.id} overview={overview} /> : <Problem text={error} />}
      buttons={
        !begun && (
          <button class="primary" disabled={isBusy}>
            {label}
          </button>
        )
      }
    >
      {!begun && children}
    </Dialog>
  );
}
