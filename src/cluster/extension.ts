import type { Ctx } from '../context.js';
import type { State } from './state/state.js';

/** What the cluster does with the keys of a service. State backups omit those below `keys.transient`. */
export interface ClusterExtension {
  /** Each host keeps the keys with these prefixes in its cache, which also answers without etcd. */
  readonly cachedPrefixes?: readonly string[];
  /** Returns the keys that are deleted with the record of a host that leaves, or is removed. */
  keysOfHost?(node: string): readonly string[];
  /** Work on shared state that this host does before it leaves its cluster. It can be repeated. */
  readonly beforeLeave?: {
    run(ctx: Ctx, state: State, node: string): Promise<void>;
    /** The warning if it has failed, and the host leaves by force. */
    readonly ifFailed: string;
  };
}
