/**
 * All operations on volume records. One transaction covers all records that a change touches, and fails if
 * another host has changed them (record-writer.ts).
 */
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { keys } from '../../cluster/state/keys.js';
import type { RecordCache } from '../../cluster/state/record-cache.js';
import type { Comparison, State } from '../../cluster/state/state.js';
import { AdoptionRecords, markGivenUp } from './adoption-records.js';
import { evictFrom, putAttachment } from './attachment-changes.js';
import { CephPoolRecords } from './ceph-pool-records.js';
import { deleteIdKey, idKeys, putIdKey, replaceIdKey } from './id-keys.js';
import { KnownVolumes, decodeCached, decodeAll, type VolumeKey } from './known-volumes.js';
import { noTeardown, RecordWriter, type Transact } from './record-writer.js';
import { ReservationRecords } from './reservation-records.js';
import { TrashRecords } from './trash-records.js';
import type { Admission } from '../../dataplane/vsm/targets.js';
import {
  records,
  type AttachmentRecord,
  type EvictionRecord,
  type OperationRecord,
  type TargetRecord,
  type VolumeRecord,
} from '../../cluster/state/records.js';
import { isInCutover } from './moving.js';
import { needsMark, type RemovalOptions, withMark } from './removal-mark.js';
import { type ProblemsOfHost, readProblems, type ReportedProblem } from './reported-problems.js';
import {
  beingRemovedError,
  incompleteVolumeError,
  unfinishedMoveError,
  volumeInUseError,
} from '../volume-errors.js';
import {
  activeReplica,
  attachmentWith,
  controllerOf,
  hasTarget,
  newAttachmentRecord,
  storingNode,
} from './volume.js';

const isAbsent = (key: string): Comparison => ({ key, absent: true });

/** Reads the records of volumes from the cache, and writes them to shared state. */
export class VolumeRecords extends KnownVolumes {
  readonly trash: TrashRecords;
  readonly cephPools: CephPoolRecords;
  readonly adoptions: AdoptionRecords;
  readonly reservations: ReservationRecords;
  readonly #state: State;
  readonly #writer: RecordWriter;

