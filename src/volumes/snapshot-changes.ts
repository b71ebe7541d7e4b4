import type { VolumeRecord } from '../cluster/state/records.js';
import type { Ctx } from '../context.js';

/** Must never reject. */
type Listener = (ctx: Ctx, volume: VolumeRecord) => Promise<void>;

/** Tells its listeners that this host has changed the snapshots in a pool, or has received them. */
export class SnapshotChanges {
  readonly #listeners: Listener[] = [];

  /** Call it on the controller of the volume. Resolves when the listeners have ended. */
  async note(ctx: Ctx, volume: VolumeRecord): Promise<void> {
    for (const listener of this.#listeners) await listener(ctx, volume);
  }

  subscribe(listener: Listener): void {
    this.#listeners.push(listener);
  }
}
