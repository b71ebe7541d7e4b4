/**
 * Corrects the mount counts of a volume. They go wrong when the engine or the plugin stops between a mount
 * and its unmount.
 */
import { type Ctx, withDeadline } from '../../context.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import { STALE_MOUNT_MS } from '../converge/volume-work.js';
import type { ConnectedDeps } from '../connected-deps.js';
import { recordDirectAttachment } from '../using/attach.js';
import type { MountOrigin } from '../using/mount-counts.js';

/**
 * - counted: the mount counts match the containers.
 * - uncertain: there are counts, but they may not match.
 * - unknown: there is no count, and containers may use the volume.
 */
export type CountState = 'counted' | 'uncertain' | 'unknown';

/**
 * How long a device must be idle before the count of a mount without a container is removed. The engine
 * copies an image's files into a new volume before it lists the container. During that copy ext4 writes its
 * journal every 5 s, and Linux writes other changes after 30 s.
 */
const IDLE_MS: Readonly<Record<VolumeRecord['fs'], number>> = { ext4: 10_000, xfs: 40_000 };

/**
 * How long a check waits for the state of a container. Meanwhile, mounts and unmounts of the volume wait for
 * its lock.
 */
const INSPECT_MS = 5000;

/**
 * Brings the counts in line with the attachment and with the engine's containers. The caller holds the
 * volume's lock.
 */
export async function correctCounts(
  ctx: Ctx,
  deps: ConnectedDeps,
  volume: VolumeRecord,
): Promise<CountState> {
  const { records, counts, node } = deps;
  const { name } = volume;
  if (counts.total(volume.id) > 0) {
    await recordDirectAttachment(ctx, deps, volume).catch((err: unknown) => {
      ctx.log.debug({ volume: name, err }, 'cannot record the attachment in etcd yet: retrying');
    });
  }
  // If another node has the volume attached, the counts on this host are stale, except for a direct device.
  if (!records.isAttachedElsewhere(volume.id, node)) return recount(ctx, deps, volume);
  if (counts.total(volume.id) > 0) {
    // A direct device has the lock of the backing file, so the other node cannot have written: this host
    // keeps the volume.
    const { kind, state } = await deps.access.observe(ctx, volume.id);
    if (kind !== 'direct' || state === 'absent') await counts.clear(volume.id);
  }
  return 'counted';
}

/**
 * Compares the mount counts with the engine's containers. Removes counts that have no container, and adds
 * missing counts.
 */
async function recount(ctx: Ctx, deps: ConnectedDeps, volume: VolumeRecord): Promise<CountState> {
  const { records, counts, engine, node, work } = deps;
  const isCounted = counts.ofDocker(volume.id) > 0;
  if (!isCounted && records.usedBy(volume) !== node) return 'counted';
  // This is read before the list: an engine that restarts after it may have containers that the list lacks.
  const origin = counts.originOf(volume.id);
  // A starting engine is not asked: it answers only after it has mounted the volumes of its containers, and
  // these mounts would wait for the volume's lock, which the caller holds.
  const users = (await engine.answers(ctx))
    ? await engine.volumeUsers(ctx, volume.name, 'by name').catch(() => null)
    : null;
  if (users === null) return counts.total(volume.id) > 0 ? 'uncertain' : 'unknown';
  if (users.length > 0) work.countHolders(volume, await holdersAmong(ctx, deps, volume, users));
  else if (isCounted && (await isStale(ctx, deps, volume, origin))) await work.clearStaleCounts(ctx, volume);
  return users.length === counts.ofDocker(volume.id) ? 'counted' : 'uncertain';
}

/**
 * Returns how many of the listed containers to count. The engine lists a container that has unmounted this
 * volume until it has unmounted all others and saved its state, and an inspection waits for that. So
 * containers are inspected before a count rises. One that cannot be inspected counts: a count that is too
 * high only delays the release, until the volume is quiet.
 */
async function holdersAmong(
  ctx: Ctx,
  { counts, engine }: ConnectedDeps,
  { id }: VolumeRecord,
  users: readonly string[],
): Promise<number> {
  const counted = counts.ofDocker(id);
  if (counted === 0 || users.length <= counted) return users.length;
  const limited = withDeadline(ctx, INSPECT_MS);
  const mayRun = (name: string) =>
    engine.containerState(limited, name).then(
      (container) => container?.state === 'running',
      () => true,
    );
  const running = (await Promise.all(users.map(mayRun))).filter(Boolean);
  return Math.max(counted, running.length);
}

/**
 * Returns true if a mount without a container is certainly not that of a container which the engine is still
 * creating.
 */
async function isStale(
  ctx: Ctx,
  deps: ConnectedDeps,
  { id, name, fs }: VolumeRecord,
  origin: MountOrigin,
): Promise<boolean> {
  const { access, use, work } = deps;
  if (origin === 'container') return true;
  if (origin === 'this process' && work.quietMs(name) <= STALE_MOUNT_MS) return false;
  const { path } = await access.observe(ctx, id);
  const idleMs = path === null ? null : await use.howLong('idle', path);
  return idleMs === null || idleMs >= IDLE_MS[fs];
}
