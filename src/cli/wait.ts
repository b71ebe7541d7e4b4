/** Waits for a change that the plugin makes in the background. Polls the plugin and prints the progress. */
import { setTimeout as delay } from 'node:timers/promises';
import { formatDuration } from '../lib/duration.js';
import { type CommandContext, exitCodes, Failure, printProgress } from './command.js';

/** What to poll, and how to tell that the change is complete. */
export interface Wait<Seen> {
  readonly timeoutMs: number;
  poll(timeoutMs: number): Promise<Seen>;
  /** The plugin itself waits for the change before it answers, so its time counts as the pause. */
  readonly isLongPoll?: boolean;
  /** Describes for the user what is in progress, never as an error; null if everything is done. */
  missing(seen: Seen): string | null;
  /**
   * Why it is not done yet, if known. Shown only after the timeout: a service that is starting fails in many
   * harmless ways.
   */
  reason?(seen: Seen): string | null;
  /** Returns a text that changes while the work advances. The time limit then counts from its last change. */
  progress?(seen: Seen | null): string;
  /**
   * True if the caller undoes the change after a timeout. Otherwise the plugin continues, and the error says
   * so.
   */
  readonly isUndone?: boolean;
}

const STARTING = 'waiting for the plugin to start';
const POLL_MS = 250;
/** This is longer than the plugin waits for etcd (5 s for each call), so that its reason arrives. */
const POLL_TIMEOUT_MS = 15_000;
const HINT_AFTER_MS = 60_000;
const HINT = 'still working; "docker openebs status" in another terminal shows the details';

/**
 * Polls until nothing is missing, and resolves to the last answer. It continues after a Failure, because a
 * plugin that restarts does not answer at first, and then is not ready.
 * @throws Failure after the timeout, with what is still missing; at once if the plugin finds the poll invalid
 */
export async function waitFor<Seen>(context: CommandContext, wait: Wait<Seen>): Promise<Seen> {
  const begin = performance.now();
  const report = printEachOnce(context);
  let answerMs = 0;
  let endMs = begin + wait.timeoutMs;
  let progress: string | undefined;
  for (;;) {
    const askedAt = performance.now();
    // The last poll too must have time for a slow answer. Otherwise the error would say that the plugin does
    // not answer.
    const limitMs = wait.isLongPoll ? Infinity : Math.max(POLL_MS, 2 * answerMs, endMs - askedAt);
    const seen = await wait.poll(Math.min(POLL_TIMEOUT_MS, limitMs)).catch(asFailure);
    answerMs = performance.now() - askedAt;
    const [missing, reason] =
      seen instanceof Failure
        ? [STARTING, reasonOf(seen)]
        : [wait.missing(seen), wait.reason?.(seen) ?? null];
    if (missing === null) return seen as Seen;
    const status = reason === null ? missing : `${missing}: ${reason}`;
    const passedMs = performance.now() - begin;
    report(missing);
    if (passedMs > HINT_AFTER_MS) report(HINT);
    const now = wait.progress?.(seen instanceof Failure ? null : seen);
    if (now !== progress) [progress, endMs] = [now, performance.now() + wait.timeoutMs];
    if (performance.now() + POLL_MS > endMs) throw timedOut(wait, seen, status);
    await delay(wait.isLongPoll ? Math.max(0, POLL_MS - answerMs) : POLL_MS);
  }
}

/**
 * Returns a function that prints each text only once. Texts that differ only in numbers count as the same.
 */
function printEachOnce(context: CommandContext): (text: string) => void {
  const printed = new Set<string>();
  return (text) => {
    const kind = text.replaceAll(/\d+/g, '#');
    if (!printed.has(kind)) printProgress(context, text);
    printed.add(kind);
  };
}

function reasonOf({ exitCode, message }: Failure): string | null {
  return exitCode === exitCodes.unreachable ? null : message;
}

function asFailure(reason: unknown): Failure {
  if (reason instanceof Failure && reason.exitCode !== exitCodes.usage) return reason;
  throw reason;
}

function timedOut<Seen>(wait: Wait<Seen>, seen: Seen | Failure, status: string): Failure {
  const { timeoutMs, isUndone = false } = wait;
  const limit = 'progress' in wait ? 'no progress for' : 'not finished within';
  const progress = '. The plugin continues in the background: "docker openebs status" shows the progress';
  const text = `${limit} ${formatDuration(timeoutMs)}${isUndone ? '' : progress}`;
  if (seen instanceof Failure && seen.exitCode === exitCodes.unreachable)
    return new Failure(seen.exitCode, `${text}. ${seen.message}`, { cause: seen });
  return new Failure(exitCodes.failed, `${text}. Last status: ${status}`);
}
