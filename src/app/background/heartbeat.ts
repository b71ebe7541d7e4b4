/**
 * Tells the cluster about this node, with two records. `nodes/<node>` describes the node and stays when the
 * node stops. It is written only after a change that matters to other hosts. `alive/<node>` is the heartbeat:
 * it belongs to a lease and disappears when the lease expires. Keeping the lease alive costs no writes; a
 * lost lease is replaced by a new one.
 */
import { isDeepStrictEqual } from 'node:util';
import { HEARTBEAT_MS } from '../../config/config.js';
import { type Ctx, withDeadline } from '../../context.js';
import { isNearlyFull, isShortOfSpace } from '../../dataplane/pools/pool-space.js';
import { AppError } from '../../errors.js';
import { createBackoff } from '../../lib/retry.js';
import { sleep, unlessAborted } from '../../lib/sleep.js';
import type { Log } from '../../log.js';
import { keys } from '../../cluster/state/keys.js';
import type { ContainerProblem } from '../../cluster/state/node-records.js';
import { records, type NodeRecord } from '../../cluster/state/records.js';
import { type Entry, type Lease, putEntries, type State, type Watch } from '../../cluster/state/state.js';
import { unchanged } from '../../cluster/state/transaction.js';
import type { SpaceReports } from '../../volumes/space/space-reports.js';
import { CLONE_REMEDY } from '../../volumes/volume-errors.js';
import { CloneDetection, type DuplicateNode, readAddresses } from './duplicate-node.js';

export interface HeartbeatOptions {
  state: State;
  node: string;
  address: string;
  /** Returns the current description. If it throws, the record stays unchanged and the call is retried. */
  describe: () => Promise<NodeDescription>;
  /** Problems of volumes on this host, by volume name. */
  problems: () => Readonly<Record<string, string>>;
  /** Names of the volumes whose problem is that their data is missing on this host. */
  lostVolumes: () => readonly string[];
  spaces: Pick<SpaceReports, 'forRecord'>;
  containerProblems: () => readonly ContainerProblem[];
  /** Returns null while the disks of this host work. */
  diskProblem: () => string | null;
  log: Log;
  intervalMs: number;
  /** How long the heartbeat outlives this process if that is killed. */
  leaseMs?: number;
  /**
   * True if containers use volumes on this host. These containers outlive this process, so the heartbeat
   * stays for a while.
   */
  isInUse: () => boolean;
  duplicate: DuplicateNode;
  boot: string;
  /** True if no other host can use shared state: then no heartbeat can be from another host. */
  isAlone: boolean;
  /**
   * True while this host leaves its cluster. Leaving deletes the record of the node, which must not be
   * written again.
   */
  isLeaving: () => boolean;
  /** Called after each failed update but the first, which the death of one member of etcd can cause. */
  onOutage?: () => void;
}

/**
 * What a host says about itself. A list of fields, because `Omit` does not work on types with an index
 * signature.
 */
export type NodeDescription = Pick<
  NodeRecord,
  | 'id'
  | 'hostname'
  | 'address'
  | 'engineVersion'
  | 'pluginVersion'
  | 'pools'
  | 'unmountedPools'
  | 'engineDisk'
  | 'labels'
  | 'facts'
  | 'link'
>;

const callTimeoutMs = 5_000;
const DESCRIBE_MS = 10_000;
/** While the engine starts, the heartbeat begins within this time after the first mount. */
const START_POLL_MS = 250;
/**
 * The time for three writes at the end, even if a busy disk delays one of them. The process has 8.5 s for its
 * whole shutdown.
 */
const closeTimeoutMs = 4_000;
/**
 * How long the heartbeat outlives a plugin whose volumes are in use. An upgrade is faster, so no other host
 * takes them over meanwhile.
 */
const STOPPED_LEASE_MS = 300_000;
const freeBytesStep = 1024 ** 3;
const freeShareStep = 0.05;

