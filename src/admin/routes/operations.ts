/** The routes that list and cancel operations. */
import { z } from 'zod';
import { type Ctx, withDeadline } from '../../context.js';
import type { Operations } from '../../operations/operations.js';
import type { OperationRecord } from '../../cluster/state/records.js';
import type { OperationMessage, OperationsMessage } from '../messages.js';
import { get, remove } from '../route.js';
import type { VolumeRecords } from '../../volumes/records/volume-records.js';

/** Keeps `operation ls`, `status` and the dashboard short on a cluster with many schedules. */
const LISTED_RESULTS = 50;
/**
 * How long a request waits for the end of an operation, or for its next step. Its caller shows the progress
 * in between. Each request needs a watch, and an operation can last for hours.
 */
const WAIT_MS = 2000;

export function operationRoutes(ctx: Ctx, operations: Operations, records: VolumeRecords) {
  const find = (id: string, wait: 'end' | undefined) => {
    const findNow = () => operations.find(ctx, id);
    if (!wait) return findNow();
    const nextStep = new AbortController();
    const signal = AbortSignal.any([withDeadline(ctx, WAIT_MS).signal, nextStep.signal]);
    let first: OperationRecord | undefined;
    const onChange = (now: OperationRecord) => {
      first ??= now;
      if (now.step !== first.step) nextStep.abort();
    };
    return operations.awaitEnd({ ...ctx, signal }, id, onChange).catch(findNow);
  };
  return [
    get('/v1/operations', {
      isReadOnly: true,
      // With an ID, it also finds a result that is too old to be listed.
      input: z.strictObject({ id: z.string().optional(), wait: z.literal('end').optional() }),
      async handle({ id, wait }): Promise<OperationsMessage> {
        const found = id === undefined ? await operations.list(ctx, LISTED_RESULTS) : [await find(id, wait)];
        return { operations: found.filter((one) => one !== null).map((one) => messageOf(one, records)) };
      },
    }),
    // To delete an operation is to cancel it.
    remove('/v1/operations/:id', {
      input: z.strictObject({ id: z.string() }),
      handle: async ({ id }) => messageOf(await operations.cancel(ctx, id), records),
    }),
  ];
}

function messageOf(operation: OperationRecord, records: VolumeRecords): OperationMessage {
  const { id, kind, subject, node, state, step, ending, progress, error, remarks, createdAt, endedAt } =
    operation;
  return {
    id,
    kind,
    subject,
    node,
    host: records.nodeName(node),
    state,
    step,
    ending,
    progress,
    error,
    remarks,
    createdAt,
    endedAt,
    ...(operation.parent && { parent: operation.parent.id }),
  };
}
