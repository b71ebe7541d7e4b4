/** The routes that list and cancel operations. */
import { z } from 'zod';
import type { Ctx } from '../../context.js';
import type { Operations } from '../../operations/operations.js';
import type { OperationRecord } from '../../cluster/state/records.js';
import type { OperationMessage, OperationsMessage } from '../messages.js';
import { get, remove } from '../route.js';
import type { VolumeRecords } from '../../volumes/records/volume-records.js';

/** Keeps `operation ls`, `status` and the dashboard short on a cluster with many schedules. */
const LISTED_RESULTS = 50;

export function operationRoutes(ctx: Ctx, operations: Operations, records: VolumeRecords) {
  return [
    get('/v1/operations', {
      isReadOnly: true,
      // With an ID, it also finds a result that is too old to be listed.
      input: z.strictObject({ id: z.string().optional() }),
      async handle({ id }): Promise<OperationsMessage> {
        const found =
          id === undefined ? await operations.list(ctx, LISTED_RESULTS) : [await operations.find(ctx, id)];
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
