/**
 * Removes volumes, and reports removals that are still in progress.
 *
 * A removal cannot be canceled, but the data goes to the trash (trash/). If the host that stores the data is unavailable, the volume
 * is gone for Docker, and that host finishes the removal when it is back.
 */
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { isAnonymousVolume } from '../../lib/anonymous-volumes.js';
import { sleep } from '../../lib/sleep.js';
import type { VolumeRecord } from '../../state/records.js';
import { acquireAttachment } from '../using/attach.js';
import { checkRemovable } from '../storing/data-problems.js';
import { isUnavailable } from '../records/liveness.js';
import { storingNode, isStoredOn } from '../records/volume.js';
import { beingRemovedError, rejectIfDuplicateNode, volumeInUseError } from '../volume-errors.js';
import { few } from '../../lib/text.js';
import type { ServiceDeps } from '../service-deps.js';

const POLL_MS = 25;
const CHECKS = 3;

/**
 * The caller holds the volume's lock. Succeeds if there is no such volume. Anonymous volumes skip the trash.
 * @throws `in_use` while it is attached to any node, or belongs to a container, even a stopped one
 */
export async function removeVolume(
  ctx: Ctx,
  deps: ServiceDeps,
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
  if (await abandonIfHostAway(ctx, deps, volume)) return;
  // Finishes an earlier detach that was interrupted.
  if (attachedHere) await work.converge(ctx, name, { detachNow: true });
  await checkRemovable(ctx, deps, volume);
  await markRemoving(ctx, deps, volume, skipsTrash || isAnonymousVolume(name));
  await work.converge(ctx, name);
  await waitUntilRemoved(ctx, deps, volume);
}

/** Checks again if a container has used the volume during the check. @throws `in_use` if that happens again and again */
async function markRemoving(
  ctx: Ctx,
  deps: ServiceDeps,
  volume: VolumeRecord,
  skipsTrash: boolean,
): Promise<void> {
  for (let check = 0; check < CHECKS; check += 1) {
    const unlessUsedSince = await rejectIfOwned(ctx, deps, volume);
    if (await releaseFromAwayNode(ctx, deps, volume)) continue;
    if (await deps.records.markRemoving(ctx, volume, { unlessUsedSince, skipsTrash })) return;
  }
  throw new AppError('in_use', `volume ${volume.name} is in use: containers keep starting with it`);
}

/** Removes the records of a volume whose host became unavailable while creating it. That host deletes its files later. */
async function abandonIfHostAway(
  ctx: Ctx,
  { liveness, records }: ServiceDeps,
  volume: VolumeRecord,
): Promise<boolean> {
  const host = storingNode(volume);
  if (volume.status !== 'creating' || host === null || !isUnavailable(liveness, host)) return false;
  return records.abandon(ctx, volume);
}

/** Takes the attachment over from a node that is unavailable, as a mount does, and releases it. Returns false if there is none. */
async function releaseFromAwayNode(ctx: Ctx, deps: ServiceDeps, volume: VolumeRecord): Promise<boolean> {
  const { records, liveness, failoverAfterMs, work } = deps;
  const holder = records.usedBy(volume);
  if (holder === undefined || !isUnavailable(liveness, holder, failoverAfterMs)) return false;
  await acquireAttachment(ctx, deps, volume.name);
  await work.converge(ctx, volume.name, { detachNow: true });
  return true;
}

/**
 * Waits until the node that stores the volume has removed it. If that node is unavailable, the volume counts as removed: a
 * removal cannot be canceled, and the node finishes it when it is back. @throws `unavailable` if the deadline is exceeded
 */
