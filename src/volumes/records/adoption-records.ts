/** Reads and writes the records for a volume that a host has found on its disk (volumes/adoption/). */
import { keys } from '../../cluster/state/keys.js';
import type { RecordCache, RecordedChange } from '../../cluster/state/record-cache.js';
import {
  type AttachmentRecord,
  records,
  type TargetRecord,
  type VolumeRecord,
} from '../../cluster/state/records.js';
import type { Comparison, Entry, State } from '../../cluster/state/state.js';
import { unchanged } from '../../cluster/state/transaction.js';
import type { Ctx } from '../../context.js';
import type { Origin } from '../adoption/description.js';
import type { AdoptionFacts } from '../adoption/verdict.js';
import { putAttachment } from './attachment-changes.js';
import { putIdKey } from './id-keys.js';
import { decodeCached } from './known-volumes.js';
import type { Transact } from './record-writer.js';
import { storingNode } from './volume.js';

type RecordedFacts = 'origin' | 'recorded' | 'isHostOfCluster' | 'isInTrash' | 'wasGivenUp' | 'isNameTaken';

/** What shared state says about one volume ID and one name. */
export interface Standing extends Pick<AdoptionFacts, RecordedFacts> {
  readonly attachment: AttachmentRecord | null;
  /** True in a transaction while all of this still holds. */
  readonly isUnchanged: readonly Comparison[];
}

export interface AdoptedRecords {
  readonly volume: VolumeRecord;
  readonly target: TargetRecord | null;
  readonly attachment: AttachmentRecord | null;
}

export class AdoptionRecords {
  readonly #state: State;
  readonly #cache: RecordCache;
  readonly #transact: Transact;

  constructor(state: State, cache: RecordCache, transact: Transact) {
    this.#state = state;
    this.#cache = cache;
    this.#transact = transact;
  }

  /** Answers from memory. Null until this host has read the record of its cluster. */
  origin(): Origin | null {
    return originOf(this.#cache.get(keys.cluster));
  }

  /** Asks shared state, because after a recovery the cache has parts of both the old and the new records. */
  async fetch(ctx: Ctx, volumeId: string, name: string): Promise<Standing> {
    const isUnchanged: Comparison[] = [{ key: keys.teardown, absent: true }];
    const read = async (key: string) => {
      const entry = await this.#state.get(ctx, key);
      isUnchanged.push(unchanged(key, entry));
      return entry;
    };
    const origin = originOf(await read(keys.cluster));
    const [target, shared, attachment, deleted, givenUp, named] = await Promise.all([
      read(keys.target(volumeId)),
      read(keys.sharedVolume(volumeId)),
      read(keys.attachment(volumeId)),
      read(keys.deletedVolume(volumeId)),
      read(keys.givenUpVolume(volumeId)),
      read(keys.volume(name)),
    ]);
    const owner = target
      ? records.target.decodeOrNull(target)
      : shared && records.sharedVolume.decodeOrNull(shared);
    const entry = owner ? await read(keys.volume(owner.volume)) : null;
    const candidate = entry && records.volume.decodeOrNull(entry);
    const volume = candidate?.id === volumeId ? candidate : null;
    const host = volume && storingNode(volume);
    const signs = host === null ? [] : [keys.node(host), keys.peer(host), keys.alive(host)];
    const isMentioned =
      (target ?? shared ?? attachment) !== null || named?.value.includes(`"id":"${volumeId}"`);
    return {
      origin,
      recorded: volume ?? (isMentioned === true ? 'unreadable' : null),
      isHostOfCluster: (await Promise.all(signs.map(read))).some((sign) => sign !== null),
      isInTrash: deleted !== null,
      wasGivenUp: givenUp !== null,
      isNameTaken: named !== null,
      attachment: attachment && records.attachment.decode(attachment.key, attachment.value),
      isUnchanged,
    };
  }

  /** Returns false if the records have changed since `fetch`. */
  write(ctx: Ctx, standing: Standing, node: string, adopted: AdoptedRecords): Promise<boolean> {
    const { attachment, target, volume } = adopted;
    const ofVolume: RecordedChange[] = attachment
      ? putAttachment(volume, attachment)
      : [
          { put: keys.volume(volume.name), value: records.volume.encode(volume) },
          { delete: keys.attachment(volume.id) },
        ];
    const obsolete = [keys.givenUpVolume(volume.id), keys.eviction(node, volume.id)];
    return this.#transact(ctx, {
      if: standing.isUnchanged,
      then: [...ofVolume, putIdKey(volume, target), ...obsolete.map((key) => ({ delete: key }))],
    });
  }
}

function originOf(entry: Entry | null): Origin | null {
  const cluster = decodeCached(records.cluster, entry);
  if (cluster === null) return null;
  const { id, createdAt, incarnation = 0 } = cluster;
  return { id, createdAt, incarnation };
}

/** Notes for good that a user has removed a volume whose data may still exist somewhere. */
export function markGivenUp({ id, name }: Pick<VolumeRecord, 'id' | 'name'>): RecordedChange {
  return { put: keys.givenUpVolume(id), value: records.givenUpVolume.encode({ schema: 1, volume: name }) };
}
