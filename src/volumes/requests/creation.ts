/**
 * Creates volumes: chooses the host that stores the data, writes the records, and waits until that host has
 * created the volume.
 *
 * INVARIANTS
 * - The name is the key: if several hosts create one name at once, one of them creates the volume and the
 *   others wait for it.
 * - The records, which name the chosen host, are written first. That host then creates the volume
 *   (upkeep.ts), even if the requesting host fails.
 * - If a host fails or is too slow, one transaction removes the records, unless the volume is ready by then.
 *   The host deletes its files as soon as it can (leftovers.ts).
 */
import { type Ctx, withDeadline } from '../../context.js';
import { findFreePort } from '../../dataplane/vsm/ports.js';
import { AppError, isTemporary } from '../../errors.js';
import { sleep } from '../../lib/sleep.js';
import type { TargetRecord, VolumeRecord } from '../../cluster/state/records.js';
import { describeDifference, type VolumeSpec } from '../../config/volume-options/options.js';
import type { VolumeDeps } from '../deps.js';
import { PLACEMENT_LOCK } from '../converge/volume-work.js';
import type { ConnectedDeps } from '../connected-deps.js';
import { mustReplicaGrow } from '../records/growth.js';
import { chooseHost, isPlaced, type NewVolume } from '../placement.js';
import { growsWithDisk, sizeOnDisk } from '../space/disk-size.js';
import { isUnavailable } from '../records/liveness.js';
import {
  newVolumeId,
  targetIqn,
  optionsOf,
  storingNode,
  activeReplica,
  controllerOf,
  withActiveReplica,
} from '../records/volume.js';
import { findPredecessor } from '../trash/deleted-volumes.js';
import { rejectIfDuplicateNode, takenNameError } from '../volume-errors.js';
import { asCloneOf, checkOrigin, newCloneOperation, waitUntilCopied } from './cloning.js';
import { removalPending, removeIfHostLeftCluster, waitUntilRemoved } from './removal.js';
import type { ServiceOptions } from '../../config/volume-options/volume-option.js';

/**
 * How long one host may take to create the volume. Longer than the 15 s after which a stopped host counts as
 * unavailable.
 */
const HOST_MS = 25_000;
/**
 * After this time the create succeeds, and the copy of a clone continues, because Docker may wait only 30 s.
 * Mounts then wait for the copy.
 */
const COPY_MS = 20_000;
const CANCEL_MS = 60_000;
/** How long to wait while another host removes a volume that it could not create. */
const REMOVAL_MS = 5000;
const POLL_MS = 25;

/** The records of a volume that is being created. */
interface PendingCreate {
  readonly volume: VolumeRecord;
  /** The host that creates its data. */
  readonly host: string;
  /** False: another call has written the records. */
  readonly isNew: boolean;
}

/**
 * Creates the volume, and waits until it is ready, except for a clone whose copy takes long.
 * The caller holds the volume's lock. If a host cannot create the volume, the next one gets it.
 * @throws `conflict` if the volume exists with other options or is being removed, `unavailable` if no host
 * can store it
 */
export async function createVolume(ctx: Ctx, deps: ConnectedDeps, request: NewVolume): Promise<void> {
  const { records } = deps;
  /** Host -> why it could not create the volume. */
  const failed = new Map<string, string>();
  for (;;) {
    const pending = await begin(ctx, deps, request, failed);
    if (!pending) continue;
    const { volume, host, isNew } = pending;
    const answer = withDeadline(ctx, Math.min(COPY_MS, deps.mountTimeoutMs));
    if (!(await waitUntilCopied(answer, deps, volume.name))) return;
    const failure = await waitForHost(ctx, deps, pending);
    const isGone = failure !== null && (await cancel(deps, pending));
    // Its host may have finished just before.
    if (records.isReady(volume)) return;
    if (failure === null) continue;
    if (!isGone || !mayChooseAgain(ctx, deps, request)) throw failure;
    ctx.log.warn(
      { volume: volume.name, host, err: failure },
      'the chosen host could not create the volume: choosing a host again',
    );
    // If another call began this create, the failure does not exclude the host: its cause may be gone by now.
    if (isNew) failed.set(host, failure.message);
  }
}

function mayChooseAgain({ signal }: Ctx, deps: ConnectedDeps, request: NewVolume): boolean {
  return isPlaced(deps, request) && !signal.aborted;
}

/**
 * Writes the records, unless the volume exists. Null: try again, because another host was faster, or has
 * removed the volume.
 */
async function begin(
  ctx: Ctx,
  deps: ConnectedDeps,
  request: NewVolume,
  failed: ReadonlyMap<string, string>,
): Promise<PendingCreate | null> {
  const { records } = deps;
  const existing = await findExisting(ctx, deps, request.name);
  if (existing) rejectIfDifferent(deps, existing, request);
  if (!existing && !(await insertRecords(ctx, deps, request, failed))) return null;
  const volume = records.volume(request.name) ?? (await records.fetch(ctx, request.name));
  return volume && { volume, host: controllerOf(volume) ?? deps.node, isNew: existing === null };
}

