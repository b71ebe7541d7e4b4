/**
 * Detects another live host with this host's node ID: a clone, or a restored backup that runs beside the
 * original. Both would write to the same volumes. The clone is the host whose first heartbeat since its start
 * has the higher revision: both hosts see the same order, so exactly one of them yields. The original writes
 * a replaced heartbeat again. That tells the other host that it is a clone, even if both have the same name
 * and address.
 */
import { randomUUID } from 'node:crypto';
import { readFile, writeFile } from 'node:fs/promises';
import { networkInterfaces } from 'node:os';
import path from 'node:path';
import { type Ctx, withDeadline } from '../../context.js';
import type { HostPaths } from '../../dataplane/host-paths.js';
import { AppError } from '../../errors.js';
import { reachableAddresses } from '../../lib/addresses.js';
import { keys } from '../../cluster/state/keys.js';
import { type AliveRecord, records } from '../../cluster/state/records.js';
import type { Entry, State } from '../../cluster/state/state.js';
import { duplicateNodeText } from '../../volumes/volume-errors.js';

/** What this host knows about another one with its node ID. */
export interface DuplicateNode {
  /** Name of the other host, which registered first; null if there is none. */
  host: string | null;
  /** True once etcd has answered for the first time. Until then, `host` is unknown. */
  isChecked: boolean;
}

/** What tells this host from a clone of it. */
export interface ThisHost {
  readonly id: string;
  /** The name of this host; undefined if the engine has not reported it yet. */
  readonly hostname?: string;
  /** Changes when the host restarts, but not when only the plugin restarts. */
  readonly boot: string;
  readonly addresses: readonly string[];
}

/**
 * The first attempt may fail on an etcd member that does not answer. The second one then prefers the other
 * members.
 */
const FIRST_CHECKS = 2;
const FIRST_CHECK_MS = 450;

/**
 * Returns the addresses that this host really has: a clone has the configured ones too. IPv6 addresses count
 * only if there is no IPv4 address, because temporary ones change at each start.
 */
export function readAddresses(): string[] {
  const found = reachableAddresses(networkInterfaces());
  const v4 = found.filter(({ family }) => family === 'IPv4');
  return (v4.length > 0 ? v4 : found).map(({ address }) => address);
}

/**
 * Looks for another live host with this node ID. Returns the name of the other host, or null. `alive`: the
 * current heartbeat of this node ID. It is from this host if this host has written it since its start, or if
 * it has restarted and still has the addresses in the heartbeat.
 */
export async function findDuplicate(
  ctx: Ctx,
  state: Pick<State, 'get'>,
  alive: Entry | null,
  self: ThisHost,
): Promise<string | null> {
  const heartbeat = records.alive.decodeToReplace(alive);
  if (heartbeat === null || heartbeat.boot === self.boot) return null;
  const record = records.node.decodeToReplace(await state.get(ctx, keys.node(self.id)));
  const { hostname = record?.hostname } = self;
  if (record !== null && record.hostname !== hostname) return record.hostname;
  const missing = heartbeat.addresses.find((address) => !self.addresses.includes(address));
  return missing === undefined ? null : `${hostname ?? self.id} (${missing})`;
}

/**
 * Checks before the first mount. Gives up after a second, because the volumes of this host must also work
 * without etcd.
 */
export async function findDuplicateAtStart(
  ctx: Ctx,
  state: Pick<State, 'get'>,
  self: ThisHost,
): Promise<DuplicateNode> {
  const duplicate: DuplicateNode = { host: null, isChecked: false };
  for (let check = 0; check < FIRST_CHECKS && !duplicate.isChecked; check += 1)
    await checkOnce(withDeadline(ctx, FIRST_CHECK_MS), state, duplicate, self).catch(() => undefined);
  return duplicate;
}

async function checkOnce(
  ctx: Ctx,
  state: Pick<State, 'get'>,
  duplicate: DuplicateNode,
  self: ThisHost,
): Promise<void> {
  const host = await findDuplicate(ctx, state, await state.get(ctx, keys.alive(self.id)), self);
  // The heartbeat task may have checked meanwhile. Its result takes priority.
  if (!duplicate.isChecked) Object.assign(duplicate, { host, isChecked: true });
}

/**
 * Rejects the writes of a clone that started without etcd: it would release the volumes that the original
 * uses.
 */
