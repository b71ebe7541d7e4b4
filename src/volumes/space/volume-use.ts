/**
 * Measures the mounted volumes of this host: their used space, and whether reads and writes complete. Runs
 * every few seconds, so that `docker volume inspect` and the metrics answer from memory. Volumes that nobody
 * reads or writes are not measured again.
 */
import path from 'node:path';
import { type Ctx, withDeadline } from '../../context.js';
import type { DeviceActivity } from '../../dataplane/access/activity.js';
import type { FileSystems } from '../../dataplane/file-systems/file-systems.js';
import type { HostPaths } from '../../dataplane/host-paths.js';
import type { Measured } from '../../dataplane/file-systems/balloon.js';
import { isShortOfSpace, type ReportedPool } from '../../dataplane/pools/pool-space.js';
import { formatSize } from '../../lib/size.js';
import { unlessAborted } from '../../lib/sleep.js';
import type { SpaceReport } from '../../cluster/state/node-records.js';
import type { VolumeRecord, ReplicaRecord } from '../../cluster/state/records.js';
import type { MountCounts } from '../using/mount-counts.js';
import { fileSystemBytesOf } from '../records/growth.js';
import type { VolumeRecords } from '../records/volume-records.js';
import { activeReplica, isShared, isStoredOn } from '../records/volume.js';
import type { Balloons } from './balloons.js';

export interface VolumeUseDeps {
  readonly node: string;
  readonly records: VolumeRecords;
  readonly counts: MountCounts;
  readonly paths: HostPaths;
  readonly fileSystems: FileSystems;
  readonly balloons: Pick<Balloons, 'pendingBytesOn'>;
  readonly readPools: () => Promise<Readonly<Record<string, ReportedPool>>>;
  readonly readActivities: () => Promise<ReadonlyMap<string, DeviceActivity>>;
}

/** The last measurement of a mounted volume. */
export interface Use extends Omit<Measured, 'device'> {
  readonly volume: string;
  readonly pool: string;
  readonly sizeBytes: number;
  /** How long reads or writes have been waiting while none completed. */
  readonly stalledMs: number;
  /** The volume cannot store more, because its pool is full. */
  readonly isPoolFull: boolean;
  readonly isStoredHere: boolean;
  /** Its pool has no host. */
  readonly isShared?: boolean;
  /** It was read or written since the measurement before this one. */
  readonly isBusy: boolean;
}

/** What a device was doing at the last check. */
interface SeenActivity {
  readonly state: 'idle' | 'stalled';
  /** Changes with the state, and whenever a read or write ends. */
  readonly activity: string;
  readonly sinceMs: number;
}

/** A measurement, with the activity of the device just before it. */
interface Measurement extends Measured {
  readonly activity: string | undefined;
  readonly sizeBytes: number;
}

/**
 * If reads or writes wait for this long and none completes, the volume has a problem. A working disk is
 * faster.
 */
const STALLED_MS = 10_000;
/**
 * A volume with less free space counts as full, because larger writes fail. For small volumes the limit is 1
 * %.
 */
const FULL_BYTES = 4 * 2 ** 20;

/** An unmount waits for `measureOne`. */
const MEASURE_ONE_MS = 1000;

/** Keeps the last measurement of each mounted volume, and of each pool of this host. */
export class VolumeUse {
  readonly #deps: VolumeUseDeps;
  #isMeasuring = false;
  #pools: Readonly<Record<string, ReportedPool>> = {};
  /** By volume id. */
  #measured: ReadonlyMap<string, Measurement> = new Map();
  #uses = new Map<string, Use>();
  /** Name of a device -> its activity, and since when it is unchanged, by the monotonic clock. */
  #activities: ReadonlyMap<string, SeenActivity> = new Map();

  constructor(deps: VolumeUseDeps) {
    this.#deps = deps;
  }

