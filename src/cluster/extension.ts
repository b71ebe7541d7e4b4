import type { Ctx } from '../context.js';
import type { State } from './state/state.js';

/** What the cluster does with the keys of a service. State backups omit those below `keys.transient`. */
export interface ClusterExtension {
  /** Each host keeps the keys with these prefixes in its cache, which also answers without etcd. */
  readonly cachedPrefixes?: readonly string[];
  /** Returns the keys that are deleted with the record of a host that leaves, or is removed. */
  keysOfHost?(node: string): readonly string[];
  /** Changes to shared state that this host makes before it leaves its cluster. They must be idempotent. */
  readonly beforeLeave?: {
    run(ctx: Ctx, state: State, node: string): Promise<void>;
    /** The warning to log if `run` fails and the host leaves by force. */
    readonly ifFailed: string;
  };
}