/** Keeps the record and the heartbeat of this node up to date, until it is closed. */
export class Heartbeat {
  readonly #options: HeartbeatOptions;
  readonly #closing = new AbortController();
  readonly #since = new Date().toISOString();
  readonly #clones: CloneDetection;
  readonly #backoff;
  #lease: Lease | null = null;
  /** The lease of the key with which this host reports itself as a clone. */
  #cloneLease: Lease | null = null;
  readonly #cloneWatch: Watch;
  /** A clone of this host may have reported itself since the last heartbeat was written. */
  #hasReport = false;
  #aliveRevision = 0;
  #failing = false;
  /**
   * Undefined until the engine has answered. The engine answers only after it has started its containers,
   * which already use volumes, so the heartbeat may begin earlier. If no volume is in use, a host whose
   * engine does not start sends no heartbeat, so that other hosts can use its volumes.
   */
  #hostname: string | undefined;
  #lastDescription: NodeDescription | undefined;
  readonly #loop: Promise<void>;
  #refreshing: Promise<boolean> | null = null;

  constructor(options: HeartbeatOptions) {
    this.#options = options;
    this.#clones = new CloneDetection(options);
    this.#backoff = createBackoff({ minMs: 500, maxMs: Math.min(options.intervalMs, 5_000) });
    this.#cloneWatch = options.state.watch(keys.duplicateNode(options.node), (event) => {
      if (putEntries(event).length === 0) return;
      this.#hasReport = true;
      void this.refresh();
    });
    this.#loop = this.#run();
  }

  /** True from the time at which the heartbeat may have expired, until etcd answers again. */
  get isLost(): boolean {
    return this.#lease?.lost.aborted === true;
  }

  /**
   * Updates the record now instead of at the next interval. Never throws; failures are logged and retried.
   */
  async refresh(): Promise<void> {
    // An update that is already running may have read the description before it changed.
    await this.#refreshing;
    await this.#updateOnce();
  }

  /**
   * Ends the heartbeat: immediately, or after `STOPPED_LEASE_MS` if containers still use volumes on this
   * host.
   */
  async close(): Promise<void> {
    this.#closing.abort();
    this.#cloneWatch.close();
    await this.#loop;
    const ctx: Ctx = {
      log: this.#options.log,
      signal: AbortSignal.timeout(closeTimeoutMs),
      requestId: 'node',
    };
    // If etcd does not answer, the lease expires by itself.
    await this.#endHeartbeat(ctx).catch(() => undefined);
  }

  async #endHeartbeat(ctx: Ctx): Promise<void> {
    await this.#cloneLease?.revoke(ctx);
    const former = this.#lease;
    if (this.#options.isInUse()) {
      const entry = await this.#options.state.get(ctx, keys.alive(this.#options.node));
      if (entry !== null && entry.leaseId === former?.id) {
        this.#lease = null;
        await this.#writeAlive(ctx, entry, STOPPED_LEASE_MS);
      }
    }
    await former?.revoke(ctx);
  }

  async #run(): Promise<void> {
    while (!this.#closing.signal.aborted) {
      const done = await this.#updateOnce();
      const retryMs = this.#hostname === undefined ? START_POLL_MS : this.#backoff.nextMs();
      const waitMs = done ? this.#options.intervalMs : retryMs;
      const lost = this.#lease === null || this.#lease.lost.aborted ? [] : [this.#lease.lost];
      const signal = AbortSignal.any([this.#closing.signal, ...lost]);
      await sleep(waitMs, signal);
    }
  }

  /** Runs one update at a time: two that write the same key would conflict. */
  #updateOnce(): Promise<boolean> {
    this.#refreshing ??= this.#update().finally(() => {
      this.#refreshing = null;
    });
    return this.#refreshing;
  }

  async #update(): Promise<boolean> {
    const { log } = this.#options;
    const ctx: Ctx = { log, signal: this.#closing.signal, requestId: 'node' };
    try {
      const described = await this.#announce(ctx);
      await this.#write(withDeadline(ctx, callTimeoutMs), described);
      if (this.#failing) log.info('writing the record of this node works again');
      this.#failing = false;
      this.#backoff.reset();
      return true;
    } catch (reason) {
      this.#hasReport = true;
      const err = AppError.from(reason);
      if (!this.#failing && !this.#closing.signal.aborted)
        log.warn({ err }, 'cannot write the record of this node; retrying');
      if (this.#failing) this.#options.onOutage?.();
      this.#failing = true;
      return false;
    }
  }

  /** Keeps the heartbeat, and returns the current description. */
  async #announce(ctx: Ctx): Promise<NodeDescription> {
    const describing = this.#describe(withDeadline(ctx, DESCRIBE_MS));
    const isOver = describing.then(
      () => true,
      () => true,
    );
    while (this.#hostname === undefined && !this.#options.isInUse()) {
      if (await Promise.race([isOver, sleep(START_POLL_MS)])) break;
    }
    // Does not wait for the engine: without a heartbeat, other hosts take over the volumes of this one.
    if (this.#hostname !== undefined || this.#options.isInUse())
      await this.#keepAlive(withDeadline(ctx, callTimeoutMs));
    else {
      // The heartbeat began only because containers used volumes. They have ended, and the engine still does
      // not answer.
      await this.#lease?.revoke(withDeadline(ctx, callTimeoutMs));
      this.#lease = null;
    }
    return describing;
  }

  async #describe({ signal }: Ctx): Promise<NodeDescription> {
    // The engine and the pools may not answer without the disk, but other hosts must learn of its failure.
    if (this.#lastDescription && this.#options.diskProblem() !== null) return this.#lastDescription;
    // A pool on a dead network file system never answers.
    const described = await unlessAborted(this.#options.describe(), signal);
    this.#hostname = described.hostname;
    this.#lastDescription = described;
    return described;
  }

  async #write(ctx: Ctx, described: NodeDescription): Promise<void> {
    const key = keys.node(described.id);
    const entry = await this.#options.state.get(ctx, key);
    // Checked after the read: if the host leaves the cluster after this check and deletes the record, the
    // write below fails.
    if (this.#options.isLeaving()) return;
    const known = records.node.decodeToReplace(entry);
    const problems = this.#problems();
    const spaces = this.#options.spaces.forRecord(known?.spaces);
    const isSame = isDeepStrictEqual(
      [{ ...known?.problems }, { ...known?.spaces }],
      [{ ...problems }, spaces],
    );
    if (known !== null && isSame && !hasRelevantChange(known, described)) return;
    const value = records.node.encode({ ...known, ...described, problems, spaces, schema: 1 });
    const result = await this.#options.state.transact(ctx, {
      if: [unchanged(key, entry)],
      then: [{ put: key, value }],
    });
    if (!result.ok)
      throw new AppError('conflict', 'another process changed the record of this host at the same time');
  }

  /**
   * Returns the problems for this host's record; undefined if there are none, or if a damaged record hides
   * them.
   */
  #problems(): NodeRecord['problems'] {
    try {
      const volumes = this.#options.problems();
      const containers = this.#options.containerProblems();
      const disk = this.#options.diskProblem();
      if (Object.keys(volumes).length + containers.length === 0 && disk === null) return undefined;
      const lost = this.#options.lostVolumes();
      return {
        since: this.#since,
        volumes,
        ...(lost.length > 0 && { lost }),
        ...(containers.length > 0 && { containers }),
        ...(disk !== null && { disk }),
      };
    } catch {
      return undefined;
    }
  }

  /**
   * Writes the heartbeat if it is missing or outdated.
   * @throws `conflict` if another host uses this node ID: both would overwrite each other's heartbeat for
   * ever
   */
  async #keepAlive(ctx: Ctx): Promise<void> {
    const entry = await this.#options.state.get(ctx, keys.alive(this.#options.node));
    const lease = this.#lease?.lost.aborted === false ? this.#lease : null;
    if (lease !== null && entry?.leaseId === lease.id) {
      // If the answer to the last write was lost, this host does not know the revision of that write yet.
      this.#noteWritten(entry.modRevision);
      // Rewrite the heartbeat only if a clone has reported itself. That proves to the clone that the original
      // is running.
      if (!this.#hasReport) return;
    }
    await this.#rejectIfDuplicate(ctx, entry);
    if (this.#aliveRevision !== 0 && lease !== null) this.#rejectIfOverwritten(entry);
    await this.#writeAlive(ctx, entry, this.#options.leaseMs ?? HEARTBEAT_MS);
  }

  /**
   * Rejects if another process on this host, such as a second plugin, has overwritten the heartbeat.
   * `CloneDetection` handles other hosts.
   */
  #rejectIfOverwritten(entry: Entry | null): void {
    // No conflict if this host was the last to write the key: a new lease was granted, but not written to the
    // key.
    if (entry === null || entry.modRevision === this.#aliveRevision) return;
    if (records.alive.decodeToReplace(entry)?.boot !== this.#options.boot) return;
    throw new AppError('conflict', `another host uses the same node ID as this host. ${CLONE_REMEDY}`);
  }

  /** If another host with this node ID is alive, this host writes no records. */
  async #rejectIfDuplicate(ctx: Ctx, alive: Entry | null): Promise<void> {
    const { duplicate, isAlone, node: id } = this.#options;
    if (isAlone) return;
    const hostname = this.#hostname;
    await this.#clones.check(ctx, alive, { id, ...(hostname !== undefined && { hostname }) });
    if (duplicate.host === null) {
      await this.#cloneLease?.revoke(ctx);
      this.#cloneLease = null;
      return;
    }
    await this.#reportClone(ctx, id, hostname ?? id);
    throw new AppError(
      'conflict',
      `host ${duplicate.host} is alive and has the same node ID ${id} as this host. ${CLONE_REMEDY}`,
    );
  }

  /**
   * Records this host as a clone, so that `status` on other hosts shows it. Nobody may be watching the clone
   * itself.
   */
  async #reportClone(ctx: Ctx, node: string, hostname: string): Promise<void> {
    const { state } = this.#options;
    if (this.#cloneLease?.lost.aborted === false) return;
    const lease = await state.lease(ctx, HEARTBEAT_MS);
    const value = records.duplicateNode.encode({ schema: 1, hostname, address: readAddresses().join(', ') });
    await state.transact(ctx, { if: [], then: [{ put: keys.duplicateNode(node), value, lease }] });
    this.#cloneLease = lease;
  }

  /**
   * Writes the key of the heartbeat with the current lease. An earlier process of this node may have left the
   * key with its old lease.
   */
  async #writeAlive(ctx: Ctx, entry: Entry | null, leaseMs: number): Promise<void> {
    this.#hasReport = false;
    const { boot, node, state } = this.#options;
    if (this.#lease === null || this.#lease.lost.aborted) this.#lease = await state.lease(ctx, leaseMs);
    const key = keys.alive(node);
    const value = records.alive.encode({
      schema: 1,
      node,
      since: this.#since,
      boot,
      first: this.#clones.first,
      addresses: this.#ownAddresses(),
      isPluginStopped: leaseMs === STOPPED_LEASE_MS,
    });
    const result = await state.transact(ctx, {
      if: [unchanged(key, entry)],
      then: [{ put: key, value, lease: this.#lease }],
    });
    if (!result.ok)
      throw new AppError('conflict', 'another process changed the heartbeat of this host at the same time');
    this.#noteWritten(result.revision);
  }

  #noteWritten(revision: number): void {
    this.#aliveRevision = revision;
    this.#clones.noteWritten(revision);
  }

  /** Other addresses can move between hosts, or be missing after a restart. */
  #ownAddresses(): string[] {
    const found = readAddresses();
    const address = found.find((one) => one === this.#options.address);
    return address === undefined ? found : [address];
  }
}

/**
 * Decides whether a new description is worth a write. Free space changes all the time. All hosts receive
 * every write, so it takes a change of 5 % or 1 GiB, or to or from full.
 */
export function hasRelevantChange(known: NodeDescription, now: NodeDescription): boolean {
  if (!isDeepStrictEqual({ ...known, ...now, pools: {} }, { ...known, pools: {} })) return true;
  const names = new Set([...Object.keys(known.pools), ...Object.keys(now.pools)]);
  return [...names].some((name) => {
    const before = known.pools[name];
    const after = now.pools[name];
    if (before?.sizeBytes !== after?.sizeBytes || before === undefined || after === undefined) return true;
    if ([isNearlyFull, isShortOfSpace].some((is) => is(before) !== is(after))) return true;
    const change = Math.abs(after.freeBytes - before.freeBytes);
    return change >= freeBytesStep || change > before.freeBytes * freeShareStep;
  });
}
