/** Reads the volume records from this host's cache, which also works while etcd is unavailable. */
import type { ClusterSide } from '../../dataplane/pools/ceph/client/ownership.js';
import { keys } from '../../cluster/state/keys.js';
import type { Codec } from '../../cluster/state/codec.js';
import {
  records,
  type AttachmentRecord,
  type NodeRecord,
  type NodeSettingsRecord,
  type ReplicaRecord,
  type Reservation,
  type TargetRecord,
  type VolumeRecord,
} from '../../cluster/state/records.js';
import type { RecordCache } from '../../cluster/state/record-cache.js';
import { AppError, type ErrorCode } from '../../errors.js';
import { attempt } from '../../lib/attempt.js';
import { type NameOf, namesOfHosts } from '../../lib/host-names.js';
import { reusingLast } from '../../lib/shared-calls.js';
import type { Entry } from '../../cluster/state/state.js';
import { beingRemovedError, incompleteVolumeError, reservedError } from '../volume-errors.js';
import { isBookkeeping, replicaOn } from './volume.js';

/** Identifies a volume: its name can later belong to another volume. */
export type VolumeKey = Pick<VolumeRecord, 'name' | 'id'>;

const nothingSet: NodeSettingsRecord = { schema: 1, labels: {}, drained: false };

/**
 * Returns what users have set for a host. An unreadable record counts as empty, so that the host still gets
 * volumes.
 */
export function nodeSettingsOf(cache: Pick<RecordCache, 'get'>, node: string): NodeSettingsRecord {
  const entry = cache.get(keys.nodeSettings(node));
  return (entry && records.nodeSettings.decodeOrNull(entry)) ?? nothingSet;
}