function rejectIfDifferent(
  { extensions }: VolumeDeps,
  existing: VolumeRecord,
  { name, spec, populating }: NewVolume,
): void {
  if (populating !== undefined) {
    if (existing.populating?.operation === populating.mark.operation) return;
    throw takenNameError(name);
  }
  const difference = differenceTo(existing, spec, extensions.options);
  if (difference)
    throw new AppError('conflict', `volume ${name} already exists with other options: ${difference}`);
}

/**
 * A volume that has grown or was updated still matches the options with which it was created, for example in
 * a Compose file.
 */
function differenceTo(
  existing: VolumeRecord,
  spec: VolumeSpec,
  ofServices: ServiceOptions,
): string | undefined {
  const { wantedBytes } = existing;
  const hasGrown = existing.hasGrown === true || mustReplicaGrow(existing) || growsWithDisk(existing);
  const sizeBytes = hasGrown ? Math.min(wantedBytes, spec.sizeBytes) : wantedBytes;
  return describeDifference({ ...optionsOf(existing), sizeBytes }, spec, existing.updated, ofServices);
}

/**
 * Returns the volume that has this name; null if the name is free.
 * @throws `conflict` while that volume is being removed
 */
async function findExisting(ctx: Ctx, deps: ConnectedDeps, name: string): Promise<VolumeRecord | null> {
  const { records } = deps;
  const known = records.volume(name);
  // Another host may still be removing a volume that it could not create.
  if (known?.status === 'removing' && activeReplica(known).state !== 'ready')
    await waitUntilRemoved(withDeadline(ctx, REMOVAL_MS), deps, known).catch(() => undefined);
  const existing = records.volume(name) ?? (await records.fetch(ctx, name));
  if (existing?.status !== 'removing') return existing;
  if (await removeIfHostLeftCluster(ctx, deps, existing)) return null;
  throw removalPending(deps, existing);
}

/**
 * Chooses the host and writes the records. Returns false if another host was faster.
 * It handles one volume at a time, so that the next choice of a host takes this one into account.
 */
async function insertRecords(
  ctx: Ctx,
  deps: ConnectedDeps,
  request: NewVolume,
  failed: ReadonlyMap<string, string>,
): Promise<boolean> {
  const { records, scheduler, work } = deps;
  records.checkCluster();
  rejectIfDuplicateNode(deps, request.name);
  const id = newVolumeId();
  const origin = request.spec.from === '' ? null : await checkOrigin(ctx, deps, request);
  const choose = async () =>
    origin ? (storingNode(origin) ?? deps.node) : chooseHost(ctx, deps, request, failed);
  // An external scheduler may be slow, so it runs outside the lock.
  const chosen = scheduler.decidesAll ? await choose() : null;
  const spec = await withFirstSize(deps, request);
  const isEmpty = origin === null && request.populating === undefined;
  const replaces = isEmpty ? findPredecessor(deps, request.name)?.volume.id : undefined;
  const insert = async () => {
    const node = chosen ?? (await choose());
    const onHost = withPopulatingMark(
      { ...newVolumeRecord(request.name, spec, node), id, replaces },
      request,
    );
    const volume =
      request.isShared === true ? withActiveReplica(onHost, { node: null, controller: node }) : onHost;
    const target = await planTargetRecord(deps, volume);
    if (origin === null) return records.insert(ctx, volume, target);
    return records.insert(ctx, asCloneOf(volume, origin), target, newCloneOperation(volume, node));
  };
  const blocker = 'the plugin is still choosing a host for another volume';
  return work.locks.run(ctx, PLACEMENT_LOCK, insert, blocker).catch(async (reason: unknown) => {
    // etcd may have written the records, and have failed before its answer.
    const isUnknown = isTemporary(reason);
    const found = isUnknown ? await records.fetch(ctx, request.name).catch(() => null) : null;
    if (found?.id === id) return true;
    throw reason;
  });
}

/** If the disk is on another host or cannot be read, the volume follows it after its first mount. */
async function withFirstSize(deps: VolumeDeps, request: NewVolume): Promise<VolumeSpec> {
  const { spec } = request;
  if (!growsWithDisk(spec) || spec.from !== '') return spec;
  const pool = deps.pools.of(spec.pool);
  const disk = isPlaced(deps, request) ? null : await pool.disk().catch(() => null);
  return { ...spec, sizeBytes: Math.max(spec.sizeBytes, sizeOnDisk(disk?.sizeBytes ?? 0)) };
}

function withPopulatingMark(volume: VolumeRecord, { populating }: NewVolume): VolumeRecord {
  return populating === undefined
    ? volume
    : { ...(populating.adapt?.(volume) ?? volume), populating: populating.mark };
}

