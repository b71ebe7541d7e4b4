/**
 * Removes volumes, and reports removals that are still in progress.
 *
 * A removal cannot be canceled, but the data goes to the trash (trash/). If the host that stores the data is
 * unavailable, the volume is gone for Docker, and that host finishes the removal when it is back.
 */
import { type Ctx, withDeadline } from '../../context.js';
import { AppError } from '../../errors.js';
import { isAnonymousVolume } from '../../lib/anonymous-volumes.js';
import { pollUntil } from '../../lib/poll.js';
import { sleep } from '../../lib/sleep.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import { wantedOf } from '../converge/wanted.js';
import { acquireAttachment } from '../using/attach.js';
import { fencePreviousUser } from '../using/fencing.js';
import { isBeingReleased } from '../using/remote-release.js';
import { checkRemovable } from '../storing/data-problems.js';
import { isUnavailable } from '../records/liveness.js';
import { storingNode, isReachableFrom } from '../records/volume.js';
import { beingRemovedError, rejectIfDuplicateNode } from '../volume-errors.js';
import type { ConnectedDeps } from '../connected-deps.js';
import { rejectIfOwned } from './ownership.js';

const POLL_MS = 25;
const UNDO_MS = 5000;
const CHECKS = 3;
const SNAPSHOT_MS = 10_000;

/**
 * Waits briefly while a snapshot has the volume: a schedule may have begun one just before the removal. Call
 * it before taking the volume's lock, which the snapshot may need.
 */
export async function waitForSnapshot(ctx: Ctx, { records }: ConnectedDeps, name: string): Promise<void> {
  const isFree = () => records.readableVolume(name)?.reservation?.kind !== 'snapshot';
  await pollUntil(withDeadline(ctx, SNAPSHOT_MS), { everyMs: POLL_MS }, isFree);
}

/**
 * Removes the volume, and waits until its host has done so.
 * The caller holds the volume's lock. Succeeds if there is no such volume. Anonymous volumes skip the trash.
 * @throws `in_use` while it is attached to any node, or belongs to a container, even a stopped one
 */
export async function removeVolume(
  ctx: Ctx,
  deps: ConnectedDeps,
  name: string,
  { skipsTrash }: { readonly skipsTrash: boolean },
): Promise<void> {
  const { counts, node, records, work } = deps;
  rejectIfDuplicateNode(deps, name);
  const volume = records.volume(name) ?? (await records.fetch(ctx, name));
  if (!volume) return;
  const attachedHere = records.usedBy(volume) === node;
  // Asks the engine even without a count, because counts can be lost.
  if (attachedHere || counts.total(volume.id) > 0) await work.dropStaleCounts(ctx, volume);
  if (await removeIfHostLeftCluster(ctx, deps, volume)) return;
  if (await abandonIfHostUnavailable(ctx, deps, volume)) return;
  // Finishes an earlier detach that was interrupted.
  if (attachedHere) await work.converge(ctx, name, { detachNow: true });
  else await awaitLateRelease(ctx, deps, volume);
  await checkRemovable(ctx, deps, volume);
  await markRemoving(ctx, deps, volume, skipsTrash || isAnonymousVolume(name));
  await work.converge(ctx, name);
  await waitUntilRemoved(ctx, deps, volume);
}

/** Another host keeps a volume for a moment after it has created a container with it. */
async function awaitLateRelease(ctx: Ctx, deps: ConnectedDeps, { id, name }: VolumeRecord): Promise<void> {
  const { link, liveness, records } = deps;
  const attachment = records.attachment(id);
  if (attachment === null || isUnavailable(liveness, attachment.node)) return;
  if (await isBeingReleased(ctx, link, attachment)) await records.fetch(ctx, name);
}

/**
 * Marks the volume as being removed. Repeats the ownership check if a container has used the volume during
 * that check.
 * @throws `in_use` if that keeps happening
 */
async function markRemoving(
  ctx: Ctx,
  deps: ConnectedDeps,
  volume: VolumeRecord,
  skipsTrash: boolean,
): Promise<void> {
  for (let check = 0; check < CHECKS; check += 1) {
    const unlessUsedSince = await rejectIfOwned(ctx, deps, volume);
    if (await releaseFromUnavailableNode(ctx, deps, volume)) continue;
    const removal = { unlessUsedSince, skipsTrash, node: deps.node, keepMs: deps.trashKeepMs };
    if (await deps.records.markRemoving(ctx, volume, removal)) return;
  }
  throw new AppError('in_use', `volume ${volume.name} is in use: containers keep starting with it`);
}