  /**
   * Returns the names of the volumes that were read or written. Never throws. Does nothing while an earlier
   * call still waits for a disk.
   */
  async measure({ log }: Pick<Ctx, 'log'>): Promise<string[]> {
    if (this.#isMeasuring) return [];
    this.#isMeasuring = true;
    const active = await this.#measure().catch((err: unknown) => {
      log.debug({ err }, 'cannot measure the mounted volumes: retrying');
      return [];
    });
    this.#isMeasuring = false;
    return active;
  }

  async #measure(): Promise<string[]> {
    const { records, counts, paths, fileSystems } = this.#deps;
    this.#pools = await this.#deps.readPools();
    const mounted = records.volumes().filter(({ id }) => counts.total(id) > 0);
    if (mounted.length > 0) await this.#readActivities();
    const activityOf = (device: string) => this.#activities.get(path.basename(device))?.activity;
    const changed = mounted.filter((volume) => {
      const known = this.#measured.get(volume.id);
      if (known?.sizeBytes !== fileSystemBytesOf(volume)) return true;
      return known.activity === undefined || known.activity !== activityOf(known.device);
    });
    const spaces = await fileSystems.measure(
      changed.map((volume) => ({
        mountpoint: paths.mountpoint(volume.id),
        sizeBytes: fileSystemBytesOf(volume),
      })),
    );
    const measured = new Map(mounted.map(({ id }) => [id, this.#measured.get(id)]));
    for (const [index, volume] of changed.entries()) {
      const [space, sizeBytes] = [spaces[index], fileSystemBytesOf(volume)];
      measured.set(
        volume.id,
        space ? { ...space, sizeBytes, activity: activityOf(space.device) } : undefined,
      );
    }
    this.#measured = new Map([...measured].flatMap(([id, space]) => (space ? [[id, space]] : [])));
    this.#uses = new Map(
      mounted.flatMap((volume) => {
        const found = this.#measured.get(volume.id);
        return found ? [[volume.id, this.#useOf(volume, found, changed.includes(volume))]] : [];
      }),
    );
    return changed.map(({ name }) => name);
  }

  /** Measures a mounted volume now, for its last unmount. Returns null if that fails or takes too long. */
  async measureOne(ctx: Ctx, volume: VolumeRecord): Promise<Use | null> {
    const { fileSystems, paths } = this.#deps;
    const [id, sizeBytes] = [volume.id, fileSystemBytesOf(volume)];
    const measuring = fileSystems.measure([{ mountpoint: paths.mountpoint(id), sizeBytes }]);
    const [found] = await unlessAborted(measuring, withDeadline(ctx, MEASURE_ONE_MS).signal).catch(() => []);
    if (!found) return null;
    // A container can fill the pool faster than the pools are measured, and nobody will measure this volume
    // again. So the balloon alone counts here. Whether the pool is still full is decided when the report is
    // read (space-reports.ts).
    const use = { ...this.#useOf(volume, found, false), isPoolFull: found.balloon > FULL_BYTES };
    this.#uses.set(id, use);
    return use;
  }

  #useOf(volume: VolumeRecord, found: Measured, isBusy: boolean): Use {
    const [{ pool }, sizeBytes] = [activeReplica(volume), fileSystemBytesOf(volume)];
    const { free, balloon, used, data, files, device } = found;
    const stalledMs = this.#msInState('stalled', device) ?? 0;
    const isStoredHere = isStoredOn(volume, this.#deps.node);
    const isPoolFull = balloon > FULL_BYTES && (!isStoredHere || this.#isPoolFull(pool));
    const space = { sizeBytes, free, balloon, used, data, files };
    const location = { pool, isStoredHere, isShared: isShared(volume) };
    return { volume: volume.name, ...location, ...space, stalledMs, isPoolFull, isBusy };
  }

  /**
   * Says whether a pool of this host has no space left to give. If it has some, a volume without free space
   * gets more within a second (balloons.ts). For the pool of another host, the size of the balloon is the
   * only sign.
   */
  #isPoolFull(pool: string): boolean {
    const space = this.#pools[pool];
    if (!space) return true;
    const freeBytes = space.freeBytes - this.#deps.balloons.pendingBytesOn(space.disk ?? '');
    return isShortOfSpace({ ...space, freeBytes }, this.#measured.size);
  }

  /** Compares with the last call, to know since when each device has had no activity. */
  async #readActivities(): Promise<void> {
    const found = await this.#deps.readActivities();
    const nowMs = performance.now();
    this.#activities = new Map(
      [...found].map(([name, { ended, waiting }]) => {
        const state = waiting > 0 ? 'stalled' : 'idle';
        const activity = `${state} ${ended}`;
        const before = this.#activities.get(name);
        return [name, before?.activity === activity ? before : { state, activity, sinceMs: nowMs }];
      }),
    );
  }

  /**
   * How long the device has had no reads or writes (idle), or how long they have been waiting while none
   * completed (stalled). Counts from the first check of the device. Null: there is no such device.
   */
  async howLong(state: 'idle' | 'stalled', device: string): Promise<number | null> {
    await this.#readActivities();
    return this.#msInState(state, device);
  }

  #msInState(state: 'idle' | 'stalled', device: string): number | null {
    const found = this.#activities.get(path.basename(device));
    if (!found) return null;
    return found.state === state ? performance.now() - found.sinceMs : 0;
  }

  /**
   * Returns the last measurement of a volume; null if it is not mounted on this host, or not measured yet.
   */
  of(volumeId: string): Use | null {
    return this.#uses.get(volumeId) ?? null;
  }

  /** Returns the name in /dev of the device that a volume had at its last measurement; null as for `of`. */
  deviceOf(volumeId: string): string | null {
    const found = this.#measured.get(volumeId);
    return found ? path.basename(found.device) : null;
  }

  pools(): Readonly<Record<string, ReportedPool>> {
    return this.#pools;
  }

  all(): readonly Use[] {
    return [...this.#uses.values()];
  }
}

/** True if reads or writes of the volume get no answer. */
export function isStalled({ stalledMs }: Use): boolean {
  return stalledMs >= STALLED_MS;
}

/**
 * Describes that reads and writes of a volume get no answer; null if they complete. The text must not change
 * while the problem lasts, because each change is written into shared state.
 */
export function stalledProblemOf(use: Use): string | null {
  if (!isStalled(use)) return null;
  return `reads and writes of volume ${use.volume} get no answer: ${remedyForStall(use)}, the reads and writes continue automatically`;
}

function remedyForStall(use: Use): string {
  if (use.isShared === true)
    return `Ceph pool ${use.pool} is unreachable, slow or full ("docker openebs status" says which). When it works again`;
  return use.isStoredHere
    ? `check the disk of pool ${use.pool} (see dmesg). If its file system is frozen, thaw it (fsfreeze -u). When it works again`
    : 'check the host that stores its data, and the network to it. When both work again';
}

/** Returns what the volume has run out of, or null. */
export function fullReasonOf({ sizeBytes, free, balloon, files, isPoolFull }: Use): SpaceReport['full'] {
  const isFull = free < Math.min(FULL_BYTES, sizeBytes / 100);
  if (isFull && isPoolFull) return 'pool';
  if (isFull && balloon <= FULL_BYTES) return 'space';
  return files.free === 0 ? 'files' : null;
}

/**
 * Says why a volume is full, and what to do about it.
 * @param files how many files the volume has
 */
export function fullText(
  full: NonNullable<SpaceReport['full']>,
  { name, pool, sizeBytes }: Pick<VolumeRecord, 'name'> & Pick<ReplicaRecord, 'pool' | 'sizeBytes'>,
  files: number,
): string {
  if (full === 'pool')
    return `volume ${name} is full, because pool ${pool} is full: free some space on the disk of the pool`;
  if (full === 'space')
    return `volume ${name} is full (${formatSize(sizeBytes)}): delete files, or make it larger with "docker openebs volume resize ${name} SIZE"`;
  return (
    `volume ${name} has ${String(files)} files, the maximum of its file system: delete files, or copy the data to a ` +
    'volume with a higher maximum (option mkfs)'
  );
}
