/** The routes that take, list and remove snapshots, and roll back to them. */
import type { Express, Request } from 'express';
import { z } from 'zod';
import { type Ctx, withDeadline } from '../../context.js';
import { AppError } from '../../errors.js';
import { parseSnapshotReference } from '../../lib/snapshot-names.js';
import type { Operations } from '../../operations/operations.js';
import type { Rollbacks } from '../../services/snapshots/rollbacks.js';
import { rejectPartOfProject, type SnapshotService } from '../../services/snapshots/snapshot-service.js';
import { get, parametersOf, post } from '../endpoints.js';
import type { BegunMessage, SnapshotCostMessage, SnapshotsMessage } from '../messages.js';

/** What the routes for snapshots need. */
export interface SnapshotRouteDeps {
  readonly ctx: Ctx;
  readonly snapshots: SnapshotService;
  readonly rollbacks: Rollbacks;
  readonly operations: Pick<Operations, 'awaitEnd'>;
}

/** Most snapshots end within this time. The answer waits for that, so that the command need not poll. */
const QUICK_MS = 1000;

const takeRequest = z.strictObject({
  volume: z.string(),
  name: z.string().optional(),
  maxHoldMs: z.number().nonnegative().optional(),
});

const rollBackRequest = z.strictObject({ snapshot: z.string(), restart: z.boolean() });

/** Adds `/v1/snapshots` and the routes below it. */
export function addSnapshotRoutes(
  app: Express,
  { ctx, snapshots, rollbacks, operations }: SnapshotRouteDeps,
): void {
  get(app, '/v1/snapshots', async (request): Promise<SnapshotsMessage> => {
    const volume = volumeOf(request);
    const found = await snapshots.list(ctx, volume);
    return { snapshots: found.map((snapshot) => ({ volume, ...snapshot })) };
  });
  get(app, '/v1/snapshots/cost', (request): Promise<SnapshotCostMessage> => {
    return snapshots.estimate(ctx, [volumeOf(request)]);
  });
  post(app, '/v1/snapshots', takeRequest, async ({ volume, name, maxHoldMs }): Promise<BegunMessage> => {
    const request = { volumes: [volume], subject: volume, kind: 'manual', name, maxHoldMs } as const;
    const { id } = await snapshots.begin(ctx, request);
    await operations.awaitEnd(withDeadline(ctx, QUICK_MS), id).catch(() => undefined);
    return { id };
  });
  post(
    app,
    '/v1/snapshots/rollback',
    rollBackRequest,
    async ({ snapshot, restart }): Promise<BegunMessage> => {
      const { volume, name } = parseSnapshotReference(snapshot);
      const { id } = await rollbacks.begin(ctx, {
        volumes: [volume],
        subject: volume,
        snapshot: name,
        restart,
      });
      return { id };
    },
  );
  const removal = z.strictObject({ snapshot: z.string(), force: z.boolean().default(false) });
  post(app, '/v1/snapshots/remove', removal, async ({ snapshot, force }) => {
    const { volume, name } = parseSnapshotReference(snapshot);
    if (!force) rejectPartOfProject(await snapshots.list(ctx, volume), { volume, name });
    await snapshots.remove(ctx, volume, name);
    return {};
  });
}

function volumeOf({ query }: Request): string {
  const { volume } = parametersOf(query, ['volume']);
  if (volume === undefined) throw new AppError('invalid_argument', 'the parameter volume is missing');
  return volume;
}
