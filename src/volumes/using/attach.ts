/**
 * Acquires the attachment of a volume for this node, and attaches its device. The attachment may be free,
 * held by a live node, or held by a node that is unavailable.
 *
 * INVARIANTS
 * - A live node never loses an attachment: the transaction that takes it over checks the node's heartbeat. So
 *   nothing is taken over while etcd is unavailable.
 * - A node that is only cut off from etcd can lose its volume, but no data is damaged: the target ends all
 *   sessions of the old attachment before it admits the new one (Target.pm).
 */
import { type Ctx, withDeadline } from '../../context.js';
import { MissingDeviceError } from '../../dataplane/missing-device.js';
import { SameNodeIdError } from '../../dataplane/roles/role-client.js';
import type { Admission } from '../../dataplane/vsm/targets.js';
import { AppError, hasCode, isTemporary } from '../../errors.js';
import { isLoopback } from '../../lib/addresses.js';
import { adviseOnSilentHost } from '../silent-hosts.js';
import { sleep } from '../../lib/sleep.js';
import type { AttachmentRecord, TargetRecord, VolumeRecord } from '../../cluster/state/records.js';
import { type WantedVolume, deviceSpec, targetSpec } from '../converge/wanted.js';
import type { VolumeDeps } from '../deps.js';
import { isLost, isUnavailable } from '../records/liveness.js';
import {
  initiatorIqn,
  isHeldByOperation,
  isStoredOn,
  newAttachmentRecord,
  poolOf,
  replicaOf,
} from '../records/volume.js';
import {
  rejectIfDuplicateNode,
  usedByCloneError,
  UsedElsewhereError,
  volumeInUseError,
  reservedError,
  stillReleasingError,
} from '../volume-errors.js';
import { isBeingReleased } from './remote-release.js';

const POLL_MS = 250;
/**
 * How long to wait for a live node that still counts a mount of the volume. Docker 20.10 reports a container
 * as stopped before it unmounts the volume.
 */
const RELEASING_MS = 3000;

/**
 * Waits until the attachment is free or can be taken over. `last`: see `VolumeRecords.attach`.
 * @throws `in_use` while another node has it, `unavailable` or `conflict` if the volume's target cannot be
 * reached
 */
export async function acquireAttachment(
  ctx: Ctx,
  deps: VolumeDeps,
  name: string,
  last?: Admission,
): Promise<void> {
  const releasedBy = performance.now() + RELEASING_MS;
  const volume = deps.records.volume(name);
  const holder = volume && deps.records.usedBy(volume);
  /** Why this call is waiting. After a timeout, that explains more than the aborted request. */
  let refusal = holder && holder !== deps.node ? heldError(deps, name, holder) : null;
  const attachment = refusal && volume && deps.records.attachment(volume.id);
  // The question ends the wait of a late release there.
  if (attachment) void isBeingReleased(ctx, deps.link, attachment);
  for (;;) {
    try {
      refusal = await tryToAttach(ctx, deps, name, { last, releasedBy });
    } catch (reason) {
      throw ctx.signal.aborted && refusal ? refusal : reason;
    }
    if (!refusal) return;
    await sleep(POLL_MS, ctx.signal);
    if (ctx.signal.aborted) throw refusal;
  }
}

/** Returns null if the volume is attached now, or why the caller should retry later. */
async function tryToAttach(
  ctx: Ctx,
  deps: VolumeDeps,
  name: string,
  { last, releasedBy }: { readonly last: Admission | undefined; readonly releasedBy: number },
): Promise<AppError | null> {
  const { records, node, liveness } = deps;
  rejectIfDuplicateNode(deps, name);
  const volume = records.volume(name);
  const holder = volume && (await findHolder(ctx, deps, volume));
  if (holder && !isUnavailable(liveness, holder.node))
    return waitForRelease(ctx, deps, volume, { holder, releasedBy });
  if (holder) rejectIfTargetUnavailable(deps, volume);
  const unreachable = volume && findUnreachable(deps, volume);
  if (unreachable) return unreachable;
  if (holder) return takeOver(ctx, deps, name, holder);
  await records.attach(ctx, name, node, last);
  return null;
}

