/**
 * Hands projects to their standbys if this host is alive, but cut off from Ceph. If Ceph fails for all hosts, nothing moves.
 *
 * INVARIANTS
 * - A live host loses a project or a volume only by its own decision.
 */
import type { Ctx } from '../../context.js';
import type { FailoverRecord } from '../../state/failover-record.js';
import { activeReplica, isShared } from '../../volumes/records/volume.js';
import { areMountable, successorOf, transfer } from './decision.js';
import type { TakeoverDeps } from './deps.js';

/** Measures for how long the projects of this host have been cut off. */
export class Handovers {
  readonly #deps: TakeoverDeps;
  /** By project: the first of the checks in a row that have found it cut off, by the monotonic clock. */
  #cutOffSince = new Map<string, number>();

  constructor(deps: TakeoverDeps) {
    this.#deps = deps;
  }

  /** True if `check` has something to do. It answers from memory. */
  isNeeded(): boolean {
    const isNeeded = this.#candidates().length > 0;
    if (!isNeeded) this.#cutOffSince.clear();
    return isNeeded;
  }

  /** Asks Ceph once for each pool and standby, and hands over the projects that have been cut off for FAILOVER_AFTER. */
  async check(ctx: Ctx): Promise<void> {
    const { failoverAfterMs, heartbeatMs, isCutOffFromPool } = this.#deps;
    const [beganMs, before] = [performance.now(), this.#cutOffSince];
    this.#cutOffSince = new Map();
    for (const [standby, projects] of Map.groupBy(this.#candidates(), (one) => one.standby ?? '')) {
      const cutOff = new Set<string>();
      for (const pool of new Set(projects.flatMap((one) => this.#poolsOf(one))))
        if (await isCutOffFromPool(ctx, pool, standby)) cutOff.add(pool);
      for (const record of projects.filter((one) => this.#poolsOf(one).some((pool) => cutOff.has(pool)))) {
        const sinceMs = before.get(record.name) ?? beganMs;
        this.#cutOffSince.set(record.name, sinceMs);
        // One check proves little: Ceph may have returned between the answers of the two hosts.
        if (sinceMs < beganMs && performance.now() - sinceMs >= heartbeatMs + failoverAfterMs)
          await this.#handOver(ctx, record, standby);
      }
    }
  }

  async #handOver(ctx: Ctx, known: FailoverRecord, to: string): Promise<void> {
    const isDue = (now: FailoverRecord) => this.#canMove(now) && now.standby === to;
    await transfer(ctx, this.#deps, known, { to, isDue, if: [], cause: 'is cut off from Ceph' });
  }

  #candidates(): FailoverRecord[] {
    return this.#deps.failovers.all().filter((one) => this.#canMove(one) && this.#poolsOf(one).length > 0);
  }

  #canMove(record: FailoverRecord): boolean {
    const { liveness, node } = this.#deps;
    if (record.node !== node || record.arrival) return false;
    const standby = successorOf(record);
    return standby !== null && liveness.unavailableMs(standby) === 0 && areMountable(this.#deps, record);
  }

  #poolsOf({ volumes }: FailoverRecord): string[] {
    const found = volumes.flatMap((name) => this.#deps.records.readableVolume(name) ?? []);
    return found.filter(isShared).map((volume) => activeReplica(volume).pool);
  }
}
