/**
 * Resizes the balloons of volumes that this host has mounted. On a busy disk a resize can take seconds. It
 * then continues in the background: if balloons.ts waited for it, no other balloon would follow the free
 * space of the disk.
 */
import { type Ctx, withDeadline } from '../../context.js';
import type { RemoteBalloonsDeps } from './remote-balloons.js';

/** A resize is canceled after this time. The balloon keeps the size that it has reached. */
export const RESIZE_MS = 5000;
/** How long a caller waits for a resize. */
const WAIT_MS = 250;

/** The resizes on one disk. */
export class BalloonResizes {
  readonly #deps: Pick<RemoteBalloonsDeps, 'paths' | 'fileSystems'>;
  /** By volume ID. They never reject. */
  readonly #running = new Map<string, Promise<void>>();
  #failed: string[] = [];

  constructor(deps: Pick<RemoteBalloonsDeps, 'paths' | 'fileSystems'>) {
    this.#deps = deps;
  }

  /** True while any balloon is being resized. */
  get isBusy(): boolean {
    return this.#running.size > 0;
  }

  /**
   * Resizes the balloon of a volume, and waits briefly for that. Does nothing while an earlier resize of it
   * is running.
   */
  async resize(ctx: Ctx, volumeId: string, bytes: number): Promise<void> {
    if (this.#running.has(volumeId)) return;
    const ended = this.#run(ctx, volumeId, bytes).finally(() => this.#running.delete(volumeId));
    this.#running.set(volumeId, ended);
    const late = Promise.withResolvers<undefined>();
    const timer = setTimeout(late.resolve, WAIT_MS, undefined);
    await Promise.race([ended, late.promise]);
    clearTimeout(timer);
  }

  /** Returns the IDs of the volumes whose resizes have failed since the last call. */
  takeFailures(): string[] {
    const failed = this.#failed;
    this.#failed = [];
    return failed;
  }

  /** Waits for the running resizes, which takes at most `RESIZE_MS`. */
  async awaitAll(): Promise<void> {
    await Promise.all(this.#running.values());
  }

  async #run(ctx: Ctx, volumeId: string, size: number): Promise<void> {
    const { fileSystems, paths } = this.#deps;
    try {
      await fileSystems.resizeBalloon(withDeadline(ctx, RESIZE_MS), paths.mountpoint(volumeId), size);
    } catch (err) {
      ctx.log.debug({ volumeId, size, err }, 'cannot resize the file .balloon of the volume');
      this.#failed.push(volumeId);
    }
  }
}
