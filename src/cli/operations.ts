/** Lists and cancels operations. */
import type { OperationMessage, OperationsMessage } from '../admin/messages.js';
import type { QuietOption, Run } from './command.js';
import { removeEach } from './inspect.js';
import { size, table } from './output/table.js';

const PATH = '/v1/operations';

/** Runs `operation ls`. */
export const listOperations: Run<QuietOption> = async (call, context) => {
  const { operations } = await context.admin.get<OperationsMessage>(PATH);
  const rows = operations.map((one) => [one.id, one.kind, one.subject, one.host, one.state, detailsOf(one)]);
  const text = call.options.quiet
    ? operations.map(({ id }) => `${id}\n`).join('')
    : table(['OPERATION', 'KIND', 'SUBJECT', 'HOST', 'STATE', 'DETAILS'], rows);
  return { document: { operations }, items: operations, text };
};

/** Runs `operation cancel`. */
export const cancelOperations: Run = (call, context) => removeEach(call, context, PATH, 'canceled');

function detailsOf(operation: OperationMessage): string {
  const { state, error, remark } = operation;
  return [state === 'running' ? activityOf(operation) : '', error, remark]
    .filter((part) => part !== '')
    .join('; ');
}

function activityOf({ step, ending, progress }: OperationMessage): string {
  if (ending !== null) return 'cleaning up';
  if (step === '') return 'waiting for its host';
  return progress ? `${step}: ${size(progress.doneBytes)} of ${size(progress.totalBytes)}` : step;
}
