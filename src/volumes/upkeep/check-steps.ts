/**
 * The parts of the check of one volume (upkeep.ts) that come before and after its plans. The caller holds the
 * volume's lock.
 */
import { type Ctx, withDeadline } from '../../context.js';
import { AppError } from '../../errors.js';
import { untilAborted } from '../../lib/sleep.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import { targetSpec, wantedOf } from '../converge/wanted.js';
import { mustGrowMounted, mustReplicaGrow } from '../records/growth.js';
import { isControlledBy, isHeldByOperation, isRestoring, isShared, replicaOf } from '../records/volume.js';
import type { ConnectedDeps } from '../connected-deps.js';
import { recordAdmission } from '../storing/admissions.js';
import { findDataProblem } from '../storing/data-problems.js';

/**
 * The time for a write to etcd. It is short, because a mount, which needs no etcd, may be waiting for the
 * volume's lock.
 */
const RECORD_MS = 1000;

/** Updates the problem that the volume's Status shows. Returns true if there is none. */
export async function reportProblem(ctx: Ctx, deps: ConnectedDeps, volume: VolumeRecord): Promise<boolean> {
  const { converger, work } = deps;
  // The check of an image in Ceph does not need the lock, so it may go on without. The next check repeats it.
  const urged = isShared(volume) ? work.locks.urged(volume.name) : undefined;
  const found = await untilAborted(() => findDataProblem(ctx, deps, volume), urged);
  if (found === undefined) return false;
  const problem = found ?? (await converger.using.deadDevices.problemOf(volume));
  if (problem === null) work.problems.delete(volume.name);
  else work.problems.set(volume.name, problem);
  return problem === null;
}

/** Returns true if this host still has to carry out a step of a growth. */
export function isGrowing(deps: ConnectedDeps, volume: VolumeRecord): boolean {
  const { counts, node } = deps;
  if (isControlledBy(volume, node) && mustReplicaGrow(volume)) return true;
  return (counts.total(volume.id) > 0 || isHeldByOperation(volume, node)) && mustGrowMounted(volume);
}

/**
 * Returns true if the volume needs no further check: no step waits for the engine, for etcd or for time, and
 * an event would announce each change.
 */
export function isAtRest(deps: ConnectedDeps, { id, status, provision }: VolumeRecord): boolean {
  const { converger, counts, node, records } = deps;
  const attachment = records.attachment(id);
  const isMounted = counts.total(id) > 0;
  const isAttached = [
    attachment?.node === node && !records.isAssumed(id),
    converger.using.accessOf(id) !== '',
  ];
  if (isAttached.some((one) => one !== isMounted) || converger.storing.idle.sleepsInMs(id) === 0)
    return false;
  // Another host may discard blocks of a thick volume, or get another address.
  const isServed = records.isAttachedElsewhere(id, node);
  return (
    status === 'ready' && records.current && !(isServed && (provision === 'thick' || attachment?.onlyFrom))
  );
}

/**
 * Tells the other hosts whom the target has admitted, and whether it is asleep. Returns false if that failed.
 */
export async function recordTarget(ctx: Ctx, deps: ConnectedDeps, volume: VolumeRecord): Promise<boolean> {
  const { converger, node, records } = deps;
  try {
    await recordAdmission(ctx, deps, volume);
    const [target, isAsleep] = [
      records.target(volume.id),
      converger.storing.idle.isAsleep(volume.id) === true,
    ];
    if (target?.node === node && (target.isAsleep === true) !== isAsleep)
      await records.changeTarget(withDeadline(ctx, RECORD_MS), volume.id, { isAsleep });
    return true;
  } catch (err) {
    ctx.log.debug(
      { volume: volume.name, err },
      'cannot record the state of the target in etcd yet: retrying',
    );
    return false;
  }
}

/** Writes the failure of a create or a restore to the volume's record, for the host that waits for it. */
export async function recordFailure(
  ctx: Ctx,
  deps: ConnectedDeps,
  volume: VolumeRecord,
  reason: unknown,
): Promise<void> {
  const { code, message } = AppError.from(reason);
  if (code === 'canceled' || code === 'deadline_exceeded') return;
  const { records } = deps;
  const known = records.volume(volume.name);
  // The same failure is not written again, because each write triggers another attempt.
  if (known === null || !isAwaited(volume) || !isAwaited(known) || known.failure === message) return;
  await records.change(ctx, volume, (now) => (isAwaited(now) ? { ...now, failure: message } : now));
}

function isAwaited(volume: VolumeRecord): boolean {
  return volume.status === 'creating' || (volume.status === 'ready' && isRestoring(volume));
}

/**
 * Stops serving the volume on a host that has the node ID of another one: the data here is an outdated copy.
 */
export async function stopServing(ctx: Ctx, deps: ConnectedDeps, volume: VolumeRecord): Promise<void> {
  const { name } = volume;
  const { targets } = deps;
  const wanted = wantedOf(deps, name, 'direct');
  if (wanted?.isStoredHere !== true) return;
  const target = await targets.observe(ctx, replicaOf(volume));
  if (!target.present || targets.isReleased(target) || target.settings.get('local') === 'yes') return;
  // Such a target closes the backing file, and needs no address: the other host may have it.
  await targets.release(ctx, { ...targetSpec(wanted, null), isDirect: true });
  ctx.log.warn({ volume: name }, 'no longer serving the volume: another host has the same node ID');
}
