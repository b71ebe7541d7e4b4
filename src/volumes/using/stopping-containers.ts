/**
 * Tracks from Docker's events which containers have received a stop signal. The driver learns of a stop only
 * after it has finished.
 */
import { type Ctx, withDeadline } from '../../context.js';
import type { StreamItem } from '../../docker/docker-event.js';
import type { Engine } from '../../docker/engine.js';
import type { Container } from '../../docker/shapes.js';

/** HUP, USR1 and USR2 ask a program to reload, not to stop. */
const RELOAD_SIGNALS = new Set(['1', '10', '12']);
/**
 * Twice Docker's default time for a stop. A container that runs for longer after a signal has probably
 * ignored it.
 */
const STOP_MS = 20_000;
const INSPECT_MS = 2000;

/** The containers of this host that are stopping. */
export class StoppingContainers {
  readonly #engine: Engine;
  /** Container ID -> when it got its last stop signal, by the monotonic clock. */
  readonly #signaledAt = new Map<string, number>();

  constructor(engine: Engine) {
    this.#engine = engine;
  }

  onEvent(item: StreamItem): void {
    if (item.kind !== 'event' || item.event.type !== 'container') return;
    const { action, actorId, attributes } = item.event;
    if (action === 'die' || action === 'destroy') this.#signaledAt.delete(actorId);
    if (action === 'kill' && !RELOAD_SIGNALS.has(attributes['signal'] ?? ''))
      this.#signaledAt.set(actorId, performance.now());
  }

  /** True if the container has got a stop signal, and may still end because of it. */
  has({ Config, Id }: Container): boolean {
    const sinceMs = performance.now() - (this.#signaledAt.get(Id) ?? -Infinity);
    return sinceMs <= Math.max(STOP_MS, 2000 * (Config.StopTimeout ?? 0));
  }

  /**
   * True if a container with this volume is stopping. Asks the engine only while any container is. Never
   * rejects.
   */
  async anyUses(ctx: Ctx, volume: string): Promise<boolean> {
    for (const [id, atMs] of this.#signaledAt)
      if (performance.now() - atMs > STOP_MS) this.#signaledAt.delete(id);
    const inspect = (id: string) =>
      this.#engine.containerState(withDeadline(ctx, INSPECT_MS), id).catch(() => null);
    const containers = await Promise.all([...this.#signaledAt.keys()].map(inspect));
    return containers.some(
      (container) => container?.state === 'running' && container.volumes.includes(volume),
    );
  }
}
