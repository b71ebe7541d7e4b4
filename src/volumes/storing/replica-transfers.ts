/**
 * Connects the pool that receives a replica with the one that has it (dataplane/pools/transfers.ts). The
 * plugins only relay bytes.
 */
import { z } from 'zod';
import { poolPattern } from '../../config/values.js';
import type { Ctx } from '../../context.js';
import type { Replica } from '../../dataplane/pools/replica.js';
import { type Progress, snapshotShape } from '../../dataplane/pools/snapshots.js';
import type { Pools } from '../../dataplane/pools/pools.js';
import type { TransferDestination, Offer, Part, Received } from '../../dataplane/pools/transfers.js';
import { VOLUME_ID } from '../../dataplane/volume-id.js';
import { SNAPSHOT_NAME } from '../../lib/snapshot-names.js';
import type { LinkRoutes, RequestRoute, Route } from '../../cluster/link/link.js';
import type { ReservedSpace } from '../space/snapshot-space.js';
import type { VolumeDeps } from '../deps.js';

/** Which replica goes into which pool of this host. */
export interface ReplicaTransfer {
  /** The name of the volume, for errors. */
  readonly volume: string;
  /** The node ID of the host with the data. It may be this host. */
  readonly from: string;
  readonly source: Replica;
  readonly pool: string;
}

/** One pass of a transfer. */
export interface Pull extends ReplicaTransfer {
  /** As in `Pass`. */
  readonly isLast: boolean;
  readonly progress: Progress;
  /** Can refuse the data before any of it is copied. */
  readonly checkOffer?: (offer: Offer) => Promise<void>;
}

const bytes = z.int().nonnegative();

const replicaShape: z.ZodType<Replica> = z.object({
  pool: z.string().regex(poolPattern),
  volumeId: z.string().regex(VOLUME_ID),
  sizeBytes: bytes,
  generation: z.int().positive(),
  isThick: z.boolean(),
});

const offerRoute: RequestRoute<Replica, Offer> = {
  name: 'replica-offer',
  action: "measure the volume's data on",
  input: replicaShape,
  output: z.object({
    sizeBytes: bytes,
    generation: z.int().positive(),
    dataBytes: bytes,
    snapshots: z.array(snapshotShape),
  }),
  timeoutMs: 120_000,
};

interface WantedPart {
  readonly replica: Replica;
  readonly part: Part;
}

const partRoute: Route<WantedPart> = {
  name: 'replica-part',
  action: "read the volume's data from",
  input: z.object({
    replica: replicaShape,
    part: z.object({
      snapshot: z.string().regex(SNAPSHOT_NAME).optional(),
      sizeBytes: bytes,
      finalGeneration: z.int().optional(),
    }),
  }),
  timeoutMs: 120_000,
};

/** Lets all hosts, also this one, pull the replicas of this host. */
export function serveReplicas(ctx: Ctx, link: LinkRoutes, pools: Pools): void {
  link.serveRequest(ctx, offerRoute, (call, { input }) => pools.of(input.pool).transfers.offer(call, input));
  link.serveTunnel(ctx, partRoute, (call, { input: { part, replica } }) =>
    pools.of(replica.pool).transfers.send(call, replica, part),
  );
}

/**
 * Runs one pass into a pool of this host, and keeps the space for it from other volumes meanwhile.
 * @throws what `Transfers.receive` throws; `unavailable` if the other host cannot be reached
 */
export async function pullReplica(ctx: Ctx, deps: VolumeDeps, pull: Pull): Promise<Received> {
  const { link, pools } = deps;
  const { from, source: replica, isLast } = pull;
  const offer = await link.request(ctx, from, offerRoute, replica);
  await pull.checkOffer?.(offer);
  using room = await reserve(ctx, deps, pull, offer);
  return await pools.of(pull.pool).transfers.receive(ctx, destinationOf(pull), {
    offer,
    isLast,
    connect: (caller, part) => link.tunnel(caller, from, partRoute, { replica, part }),
    progress(doneBytes, totalBytes) {
      room.progress(doneBytes, totalBytes);
      pull.progress(doneBytes, totalBytes);
    },
  });
}

async function reserve(
  ctx: Ctx,
  deps: VolumeDeps,
  transfer: ReplicaTransfer,
  offer: Offer,
): Promise<ReservedSpace> {
  const replica = destinationOf(transfer);
  const claimed = await deps.pools.of(replica.pool).transfers.spaceFor(replica, offer);
  return deps.snapshotSpace.reserveForMove(ctx, transfer.volume, replica, claimed);
}

function destinationOf({ source: { volumeId, isThick }, pool }: ReplicaTransfer): TransferDestination {
  return { pool, volumeId, isThick };
}
