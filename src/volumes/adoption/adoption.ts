/**
 * Gives records to the volumes that this host finds in its pools: after a recovery, after the loss of all
 * records, and on a disk of another host. verdict.ts decides.
 */
import { keys } from '../../cluster/state/keys.js';
import { type Ctx, withDeadline } from '../../context.js';
import type { ReplicaKey } from '../../dataplane/pools/pool.js';
import { AppError } from '../../errors.js';
import { KeyedMutex } from '../../lib/keyed-mutex.js';
import { shareCalls } from '../../lib/shared-calls.js';
import { unlessAborted } from '../../lib/sleep.js';
import { few, quote } from '../../lib/text.js';
import { WorkQueue } from '../../lib/work-queue.js';
import { PLACEMENT_LOCK, type VolumeWork } from '../converge/volume-work.js';
import type { VolumeDeps } from '../deps.js';
import type { Standing } from '../records/adoption-records.js';
import { isStoredOn, parseVolumeName, replicaOf } from '../records/volume.js';
import { isDuplicateNode, recordsChangedError, rejectIfDuplicateNode } from '../volume-errors.js';
import { newRecordsOf, relocatedRecordsOf } from './adopted-records.js';
import { encodeDescription } from './description.js';
import { findReplica, type Found, readPools } from './found.js';
import { type Explanation, explainBlocker } from './blockers.js';
import { judgeFound, type Blocker, type Verdict } from './verdict.js';

/** How long a call waits for a search. A disk that hangs must not stop the volumes of other pools. */
const WAIT_MS = 5000;
const DEBOUNCE_MS = 200;

export class Adoption {
  readonly #deps: VolumeDeps;
  readonly #work: VolumeWork;
  readonly #mutex = new KeyedMutex();
  readonly #searchOnce: () => Promise<void>;
  #found: readonly Found[] = [];
  /** The record of the cluster at the last search that has ended. */
  #searchedFor: string | null = null;
  /** The pools that the last search could not read completely, each with the reason. */
  #unread: ReadonlyMap<string, unknown> = new Map();

  constructor(deps: VolumeDeps, work: VolumeWork) {
    this.#deps = deps;
    this.#work = work;
    this.#searchOnce = shareCalls(() => this.search(withDeadline(deps.background, deps.mountTimeoutMs)));
  }

  /** Searches whenever the records are replaced, or lose a volume or a host, until the signal aborts. */
  follow(ctx: Ctx): void {
    const { mountTimeoutMs, records } = this.#deps;
    const { cache } = records;
    const queue = new WorkQueue(ctx, {
      what: 'adopt the volumes on the disks of this host',
      run: () => this.search(withDeadline(ctx, mountTimeoutMs)).then(() => null),
      debounceMs: DEBOUNCE_MS,
    });
    const isLoss = (key: string) =>
      (key.startsWith(keys.volumes) || key.startsWith(keys.nodes)) && cache.get(key) === null;
    cache.onChange((changed) => {
      if (changed.some((key) => key === keys.cluster || isLoss(key))) queue.add('');
    });
    void cache.synced.then(() => {
      queue.add('');
    });
  }

  /**
   * Call it before concluding that a volume does not exist. It waits only after a start of the plugin, and
   * after a recovery. Never rejects.
   */
  async untilSearched(ctx: Ctx): Promise<void> {
    if (this.#searchedFor !== this.#clusterRecord()) await this.#searchBriefly(ctx);
  }

  async #searchBriefly(ctx: Ctx): Promise<void> {
    const searching = this.#deps.records.cache.synced.then(this.#searchOnce);
    await unlessAborted(searching, withDeadline(ctx, WAIT_MS).signal).catch(() => undefined);
  }