/**
 * Returns why the caller has to wait for the live host that has the volume.
 * @throws `in_use` after `releasedBy`, unless that host is releasing the volume or an operation holds it:
 * both end by themselves
 */
async function waitForRelease(
  ctx: Ctx,
  { link, records }: VolumeDeps,
  volume: VolumeRecord,
  { holder, releasedBy }: { readonly holder: AttachmentRecord; readonly releasedBy: number },
): Promise<AppError> {
  const { name, reservation } = volume;
  const host = records.nodeName(holder.node);
  if (reservation && isHeldByOperation(volume, holder.node))
    return reservedError(name, reservation, host, 'unavailable');
  const inUse = volumeInUseError(name, host);
  if (performance.now() < releasedBy) return inUse;
  // A release first writes the page cache, which takes long on a busy disk.
  if (await isBeingReleased(ctx, link, holder)) return stillReleasingError(name, host);
  throw inUse;
}

/** Returns an error if the holder has not been unavailable long enough, or is back. */
async function takeOver(
  ctx: Ctx,
  deps: VolumeDeps,
  name: string,
  holder: AttachmentRecord,
): Promise<AppError | null> {
  const { records, node } = deps;
  const isDue = isLost(deps, holder.node);
  if (!isDue || !(await records.takeOver(ctx, name, node, holder))) return heldError(deps, name, holder.node);
  ctx.log.warn({ volume: name, from: holder.node }, 'took the volume over from a host that is unavailable');
  return null;
}

/** Returns the attachment of another node. Confirms it in shared state, because the cache may be outdated. */
async function findHolder(
  ctx: Ctx,
  { records, node }: VolumeDeps,
  { id, name }: VolumeRecord,
): Promise<AttachmentRecord | null> {
  const ofOther = () => {
    const known = records.attachment(id);
    return known?.node === node ? null : known;
  };
  if (ofOther()) await records.fetch(ctx, name);
  return ofOther();
}

function heldError(
  { records, liveness, failoverAfterMs }: VolumeDeps,
  name: string,
  holder: string,
): AppError {
  const unavailableMs = liveness.unavailableMs(holder) ?? 0;
  if (unavailableMs === 0) return volumeInUseError(name, records.nodeName(holder));
  const text =
    `volume ${name} is attached to host ${records.nodeName(holder)}, which has been unavailable for ${seconds(unavailableMs)}. ` +
    `Other hosts can take the volume over after that host has been unavailable for ${seconds(failoverAfterMs)}: try again then`;
  return new UsedElsewhereError(text);
}

/**
 * Returns an error if the target listens on loopback of another host, but will soon be reachable: a host that
 * has just started a cluster moves its targets to an address that other hosts can reach.
 * @throws that error if a user must change the target's address
 */
function findUnreachable({ records, liveness, node }: VolumeDeps, volume: VolumeRecord): AppError | null {
  const target = records.target(volume.id);
  if (!target || target.node === node || !isLoopback(target.address)) return null;
  const text =
    `volume ${volume.name} is served on loopback (${target.address}) of host ${records.nodeName(target.node)}, which other hosts cannot reach. On that ` +
    'host, set TARGET_ADDRESS to an address that they can reach, and stop the containers that use the volume';
  const unreachable = new AppError('conflict', text);
  if (records.isAdvertised(target.node) && !isUnavailable(liveness, target.node)) return unreachable;
  throw unreachable;
}

/**
 * Taking the attachment over is useless while the node that stores the data is unavailable.
 * @throws `unavailable`
 */
function rejectIfTargetUnavailable(deps: VolumeDeps, { id, name }: VolumeRecord): void {
  const target = deps.records.target(id);
  const problem = target && unavailableHostProblem(deps, target);
  if (problem) throw new AppError('unavailable', `volume ${name} cannot be reached: ${problem}`);
}

