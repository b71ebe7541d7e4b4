import type { Ctx } from '../context.js';
import type { HostPaths } from '../dataplane/host-paths.js';
import type { FormatsByPrefix } from './state/codec.js';
import type { State } from './state/state.js';

/** What the cluster does with the keys of a service. State backups omit those below `keys.transient`. */
export interface ClusterExtension {
  /** Each host keeps these records in its cache, which also answers without etcd. */
  readonly cachedRecords?: FormatsByPrefix;
  /** Returns the keys that are deleted with the record of a host that leaves, or is removed. */
  keysOfHost?(node: string): readonly string[];
  /** Returns why this host may leave its cluster only by force, with the remedy. Null if it may leave. */
  leaveBlocker?(ctx: Ctx, state: State, node: string): Promise<string | null>;
  /** Deletes its data on this host for `cluster down --purge`, when no role runs any more. Idempotent. */
  purge?(ctx: Ctx, state: State, paths: HostPaths): Promise<void>;
  /** Changes to shared state that this host makes before it leaves its cluster. They must be idempotent. */
  readonly beforeLeave?: {
    run(ctx: Ctx, state: State, node: string): Promise<void>;
    /** The warning to log if `run` fails and the host leaves by force. */
    readonly ifFailed: string;
  };
}