  constructor(state: State, cache: RecordCache) {
    super(cache);
    this.#state = state;
    this.#writer = new RecordWriter(state, cache);
    const transact: Transact = (ctx, decision) => this.#writer.transact(ctx, decision);
    this.trash = new TrashRecords(cache, transact);
    this.cephPools = new CephPoolRecords(state, cache, transact);
    this.adoptions = new AdoptionRecords(state, cache, transact);
    this.reservations = new ReservationRecords(this, this.#writer);
  }

  /** Calls the listener after each write of this host, of which `onChange` does not tell. */
  onOwnWrite(listener: () => void): void {
    this.#writer.onWrite(listener);
  }

  /** Reads the volume, its target and its attachment from shared state into the cache. */
  async fetch(ctx: Ctx, name: string): Promise<VolumeRecord | null> {
    const volume = await this.fetchRecord(ctx, name);
    const related = volume ? [keys.target(volume.id), keys.attachment(volume.id)] : [];
    await Promise.all(related.map((key) => this.cache.refresh(ctx, key)));
    // Reads the volume again: it may have changed since, and transactions compare the newest revision.
    return volume && this.volume(name);
  }

  /** Like `fetch`, but reads only the record of the volume itself: one request instead of two. */
  async fetchRecord(ctx: Ctx, name: string): Promise<VolumeRecord | null> {
    return (await this.cache.refresh(ctx, keys.volume(name))) && this.volume(name);
  }

  /** Reads the epoch from shared state, not from the cache; null: no such volume. */
  async recordedEpoch(ctx: Ctx, name: string): Promise<number | null> {
    return decodeCached(records.volume, await this.#state.get(ctx, keys.volume(name)))?.epoch ?? null;
  }

  /**
   * What the host that stores the volume reports about it; null: no problem, or the host does not run. The
   * last report of a stopped host may be outdated: perhaps it had started once without the disk of its pool.
   */
  async reportedProblem(ctx: Ctx, volume: VolumeRecord): Promise<ReportedProblem | null> {
    const node = controllerOf(volume);
    if (node === null) return null;
    const found = (await this.problemsOn(ctx, node)).get(volume.name);
    return found ? { ...found, node: this.nodeName(node) } : null;
  }

  /** Like `reportedProblem`, for all volumes of a host. */
  problemsOn(ctx: Ctx, node: string): Promise<ProblemsOfHost> {
    return readProblems(ctx, this.#state, node);
  }

  /**
   * Stores the cluster's default placement options, written as in the setting PLACEMENT. Empty options remove
   * the default.
   */
  async setDefaultPlacement(ctx: Ctx, options: string): Promise<void> {
    const value = records.placement.encode({ schema: 1, options });
    await this.#writer.transact(ctx, { if: [], then: [{ put: keys.placement, value }] });
  }

  /**
   * Whether shared state has neither a volume with this ID nor an attachment of it. Does not use the cache.
   */
  async isGone(ctx: Ctx, volumeId: string): Promise<boolean> {
    for (const key of [...idKeys(volumeId), keys.attachment(volumeId)])
      if ((await this.#state.get(ctx, key)) !== null) return false;
    return true;
  }

  /**
   * Writes the records of a new volume. Returns false if another host has created a volume of that name.
   * @param operation creates the data of the volume, and begins in the same transaction
   * @throws `conflict` while the cluster is being taken down
   */
  async insert(
    ctx: Ctx,
    volume: VolumeRecord,
    target: TargetRecord | null,
    operation?: OperationRecord,
  ): Promise<boolean> {
    const done = await this.#writer.transact(ctx, {
      if: [isAbsent(keys.volume(volume.name)), noTeardown, ...this.cephPools.stillExistFor(volume)],
      then: [
        { put: keys.volume(volume.name), value: records.volume.encode(volume) },
        putIdKey(volume, target),
        ...(operation
          ? [{ put: keys.operation(operation.id), value: records.operation.encode(operation) }]
          : []),
      ],
    });
    if (done) return true;
    await this.rejectDuringTeardown(ctx, volume.name);
    await this.cephPools.rejectIfRemoved(ctx, activeReplica(volume).pool);
    return false;
  }

  /**
   * Removes the records of a volume that its host has not finished creating. An eviction record tells that
   * host to delete the volume's files as soon as it can. Returns false if the volume is ready, or changed at
   * the same time.
   */
  async abandon(ctx: Ctx, { name, id }: VolumeKey): Promise<boolean> {
    await this.fetch(ctx, name);
    const volume = this.volume(name);
    if (volume?.id !== id || volume.status !== 'creating') return false;
    const node = controllerOf(volume);
    const eviction = { volume: name, volumeId: id, epoch: 0, incompleteIn: activeReplica(volume).pool };
    return this.#writer.transact(ctx, {
      if: [this.#writer.unchanged(keys.volume(name)), isAbsent(keys.attachment(id))],
      then: [
        { delete: keys.volume(name) },
        deleteIdKey(volume),
        ...(node === null ? [] : [evictFrom(node, eviction)]),
      ],
    });
  }

  /**
   * Changes the record of a volume, and retries while other hosts change it too.
   * @throws `not_found` if the volume was removed, also if another one has its name now
   */
  async change(
    ctx: Ctx,
    { name, id }: VolumeKey,
    change: (volume: VolumeRecord) => VolumeRecord,
  ): Promise<void> {
    const key = keys.volume(name);
    await this.#writer.retry(ctx, [key], () => {
      const volume = this.existing(name, id);
      const value = records.volume.encode(change(volume));
      return { if: [this.#writer.unchanged(key)], then: [{ put: key, value }] };
    });
  }

  /**
   * Changes where the data of a volume is, together with the record of its target. Returns false if `change`
   * returns null.
   * @throws what `change` throws
   */
  async relocate(
    ctx: Ctx,
    { name, id }: VolumeKey,
    target: TargetRecord | null,
    change: (volume: VolumeRecord) => VolumeRecord | null,
  ): Promise<boolean> {
    const key = keys.volume(name);
    let isChanged = false;
    await this.#writer.retry(ctx, [key, keys.attachment(id)], () => {
      const volume = change(this.existing(name, id));
      isChanged = volume !== null;
      return (
        volume && {
          if: [this.#writer.unchanged(key)],
          then: [{ put: key, value: records.volume.encode(volume) }, ...replaceIdKey(volume, target)],
        }
      );
    });
    return isChanged;
  }

  /**
   * Gives a volume another name, in one transaction. Its data and its snapshots are stored by its ID, so they
   * stay where they are.
   * @throws `not_found`; `conflict` if the name is taken; `in_use` while it is attached; `unavailable` while
   * an operation has it
   */
  async rename(ctx: Ctx, { name, id }: VolumeKey, newName: string): Promise<void> {
    const [key, newKey] = [keys.volume(name), keys.volume(newName)];
    await this.#writer.retry(ctx, [key, newKey, keys.target(id), keys.attachment(id)], () => {
      const volume = this.existing(name, id);
      if (volume.reservation) throw this.reservedError(name, volume.reservation, 'unavailable');
      this.rejectIfBusy(volume);
      if (isInCutover(volume)) throw unfinishedMoveError(name);
      const user = this.usedBy(volume);
      if (user !== undefined) throw volumeInUseError(name, this.nodeName(user));
      if (this.volume(newName))
        throw new AppError('conflict', `cannot rename volume ${name}: volume ${newName} already exists`);
      const [renamed, target] = [{ ...volume, name: newName }, this.target(id)];
      const unchangedKeys = [key, keys.target(id)].map((one) => this.#writer.unchanged(one));
      return {
        if: [...unchangedKeys, isAbsent(newKey), isAbsent(keys.attachment(id)), noTeardown],
        then: [
          { delete: key },
          { put: newKey, value: records.volume.encode(renamed) },
          putIdKey(renamed, target && { ...target, volume: newName, isRenamed: true }),
        ],
      };
    });
  }

