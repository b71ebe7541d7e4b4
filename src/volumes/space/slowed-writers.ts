/**
 * Slows down writers that wait for space from the trash. A purge competes with them for the same disk, so at
 * full speed they would run out of space before it ends.
 */
import type { Ctx } from '../../context.js';
import type { BalloonResizes } from './balloon-resizes.js';
import type { RemoteBalloonsDeps } from './remote-balloons.js';

/**
 * The slowed volumes of one disk. Disposal waits until their balloons have the new size, and then restores
 * their speed.
 */
export class SlowedWriters implements AsyncDisposable {
  readonly #deps: Pick<RemoteBalloonsDeps, 'paths' | 'fileSystems'>;
  readonly #resizes: Pick<BalloonResizes, 'awaitAll'>;
  /** By volume ID. */
  readonly #releases = new Map<string, () => Promise<void>>();

  constructor(
    deps: Pick<RemoteBalloonsDeps, 'paths' | 'fileSystems'>,
    resizes: Pick<BalloonResizes, 'awaitAll'>,
  ) {
    this.#deps = deps;
    this.#resizes = resizes;
  }

  /** Slows down a volume that this host has mounted. */
  async add(ctx: Ctx, volumeId: string): Promise<void> {
    const { fileSystems, paths } = this.#deps;
    if (this.#releases.has(volumeId)) return;
    this.#releases.set(volumeId, await fileSystems.slowWriters(ctx, paths.mountpoint(volumeId)));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    if (this.#releases.size === 0) return;
    await this.#resizes.awaitAll();
    await Promise.all([...this.#releases.values()].map((release) => release()));
  }
}
