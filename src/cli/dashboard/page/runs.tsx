/** The buttons that run a command. Each shows its plan, and changes nothing before the user has agreed. */
import type { VNode } from 'preact';
import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks';
import type { Query, RunButton, RunState } from '../messages.js';
import { call, pathOf, usePolled } from './client.js';
import { Dialog, DialogButton } from './dialogs.js';
import { Problem } from './parts.js';

const POLL_MS = 500;
const EXAMPLES: Query = { SIZE: 'for example 20G' };

export function RunButtons({ buttons }: { buttons: readonly RunButton[] }): VNode {
  return (
    <>
      {buttons.map((button) => (
        <DialogButton
          key={JSON.stringify(button.query)}
          label={button.label}
          show={() => <RunDialog {...button} />}
        />
      ))}
    </>
  );
}

function RunDialog({ blanks = [], label, query, subject }: RunButton): VNode {
  /** Null while the user fills in the blanks. */
  const [values, setValues] = useState<Query | null>(blanks.length > 0 ? null : {});
  const [id, setId] = useState<string | null>(null);
  const [failure, setFailure] = useState('');
  const [answered, setAnswered] = useState<string | null>(null);
  const fail = (reason: unknown) => {
    setFailure((reason as Error).message);
  };
  useEffect(() => {
    if (values === null) return;
    call<{ id: string }>('POST', pathOf('runs', { ...values, ...query })).then((begun) => {
      setId(begun.id);
    }, fail);
  }, [values]);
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
  const title = `${label}: ${subject}`;
  if (values === null)
    return (
      <Dialog
        title={title}
        isCancelable
        buttons={<button class="primary">Continue</button>}
        onSubmit={setValues}
      >
        {blanks.map((blank) => (
          <label>
            {blank} <input name={blank} placeholder={EXAMPLES[blank]} autocomplete="off" required />
          </label>
        ))}
      </Dialog>
    );
  const outcome = (
    <>
      {question === null && !run?.result && failure === '' && <p class="muted">Working…</p>}
      {run?.result && <Result {...run.result} />}
      <Problem text={error ?? failure} />
      {question !== null && <strong>{question}</strong>}
    </>
  );
  return (
    <Dialog
      title={title}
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

function Result({ isSuccess, text }: NonNullable<RunState['result']>): VNode {
  const frame = useRef<HTMLPreElement>(null);
  // The warnings of a command are at its end.
  useLayoutEffect(() => {
    frame.current?.scrollIntoView({ block: 'end' });
  }, []);
  return (
    <pre ref={frame} class={`notice ${isSuccess ? 'good' : 'bad'}`} role="status">
      {isSuccess ? `Done.\n${text}`.trimEnd() : text}
    </pre>
  );
}
