/** The routes that list and cancel operations. */
import type { Express } from 'express';
import type { Ctx } from '../../context.js';
import type { NameOf } from '../../lib/host-names.js';
import type { Operations } from '../../operations/operations.js';
import type { OperationRecord } from '../../cluster/state/records.js';
import { get } from '../endpoints.js';
import type { OperationMessage, OperationsMessage } from '../messages.js';

/** What the routes for operations need. */
export interface OperationRouteDeps {
  readonly ctx: Ctx;
  readonly operations: Pick<Operations, 'list' | 'cancel'>;
  readonly nameOf: NameOf;
}

/** Adds `/v1/operations`. To delete an operation is to cancel it. */
export function addOperationRoutes(app: Express, { ctx, operations, nameOf }: OperationRouteDeps): void {
  get(app, '/v1/operations', async (): Promise<OperationsMessage> => {
    return { operations: (await operations.list(ctx)).map((operation) => messageOf(operation, nameOf)) };
  });
  app.delete('/v1/operations/:id', async (request, response) => {
    response.json(messageOf(await operations.cancel(ctx, request.params.id), nameOf));
  });
}

function messageOf(operation: OperationRecord, nameOf: NameOf): OperationMessage {
  const { id, kind, subject, node, state, step, ending, progress, error, remark, createdAt, endedAt } =
    operation;
  return {
    id,
    kind,
    subject,
    node,
    host: nameOf(node),
    state,
    step,
    ending,
    progress,
    error,
    remark,
    createdAt,
    endedAt,
  };
}
