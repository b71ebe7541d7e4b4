/**
 * The reservations of operations, which are a part of each volume's record. One transaction covers many
 * volumes, because each write also saves the whole cache of this host.
 */
import type { Ctx } from '../../context.js';
import { keys } from '../../cluster/state/keys.js';
import { records, type Reservation, type VolumeRecord } from '../../cluster/state/records.js';
import type { Comparison } from '../../cluster/state/state.js';
import { volumeInUseError } from '../volume-errors.js';
import type { KnownVolumes, VolumeKey } from './known-volumes.js';
import type { Decision, RecordWriter } from './record-writer.js';

/** What to write for one volume. */
interface Change {
  /** The keys that `decide` reads. */
  readonly touched: readonly string[];
  readonly decide: () => Decision | null;
}

/** Each needs up to two of the 128 comparisons of a transaction. */
const CHANGES_PER_WRITE = 60;

export class ReservationRecords {
  readonly #known: KnownVolumes;
  readonly #writer: RecordWriter;

  constructor(known: KnownVolumes, writer: RecordWriter) {
    this.#known = known;
    this.#writer = writer;
  }

  /**
   * Reserves the volumes for an operation, or changes how it holds them. It writes nothing while one of them
   * is busy, but can have reserved some if another operation takes one at the same time.
   * @throws `not_found`; `conflict` if another operation has a volume, or if one is not ready; `in_use` for
   * an exclusive hold of a volume that is attached
   */
  reserve(ctx: Ctx, volumes: readonly VolumeKey[], reservation: Reservation): Promise<void> {
    // All operations reserve in the same order, so if two start at once, one gets all its volumes.
    const byName = new Map(volumes.map((volume) => [volume.name, volume]));
    const sorted = [...byName.values()].sort((one, other) => (one.name < other.name ? -1 : 1));
    const changes = sorted.map((volume) => ({
      touched: [
        keys.volume(volume.name),
        ...(reservation.hold === 'none' ? [] : [keys.attachment(volume.id)]),
      ],
      decide: () => this.#decideToReserve(volume, reservation),
    }));
    return this.#writeAll(ctx, changes);
  }

  /**
   * Ends the reservations of this operation. Skips each volume that has none.
   * @throws the error for an unreadable record, after it has released the other volumes
   */
  async release(ctx: Ctx, names: readonly string[], operation: string): Promise<void> {
    const changes = [...new Set(names)].map((name) => ({
      touched: [keys.volume(name)],
      decide: () => {
        const volume = this.#known.readableVolume(name);
        return volume?.reservation?.operation === operation ? this.#decideToPut(volume, undefined) : null;
      },
    }));
    await this.#writeAll(ctx, changes);
    for (const name of names) this.#known.volume(name);
  }

  #decideToReserve({ name, id }: VolumeKey, reservation: Reservation): Decision {
    const known = this.#known;
    const volume = known.existing(name, id);
    known.rejectIfBusy(volume, reservation.operation);
    if (reservation.hold !== 'exclusive') return this.#decideToPut(volume, reservation);
    const user = known.usedBy(volume);
    if (user !== undefined) throw volumeInUseError(name, known.nodeName(user));
    return this.#decideToPut(volume, reservation, [{ key: keys.attachment(id), absent: true }]);
  }

  #decideToPut(volume: VolumeRecord, reservation?: Reservation, only: readonly Comparison[] = []): Decision {
    const key = keys.volume(volume.name);
    return {
      if: [this.#writer.unchanged(key), ...only],
      then: [{ put: key, value: records.volume.encode({ ...volume, reservation }) }],
    };
  }

  async #writeAll(ctx: Ctx, changes: readonly Change[]): Promise<void> {
    const touched = changes.flatMap((change) => change.touched);
    await Promise.all(touched.map((key) => this.#known.cache.refresh(ctx, key)));
    const decisions = changes.map(({ decide }) => decide());

    for (let first = 0; first < changes.length; first += CHANGES_PER_WRITE) {
      const end = first + CHANGES_PER_WRITE;
      const group = decisions.slice(first, end).filter((decision) => decision !== null);
      const joint = { if: group.flatMap((one) => one.if), then: group.flatMap((one) => one.then) };
      if (group.length === 0 || (await this.#writer.transact(ctx, joint))) continue;
      // While containers start, one of so many records would have changed at each attempt.
      for (const change of changes.slice(first, end))
        await this.#writer.retry(ctx, change.touched, change.decide);
    }
  }
}