export function rejectWritesOfClone(state: State, duplicate: DuplicateNode, self: ThisHost): State {
  return {
    get: (ctx, key) => state.get(ctx, key),
    range: (ctx, prefix) => state.range(ctx, prefix),
    watch: (prefix, listener) => state.watch(prefix, listener),
    lease: (ctx, ttlMs, id) => state.lease(ctx, ttlMs, id),
    close: () => state.close(),
    async transact(ctx, transaction) {
      if (!duplicate.isChecked) await checkOnce(ctx, state, duplicate, self);
      if (duplicate.host !== null) throw new AppError('conflict', duplicateNodeText(duplicate.host, self.id));
      return state.transact(ctx, transaction);
    },
  };
}

/**
 * Returns an ID that changes when the host restarts. Hosts that share a kernel share its boot ID, but not
 * this file.
 */
export async function readBoot(paths: Pick<HostPaths, 'run' | 'view'>): Promise<string> {
  const file = paths.view(path.join(paths.run, 'boot'));
  await writeFile(file, randomUUID(), { flag: 'wx' }).catch((reason: unknown) => {
    if ((reason as NodeJS.ErrnoException).code !== 'EEXIST') throw reason;
  });
  const kernel = await readFile('/proc/sys/kernel/random/boot_id', 'utf8');
  return `${kernel.trim()} ${await readFile(file, 'utf8')}`;
}

export interface CloneDetectionOptions {
  readonly state: State;
  readonly duplicate: DuplicateNode;
  readonly boot: string;
}

type Self = Pick<ThisHost, 'id' | 'hostname'>;

/** Decides at each heartbeat whether this host is the clone or the original. */
export class CloneDetection {
  readonly #options: CloneDetectionOptions;
  /** Revision of the other host's heartbeat, as first found. */
  #found: number | null = null;
  /** Revision of this host's first heartbeat since its start. */
  #first = Infinity;
  /**
   * True if this host was found to be the clone of a running host. It then never takes over, because its
   * copies of the volumes are outdated.
   */
  #isClone = false;

  constructor(options: CloneDetectionOptions) {
    this.#options = options;
  }

  /**
   * The revision of this host's first heartbeat, for its `AliveRecord`; undefined until that heartbeat was
   * written.
   */
  get first(): number | undefined {
    return this.#first === Infinity ? undefined : this.#first;
  }

  /** This host has written its heartbeat. Revisions are lower after etcd was restored from a state backup. */
  noteWritten(revision: number): void {
    this.#first = Math.min(this.#first, revision);
  }

  async check(ctx: Ctx, alive: Entry | null, self: Self): Promise<void> {
    const { duplicate } = this.#options;
    const order = this.#orderOf(alive, records.alive.decodeToReplace(alive));
    if (order !== 'later' && !this.#isClone) {
      const { boot, state } = this.#options;
      duplicate.host = await findDuplicate(ctx, state, alive, { ...self, boot, addresses: readAddresses() });
      this.#isClone = order === 'back' || this.#isWrittenAgain(duplicate.host, alive);
      if (this.#isClone) duplicate.host ??= self.hostname ?? self.id;
    }
    duplicate.isChecked = true;
  }

  /**
   * True if another host has rewritten the heartbeat, which proves that it runs. After a restart with another
   * name or address, this host's own old heartbeat also looks foreign until it expires. But only a running
   * host rewrites its heartbeat when a clone reports itself.
   */
  #isWrittenAgain(host: string | null, alive: Entry | null): boolean {
    const revision = alive?.modRevision ?? 0;
    this.#found = host === null ? null : (this.#found ?? revision);
    return this.#found !== null && revision > this.#found;
  }

  /**
   * Compares the writer of a heartbeat with this host.
   * - `same`: there is no heartbeat, or this host wrote it.
   * - `earlier`: the other host registered first. This host has not replaced its heartbeat, or only before
   *   etcd was restored from a state backup.
   * - `back`: this host has replaced the heartbeat, and the other host has written it again.
   * - `later`: the other host registered after this one.
   */
  #orderOf(alive: Entry | null, heartbeat: AliveRecord | null): 'same' | 'earlier' | 'back' | 'later' {
    if (alive === null || heartbeat === null) return 'same';
    const { modRevision } = alive;
    const first = Math.min(heartbeat.first ?? modRevision, modRevision);
    if (heartbeat.boot === this.#options.boot) {
      // An earlier process of the plugin may have written it.
      this.noteWritten(first);
      return 'same';
    }
    if (modRevision < this.#first) return 'earlier';
    return first < this.#first ? 'back' : 'later';
  }
}
