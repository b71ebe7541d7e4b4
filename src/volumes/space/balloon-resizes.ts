/**
 * Resizes the balloons of volumes that this host has mounted. On a busy disk a resize can take seconds. It then continues in the
 * background: while balloons.ts waited for it, no other balloon would follow the free space of the disk.
 */
import { type Ctx, withDeadline } from '../../context.js';
import type { VolumeSpace } from './balloon-plan.js';
import type { RemoteBalloonsDeps } from './remote-balloons.js';

/** A resize is given up after this time. The balloon keeps what it has got. */
export const RESIZE_MS = 5000;
/** How long a caller waits for a resize. */
const PATIENCE_MS = 250;

interface Resize {
  readonly diskId: string;
  readonly sizeBytes: number;
  /** Never rejects. False if the resize has failed. */
  readonly ended: Promise<boolean>;
}

/** Knows the resizes that are running. */
export class BalloonResizes {
  readonly #deps: Pick<RemoteBalloonsDeps, 'paths' | 'fileSystems'>;
  /** By volume ID. */
  readonly #running = new Map<string, Resize>();

  constructor(deps: Pick<RemoteBalloonsDeps, 'paths' | 'fileSystems'>) {
    this.#deps = deps;
  }

  /** Resizes the balloon of a volume. Returns false if that has failed, or is still running. */
  async resize(ctx: Ctx, diskId: string, volumeId: string, sizeBytes: number): Promise<boolean> {
    const ended = this.#run(ctx, volumeId, sizeBytes).finally(() => this.#running.delete(volumeId));
    this.#running.set(volumeId, { diskId, sizeBytes, ended });
    const late = Promise.withResolvers<boolean>();
    const timer = setTimeout(late.resolve, PATIENCE_MS, false);
    try {
      return await Promise.race([ended, late.promise]);
    } finally {
      clearTimeout(timer);
    }
  }

  /** Returns the IDs of the volumes on a disk whose balloons are being resized. */
  volumeIds(diskId: string): Set<string> {
    return new Set([...this.#running].filter(([, resize]) => resize.diskId === diskId).map(([id]) => id));
  }

  /** Returns the free space of a volume, with what its balloon is about to give back. */
  freeBytesOf(volumeId: string, { free, balloon }: Pick<VolumeSpace, 'free' | 'balloon'>): number {
    return free + Math.max(0, balloon - (this.#running.get(volumeId)?.sizeBytes ?? balloon));
  }

  /** Waits for the resizes on a disk, which takes at most `RESIZE_MS`. */
  async awaitAll(diskId: string): Promise<void> {
    const onDisk = [...this.#running.values()].filter((resize) => resize.diskId === diskId);
    await Promise.all(onDisk.map(({ ended }) => ended));
  }

  async #run(ctx: Ctx, volumeId: string, size: number): Promise<boolean> {
    const { fileSystems, paths } = this.#deps;
    try {
      await fileSystems.resizeBalloon(withDeadline(ctx, RESIZE_MS), paths.mountpoint(volumeId), size);
      return true;
    } catch (err) {
      ctx.log.debug({ volumeId, size, err }, 'cannot resize the file .balloon of the volume');
      return false;
    }
  }
}
