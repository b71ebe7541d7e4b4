/**
 * Measures how long other nodes have been unavailable. A node is alive while the key `alive/<node>` exists,
 * which etcd deletes when its lease expires. The time since then comes from a monotonic clock, so wrong wall
 * clocks do no harm.
 */
import { keys } from '../../cluster/state/keys.js';
import { records } from '../../cluster/state/records.js';
import type { Entry, State, Watch, WatchEvent } from '../../cluster/state/state.js';

/** Follows the heartbeats of all nodes. */
export class Liveness {
  readonly #watch: Watch;
  /** Node -> its heartbeat. */
  readonly #alive = new Map<string, Entry>();
  /** Node -> when its key was deleted. */
  readonly #goneSince = new Map<string, number>();
  /** Node -> revision that deleted its key. */
  readonly #goneRevisions = new Map<string, number>();
  /** When etcd last sent the list of all live nodes. */
  #snapshotAt: number | null = null;
  #snapshotRevision = Infinity;
  #onHeartbeat: (node: string) => void = () => undefined;

  constructor(state: Pick<State, 'watch'>) {
    this.#watch = state.watch(keys.allAlive, (event) => {
      this.#follow(event);
    });
  }

  /**
   * Returns for how long the node has been unavailable: 0 while it is alive, and null before etcd has
   * answered for the first time.
   */
  unavailableMs(node: string): number | null {
    if (this.#snapshotAt === null) return null;
    if (this.#alive.has(node)) return 0;
    return Math.max(1, performance.now() - (this.#goneSince.get(node) ?? this.#snapshotAt));
  }

  /**
   * True if the node's plugin has stopped, but has kept its heartbeat for the containers that still run
   * there. This is only for display: such a node counts as alive, so that it keeps its volumes.
   */
  isStopped(node: string): boolean {
    const heartbeat = this.#alive.get(node);
    return heartbeat !== undefined && records.alive.decodeOrNull(heartbeat)?.isPluginStopped === true;
  }

  /** Whether the node has been unavailable ever since that revision, so that it knows nothing newer. */
  isGoneSince(node: string, revision: number): boolean {
    return !this.#alive.has(node) && (this.#goneRevisions.get(node) ?? this.#snapshotRevision) < revision;
  }

  /** Calls the listener whenever the key of a live node was written. */
  onHeartbeat(listener: (node: string) => void): void {
    this.#onHeartbeat = listener;
  }

  close(): void {
    this.#watch.close();
  }

  /**
   * A new list restarts the measured time of missing nodes: while etcd was unavailable, no node could renew
   * its lease.
   */
  #follow(event: WatchEvent): void {
    const now = performance.now();
    if (event.type === 'snapshot') {
      this.#alive.clear();
      this.#goneSince.clear();
      this.#goneRevisions.clear();
      this.#snapshotAt = now;
      this.#snapshotRevision = event.snapshot.revision;
      for (const entry of event.snapshot.entries) this.#alive.set(nodeOf(entry.key), entry);
      return;
    }
    for (const change of event.changes) {
      if (change.type === 'put') {
        this.#alive.set(nodeOf(change.entry.key), change.entry);
        this.#onHeartbeat(nodeOf(change.entry.key));
      } else if (this.#alive.delete(nodeOf(change.key))) {
        this.#goneSince.set(nodeOf(change.key), now);
        this.#goneRevisions.set(nodeOf(change.key), event.revision);
      }
    }
  }
}

/**
 * Whether the node has been unavailable for at least `forMs`. False also before etcd has answered for the
 * first time.
 */
export function isUnavailable(liveness: Pick<Liveness, 'unavailableMs'>, node: string, forMs = 1): boolean {
  return (liveness.unavailableMs(node) ?? 0) >= forMs;
}

function nodeOf(key: string): string {
  return key.slice(keys.allAlive.length);
}