  /** Changes the record of the volume's target, if it has one. */
  async changeTarget(
    ctx: Ctx,
    volumeId: string,
    to: Partial<Pick<TargetRecord, 'address' | 'port' | 'balloonBytes' | 'isAsleep' | 'isRenamed'>>,
  ): Promise<void> {
    const key = keys.target(volumeId);
    await this.#writer.retry(ctx, [key], () => {
      const target = this.target(volumeId);
      if (!target) return null;
      const value = records.target.encode({ ...target, ...to });
      return { if: [this.#writer.unchanged(key)], then: [{ put: key, value }] };
    });
  }

  /**
   * Marks the volume as being removed. Returns false if a node has used it since `unlessUsedSince`.
   * @throws `in_use` while the volume is attached to any node
   */
  async markRemoving(ctx: Ctx, { name, id }: VolumeKey, removal: RemovalOptions = {}): Promise<boolean> {
    const { unlessUsedSince = Infinity } = removal;
    const attachmentKey = keys.attachment(id);
    let isUsed = false;
    await this.#writer.retry(ctx, [keys.volume(name), attachmentKey], () => {
      const volume = this.volume(name);
      if (volume?.id !== id || !needsMark(volume, removal)) return null;
      if (volume.reservation) throw this.reservedError(name, volume.reservation, 'in_use');
      // The only copy may be on the old host, and would not reach the trash.
      if (isInCutover(volume)) throw unfinishedMoveError(name);
      // Throws if a newer version has written the target: this one could not finish the removal.
      this.target(id);
      // Each attachment writes the volume's record.
      isUsed = (this.cache.get(keys.volume(name))?.modRevision ?? 0) > unlessUsedSince;
      if (isUsed) return null;
      const attachment = this.attachment(volume.id);
      if (attachment) throw volumeInUseError(name, this.nodeName(attachment.node));
      return {
        if: [this.#writer.unchanged(keys.volume(name)), isAbsent(attachmentKey)],
        then: [{ put: keys.volume(name), value: records.volume.encode(withMark(volume, removal)) }],
      };
    });
    return !isUsed;
  }

  /**
   * Records that the node has the volume attached.
   * @param last the CHAP account of the node's last attachment, which is reused if no other node has attached
   * the volume since
   * @throws `in_use` if another node has the volume attached, `conflict` while the cluster is being taken
   * down
   */
  async attach(ctx: Ctx, name: string, node: string, last?: Admission): Promise<void> {
    const attachmentKey = keys.attachment(this.existing(name).id);
    await this.#writer.retry(ctx, [keys.volume(name), attachmentKey], () => {
      const volume = this.existing(name);
      const current = this.attachment(volume.id);
      if (current?.node === node) return null;
      if (current) throw volumeInUseError(name, this.nodeName(current.node));
      if (volume.status === 'removing') throw beingRemovedError(name);
      this.rejectIfExclusive(volume);
      if (volume.populating && volume.populating.node !== node)
        throw incompleteVolumeError(name, volume.populating, 'unavailable');
      const attachment =
        last?.epoch === volume.epoch ? attachmentWith(volume, node, last) : newAttachmentRecord(volume, node);
      return {
        if: [this.#writer.unchanged(keys.volume(name)), isAbsent(attachmentKey), noTeardown],
        then: putAttachment(volume, attachment),
      };
    });
  }

  /**
   * Replaces `from`, the attachment of another node, with one for `node` that has a new epoch. Returns false
   * if its holder is alive, or if the attachment or the volume has changed. It works only while etcd has a
   * majority.
   */
  async takeOver(ctx: Ctx, name: string, node: string, from: AttachmentRecord): Promise<boolean> {
    return this.handOver(ctx, { ...from, volume: name }, node, [isAbsent(keys.alive(from.node))]);
  }

  /** Like `takeOver`, for a holder that gives its own attachment away. */
  async handOver(ctx: Ctx, from: AttachmentRecord, node: string, only: Comparison[] = []): Promise<boolean> {
    const volume = this.existing(from.volume);
    const key = keys.attachment(volume.id);
    if (this.attachment(volume.id)?.epoch !== from.epoch || volume.status !== 'ready') return false;
    const attachment = newAttachmentRecord(volume, node);
    const taken = hasTarget(volume) ? volume : { ...volume, needsFence: true };
    return this.#writer.transact(ctx, {
      if: [
        this.#writer.unchanged(keys.volume(volume.name)),
        this.#writer.unchanged(key),
        ...only,
        noTeardown,
      ],
      then: [...putAttachment(taken, attachment), evictFrom(from.node, from)],
    });
  }

  /** Records an attachment in this host's cache only, while shared state is unavailable. */
  async assume(attachment: AttachmentRecord): Promise<void> {
    await this.cache.assume(keys.attachment(attachment.volumeId), records.attachment.encode(attachment));
  }

  /**
   * Records an attachment that shared state lacks, or replaces an outdated one. Returns false if the records
   * have changed.
   */
  async reattach(ctx: Ctx, volume: VolumeRecord, attachment: AttachmentRecord): Promise<boolean> {
    const now = this.volume(volume.name);
    if (now?.id !== volume.id || now.status !== volume.status || now.epoch !== volume.epoch) return false;
    const touched = [keys.volume(volume.name), keys.attachment(volume.id)];
    return this.#writer.transact(ctx, {
      if: [...touched.map((key) => this.#writer.unchanged(key)), noTeardown],
      then: putAttachment(now, attachment),
    });
  }

  /**
   * The node's eviction records, by volume id: volumes that it lost while it was unavailable, or did not
   * finish creating.
   */
  async evictedFrom(ctx: Ctx, node: string): Promise<ReadonlyMap<string, EvictionRecord>> {
    const { entries } = await this.#state.range(ctx, keys.evictionsOf(node));
    return new Map(decodeAll(records.eviction, entries).map((eviction) => [eviction.volumeId, eviction]));
  }

  async forgetEviction(ctx: Ctx, node: string, volumeId: string): Promise<void> {
    await this.#state.transact(ctx, { if: [], then: [{ delete: keys.eviction(node, volumeId) }] });
  }

  /** Deletes the attachment, if it belongs to the node. */
  async release(ctx: Ctx, volumeId: string, node: string): Promise<void> {
    const key = keys.attachment(volumeId);
    if (!this.attachment(volumeId)) return;
    await this.#writer.retry(ctx, [key], () => {
      if (this.attachment(volumeId)?.node !== node) return null;
      return { if: [this.#writer.unchanged(key)], then: [{ delete: key }] };
    });
  }

  /**
   * Deletes the records of the volume, unless another volume has its name now.
   * @param isLost tells the host that stored the data to remove the target
   */
  async delete(ctx: Ctx, { name, id }: VolumeKey, isLost = false): Promise<void> {
    const key = keys.volume(name);
    await this.#writer.retry(ctx, [key], () => {
      const volume = this.volume(name);
      if (volume?.id !== id) return null;
      const host = isLost ? storingNode(volume) : null;
      const evictions =
        host === null
          ? []
          : [evictFrom(host, { volume: name, volumeId: id, epoch: 0, isLost }), markGivenUp(volume)];
      return {
        if: [this.#writer.unchanged(key)],
        then: [{ delete: key }, deleteIdKey(volume), { delete: keys.attachment(id) }, ...evictions],
      };
    });
  }

  /**
   * Removes the records of a volume whose data is on a host that left the cluster, because that host cannot
   * remove them. Another host that had the volume attached gets an eviction record, and removes its device.
   *
   * Returns false if the host is in the cluster, if the volume is attached to a live node other than `node`
   * (the caller's), or if a record changed at the same time.
   */
  async removeWithoutHost(ctx: Ctx, { name, id }: VolumeKey, node: string): Promise<boolean> {
    const volume = this.volume(name);
    const host = volume?.id === id ? storingNode(volume) : null;
    if (host === null || this.isOfCluster(host)) return false;
    const attachment = this.attachment(id);
    const evicted = attachment && attachment.node !== host ? [attachment] : [];
    const touched = [keys.volume(name), keys.target(id), keys.attachment(id)];
    const others = evicted.flatMap((held) => (held.node === node ? [] : [keys.alive(held.node)]));
    return this.#writer.transact(ctx, {
      if: [
        ...touched.map((key) => this.#writer.unchanged(key)),
        ...[keys.node(host), keys.peer(host), keys.alive(host), ...others].map(isAbsent),
      ],
      then: [
        ...touched.map((key) => ({ delete: key })),
        ...evicted.map((held) => evictFrom(held.node, held)),
        markGivenUp({ name, id }),
      ],
    });
  }

  /** See `RecordWriter`. */
  rejectDuringTeardown(ctx: Ctx, name: string): Promise<void> {
    return this.#writer.rejectDuringTeardown(ctx, name);
  }
}