/** Answers questions about volumes and hosts from memory. */
export class KnownVolumes {
  /** For the records of services. */
  readonly cache: RecordCache;
  readonly #byId = reusingLast(
    (entries: readonly Entry[]) =>
      new Map(decodeAll(records.volume, entries).map((volume) => [volume.id, volume])),
  );

  constructor(cache: RecordCache) {
    this.cache = cache;
  }

  /**
   * False until the cache has received all records. Until then, etcd may have records that the cache lacks.
   */
  get complete(): boolean {
    return this.cache.complete;
  }

  /** False until this process has read shared state. */
  get current(): boolean {
    return this.cache.current;
  }

  volume(name: string): VolumeRecord | null {
    return this.#read(records.volume, keys.volume(name));
  }

  /** Like `volume`, but returns null for a damaged record. */
  readableVolume(name: string): VolumeRecord | null {
    return this.#readIfValid(records.volume, keys.volume(name));
  }

  /** Like `attachment`, but returns null for a damaged record. */
  readableAttachment(volumeId: string): AttachmentRecord | null {
    return this.#readIfValid(records.attachment, keys.attachment(volumeId));
  }

  /** Revision of shared state at which the volume's record was created; 0: there is none. */
  createdAt(name: string): number {
    return this.cache.get(keys.volume(name))?.createRevision ?? 0;
  }

  /** True if this volume is ready, and no other volume has taken its name. */
  isReady({ name, id }: Pick<VolumeRecord, 'name' | 'id'>): boolean {
    const now = this.volume(name);
    return now?.id === id && now.status === 'ready';
  }

  target(volumeId: string): TargetRecord | null {
    return this.#read(records.target, keys.target(volumeId));
  }

  /** Like `target`, but returns null for a damaged record, so that the other volumes are still handled. */
  readableTarget(volumeId: string): TargetRecord | null {
    return this.#readIfValid(records.target, keys.target(volumeId));
  }

  attachment(volumeId: string): AttachmentRecord | null {
    const found = this.#read(records.attachment, keys.attachment(volumeId));
    if (found?.onlyFrom === undefined) return found;
    // The host may have another address now than when `onlyFrom` was recorded.
    return { ...found, onlyFrom: this.#read(records.node, keys.node(found.node))?.address ?? found.onlyFrom };
  }

  /** The node that has the volume attached; undefined: none. */
  usedBy({ id }: Pick<VolumeRecord, 'id'>): string | undefined {
    return this.attachment(id)?.node;
  }

  /** Whether this host recorded the attachment while shared state was unavailable. */
  isAssumed(volumeId: string): boolean {
    return this.cache.get(keys.attachment(volumeId))?.modRevision === 0;
  }

  /**
   * Whether any record mentions this id, even a damaged one. Keys of volume records contain no id, so this
   * searches their text.
   */
  hasRecordOf(volumeId: string): boolean {
    if (this.cache.get(keys.target(volumeId)) ?? this.cache.get(keys.attachment(volumeId))) return true;
    if (this.volumesById().has(volumeId)) return true;
    return this.cache.list(keys.volumes).some(({ value }) => value.includes(`"${volumeId}"`));
  }

  volumes(): VolumeRecord[] {
    return decodeAll(records.volume, this.cache.list(keys.volumes));
  }

  /** Like `volumes`, for lookups. Later changes do not appear in the map. */
  volumesById(): ReadonlyMap<string, VolumeRecord> {
    return this.#byId(this.cache.list(keys.volumes));
  }

  /** Names of the volumes of which the node has a replica or the attachment. */
  volumesOn(node: string): string[] {
    const attachments = decodeAll(records.attachment, this.cache.list(keys.attachments));
    const here = [...this.targets(), ...attachments].filter((record) => record.node === node);
    const stored = this.volumes().filter((volume) => replicaOn(volume, node) !== undefined);
    return [...new Set([...here.map(({ volume }) => volume), ...stored.map(({ name }) => name)])].sort();
  }

  /**
   * Volumes whose record is damaged or was written by a newer version. They exist, so they must still be
   * listed.
   */
  unreadableVolumes(): UnreadableVolume[] {
    return this.cache.list(keys.volumes).flatMap((entry) => {
      try {
        decodeCached(records.volume, entry);
        return [];
      } catch (reason) {
        const name = entry.key.slice(keys.volumes.length);
        return [{ name, createdAt: createdAtOf(entry), reason: AppError.from(reason).message }];
      }
    });
  }

  /**
   * Checks that this version may create volumes in the cluster.
   * @throws `conflict` if a newer version of the plugin has written the cluster's record
   */
  checkCluster(): void {
    this.#read(records.cluster, keys.cluster);
  }

  /** The same on all hosts, also with an external etcd. Null until this host has read it. */
  clusterId(): string | null {
    return this.#read(records.cluster, keys.cluster)?.id ?? null;
  }

  /** Grows with each recovery, after which the records may be older than they were. */
  incarnation(): number {
    return this.#read(records.cluster, keys.cluster)?.incarnation ?? 0;
  }

  /** Tells these records from others of the same cluster, after a recovery. */
  side(): ClusterSide {
    const { id = null, incarnation = 0, recovery } = this.#read(records.cluster, keys.cluster) ?? {};
    return { cluster: id, incarnation, recovery };
  }

  targetsOn(node: string): TargetRecord[] {
    return this.targets().filter((target) => target.node === node);
  }

  /** The problem that the node has reported about the volume. It may be solved since. */
  problemOn(node: string, volume: string): string | null {
    const problems = this.#read(records.node, keys.node(node))?.problems?.volumes ?? {};
    // A volume can have a name such as "constructor".
    return Object.hasOwn(problems, volume) ? (problems[volume] ?? null) : null;
  }

  portsOn(node: string): ReadonlySet<number> {
    return new Set(this.targetsOn(node).map(({ port }) => port));
  }

  /** Like `usedBy`, but ignores a damaged record, so that the other volumes are still handled. */
  holder(volumeId: string): string | undefined {
    return this.readableAttachment(volumeId)?.node;
  }

  isAttachedElsewhere(volumeId: string, node: string): boolean {
    return (this.holder(volumeId) ?? node) !== node;
  }

  /** Whether the node has told the other hosts its address for the plugin's own cluster. */
  isAdvertised(node: string): boolean {
    return this.cache.get(keys.peer(node)) !== null;
  }

  /** The record that each host of the cluster writes about itself. */
  nodeRecords(): NodeRecord[] {
    return decodeAll(records.node, this.cache.list(keys.nodes));
  }

  targets(): TargetRecord[] {
    return decodeAll(records.target, this.cache.list(keys.targets));
  }

  /** The cluster's default placement options, for volumes without their own; empty: none. */
  defaultPlacement(): string {
    return this.#read(records.placement, keys.placement)?.options ?? '';
  }

  /** Ids of all nodes in the cluster. */
  nodes(): string[] {
    return this.cache.list(keys.nodes).map(({ key }) => key.slice(keys.nodes.length));
  }

  /** True if the node has a record. One that left or was removed has none, until it writes it again. */
  isOfCluster(node: string): boolean {
    return this.cache.get(keys.node(node)) !== null;
  }

  /** The node's labels, including those that were set since it last wrote its record. */
  labelsOf({ id, labels }: NodeRecord): Readonly<Record<string, string>> {
    return { ...labels, ...nodeSettingsOf(this.cache, id).labels };
  }

  /** True if the node gets no new volumes. */
  isDrained(node: string): boolean {
    return nodeSettingsOf(this.cache, node).drained;
  }

  /**
   * Whether the node's pool has data of a ready volume. Ignores damaged records, so that they do not prevent
   * new volumes.
   */
  isPoolUsed(node: string, pool: string): boolean {
    const hasData = (replica: ReplicaRecord) =>
      replica.node === node && replica.pool === pool && replica.state !== 'creating';
    return this.volumes().some(({ status, replicas }) => status === 'ready' && replicas.some(hasData));
  }

  /** Calls the listener with the names of volumes whose volume, target or attachment record changed. */
  onChange(listener: (names: readonly string[]) => void): void {
    this.cache.onChange((changed) => {
      listener(this.#namesOf(changed));
    });
  }

  /** Like `onChange`, but skips the changes that need no action from any host (`isBookkeeping`). */
  onRequest(listener: (names: readonly string[]) => void): void {
    this.cache.onChange((changed, former) => {
      const isRequest = (key: string) => {
        if (!key.startsWith(keys.volumes)) return true;
        const before = attempt(() => decodeCached(records.volume, former.get(key) ?? null));
        const now = this.#readIfValid(records.volume, key);
        return !before || !now || !isBookkeeping(before, now);
      };
      listener(this.#namesOf(changed.filter(isRequest)));
    });
  }

  /**
   * Checks that an operation can have the volume. `own`: the ID of that operation, if it exists already.
   * @throws `conflict`
   */
  rejectIfBusy({ name, status, reservation, populating }: VolumeRecord, own?: string): void {
    if (status === 'removing') throw beingRemovedError(name);
    if (status !== 'ready')
      throw new AppError('conflict', `volume ${name} is not created yet: try again in a moment`);
    if (reservation && reservation.operation !== own) throw this.reservedError(name, reservation, 'conflict');
    // A volume that had data before the failed population must still accept the rollback that restores that
    // data.
    if (populating && populating.operation !== own && populating.snapshot === undefined)
      throw incompleteVolumeError(name, populating, 'conflict');
  }

  /**
   * Checks that no operation keeps all hosts from attaching the volume.
   * @throws `unavailable`
   */
  rejectIfExclusive({ name, reservation }: VolumeRecord): void {
    if (reservation?.hold === 'exclusive') throw this.reservedError(name, reservation, 'unavailable');
  }

  /** Returns the names of the volumes to which these keys belong. */
  #namesOf(changed: readonly string[]): string[] {
    const isNamed = (key: string) => key.startsWith(keys.volumes);
    const named = changed.filter(isNamed).map((key) => key.slice(keys.volumes.length));
    const others = new Set(
      changed.filter((key) => key.startsWith(keys.targets) || key.startsWith(keys.attachments)),
    );
    if (others.size === 0) return [...new Set(named)];
    const belonging = this.volumes().filter(
      ({ id }) => others.has(keys.target(id)) || others.has(keys.attachment(id)),
    );
    return [...new Set([...named, ...belonging.map(({ name }) => name)])];
  }

  /** Returns the name of a host, for messages and for the commands that they suggest. */
  nodeName(node: string): string {
    return this.nodeNames()(node);
  }

  /** Like `nodeName`, for many calls. */
  nodeNames(): NameOf {
    return namesOfHosts(this.nodeRecords(), decodeAll(records.formerNode, this.cache.list(keys.formerNodes)));
  }

  /**
   * @param id the volume must also have this ID
   * @throws `not_found`
   */
  existing(name: string, id?: string): VolumeRecord {
    const volume = this.volume(name);
    if (!volume) throw new AppError('not_found', `volume ${name} does not exist`);
    if (id === undefined || volume.id === id) return volume;
    throw new AppError('not_found', `volume ${name} was removed, and another volume has its name now`);
  }

  protected reservedError(name: string, reservation: Reservation, code: ErrorCode): AppError {
    return reservedError(name, reservation, this.nodeName(reservation.node), code);
  }

  #read<T>(codec: Codec<T>, key: string): T | null {
    return decodeCached(codec, this.cache.get(key));
  }

  #readIfValid<T>(codec: Codec<T>, key: string): T | null {
    const entry = this.cache.get(key);
    return decodeAll(codec, entry ? [entry] : [])[0] ?? null;
  }
}

