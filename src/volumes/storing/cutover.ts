/**
 * The new host's part in the switch of a move. It accepts the data when the records name this host, and
 * corrects records from before the move. The caller holds the volume's lock.
 * INVARIANTS
 * - A replica gets its cutover note after the records have named it, and before it has a writer.
 * - By then, each replica of an earlier generation has a move mark. So the replica whose note has the highest
 * generation is the volume, whatever the records say.
 */
import type { Ctx } from '../../context.js';
import type { PoolScope } from '../../dataplane/pools/pools.js';
import { findFreePort } from '../../dataplane/vsm/ports.js';
import { failPoint } from '../../lib/fail-points.js';
import type { TargetRecord, VolumeRecord } from '../../cluster/state/records.js';
import type { VolumeDeps } from '../deps.js';
import {
  isInCutover,
  isAt,
  type ReplicaLocation,
  withAcceptedReplica,
  withCutoverReplica,
} from '../records/moving.js';
import { activeReplica, isControlledBy, replicaOf, targetIqn } from '../records/volume.js';

/** Puts the data of a replica in cutover in its place, and records that containers can use it. */
export async function acceptReplica(ctx: Ctx, deps: VolumeDeps, { id, name }: VolumeRecord): Promise<void> {
  const { node, pools, records } = deps;
  // Cached records may be from before the old host has taken the volume back.
  const volume = await records.fetch(ctx, name);
  if (volume?.id !== id || !isInCutover(volume) || !isControlledBy(volume, node)) return;
  const replica = replicaOf(volume);
  const pool = pools.of(replica.pool);
  const { generation } = replica;
  // If the new host was lost before it accepted the data, this is the old host again, and its replica has a
  // mark.
  await pool.moveMarks.unmark(replica);
  await pool.transfers.adopt(ctx, replica);
  await pool.verify(replica);
  await pool.moveMarks.noteCutover(replica, { node, generation });
  await failPoint('before cutover record');
  const target = await ownTarget(ctx, deps, volume, pool.name);
  await records.relocate(ctx, volume, target, (now) =>
    isInCutover(now) && activeReplica(now).generation === generation ? withAcceptedReplica(now) : null,
  );
}

/**
 * Corrects the records if they are older than a move of the volume into a pool that this host reaches. The
 * cached records must be current. Returns true if it has changed them.
 */
export async function reclaimVolume(
  ctx: Ctx,
  deps: VolumeDeps,
  volume: VolumeRecord,
  scope: PoolScope,
): Promise<boolean> {
  const { node, pools, records } = deps;
  for (const { pool, volumeId } of await pools.collect(scope, (one) => one.list())) {
    const location = ownLocation(deps, pool);
    if (volumeId !== volume.id || isAt(activeReplica(volume), location)) continue;
    const cutover = await pools.of(pool).moveMarks.readCutover({ pool, volumeId });
    if (cutover === null || (cutover.node !== node && location.isShared !== true)) continue;
    const { generation } = cutover;
    const isOutdated = (now: VolumeRecord) =>
      now.status === 'ready' && activeReplica(now).generation < generation;
    if (!isOutdated(volume)) continue;
    const target = await ownTarget(ctx, deps, volume, pool);
    const isRecorded = await records.relocate(ctx, volume, target, (now) =>
      isOutdated(now) ? withAcceptedReplica(withCutoverReplica(now, location, generation)) : null,
    );
    if (isRecorded)
      ctx.log.warn(
        { volume: volume.name, pool },
        'corrected the location of the volume: the records were older than its move',
      );
    return isRecorded;
  }
  return false;
}

/** Returns the pool with this name, as this host reaches it. */
export function ownLocation({ node, pools }: VolumeDeps, pool: string): ReplicaLocation {
  return { node, pool, isShared: !pools.of(pool).hasHost };
}

/**
 * Returns the record of the volume's target on this host; null in a shared pool. One that exists keeps its
 * address, because an initiator may use it.
 */
export async function ownTarget(
  ctx: Ctx,
  { node, pools, records, targetAddress, targetPorts, targets }: VolumeDeps,
  { id, name }: VolumeRecord,
  pool: string,
): Promise<TargetRecord | null> {
  if (!pools.of(pool).hasHost) return null;
  const { settings } = await targets.observe(ctx, { pool, volumeId: id });
  const address = settings.get('address') ?? targetAddress;
  const others = records.targetsOn(node).filter(({ volumeId }) => volumeId !== id);
  const port =
    Number(settings.get('port')) ||
    (await findFreePort(address, targetPorts, new Set(others.map((one) => one.port))));
  return { schema: 1, volume: name, volumeId: id, node, iqn: targetIqn(id), address, port };
}
