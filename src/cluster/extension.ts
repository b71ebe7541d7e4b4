import type { Ctx } from '../context.js';
import type { HostPaths } from '../dataplane/host-paths.js';
import type { FormatsByPrefix } from './state/codec.js';
import type { Entry, State } from './state/state.js';

type Stored = Pick<Entry, 'key' | 'value'>;

/** Settings that a host carries along to another cluster (carrying/). They must be in its cache. */
export interface CarriedKind {
  /** One key, or a prefix that ends with a slash. */
  readonly key: string;
  /** Two records with one key are the same setting if this is equal. */
  identify?(stored: Stored): string | undefined;
  /** Refuses a join if both sides have different settings with this name. Without it, the cluster's stays. */
  conflict?(name: string): string;
  /** Returns the setting under another name, always the same. For a conflict that is newer than the join. */
  rename?(stored: Stored): Stored;
  /**
   * Refuses a join for another reason than a name. Returns it with its remedy, or null.
   * @param brought the key of each setting of the joining host -> its `identityOf`
   * @param present the records of the cluster, of all kinds
   */
  objection?(brought: ReadonlyMap<string, string>, present: readonly Stored[]): string | null;
  /** Tells the user what changes if both sides have settings of this kind, and they differ. */
  readonly note?: string;
  /** Returns the value to write, beside those of this kind that the cluster has. */
  adapt?(stored: Stored, present: readonly Stored[]): string;
}

/** What the cluster does with the keys of a service. State backups omit those below `keys.transient`. */
export interface ClusterExtension {
  /** Each host keeps these records in its cache, which also answers without etcd. */
  readonly cachedRecords?: FormatsByPrefix;
  /** Returns the keys that are deleted with the record of a host that leaves, or is removed. */
  keysOfHost?(node: string): readonly string[];
  carriedKinds?(node: string): readonly CarriedKind[];
  /** Returns why this host may leave its cluster only by force, with the remedy. Null if it may leave. */
  leaveBlocker?(ctx: Ctx, state: State, node: string): Promise<string | null>;
  /** `cluster down --purge` deletes the `files` of the service, but none with these names, at any depth. */
  readonly keptNames?: readonly string[];
  /** Deletes its data on this host for `cluster down --purge`, when no role runs any more. Idempotent. */
  purge?(ctx: Ctx, state: State, paths: HostPaths): Promise<void>;
  /** Changes to shared state that this host makes before it leaves its cluster. They must be idempotent. */
  readonly beforeLeave?: {
    run(ctx: Ctx, state: State, node: string): Promise<void>;
    /** The warning to log if `run` fails and the host leaves by force. */
    readonly ifFailed: string;
  };
}