/**
 * Attaches the device over iSCSI, or from a shared pool. If the node that stores the data is unavailable, or
 * has reported a problem with the volume, the error says so: the initiator's own message does not.
 */
async function attachOverNetwork(ctx: Ctx, deps: VolumeDeps, wanted: WantedVolume): Promise<void> {
  await attachUnlessMoved(ctx, deps, wanted).catch((reason: unknown) => {
    const failure = AppError.from(reason);
    if (failure instanceof SameNodeIdError) throw usedByCloneError(wanted.volume.name, deps.node);
    // A problem that the other host has recorded cannot be the cause here. It may even name a device that the
    // user has just added.
    if (failure instanceof MissingDeviceError) throw failure;
    const { target, volume } = wanted;
    const problem = target && (unavailableHostProblem(deps, target) ?? problemOfHost(deps, target));
    if (!problem) throw failure;
    const text = `volume ${volume.name} cannot be reached: ${problem} (${failure.message})`;
    throw new AppError(failure.code, text, { cause: reason });
  });
}

function problemOfHost({ records }: VolumeDeps, { node, volume }: TargetRecord): string | null {
  const problem = records.problemOn(node, volume);
  return problem === null ? null : `on host ${records.nodeName(node)}, ${problem}`;
}

/**
 * Gives up if the target's port or address changes, so that the next plan uses the new values. A target that
 * wakes may find its port taken, and a move changes its address.
 */
async function attachUnlessMoved(
  ctx: Ctx,
  { access, records }: VolumeDeps,
  wanted: WantedVolume,
): Promise<void> {
  const moved = new AbortController();
  const timer = setInterval(() => {
    const now = records.readableTarget(wanted.volume.id);
    if (now?.port !== wanted.target?.port || now?.address !== wanted.target?.address) moved.abort();
  }, POLL_MS);
  try {
    await access.attach({ ...ctx, signal: AbortSignal.any([ctx.signal, moved.signal]) }, deviceSpec(wanted));
  } catch (reason) {
    if (!moved.signal.aborted || ctx.signal.aborted) throw reason;
  } finally {
    clearInterval(timer);
  }
}

/** Says that the node that stores the data is unavailable. Returns null unless that is known. */
function unavailableHostProblem(
  { node, records, liveness }: VolumeDeps,
  target: TargetRecord,
): string | null {
  const unavailableMs = target.node === node ? 0 : (liveness.unavailableMs(target.node) ?? 0);
  if (unavailableMs === 0) return null;
  const where = records.nodeName(target.node);
  if (!records.isOfCluster(target.node))
    return `its data is on host ${where}, which was removed from the cluster: bring that host back, or remove the volume to give up its data`;
  return (
    `its data is on host ${where}, which has been unavailable for ${seconds(unavailableMs)}: bring that host back. ` +
    adviseOnSilentHost(where, unavailableMs / 1000).todo
  );
}

function seconds(ms: number): string {
  return `${String(Math.round(ms / 1000))} s`;
}

/** How long a mount waits for etcd before it continues without etcd. */
const FREE_ATTACH_MS = 4000;
const LOCK_MS = 5000;
const LOCK_POLL_MS = 20;

/**
 * Acquires the attachment on the host that stores the data. There, the lock on the backing file decides who
 * may write (direct-access.ts), so a mount works without etcd: the host records the attachment locally, and
 * in etcd when that is available again.
 *
 * `released`: this host was the last to use the volume, so its last CHAP account can be used again, and the
 * target needs no change.
 * @throws as `acquireAttachment` does, unless etcd is unavailable and no other host can have the volume
 */