/** A volume whose record is damaged, or was written by a newer version. */
export interface UnreadableVolume {
  readonly name: string;
  /** RFC 3339. */
  readonly createdAt: string;
  readonly reason: string;
}

/**
 * Returns 1970 if the time is invalid: Docker rejects the complete list of volumes if one time is invalid.
 */
function createdAtOf({ value }: Entry): string {
  const text = /"createdAt":\s*"([^"]*)"/.exec(value)?.[1] ?? '';
  return new Date(Number.isNaN(Date.parse(text)) ? 0 : text).toISOString();
}

/** Cache: entries never change, and each call that lists the volumes needs all of them. */
const decoded = new WeakMap<Entry, unknown>();

/**
 * Decodes an entry of the cache, and remembers the result.
 * @throws if the record is damaged, or was written by a newer version
 */
export function decodeCached<T>(codec: Codec<T>, entry: Entry | null): T | null {
  if (!entry) return null;
  // The cast is safe, because each key belongs to one codec.
  const known = decoded.get(entry) as T | undefined;
  if (known !== undefined) return known;
  const record = codec.decode(entry.key, entry.value);
  decoded.set(entry, record);
  return record;
}

/** Decodes entries of the cache. It skips damaged records, so that they do not hide the others. */
export function decodeAll<T>(codec: Codec<T>, entries: readonly Entry[]): T[] {
  return entries.flatMap((entry) => {
    try {
      return [decodeCached(codec, entry)].filter((record) => record !== null);
    } catch {
      return [];
    }
  });
}
