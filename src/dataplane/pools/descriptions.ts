/**
 * A pool of a host keeps a text beside each replica, from which the records of its volume can be rebuilt
 * (volumes/adoption/). The text goes when the data is deleted, or moves to the trash or to another pool.
 */
import type { ReplicaKey } from './replica.js';

export interface Descriptions {
  /** Lists the replicas that have a description. Somebody may have deleted their data by hand. */
  list(): Promise<ReplicaKey[]>;
  /** Null if the replica has none. */
  read(replica: ReplicaKey): Promise<string | null>;
  /** Replaces the description durably. Does nothing if the replica has no data. */
  write(replica: ReplicaKey, text: string): Promise<void>;
}
