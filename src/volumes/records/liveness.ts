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
  /** When this host has started, or was last without etcd. */
  #awayAt = performance.now();
  /** The unavailable nodes whose loss a second witness has confirmed. */
  readonly #confirmedLosses = new Set<string>();
  readonly #lossListeners: ((node: string) => void)[] = [];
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

  /** Calls the listener when etcd reports the end of a heartbeat. */
  onLoss(listener: (node: string) => void): void {
    this.#lossListeners.push(listener);
  }

  /** Call it while this host cannot reach etcd for longer than the change to another member takes. */
  noteOutage(): void {
    this.#awayAt = performance.now();
  }

  /** Returns the time since the start of this host, or since the end of its last such outage. */
  steadyMs(): number {
    return performance.now() - this.#awayAt;
  }

  /** Ends the wait for an unavailable node, because a witness other than etcd sees it dead too. */
  confirmLoss(node: string): void {
    if (!this.#alive.has(node)) this.#confirmedLosses.add(node);
  }

  isLossConfirmed(node: string): boolean {
    return this.#confirmedLosses.has(node);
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
      const before = [...this.#alive.keys()];
      this.#alive.clear();
      this.#goneSince.clear();
      this.#goneRevisions.clear();
      this.#snapshotAt = now;
      this.#snapshotRevision = event.snapshot.revision;
      for (const entry of event.snapshot.entries) this.#noteAlive(entry);
      for (const node of before.filter((one) => !this.#alive.has(one))) this.#reportLoss(node);
      return;
    }
    for (const change of event.changes) {
      if (change.type === 'put') {
        this.#noteAlive(change.entry);
        this.#onHeartbeat(nodeOf(change.entry.key));
      } else if (this.#alive.delete(nodeOf(change.key))) {
        this.#goneSince.set(nodeOf(change.key), now);
        this.#goneRevisions.set(nodeOf(change.key), event.revision);
        this.#reportLoss(nodeOf(change.key));
      }
    }
  }

  #noteAlive(entry: Entry): void {
    this.#alive.set(nodeOf(entry.key), entry);
    this.#confirmedLosses.delete(nodeOf(entry.key));
  }

  #reportLoss(node: string): void {
    for (const listener of this.#lossListeners) listener(node);
  }
}

/**
 * Whether the node has been unavailable for at least `forMs`. False also before etcd has answered for the
 * first time.
 */
export function isUnavailable(liveness: Pick<Liveness, 'unavailableMs'>, node: string, forMs = 1): boolean {
  return (liveness.unavailableMs(node) ?? 0) >= forMs;
}

/** Whether other hosts may take the volumes and the projects of the node. */
export function isLost(
  { failoverAfterMs, liveness }: { readonly failoverAfterMs: number; readonly liveness: Liveness },
  node: string,
): boolean {
  if (isUnavailable(liveness, node, failoverAfterMs)) return true;
  return isUnavailable(liveness, node) && liveness.isLossConfirmed(node);
}

function nodeOf(key: string): string {
  return key.slice(keys.allAlive.length);
}
