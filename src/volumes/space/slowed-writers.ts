/**
 * Slows down the writers that wait for the space of the trash. A purge waits for the same disk as they do, so at full speed they would use
 * up their space before it has ended.
 */
import type { Ctx } from '../../context.js';
import type { BalloonResizes } from './balloon-resizes.js';
import type { RemoteBalloonsDeps } from './remote-balloons.js';

/** The volumes of one disk that are slowed down. They get their speed back at the disposal, when their balloons have the new size. */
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