export async function acquireDirectAttachment(
  ctx: Ctx,
  deps: VolumeDeps,
  { volume }: WantedVolume,
  released: boolean,
): Promise<void> {
  const { records, targets } = deps;
  const isFree = records.attachment(volume.id) === null;
  if (isFree && !records.current && (await attachWithoutEtcd(ctx, deps, volume))) return;
  const admitted = released ? await targets.readAdmission(volume.id) : null;
  // `onlyFrom` is set if hosts that left the cluster may know this account: then the volume gets a new one.
  const last = admitted?.onlyFrom === undefined ? (admitted ?? undefined) : undefined;
  const limited = isFree ? withDeadline(ctx, FREE_ATTACH_MS) : ctx;
  await acquireAttachment(limited, deps, volume.name, last).catch(async (reason: unknown) => {
    const isEtcdUnavailable = isTemporary(reason) || hasCode(reason, 'canceled');
    if (!isFree || !isEtcdUnavailable || ctx.signal.aborted) throw reason;
    if (!(await attachWithoutEtcd(ctx, deps, volume))) throw reason;
  });
}

/**
 * Returns false if the target's last client was another host: only etcd knows whether that host still uses
 * the volume.
 */
async function attachWithoutEtcd(ctx: Ctx, deps: VolumeDeps, volume: VolumeRecord): Promise<boolean> {
  const { node, records, targets } = deps;
  rejectIfDuplicateNode(deps, volume.name);
  records.rejectIfExclusive(volume);
  const { specHash } = await targets.observe(ctx, replicaOf(volume));
  const last = await targets.readAdmission(volume.id);
  if (!specHash || (last !== null && last.initiatorIqn !== initiatorIqn(node))) return false;
  const epoch = Math.max(volume.epoch, last?.epoch ?? 0);
  await records.assume(newAttachmentRecord({ ...volume, epoch }, node));
  ctx.log.warn({ volume: volume.name }, 'etcd is unavailable: volume attached without it');
  return true;
}

/** Attaches the block device of the volume, directly or over the network. */
export function attachDevice(ctx: Ctx, deps: VolumeDeps, wanted: WantedVolume): Promise<void> {
  return wanted.access === 'direct' ? attachHere(ctx, deps, wanted) : attachOverNetwork(ctx, deps, wanted);
}

/** Retries while the target holds the lock: it may have started with its previous spec. */
async function attachHere(
  ctx: Ctx,
  { access, pools, fileGuard, targets }: VolumeDeps,
  wanted: WantedVolume,
): Promise<void> {
  // Reports a missing or damaged file clearly, unlike the kernel's error.
  await poolOf(pools, wanted.volume).verify(replicaOf(wanted.volume));
  const deadline = performance.now() + LOCK_MS;
  for (;;) {
    try {
      await access.attach(ctx, deviceSpec(wanted));
      return;
    } catch (reason) {
      if (!hasCode(reason, 'in_use')) throw reason;
      if (performance.now() > deadline) {
        await fileGuard.rejectOtherDevice(deviceSpec(wanted));
        throw reason;
      }
      await sleep(LOCK_POLL_MS, ctx.signal);
      await targets.release(ctx, targetSpec(wanted, wanted.attachment));
    }
  }
}

/**
 * Records the attachment in etcd if it is missing there, after a mount without etcd or a restore of etcd.
 * Also replaces an attachment of another host: that host cannot have written, because the device on this host
 * holds the lock of the backing file.
 */
export async function recordDirectAttachment(ctx: Ctx, deps: VolumeDeps, known: VolumeRecord): Promise<void> {
  const { id, name } = known;
  const { node, records, access } = deps;
  const isRecorded = () => records.usedBy(known) === node && !records.isAssumed(id);
  if (!isStoredOn(known, node) || isRecorded()) return;
  if ((await access.observe(ctx, id)).kind !== 'direct') return;
  const volume = await records.fetch(ctx, name);
  if (volume?.id !== id || isRecorded()) return;
  if (await records.reattach(ctx, volume, newAttachmentRecord(volume, node)))
    ctx.log.warn({ volume: name }, 'recorded this host as the user of the volume: etcd had no such record');
}