/**
 * Removes the records of a volume whose host became unavailable while creating it. That host deletes its
 * files later.
 */
async function abandonIfHostUnavailable(
  ctx: Ctx,
  { liveness, records }: ConnectedDeps,
  volume: VolumeRecord,
): Promise<boolean> {
  const host = storingNode(volume);
  if (volume.status !== 'creating' || host === null || !isUnavailable(liveness, host)) return false;
  return records.abandon(ctx, volume);
}

/**
 * Takes the attachment over from a node that is unavailable, as a mount does, fences that node, and releases
 * the attachment. Returns false if there is no such node. The caller holds the volume's lock.
 */
export async function releaseFromUnavailableNode(
  ctx: Ctx,
  deps: ConnectedDeps,
  volume: VolumeRecord,
): Promise<boolean> {
  const { records, liveness, failoverAfterMs, node, work } = deps;
  const { name } = volume;
  const holder = records.usedBy(volume) ?? node;
  // An earlier takeover may have failed before its fence.
  const isDue =
    holder === node
      ? records.volume(name)?.needsFence === true
      : isUnavailable(liveness, holder, failoverAfterMs);
  if (!isDue) return false;
  await acquireAttachment(ctx, deps, name);
  const wanted = wantedOf(deps, name, 'shared');
  try {
    if (wanted?.volume.needsFence === true) await fencePreviousUser(ctx, deps, wanted);
  } catch (reason) {
    await work.tryConverge(name, UNDO_MS, { detachNow: true });
    throw reason;
  }
  await work.converge(ctx, name, { detachNow: true });
  return true;
}

/**
 * Waits until the node that stores the volume has removed it. If that node is unavailable, the volume counts
 * as removed: a removal cannot be canceled, and the node finishes it when it is back.
 * @throws `unavailable` if the deadline is exceeded
 */
export async function waitUntilRemoved(
  ctx: Ctx,
  deps: ConnectedDeps,
  { name, id }: VolumeRecord,
): Promise<void> {
  const { records, liveness } = deps;
  for (;;) {
    const volume = records.volume(name);
    if (volume?.id !== id) return;
    const node = storingNode(volume);
    if (node === null || node === deps.node) return;
    if (isUnavailable(liveness, node)) {
      ctx.log.warn(
        { volume: name, node },
        'the host that stores the data is unavailable: it finishes the removal when it is back',
      );
      return;
    }
    if (ctx.signal.aborted) {
      const text = `volume ${name} is being removed: host ${records.nodeName(node)} has not finished yet; try again`;
      throw new AppError('unavailable', text);
    }
    await sleep(POLL_MS, ctx.signal);
  }
}

/**
 * True if another node is removing the volume. This host then treats the volume as gone, because nothing of
 * it is here.
 */
export function isRemovedElsewhere({ records, node }: ConnectedDeps, volume: VolumeRecord): boolean {
  return volume.status === 'removing' && !isReachableFrom(volume, node) && records.holder(volume.id) !== node;
}

/** Says that the volume is being removed, and what to do if its host is unavailable. */
export function removalPending({ records, node, liveness }: ConnectedDeps, volume: VolumeRecord): AppError {
  const { name } = volume;
  const host = storingNode(volume);
  if (host === null || host === node || !isUnavailable(liveness, host)) return beingRemovedError(name);
  return beingRemovedError(
    name,
    `host ${records.nodeName(host)}, which stores its data, is unavailable. The removal finishes when that host is back. If the host is lost, ` +
      `run "docker openebs host rm ${records.nodeName(host)}" to free the name`,
  );
}

/**
 * Removes the volume if the host with its data left the cluster. Returns false if that host is still in the
 * cluster, or if the volume is in use.
 */
export async function removeIfHostLeftCluster(
  ctx: Ctx,
  { records, liveness, counts, node, failoverAfterMs }: ConnectedDeps,
  volume: VolumeRecord,
): Promise<boolean> {
  const host = storingNode(volume);
  // This host's own record can be missing for a moment: its volumes must not be removed because of that.
  if (host === node) return false;
  const holder = records.usedBy(volume) ?? node;
  const isInUse =
    holder === node ? counts.total(volume.id) > 0 : !isUnavailable(liveness, holder, failoverAfterMs);
  if ((isInUse && holder !== host) || !(await records.removeWithoutHost(ctx, volume, node))) return false;
  ctx.log.warn({ volume: volume.name }, 'removed a volume whose data is on a host that left the cluster');
  return true;
}