/**
 * Returns the record of the target that a new or restored volume gets; null in a shared pool. The caller
 * holds PLACEMENT_LOCK.
 */
export async function planTargetRecord(deps: VolumeDeps, volume: VolumeRecord): Promise<TargetRecord | null> {
  const node = storingNode(volume);
  return node === null ? null : newTargetRecord(volume, { node, ...(await locationOn(deps, node)) });
}

/**
 * Chooses the address and port of a new target. For another host this is only a proposal: that host chooses
 * another port if this one is in use, or outside its own TARGET_PORTS.
 */
async function locationOn(
  { node: here, records, targetAddress, targetPorts: ports }: VolumeDeps,
  node: string,
): Promise<Pick<TargetRecord, 'address' | 'port'>> {
  const taken = records.portsOn(node);
  if (node === here) return { address: targetAddress, port: await findFreePort(targetAddress, ports, taken) };
  const range = Array.from({ length: ports.last - ports.first + 1 }, (_, index) => ports.first + index);
  const address = records.nodeRecords().find(({ id }) => id === node)?.address ?? '';
  return { address, port: range.find((port) => !taken.has(port)) ?? ports.first };
}

/** Returns null if the volume is ready or gone, otherwise why its host could not create it. */
async function waitForHost(
  ctx: Ctx,
  deps: ConnectedDeps,
  { volume, host }: PendingCreate,
): Promise<AppError | null> {
  const isHere = host === deps.node;
  try {
    // Another host creates the volume when it sees the records (upkeep.ts).
    if (isHere) await deps.work.converge(ctx, volume.name);
    await waitUntilCreated(isHere ? ctx : withDeadline(ctx, HOST_MS), deps, volume);
    return null;
  } catch (reason) {
    return AppError.from(reason);
  }
}

/**
 * Waits until the volume is ready or gone. It does not wait for a newer volume of that name: this host may
 * have to create that one, and the caller holds the lock.
 * @throws `unavailable` if the chosen node fails, is unavailable, or exceeds the deadline
 */
export async function waitUntilCreated(
  ctx: Ctx,
  { records, liveness, node: here }: ConnectedDeps,
  { name, id }: VolumeRecord,
): Promise<void> {
  for (;;) {
    const volume = records.volume(name);
    if (volume?.id !== id || volume.status !== 'creating') return;
    if (volume.failure !== undefined) throw new AppError('unavailable', volume.failure);
    const node = controllerOf(volume) ?? here;
    const isHostUnavailable = isUnavailable(liveness, node);
    if (isHostUnavailable || ctx.signal.aborted) {
      const why = isHostUnavailable ? 'is unavailable' : 'is still creating the volume';
      const text = `volume ${name} is not created yet: host ${records.nodeName(node)} ${why}; try again`;
      throw new AppError('unavailable', text);
    }
    await sleep(POLL_MS, ctx.signal);
  }
}

/**
 * Cancels the create, unless another call began it and its host may still finish. Returns true if the volume
 * is gone.
 */
async function cancel(deps: ConnectedDeps, { volume, host, isNew }: PendingCreate): Promise<boolean> {
  const { background, liveness, node, records, work } = deps;
  const ctx = withDeadline(background, CANCEL_MS);
  const { name } = volume;
  const hasFailed = () =>
    host === node || records.volume(name)?.failure !== undefined || isUnavailable(liveness, host);
  try {
    if (isNew && host === node) {
      // This host can delete its own unfinished volume at once.
      await records.markRemoving(ctx, volume, { unlessReady: true });
      await work.converge(ctx, name);
      work.problems.delete(name);
    } else if ((isNew || hasFailed()) && !(await records.abandon(ctx, volume))) {
      // Another waiting host may have removed the records already: then `fetch` updates the cache.
      await records.fetch(ctx, name);
    }
  } catch (err) {
    ctx.log.warn({ volume: name, err }, 'cannot undo a failed create yet: retrying');
  }
  return records.volume(name)?.id !== volume.id;
}

/** Returns the record of a volume whose data `node` has yet to create. */
export function newVolumeRecord(name: string, spec: VolumeSpec, node: string): VolumeRecord {
  const { sizeBytes, pool, ...options } = spec;
  return {
    schema: 1,
    name,
    id: newVolumeId(),
    ...options,
    wantedBytes: sizeBytes,
    replicas: [{ node, pool, sizeBytes, state: 'creating', generation: 1 }],
    status: 'creating',
    formatted: false,
    epoch: 0,
    createdAt: new Date().toISOString(),
  };
}

/** Returns the record of the volume's target at this address and port. */
export function newTargetRecord(
  volume: VolumeRecord,
  { node, address, port }: Pick<TargetRecord, 'node' | 'address' | 'port'>,
): TargetRecord {
  return {
    schema: 1,
    volume: volume.name,
    volumeId: volume.id,
    node,
    iqn: targetIqn(volume.id),
    address,
    port,
  };
}
