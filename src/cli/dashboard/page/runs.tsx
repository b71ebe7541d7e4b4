/** The buttons that run a command. Each shows its plan, and changes nothing before the user has agreed. */
import type { VNode } from 'preact';
import { useEffect, useState } from 'preact/hooks';
import type { RunButton, RunState } from '../messages.js';
import { call, pathOf, usePolled } from './client.js';
import { Dialog, DialogButton } from './dialogs.js';
import { Problem } from './parts.js';

const POLL_MS = 500;

export function RunButtons({ buttons }: { buttons: readonly RunButton[] }): VNode {
  return (
    <>
      {buttons.map((button) => (
        <DialogButton key={button.label} label={button.label} show={() => <RunDialog {...button} />} />
      ))}
    </>
  );
}

function RunDialog({ label, query }: RunButton): VNode {
  const [id, setId] = useState<string | null>(null);
  const [failure, setFailure] = useState('');
  const [answered, setAnswered] = useState<string | null>(null);
  const fail = (reason: unknown) => {
    setFailure((reason as Error).message);
  };
  useEffect(() => {
    call<{ id: string }>('POST', pathOf('runs', query)).then((begun) => {
      setId(begun.id);
    }, fail);
  }, []);
  const { error, value: run } = usePolled<RunState>(id === null ? null : pathOf('run', { id }), POLL_MS);
  const question = run?.question === answered ? null : (run?.question ?? null);
  const answer = (isYes: boolean) => {
    if (question === null) return;
    setAnswered(question);
    setFailure('');
    call('POST', pathOf('answer', { id: id ?? '', yes: String(isYes) })).catch((reason: unknown) => {
      // If the answer was lost, the command still waits for it.
      setAnswered(null);
      fail(reason);
    });
  };
  const outcome = (
    <>
      {question === null && !run?.result && failure === '' && <p class="muted">Working…</p>}
      {run?.result && (
        <pre class={`notice ${run.result.isSuccess ? 'good' : 'bad'}`} role="status">
          {run.result.text}
        </pre>
      )}
      <Problem text={error ?? failure} />
      {question !== null && <strong>{question}</strong>}
    </>
  );
  return (
    <Dialog
      title={`${label}: ${query['project'] ?? ''}`}
      isWide
      isCancelable={question !== null}
      outcome={outcome}
      buttons={question !== null && <button class="primary">{label}</button>}
      onSubmit={() => {
        answer(true);
      }}
      onClose={() => {
        answer(false);
      }}
    >
      {run && run.text !== '' && <pre>{run.text}</pre>}
    </Dialog>
  );
}