export async function waitUntilRemoved(
  ctx: Ctx,
  deps: ServiceDeps,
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

/** True if another node is removing the volume. This host then treats the volume as gone, because nothing of it is here. */
export function isRemovedElsewhere({ records, node }: ServiceDeps, volume: VolumeRecord): boolean {
  return volume.status === 'removing' && !isStoredOn(volume, node) && records.holder(volume.id) !== node;
}

export function removalPending({ records, node, liveness }: ServiceDeps, volume: VolumeRecord): AppError {
  const { name } = volume;
  const host = storingNode(volume);
  if (host === null || host === node || !isUnavailable(liveness, host)) return beingRemovedError(name);
  return beingRemovedError(
    name,
    `host ${records.nodeName(host)}, which stores its data, is unavailable. The removal finishes when that host is back. If the host is lost, ` +
      `run "docker openebs node rm ${records.nodeName(host)}" to free the name`,
  );
}

/**
 * Removes the volume if the host with its data left the cluster. Returns false if that host is still in the cluster, or if the
 * volume is in use.
 */
export async function removeIfHostLeftCluster(
  ctx: Ctx,
  { records, liveness, counts, node, failoverAfterMs }: ServiceDeps,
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

/**
 * Finds out whether a container still has a volume. Docker itself protects the volumes of stopped containers, but only on the
 * host of the container, and only if the plugin ran when Docker started.
 */

/** How long to wait for the other hosts to list their containers. Longer than the 15 s after which a failed host is unavailable. */
const REPORT_MS = 20_000;
const REPORT_POLL_MS = 50;

/** A container that has the volume. */
interface Owner {
  readonly container: string;
  /** Its host. */
  readonly node: string;
}

/**
 * Returns the revision of shared state until which this is certain; Infinity if there is no other host.
 * @throws `in_use` if a container on any host has the volume, `unavailable` if a host does not say whether it has one
 */
export async function rejectIfOwned(ctx: Ctx, deps: ServiceDeps, volume: VolumeRecord): Promise<number> {
  const { engine, node, records } = deps;
  if (volume.status !== 'ready') return Infinity;
  const here = new Set(await engine.volumeUsers(ctx, volume.name, 'all'));
  const owners = [...here].map((container) => ({ container, node }));
  if (owners.length > 0) throw ownedError(deps, volume, owners);
  const others = records.nodes().filter((other) => other !== node);
  return others.length === 0 ? Infinity : rejectIfOwnedBy(ctx, deps, volume, others);
}

async function rejectIfOwnedBy(
  ctx: Ctx,
  deps: ServiceDeps,
  volume: VolumeRecord,
  others: readonly string[],
): Promise<number> {
  const { inventory, liveness } = deps;
  const { name } = volume;
  let silent = others;
  const request = await inventory.ask(ctx);
  const endsAt = performance.now() + REPORT_MS;
  for (;;) {
    const answers = await Promise.all(silent.map((other) => askHost(ctx, deps, { name, other, request })));
    const owners = answers.flatMap((answer) => answer.owners);
    if (owners.length > 0) throw ownedError(deps, volume, owners);
    silent = answers.flatMap((answer) => (answer.isComplete ? [] : [answer.node]));
    if (silent.length === 0 && answers.length === others.length) return request;
    // A host that has answered early may have got a container since.
    if (silent.length === 0) {
      silent = others;
      continue;
    }
    const isOver = performance.now() > endsAt || ctx.signal.aborted;
    if (isOver || silent.every((other) => isUnavailable(liveness, other)))
      throw unknownError(deps, name, silent);
    await sleep(REPORT_POLL_MS, ctx.signal);
  }
}

/**
 * `isComplete`: the host has no other container with the volume. Docker creates containers also while its host has no connection to
 * etcd, but none with a volume that is newer than the last connection.
 */
async function askHost(
  ctx: Ctx,
  { inventory, liveness, records }: ServiceDeps,
  { name, other, request }: { readonly name: string; readonly other: string; readonly request: number },
): Promise<{ readonly node: string; readonly owners: readonly Owner[]; readonly isComplete: boolean }> {
  const report = await inventory.read(ctx, other);
  const isCurrent = report?.isCurrent(request) === true;
  // Without a current list, a host that runs may just have removed the container.
  const isValid = isCurrent || isUnavailable(liveness, other);
  const found = isValid ? (report?.containers ?? []) : [];
  return {
    node: other,
    owners: found
      .filter(({ volumes }) => volumes.includes(name))
      .map((container) => ({ container: container.name, node: other })),
    isComplete: isCurrent || liveness.isGoneSince(other, records.createdAt(name)),
  };
}

function ownedError(deps: ServiceDeps, volume: VolumeRecord, owners: readonly Owner[]): AppError {
  const { liveness, node, records } = deps;
  const { name } = volume;
  const holder = records.usedBy(volume);
  if (holder !== undefined && !isUnavailable(liveness, holder))
    return volumeInUseError(name, records.nodeName(holder));
  const names = owners.map(({ container, node: host }) =>
    host === node ? container : `${container} on host ${records.nodeName(host)}`,
  );
  const away = owners.find(({ node: host }) => isUnavailable(liveness, host));
  const remedy = 'remove the container first, even if it is stopped';
  const text = `volume ${name} belongs to ${few(names)}: ${remedy}`;
  return new AppError('in_use', away ? `${text}. ${describeAway(deps, away.node)}` : text);
}

function unknownError(deps: ServiceDeps, name: string, silent: readonly string[]): AppError {
  const { liveness, records } = deps;
  const away = silent.find((node) => isUnavailable(liveness, node));
  const why =
    away === undefined
      ? `host ${few(silent.map((node) => records.nodeName(node)))} did not report its containers in time. Check that Docker ` +
        'answers there and that all hosts have the same version of the plugin, then try again'
      : `a container on host ${records.nodeName(away)} may have it. ${describeAway(deps, away)}`;
  return new AppError('unavailable', `volume ${name} cannot be removed now: ${why}`);
}

function describeAway({ records }: ServiceDeps, node: string): string {
  const host = records.nodeName(node);
  return `Host ${host} is unavailable: start it or reconnect it. If it is lost, run "docker openebs node rm ${host}" first`;
}
