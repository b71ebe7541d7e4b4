/**
 * Hands projects over to their standbys if this host is alive, but its disk has failed or it cannot reach
 * their volumes. If no host can reach the volumes, nothing moves.
 *
 * INVARIANTS
 * - A live host loses a project or a volume only by its own decision.
 * - Giving them away needs only memory and etcd: neither a disk nor the engine.
 */
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { attempt } from '../../../lib/attempt.js';
import type { FailoverRecord } from '../failover-record.js';
import type { AttachmentRecord, VolumeRecord } from '../../../cluster/state/records.js';
import { hasTarget, isStoredOn, sharedPoolsOf } from '../../../volumes/records/volume.js';
import { areMountable, successorOf, transfer } from './decision.js';
import type { FailoverDeps } from '../deps.js';
import { isEvicted } from './evictions.js';

/** Measures for how long the projects of this host have been cut off. */
export class Handovers {
  readonly #deps: FailoverDeps;
  /** By project: the first of the checks in a row that have found it cut off, by the monotonic clock. */
  #cutOffSince = new Map<string, number>();

  constructor(deps: FailoverDeps) {
    this.#deps = deps;
  }

  /** True if `check` has something to do. It answers from memory. */
  isNeeded(): boolean {
    const isNeeded = this.#candidates().length > 0;
    if (!isNeeded) this.#cutOffSince.clear();
    return isNeeded;
  }

  /**
   * Asks Ceph once for each pool and standby, and hands over the projects that have been cut off for
   * FAILOVER_AFTER.
   */
  async check(ctx: Ctx): Promise<void> {
    const { failoverAfterMs, config, cephPools } = this.#deps;
    const [beganMs, before] = [performance.now(), this.#cutOffSince];
    this.#cutOffSince = new Map();
    for (const [standby, projects] of Map.groupBy(this.#candidates(), (one) => one.standby ?? '')) {
      const cutOff = new Set<string>();
      for (const pool of new Set(projects.flatMap((one) => this.#poolsOf(one))))
        if (await cephPools.isCutOff(ctx, pool, standby)) cutOff.add(pool);
      for (const record of projects) {
        const cause = this.#poolsOf(record).some((pool) => cutOff.has(pool))
          ? 'is cut off from Ceph'
          : await this.#findLostTarget(ctx, record, standby);
        if (cause === null) continue;
        const sinceMs = before.get(record.name) ?? beganMs;
        this.#cutOffSince.set(record.name, sinceMs);
        // Requires two checks in a row: the network may have recovered between the answers of the two hosts.
        if (sinceMs < beganMs && performance.now() - sinceMs >= config.heartbeatMs + failoverAfterMs)
          await this.#handOver(ctx, record, standby, cause);
      }
    }
  }

  /** Returns the cause for a handover, or null. */
  async #findLostTarget(ctx: Ctx, record: FailoverRecord, standby: string): Promise<string | null> {
    for (const { id, name } of this.#volumesOf(record).filter(hasTarget))
      if (await this.#deps.isCutOffFromTarget(ctx, id, standby)) return `is cut off from volume ${name}`;
    return null;
  }

  async #handOver(ctx: Ctx, known: FailoverRecord, to: string, cause: string): Promise<void> {
    const isDue = (now: FailoverRecord) => this.#canMove(now) && now.standby === to;
    // `isFinal` prevents this host from taking the project back while it is still cut off.
    await transfer(ctx, this.#deps, known, { to, isDue, if: [], cause, isFinal: true });
  }

  #candidates(): FailoverRecord[] {
    return this.#deps.failovers.all().filter((one) => this.#canMove(one) && this.#volumesOf(one).length > 0);
  }

  #canMove(record: FailoverRecord): boolean {
    return !record.takeover && receiverOf(this.#deps, record) !== null;
  }

  #poolsOf(record: FailoverRecord): string[] {
    return sharedPoolsOf(this.#volumesOf(record));
  }

  #volumesOf({ volumes }: FailoverRecord): VolumeRecord[] {
    return volumes.flatMap((name) => this.#deps.records.readableVolume(name) ?? []);
  }
}

/** Returns the host that can take a project of this one now, or null. */
function receiverOf(deps: FailoverDeps, record: FailoverRecord): string | null {
  const { liveness, node, records } = deps;
  const to = successorOf(record);
  if (record.node !== node || to === null || liveness.unavailableMs(to) !== 0) return null;
  const hasDeadDisk = records
    .nodeRecords()
    .some(({ id, problems }) => id === to && problems?.disk !== undefined);
  return !hasDeadDisk && areMountable(deps, record) ? to : null;
}

/**
 * True if a disk of this host has failed for FAILOVER_AFTER, and another host can take this project. It
 * answers from memory.
 */
export function mustLeaveDeadDisk(deps: FailoverDeps, record: FailoverRecord): boolean {
  const { disks, failoverAfterMs, config } = deps;
  return disks.failingMs() >= config.heartbeatMs + failoverAfterMs && receiverOf(deps, record) !== null;
}

/** Hands over each project for which `mustLeaveDeadDisk` holds, also one that is still starting here. */
export async function leaveDeadDisk(ctx: Ctx, deps: FailoverDeps): Promise<void> {
  // The disk may have recovered since its last test.
  await deps.disks.require(ctx).catch(() => undefined);
  for (const known of deps.failovers.all()) {
    const to = receiverOf(deps, known);
    if (to === null) continue;
    const isDue = (now: FailoverRecord) => mustLeaveDeadDisk(deps, now) && successorOf(now) === to;
    await transfer(ctx, deps, known, { to, isDue, if: [], cause: 'has a dead disk' });
  }
}

/**
 * Returns the attachments that this host still has of a project which is starting on its new host. It answers
 * from memory.
 */
export function attachmentsLeftBehind(
  { node, records }: FailoverDeps,
  record: FailoverRecord,
): AttachmentRecord[] {
  if (record.takeover?.from !== node) return [];
  const volumes = record.volumes.flatMap((name) => records.readableVolume(name) ?? []);
  // No other host can fence a device on the host that stores the data.
  const remote = volumes.filter((volume) => !isStoredOn(volume, node));
  return remote
    .flatMap(({ id }) => attempt(() => records.attachment(id)) ?? [])
    .filter((one) => one.node === node);
}

/**
 * Without its disk or its volumes, this host can neither stop the containers nor release the volumes. The new
 * host fences it instead.
 */
export async function handOverVolumes(ctx: Ctx, deps: FailoverDeps, name: string): Promise<void> {
  const { failovers, records } = deps;
  const record = await failovers.fetch(ctx, name);
  if (record === null || !(await isEvicted(ctx, deps, name))) return;
  for (const volume of record.volumes) await records.fetch(ctx, volume);
  for (const attachment of attachmentsLeftBehind(deps, record))
    if (!(await records.handOver(ctx, attachment, record.node)))
      throw new AppError('unavailable', `the records of volume ${attachment.volume} have changed`);
}
