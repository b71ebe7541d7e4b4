/**
 * Tells all hosts how full each volume is. Only the host that has a volume mounted can measure it, so that
 * host writes the result into its own record, and leaves it there after the unmount. The report with the
 * highest epoch is the newest. The host that stores the volume keeps a copy of it, because the other one can
 * leave the cluster.
 *
 * All hosts receive each write. So a report changes only with the volume, and seldom while containers keep
 * writing.
 */
import type { Ctx } from '../../context.js';
import { isShortOfSpace } from '../../dataplane/pools/pool-space.js';
import type { SpaceReport } from '../../cluster/state/node-records.js';
import type { NodeRecord, VolumeRecord } from '../../cluster/state/records.js';
import type { VolumeRecords } from '../records/volume-records.js';
import { storingNode, activeReplica } from '../records/volume.js';
import { fullReasonOf, type Use, type VolumeUse } from './volume-use.js';

export interface SpaceReportsDeps {
  readonly node: string;
  readonly records: VolumeRecords;
  readonly use: VolumeUse;
}

/** By volume id. */
export type Spaces = NonNullable<NodeRecord['spaces']>;

/** A smaller change of the used space is not reported. */
const MIN_CHANGE = 0.01;
/**
 * The limit for the size of the files. It is larger, because the files can be tiny compared with the
 * metadata, and only a sharp drop matters.
 */
const MIN_DATA_CHANGE = 0.05;
/** Time between two reports about a volume that is written all the time. */
const BUSY_MS = 30_000;

interface OwnReport {
  readonly report: SpaceReport;
  /** By the monotonic clock. */
  readonly atMs: number;
}

/** Writes this host's reports, and finds the newest one of all hosts. */
export class SpaceReports {
  readonly #deps: SpaceReportsDeps;
  /** What this process has reported, by volume id. */
  readonly #own = new Map<string, OwnReport>();

  constructor(deps: SpaceReportsDeps) {
    this.#deps = deps;
  }

  /**
   * The space of the volume as it was last measured, on any host. Null: unknown.
   * @param nodes the records of all hosts
   */
  of(volume: VolumeRecord, nodes: readonly NodeRecord[]): SpaceReport | null {
    const { node, records, use } = this.#deps;
    const holder = records.holder(volume.id);
    const measured = holder === node ? use.of(volume.id) : null;
    const report = measured ? reportOf(volume, measured) : this.#newest(volume.id, nodes);
    if (report?.full !== 'pool' || holder !== undefined) return report;
    // Nobody measures the volume now, but its host still reports the space of the pool.
    const pool = nodes.find(({ id }) => id === storingNode(volume))?.pools[activeReplica(volume).pool];
    return pool && isShortOfSpace(pool) ? report : { ...report, full: null };
  }

  /**
   * Measures a volume before its last unmount, because a container can fill it and end between two regular
   * measurements. Never throws.
   */
  async measureLast(ctx: Ctx, volume: VolumeRecord): Promise<void> {
    const { node, records, use } = this.#deps;
    // If another host has taken the volume over, this one only has outdated numbers.
    const measured = records.holder(volume.id) === node ? await use.measureOne(ctx, volume) : null;
    if (measured) this.#note(volume, measured, records.nodeRecords());
  }

  /**
   * Returns the reports that this host's record should contain.
   * @param recorded what the record contains now, also from earlier processes
   */
  forRecord(recorded: Spaces = {}): Spaces {
    const { node, records, use } = this.#deps;
    const nodes = records.nodeRecords();
    const volumes = records.volumes();
    for (const volume of volumes) {
      const measured = records.holder(volume.id) === node ? use.of(volume.id) : null;
      if (measured) this.#note(volume, measured, nodes);
    }
    const existing = new Set(volumes.map(({ id }) => id));
    const isRemoved = (id: string) => records.complete && !existing.has(id);
    // An outdated report must be removed: it would count again when the host with the newer one leaves the
    // cluster.
    const isCurrent = (id: string, { epoch }: SpaceReport) =>
      !isRemoved(id) && epoch >= (this.#newest(id, nodes)?.epoch ?? 0);
    for (const [id, { report }] of this.#own) if (!isCurrent(id, report)) this.#own.delete(id);
    const own = Array.from(this.#own, ([id, { report }]) => [id, report] as const);
    const kept = [...Object.entries(recorded), ...this.#reportsToCopy(nodes)];
    return Object.fromEntries([...kept.filter(([id, report]) => isCurrent(id, report)), ...own]);
  }

  /** What other hosts report about the volumes that this one stores. */
  #reportsToCopy(nodes: readonly NodeRecord[]): [string, SpaceReport][] {
    const { node } = this.#deps;
    return nodes
      .filter(({ id }) => id !== node)
      .flatMap(({ spaces = {} }) => Object.entries(spaces))
      .filter(([volumeId]) => this.#hostOf(volumeId) === node);
  }

  #hostOf(volumeId: string): string | undefined {
    return this.#deps.records.readableTarget(volumeId)?.node;
  }

  #note(volume: VolumeRecord, measured: Use, nodes: readonly NodeRecord[]): void {
    const report = reportOf(volume, measured);
    const known = this.#newest(volume.id, nodes);
    const atMs = performance.now();
    if (known?.full === report.full) {
      const isRecent = atMs - (this.#own.get(volume.id)?.atMs ?? -Infinity) < BUSY_MS;
      if (isSimilar(report.used, known.used) && isSimilar(report.data ?? 0, known.data ?? 0, MIN_DATA_CHANGE))
        return;
      if (measured.isBusy && isRecent) return;
    }
    this.#own.set(volume.id, { report, atMs });
  }

  #newest(volumeId: string, nodes: readonly NodeRecord[]): SpaceReport | null {
    const host = this.#hostOf(volumeId);
    // The copy comes last: with the same epoch, it can lag behind its original.
    const ordered = [...nodes.filter(({ id }) => id !== host), ...nodes.filter(({ id }) => id === host)];
    let newest = this.#own.get(volumeId)?.report ?? null;
    for (const { spaces } of ordered) {
      const report = spaces?.[volumeId];
      if (report && report.epoch > (newest?.epoch ?? -1)) newest = report;
    }
    return newest;
  }
}

function isSimilar(bytes: number, knownBytes: number, share = MIN_CHANGE): boolean {
  return Math.abs(bytes - knownBytes) <= share * knownBytes;
}

function reportOf({ epoch }: VolumeRecord, use: Use): SpaceReport {
  const { used, data, free, files } = use;
  return { epoch, used, ...(data !== undefined && { data }), free, files, full: fullReasonOf(use) };
}
