/** What the contracts of a pool (pool.ts, snapshots.ts) say about the data of a volume. */

/** Says where the data of a volume is. */
export interface ReplicaKey {
  readonly pool: string;
  readonly volumeId: string;
}

/** The data of a volume in one pool, as the records describe it. */
export interface Replica extends ReplicaKey {
  /**
   * The data has at least this size. It is larger if a growth is not recorded yet, or if older records were
   * restored.
   */
  readonly sizeBytes: number;
  /** The data has at least this generation. A new replica has 1. */
  readonly generation: number;
  /** A thick replica takes all of its space from the pool at once. */
  readonly isThick: boolean;
}
