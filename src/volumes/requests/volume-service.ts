/** The contract between Docker's driver protocol (volumes/driver/) and the volumes. */
import type { Ctx } from '../../context.js';
import type { VolumeOptions } from '../../config/volume-options/options.js';

/**
 * The volume operations behind Docker's driver protocol. All errors are AppErrors: a Docker user reads them
 * as `create db: <message>`. Every call can be repeated, because the engine retries calls whose answer it
 * missed.
 */
export interface VolumeService {
  /**
   * Resolves when the volume is ready to mount. Repeating the call with the same options succeeds and changes
   * nothing.
   */
  create(ctx: Ctx, name: string, options: Readonly<Record<string, string>>): Promise<void>;
  /**
   * @throws `in_use` while the volume is attached to any node, or belongs to a container, even a stopped one
   */
  remove(ctx: Ctx, name: string): Promise<void>;
  /** Returns the mountpoint. If ctx.signal aborts before that, the mount is not counted. */
  mount(ctx: Ctx, name: string, mountId: string): Promise<string>;
  unmount(ctx: Ctx, name: string, mountId: string): Promise<void>;
  /**
   * Answers from memory if it can.
   * @throws `not_found` only if the volume certainly does not exist
   */
  get(ctx: Ctx, name: string): Promise<VolumeView>;
  /** Answers from memory. */
  list(): readonly VolumeListEntry[];
}

/** A volume as Docker lists it. */
export interface VolumeListEntry {
  readonly name: string;
  /** The directory in the plugin; empty: not mounted. */
  readonly mountpoint: string;
  /** RFC 3339: Docker rejects the complete list of volumes if one time has another format. */
  readonly createdAt: string;
}

/** A volume as Docker inspects it. */
export interface VolumeView extends VolumeListEntry {
  /** Its mountpoint on the host; missing: not mounted. */
  readonly hostMountpoint?: string;
  /** Shown by `docker volume inspect`. */
  readonly status: VolumeStatus;
}

/**
 * The same on all hosts. `full`: no more can be written. `unhealthy`: a host that stores or uses it reports
 * another problem. `unavailable`: the host with its data, or its plugin, does not run. `lost`: that host was
 * removed, or the data is missing there. `unknown`: this host cannot reach etcd, and another host stores the
 * data.
 */
export type VolumeState =
  | 'creating'
  | 'ready'
  | 'full'
  | 'unhealthy'
  | 'unavailable'
  | 'lost'
  | 'unknown'
  | 'removing'
  | 'unreadable';

/**
 * If the volume's record is unreadable, only state and error are set. Of the options, only those with
 * `isInspected`. Services add fields (volumes/extensions.ts).
 */
export interface VolumeStatus extends Partial<Omit<VolumeOptions, 'access'>> {
  readonly id?: string;
  readonly state?: VolumeState;
  /** For people; `sizeBytes` is for programs. */
  readonly size?: string;
  /** What a resize still waits for, or why it has failed; missing: nothing. */
  readonly resize?: string;
  /** Why a clone has no data yet; missing: it has, or the volume is no clone. */
  readonly clone?: string;
  /** Why its files are incomplete, during a restore or an import; missing: they are complete. */
  readonly populating?: string;
  /** Node that stores the data. */
  readonly node?: string;
  /** Name of that node. */
  readonly host?: string;
  /** `address:port` */
  readonly target?: string;
  readonly iqn?: string;
  /** Whether the container of the target runs. It sleeps until another host mounts the volume. */
  readonly vsm?: 'awake' | 'asleep';
  /** Node that has the volume attached; empty: none. */
  readonly attachedTo?: string;
  /** Name of that node. */
  readonly attachedHost?: string;
  /**
   * Until the next mount, the target accepts only this address: hosts that left the cluster may know the CHAP
   * account.
   */
  readonly admittedFrom?: string;
  /** How this host has the volume attached: direct, iscsi or shared; empty: not attached. */
  readonly access?: string;
  readonly mountsHere?: number;
  /** Used space. This and the next three are the last measurement of any host; missing: there is none. */
  readonly usedBytes?: number;
  /** Space that can still be written. */
  readonly freeBytes?: number;
  /** Number of files and directories. */
  readonly files?: number;
  /** Number of files that can still be created. */
  readonly freeFiles?: number;
  /** The volume's problems on all hosts, then those that concern only this host; empty: none. */
  readonly error?: string;
  /** How to restore a deleted volume that had the same name; missing: there is none. */
  readonly restorable?: string;
  /** The last repair; empty: none. */
  readonly repaired?: string;
}