  /**
   * Checks that a new, empty volume would not take the name of one that is about to be adopted.
   * @throws `unavailable`
   */
  async rejectIfAwaited(ctx: Ctx, name: string): Promise<void> {
    if (this.#deps.records.readableVolume(name) !== null) return;
    await this.untilSearched(ctx);
    await this.#rejectIfUnsearched(ctx, name);
    const awaited = () =>
      this.#found.find(({ blocker, volume }) => volume.name === name && blocker === undefined)?.replica.pool;
    const pool = awaited();
    if (pool === undefined) return;
    const text = `pool ${pool} has a volume ${name} that is not adopted yet`;
    await this.#searchOnce().catch((reason: unknown) => {
      throw AppError.from(reason, 'unavailable', text);
    });
    if (awaited() !== undefined && this.#unread.has(pool))
      throw AppError.from(this.#unread.get(pool), 'unavailable', text);
  }

  /**
   * A target without a record shows that this host had a volume, but only its pool has the name. Without such
   * a target, a disk that fails stops no other volume.
   */
  async #rejectIfUnsearched(ctx: Ctx, name: string): Promise<void> {
    if ((await this.#unsearchedVolumes()).length === 0) return;
    if (this.#unread.size > 0) await this.#searchBriefly(ctx);
    const ids = await this.#unsearchedVolumes();
    if (ids.length === 0) return;
    const pools = this.#unread.size > 0 ? `pool ${few([...this.#unread.keys()])}` : 'all its pools yet';
    throw new AppError(
      'unavailable',
      `this host cannot read ${pools}, and ${name} may be one of its volumes without a record (${few(ids)}): bring the disk back, and try again. ` +
        'If it is lost for good, remove the containers of these volumes as "docker openebs status" says',
    );
  }

  async #unsearchedVolumes(): Promise<string[]> {
    const { records, targets } = this.#deps;
    if (!records.current || (this.#searchedFor === this.#clusterRecord() && this.#unread.size === 0))
      return [];
    const isKnown = (id: string) =>
      records.hasRecordOf(id) || this.#found.some(({ volume }) => volume.id === id);
    return (await targets.list()).filter((id) => !isKnown(id));
  }

  /**
   * Checks that the containers of this host do not mean another volume by this name. A host that was lost
   * must not write to what the others have restored from its backups.
   * @throws `conflict`; `unavailable`
   */
  async rejectIfMistaken(ctx: Ctx, name: string): Promise<void> {
    const { node, records, targets } = this.#deps;
    const volume = records.volume(name);
    if (volume === null) return;
    if (!isStoredOn(volume, node) && volume.lastUse?.node !== node) {
      await this.untilSearched(ctx);
      await this.#rejectIfUnsearched(ctx, name);
    } else if ((await this.#unsearchedVolumes()).length > 0) await this.untilSearched(ctx);
    for (const found of this.#found) {
      if (found.volume.name !== name || records.hasRecordOf(found.volume.id)) continue;
      // Without a target, it has come with a disk, and no container here has used it.
      if (!(await targets.observe(ctx, found.replica)).present) continue;
      const { todo } = explainBlocker('nameTaken', found.volume, false).advice;
      throw new AppError(
        'conflict',
        `volume ${name} of the cluster is not the volume ${name} that this host had before, whose data is still in pool ${found.replica.pool}: ${todo}`,
      );
    }
  }

  /** Answers from memory. Null unless the last search has refused this data. */
  explain(replica: ReplicaKey): Explanation | null {
    const found = findReplica(this.#found, replica);
    const blocker = found?.blocker ?? found?.formerBlocker;
    if (found === undefined || blocker === undefined || blocker === 'recorded' || blocker === 'owned')
      return null;
    return this.#explain(blocker, found);
  }

  /**
   * Adopts all that it may.
   * @throws the first failure, after it has tried all volumes
   */
  search(ctx: Ctx): Promise<void> {
    return this.#mutex.run('', ctx.signal, async () => {
      const { isBeingTakenDown, records } = this.#deps;
      if (!records.current || isBeingTakenDown() || isDuplicateNode(this.#deps)) return;
      const cluster = this.#clusterRecord();
      const failures: unknown[] = [];
      for (const found of await this.#readPools(ctx))
        await this.#settle(ctx, found).catch((reason: unknown) => failures.push(reason));
      this.#searchedFor = cluster;
      if (failures.length > 0) throw AppError.from(failures[0]);
    });
  }

  /**
   * Adopts a volume on a user's word, even if it was removed. Returns its name.
   * @throws `not_found`; `conflict`; `in_use`
   */
  adopt(caller: Ctx, volumeId: string, newName?: string): Promise<string> {
    const ctx = withDeadline(caller, this.#deps.mountTimeoutMs);
    if (newName !== undefined) parseVolumeName(newName);
    rejectIfDuplicateNode(this.#deps, volumeId);
    return this.#mutex.run('', ctx.signal, async () => {
      await this.#readPools(ctx);
      const found = this.#found.find(({ volume }) => volume.id === volumeId);
      if (found === undefined) throw notFoundError(volumeId);
      const name = newName ?? found.volume.name;
      await this.#rejectIfNameUnusable(ctx, found, name);
      const verdict = await this.#tryAdopt(ctx, found, name);
      if (verdict === null) throw notFoundError(volumeId);
      if (verdict === 'insert' || verdict === 'relocate')
        return this.#deps.records.volumesById().get(volumeId)?.name ?? name;
      if (verdict === 'nameTaken')
        throw new AppError('conflict', `volume ${name} already exists: choose another name with --as`);
      const { advice, why } = this.#explain(verdict, found);
      throw new AppError('conflict', `${volumeId} ${why}: ${advice.todo}`);
    });
  }

  #explain(code: Blocker, { volume }: Found): Explanation {
    const isNameFree = code !== 'nameTaken' && this.#deps.records.readableVolume(volume.name) === null;
    return explainBlocker(code, volume, isNameFree);
  }

  #clusterRecord(): string {
    return this.#deps.records.cache.get(keys.cluster)?.value ?? '';
  }

  /** Containers that keep the old name would get the other volume at their next start. */
  async #rejectIfNameUnusable(ctx: Ctx, { replica, volume }: Found, name: string): Promise<void> {
    const { engine, targets } = this.#deps;
    if ((await engine.localVolumes(ctx)).has(name))
      throw new AppError(
        'conflict',
        `this host has a local volume ${name} of Docker: choose another name with --as`,
      );
    if (name === volume.name || !(await targets.observe(ctx, replica)).present) return;
    const users = await engine.volumeUsers(ctx, volume.name, 'all');
    if (users.length > 0)
      throw new AppError(
        'in_use',
        `containers on this host name volume ${volume.name}: remove ${few(users)} first`,
      );
  }

  /** Returns what it could read now. */
  async #readPools(ctx: Ctx): Promise<Found[]> {
    const { fresh, kept, unread } = await readPools(ctx, this.#deps, this.#found);
    this.#found = [...fresh, ...kept];
    this.#unread = unread;
    return fresh;
  }

  async #settle(ctx: Ctx, found: Found): Promise<void> {
    const { origin, replica, volume } = found;
    const verdict = await this.#tryAdopt(ctx, found);
    if (verdict === null) this.#found = this.#found.filter((other) => other !== found);
    else if (verdict !== 'insert' && verdict !== 'relocate') found.blocker = verdict;
    if (verdict !== 'removed' || volume.status !== 'ready') return;
    // Otherwise it would be adopted after the next recovery, or in the next cluster.
    const removed = encodeDescription({ origin, volume: { ...volume, status: 'removing' } });
    await this.#deps.pools.of(replica.pool).descriptions?.write(replica, removed);
  }

  /**
   * Returns null if the description has no data.
   * @param requestedName only if a user has asked for it
   */
  async #tryAdopt(ctx: Ctx, found: Found, requestedName?: string): Promise<Verdict | null> {
    const { node, pools, records } = this.#deps;
    const { replica, volume } = found;
    const name = requestedName ?? volume.name;
    const standing = await records.adoptions.fetch(ctx, volume.id, name);
    // After the records: a removal deletes them last, so one that has just ended cannot look like a loss.
    if ((await pools.of(replica.pool).sizeOf(replica)) === null) return null;
    await pools.of(replica.pool).requireDisk();
    const others = await this.#othersWithData(found);
    const verdict = judgeFound(found, {
      ...standing,
      node,
      fitsRecord: await this.#fitsRecord(standing, replica.pool),
      hasCopy: others.some((other) => other.id === volume.id),
      hasNameConflict: others.some((other) => other.name === name && other.status === 'ready'),
      isRequested: requestedName !== undefined,
    });
    if (verdict === 'insert' || verdict === 'relocate') await this.#record(ctx, found, name, standing);
    return verdict;
  }

  /** Returns the other found volumes that have its ID or its name. */
  async #othersWithData(found: Found): Promise<Found['volume'][]> {
    const { id, name } = found.volume;
    const others: Found['volume'][] = [];
    for (const { replica, volume } of this.#found.filter((other) => other !== found))
      if (volume.id === id || volume.name === name)
        if ((await this.#deps.pools.of(replica.pool).sizeOf(replica)) !== null) others.push(volume);
    return others;
  }

  async #fitsRecord({ isHostOfCluster, recorded }: Standing, pool: string): Promise<boolean> {
    if (recorded === null || recorded === 'unreadable' || isHostOfCluster) return false;
    const verifying = this.#deps.pools.of(pool).verify({ ...replicaOf(recorded), pool });
    return verifying.then(
      () => true,
      () => false,
    );
  }

  async #record(ctx: Ctx, found: Found, name: string, standing: Standing): Promise<void> {
    const { mountTimeoutMs, node, records } = this.#deps;
    const { attachment, recorded } = standing;
    const { pool } = found.replica;
    const volume = await this.#work.locks.run(ctx, PLACEMENT_LOCK, async () => {
      const adopted =
        recorded === null || recorded === 'unreadable'
          ? await newRecordsOf(ctx, this.#deps, { ...found.volume, name }, pool)
          : await relocatedRecordsOf(ctx, this.#deps, { recorded, attachment }, pool);
      const isRenamed = adopted.volume.name !== found.volume.name || undefined;
      const target = adopted.target && { ...adopted.target, isRenamed };
      if (await records.adoptions.write(ctx, standing, node, { ...adopted, target })) return adopted.volume;
      throw recordsChangedError(name);
    });
    this.#found = this.#found.filter((other) => other !== found);
    ctx.log.warn({ volume: volume.name, pool }, 'adopted a volume that this host has found in its pool');
    // A host is not notified of its own changes of the records. A call that waits for this search may have
    // the volume's lock.
    const converge = () => this.#work.tryConverge(volume.name, mountTimeoutMs);
    this.#work.locks.run(this.#deps.background, volume.name, converge).catch(() => undefined);
  }
}

function notFoundError(volumeId: string): AppError {
  const text = `no pool of this host has a volume with the ID ${quote(volumeId)} to adopt: "docker openebs status" lists them, on the host with the data`;
  return new AppError('not_found', text);
}
