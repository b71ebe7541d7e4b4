/**
 * Balloons of volumes that one host stores and another one has mounted. The host that stores the volume
 * records their size, and the other one applies it. No mount of another volume waits for this, because etcd
 * or the other host may be unavailable.
 */
import { type Ctx, withDeadline } from '../../context.js';
import type { FileSystems } from '../../dataplane/file-systems/file-systems.js';
import type { HostPaths } from '../../dataplane/host-paths.js';
import { unlessAborted } from '../../lib/sleep.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import { fileSystemBytesOf } from '../records/growth.js';
import type { Liveness } from '../records/liveness.js';
import type { VolumeRecords } from '../records/volume-records.js';
import { hasTarget, isStoredOn, replicaOf } from '../records/volume.js';

export interface RemoteBalloonsDeps {
  readonly node: string;
  readonly records: VolumeRecords;
  readonly liveness: Liveness;
  readonly paths: HostPaths;
  readonly fileSystems: FileSystems;
}

const STEP_MS = 5000;
/** The balloon file occupies a few more blocks than its size, for its block map. */
const MIN_CHANGE_BYTES = 2 ** 20;
/** Pause before a size that could not be applied is tried again. */
const RETRY_MS = 15_000;

/** Records the balloon sizes that this host decides, and applies those that other hosts have recorded. */
export class RemoteBalloons {
  readonly #deps: RemoteBalloonsDeps;
  /** Volume id -> size to record. */
  readonly #requests = new Map<string, number>();
  #isRecording = false;
  /** Volume id -> recorded size that this host has applied since the mount. */
  readonly #applied = new Map<string, number>();
  /** Volumes whose balloon is being resized: this can hang while the host with the data is unavailable. */
  readonly #resizing = new Set<string>();
  /** The context of `start`. That of a mount ends with the mount. */
  #life: Ctx | null = null;

  constructor(deps: RemoteBalloonsDeps) {
    this.#deps = deps;
  }

  /** Runs until ctx.signal aborts. */
  start(ctx: Ctx): void {
    this.#life = ctx;
    this.#update();
    this.#deps.records.onChange((names) => {
      this.#update(names);
    });
    const timer = setInterval(() => {
      this.#update();
    }, RETRY_MS).unref();
    ctx.signal.addEventListener('abort', () => {
      clearInterval(timer);
    });
  }

  /** Applies the recorded sizes of the volumes with these names, or of all. */
  #update(names?: readonly string[]): void {
    const { records, node } = this.#deps;
    const ctx = this.#life;
    if (ctx === null || ctx.signal.aborted) return;
    this.#resetReleased(ctx);
    for (const volume of records.volumes()) {
      if (names?.includes(volume.name) === false || records.holder(volume.id) !== node) continue;
      if (!isStoredOn(volume, node) && hasTarget(volume)) void this.#apply(ctx, volume);
    }
  }

  /**
   * Called before a mount is answered. Another host may have resized the balloon since the last mount here.
   */
  async mounted(ctx: Ctx, volume: VolumeRecord): Promise<void> {
    this.#applied.delete(volume.id);
    await this.#apply(ctx, volume);
  }

  /** Returns null if the balloon must keep its size in this round. */
  #recordedBytes(volume: VolumeRecord): number | null {
    const { records, liveness } = this.#deps;
    // Only the record of a target requests a balloon. But a volume that has moved into a shared pool may
    // still contain one, as may its snapshots.
    if (!hasTarget(volume)) return 0;
    const target = records.readableTarget(volume.id);
    // The kernel would block the resize, and then the plugin could not stop. After a start, etcd has not
    // answered yet (null).
    return target && liveness.unavailableMs(target.node) === 0 ? (target.balloonBytes ?? 0) : null;
  }

  async #apply(ctx: Ctx, volume: VolumeRecord): Promise<void> {
    const { volumeId: id, sizeBytes } = replicaOf(volume);
    const { paths, fileSystems } = this.#deps;
    const recorded = this.#recordedBytes(volume);
    if (recorded === null || this.#applied.get(id) === recorded || this.#resizing.has(id)) return;
    this.#resizing.add(id);
    const limited = withDeadline(ctx, STEP_MS);
    const mountpoint = paths.mountpoint(id);
    const resizing = (async () => {
      const [space] = await fileSystems.measure([{ mountpoint, sizeBytes: fileSystemBytesOf(volume) }]);
      if (!space) return;
      const { free, balloon, used } = space;
      // The host with the data does not know how much space this file system reserves for itself, or has not
      // grown into yet.
      const kept = sizeBytes - free - balloon - used;
      const wanted = Math.min(Math.max(0, recorded - kept), balloon + free);
      if (Math.abs(wanted - balloon) >= MIN_CHANGE_BYTES)
        await fileSystems.resizeBalloon(limited, mountpoint, wanted);
      this.#applied.set(id, recorded);
    })().finally(() => {
      this.#resizing.delete(id);
      // A size that was recorded meanwhile has been skipped.
      if (this.#recordedBytes(volume) !== recorded) this.#update([volume.name]);
    });
    await unlessAborted(resizing, limited.signal).catch((err: unknown) => {
      ctx.log.debug(
        { volumeId: id, recorded, err },
        'cannot resize the file .balloon of the volume: retrying',
      );
    });
  }

  /**
   * Resets the recorded size after another host has unmounted the volume. Otherwise the next host would use
   * it.
   */
  #resetReleased(ctx: Ctx): void {
    const { node, records } = this.#deps;
    for (const { volumeId, balloonBytes } of records.targetsOn(node))
      if (balloonBytes && !records.isAttachedElsewhere(volumeId, node)) this.request(ctx, volumeId, 0);
  }

  /** Records the size for the host that has mounted the volume. */
  request(ctx: Ctx, volumeId: string, bytes: number): void {
    this.#requests.set(volumeId, bytes);
    if (!this.#isRecording) void this.#record(ctx);
  }

  /** Records the requested sizes. It never throws: what fails is requested again later. */
  async #record(ctx: Ctx): Promise<void> {
    this.#isRecording = true;
    // Includes requests that arrive meanwhile.
    for (const [id, balloonBytes] of this.#requests) {
      this.#requests.delete(id);
      const change = this.#deps.records.changeTarget(withDeadline(ctx, STEP_MS), id, { balloonBytes });
      await change.catch((err: unknown) => {
        ctx.log.debug({ volumeId: id, err }, 'cannot record the size of the file .balloon: retrying');
      });
    }
    this.#isRecording = false;
  }
}
