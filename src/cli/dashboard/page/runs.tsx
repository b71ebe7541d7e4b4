/** The buttons that run a command. Each shows its plan, and changes nothing before the user has agreed. */
import type { VNode } from 'preact';
import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks';
import type { RunButton, RunState } from '../messages.js';
import { call, pathOf, usePolled } from './client.js';
import { Problem } from './parts.js';

const POLL_MS = 500;

export function RunButtons({ buttons }: { buttons: readonly RunButton[] }): VNode {
  // It stays open although its button goes, as "Protect" does when it has worked.
  const [open, setOpen] = useState<RunButton | null>(null);
  const close = () => {
    setOpen(null);
  };
  return (
    <>
      {buttons.map((button) => (
        <button
          key={button.label}
          onClick={() => {
            setOpen(button);
          }}
        >
          {button.label}
        </button>
      ))}
      {open && <RunDialog button={open} onClose={close} />}
    </>
  );
}

function RunDialog({ button: { label, query }, onClose }: { button: RunButton; onClose: () => void }): VNode {
  const dialog = useRef<HTMLDialogElement>(null);
  const [id, setId] = useState<string | null>(null);
  const [failure, setFailure] = useState('');
  const [answered, setAnswered] = useState<string | null>(null);
  const fail = (reason: unknown) => {
    setFailure((reason as Error).message);
  };
  useLayoutEffect(() => dialog.current?.showModal(), []);
  useEffect(() => {
    call<{ id: string }>('POST', pathOf('runs', query)).then((begun) => {
      setId(begun.id);
    }, fail);
  }, []);
  const { error, value: run } = usePolled<RunState>(id === null ? null : pathOf('run', { id }), POLL_MS);
  const question = run?.question === answered ? null : (run?.question ?? null);
  const answer = (isYes: boolean) => {
    setAnswered(question);
    call('POST', pathOf('answer', { id: id ?? '', yes: String(isYes) })).catch(fail);
  };
  const closed = () => {
    if (question !== null) answer(false);
    onClose();
  };
  const title = `${label}: ${query['project'] ?? ''}`;
  return (
    <dialog ref={dialog} class="wide" aria-label={title} onClose={closed}>
      <h2>{title}</h2>
      {run && run.text !== '' && <pre>{run.text}</pre>}
      {question === null && !run?.result && failure === '' && <p class="muted">Working…</p>}
      {run?.result && (
        <pre class={`notice ${run.result.isSuccess ? 'good' : 'bad'}`} role="status">
          {run.result.text}
        </pre>
      )}
      <Problem text={failure || error} />
      {question !== null && <strong>{question}</strong>}
      <div class="buttons">
        <button onClick={() => dialog.current?.close()}>{question === null ? 'Close' : 'Cancel'}</button>
        {question !== null && (
          <button
            class="primary"
            onClick={() => {
              answer(true);
            }}
          >
            {label}
          </button>
        )}
      </div>
    </dialog>
  );
}
