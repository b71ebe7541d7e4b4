/** Lists, follows and cancels operations. */
import type { OperationMessage } from '../admin/messages.js';
import { splitLines, withoutRepeats } from '../lib/text.js';
import { type CommandContext, exitCodes, Failure, printProgress, type Run } from './command.js';
import { forEachName } from './inspect.js';
import { type ListOptions, listOf } from './output/listing.js';
import { size, span } from './output/table.js';
import { timeSince } from './point-in-time.js';
import { waitFor } from './wait.js';
import type { canceledOperationsJson, operationRowJson } from './json/maintenance.js';
import type { JsonOf } from './json/shape.js';

export const listOperations: Run<ListOptions, readonly JsonOf<typeof operationRowJson>[]> = async (
  { options },
  { admin },
) => {
  const { operations } = await admin.get('/v1/operations');
  const heads = ['OPERATION', 'KIND', 'SUBJECT', 'HOST', 'STATE', 'STARTED', 'DURATION', 'DETAILS'];
  const rowOf = (one: OperationMessage) => [
    one.id,
    one.kind,
    one.subject,
    one.host,
    one.state,
    `${timeSince(one.createdAt)} ago`,
    durationOf(one),
    detailsOf(one),
  ];
  const items = operations.map((one) => ({ ...one, operation: one.id }));
  return listOf({ items, heads, rowOf }, options);
};

function durationOf({ createdAt, endedAt }: OperationMessage): string {
  const endMs = endedAt === null ? Date.now() : Date.parse(endedAt);
  return span(Math.max(0, endMs - Date.parse(createdAt)) / 1000);
}

/** Says that the plugin does the work, which Ctrl-C therefore does not end. */
export function explainInterrupt(context: CommandContext, work: string, id: string): void {
  printProgress(
    context,
    `Ctrl-C does not stop the ${work}. To cancel it: docker openebs operation cancel ${id}`,
  );
}

export const cancelOperations: Run<unknown, JsonOf<typeof canceledOperationsJson>> = ({ names }, { admin }) =>
  forEachName(names, 'canceled', (id) => admin.remove('/v1/operations/:id', { id }));

/**
 * Prints the steps of an operation, and returns it when it has succeeded.
 * @throws Failure if it has ended in another way, or not in time
 */
export function followOperation(
  context: CommandContext,
  id: string,
  timeoutMs: number,
): Promise<OperationMessage> {
  return follow(context, id, { timeoutMs });
}

/**
 * Follows an operation that moves data, which can take days. So it has no time limit, and prints why the
 * plugin retries a step.
 */
export function followMove(context: CommandContext, id: string): Promise<OperationMessage> {
  let printed = '';
  const onSeen = (seen: OperationMessage) => {
    const { state, ending, error } = seen;
    if (state !== 'running' || ending !== null || error === '' || error === printed) return;
    printProgress(context, `retrying: ${error}`);
    printed = error;
  };
  return follow(context, id, { timeoutMs: Infinity, onSeen });
}

interface Following {
  readonly timeoutMs: number;
  readonly onSeen?: (operation: OperationMessage) => void;
}

async function follow(
  context: CommandContext,
  id: string,
  { timeoutMs, onSeen }: Following,
): Promise<OperationMessage> {
  const printBytes = progressPrinter(context);
  const operation = await waitFor(context, {
    timeoutMs,
    isLongPoll: true,
    async poll(limitMs) {
      const { operations } = await context.admin.get('/v1/operations', { id, wait: 'end' }, limitMs);
      const seen = operations.find((one) => one.id === id);
      if (seen) printBytes(seen);
      if (seen) onSeen?.(seen);
      return seen;
    },
    missing: (seen) => (seen?.state === 'running' ? stepOf(seen) : null),
    reason: (seen) => (seen === undefined || seen.error === '' ? null : seen.error),
  });
  if (operation === undefined) {
    const text = `operation ${id} no longer exists, probably because somebody has restored older records of the cluster: repeat the command`;
    throw new Failure(exitCodes.failed, text);
  }
  const { state, error, kind, remarks, subject } = operation;
  if (state === 'succeeded') return operation;
  const reason = error || `the ${kind} of ${subject} was canceled`;
  // The remarks say where the data and the containers are now.
  throw new Failure(
    exitCodes.failed,
    withoutRepeats([reason, ...remarks]).flatMap((one) => (one === reason ? splitLines(one) : one)),
  );
}

/** Says what an operation does now, or how it has ended. */
export function detailsOf(operation: OperationMessage): string {
  const { state, error, remarks } = operation;
  return [state === 'running' ? activityOf(operation) : '', error, ...remarks]
    .filter((part) => part !== '')
    .join('; ')
    .replaceAll(/\n\s*/g, ' ');
}

/** Returns a function that prints how many bytes a step has done, whenever that has advanced by a tenth. */
function progressPrinter(context: CommandContext): (operation: OperationMessage) => void {
  let printed = '';
  return (operation) => {
    const { state, step, progress } = operation;
    if (state !== 'running' || progress === null) return;
    const tenth = `${progress.activity ?? step} ${String(Math.floor((10 * progress.doneBytes) / progress.totalBytes))}`;
    if (tenth !== printed) printProgress(context, activityOf(operation));
    printed = tenth;
  };
}

function stepOf({ step, ending, error }: OperationMessage): string {
  if (ending !== null) return 'cleaning up';
  if (step !== '') return step;
  return error === '' ? 'starting' : 'queued behind another operation';
}

function activityOf(operation: OperationMessage): string {
  const { ending, progress } = operation;
  if (ending !== null || progress === null) return stepOf(operation);
  const { activity = operation.step, doneBytes, totalBytes } = progress;
  return totalBytes === 0 ? activity : `${activity}: ${size(doneBytes)} of ${size(totalBytes)}`;
}
