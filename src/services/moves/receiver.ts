/**
 * The new host's part while a move copies: it pulls the data, and tells the host of the operation how far it
 * is.
 */
import { z } from 'zod';
import { poolPattern } from '../../config/values.js';
import type { Ctx } from '../../context.js';
import type { Progress } from '../../dataplane/pools/snapshots.js';
import type { Offer } from '../../dataplane/pools/transfers.js';
import { AppError } from '../../errors.js';
import type { RequestRoute } from '../../cluster/link/link.js';
import { checkScheduleOfMove } from '../snapshots/front.js';
import { isAt, withCutoverReplica } from '../../volumes/records/moving.js';
import { replicaOf, storingNode } from '../../volumes/records/volume.js';
import { ownLocation } from '../../volumes/storing/cutover.js';
import { pullReplica } from '../../volumes/storing/replica-transfers.js';
import { rejectIfTooManyVolumes } from '../../volumes/storing/storing.js';
import type { MoveLeftovers } from './leftovers.js';
import type { Core } from '../core.js';

const passShape = z.object({
  /** The ID of the operation, which has reserved the volume. */
  operation: z.string(),
  volume: z.object({ name: z.string(), id: z.string() }),
  pool: z.string().regex(poolPattern),
  isLast: z.boolean(),
});

/** Asks the new host for one pass. */
export type PassRequest = z.infer<typeof passShape>;

/** Answers with the generation of the new replica. */
export const passRoute: RequestRoute<PassRequest, number> = {
  name: 'move-pass',
  action: 'copy the volume to',
  input: passShape,
  output: z.int().positive(),
};

/** Lets any host, also this one, move volumes into the pools of this host. */
export function servePasses(ctx: Ctx, core: Core, leftovers: MoveLeftovers): void {
  core.link.serveRequest(ctx, passRoute, async (caller, { input }, reportProgress) => {
    // The pool may still have the old data of an earlier move.
    await leftovers.settle(caller, input.volume, core.pools.of(input.pool).hasHost ? undefined : input.pool);
    return leftovers.duringPass(caller, input.volume.id, () => receive(caller, core, input, reportProgress));
  });
}

async function receive(ctx: Ctx, core: Core, request: PassRequest, progress: Progress): Promise<number> {
  const { node, pools, records, targets } = core;
  const { operation, pool, isLast } = request;
  const { name } = request.volume;
  const volume = await records.fetch(ctx, name);
  const isAwaited = volume?.replicas.some((one) => one.state === 'creating' && isAt(one, { node, pool }));
  if (volume?.reservation?.operation !== operation || isAwaited !== true)
    throw new AppError('conflict', `the move no longer has volume ${name}: repeat the command`);
  rejectIfTooManyVolumes(core, withCutoverReplica(volume, ownLocation(core, pool), 1), 'moved');
  const destination = pools.of(pool);
  if (records.isPoolUsed(node, pool)) await destination.requireData();
  if ((await destination.moveMarks.find({ pool, volumeId: volume.id })) !== null)
    throw new AppError(
      'conflict',
      `pool ${pool} still has old data of the volume: see "docker openebs status"`,
    );
  await targets.startKeeper(ctx);
  const from = storingNode(volume) ?? node;
  const checkOffer = ({ dataBytes }: Offer) => checkScheduleOfMove(destination, volume, dataBytes);
  const pull = { volume: name, from, source: replicaOf(volume), pool, isLast, progress, checkOffer };
  return (await pullReplica(ctx, core, pull)).generation;
}
