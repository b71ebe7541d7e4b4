/**
 * The regular check of the trash: purges what is due, and corrects the records to match the pools. So the
 * trash survives a restore of older records, and the move of its host to another cluster.
 */
import type { Ctx } from '../../context.js';
import type { ReplicaKey, TrashedReplica } from '../../dataplane/pools/pool.js';
import type { PoolScope } from '../../dataplane/pools/pools.js';
import { asObject, parseJson } from '../../lib/json.js';
import { unlessAborted } from '../../lib/sleep.js';
import { type DeletionMark, records as codecs } from '../../cluster/state/records.js';
import type { DeletedVolume } from '../records/trash-records.js';
import { controllerOf, isShared, replicaOf, withActiveReplica, withController } from '../records/volume.js';
import type { Expiry, Stay } from './expiry.js';
import type { Purges, PurgesDeps } from './purges.js';

export interface TidyingDeps extends PurgesDeps {
  readonly purges: Purges;
  readonly expiry: Expiry;
}

/** A record is rewritten if its expiry time has moved by more than this. Each restart moves it a little. */
const EXPIRY_TOLERANCE_MS = 15 * 60_000;

/** Describes data in the trash for its record. */
export function deletionOf(data: TrashedReplica, expiry: Expiry): DeletionMark {
  return {
    deletedAt: new Date(data.deletedAtMs).toISOString(),
    expiresAt: new Date(Date.now() + leftMsOf(data, expiry)).toISOString(),
    allocatedBytes: data.allocatedBytes,
    isPurging: false,
  };
}

/** Takes the retention time from the label, which also survives a restore of older records. */
function leftMsOf(data: TrashedReplica, expiry: Expiry): number {
  const { keepMs } = asObject(parseJson(data.label ?? ''));
  return expiry.leftMs(data, typeof keepMs === 'number' ? keepMs : undefined);
}

/** Compares the trash of this host with the records. */
export class Tidying {
  readonly #deps: TidyingDeps;

  constructor(deps: TidyingDeps) {
    this.#deps = deps;
  }

  /**
   * Checks all that the pools have, the oldest first, and all records. Never throws: the next call retries.
   */
  async run(ctx: Ctx, stored: readonly TrashedReplica[], scope: PoolScope): Promise<void> {
    const { expiry, records } = this.#deps;
    const recorded = records.trash.all();
    const own = recorded.filter((known) => this.#isOwn(known));
    await this.#attempt(ctx, () => expiry.track([...stored, ...own.map(stayOf)]));
    const newest = new Map(stored.map((data) => [locationOf(data), data]));
    // Each lookup lists the whole pool, and a trash can have thousands of entries. So only entries that must
    // change are read again.
    for (const data of newest.values())
      if (this.#isDue(data) || this.#needsRecord(data))
        await this.#attempt(ctx, () => this.#tidyData(ctx, data));
    const listed = recorded.filter(({ volume }) => scope === 'all' || !isShared(volume));
    for (const known of listed.filter(({ volume }) => !newest.has(locationOf(replicaOf(volume)))))
      await this.#attempt(ctx, () => this.#tidyRecord(ctx, known));
  }

  async #attempt(ctx: Ctx, work: () => Promise<void>): Promise<void> {
    if (ctx.signal.aborted) return;
    // A call to a disk that hangs ignores the signal.
    await unlessAborted(work(), ctx.signal).catch((err: unknown) => {
      ctx.log.debug({ err }, 'cannot tidy the trash yet: retrying');
    });
  }

  #isOwn({ volume }: DeletedVolume): boolean {
    const { node } = this.#deps;
    return (controllerOf(volume) ?? node) === node;
  }

  #isDue(data: TrashedReplica): boolean {
    const { expiry, records } = this.#deps;
    const known = records.trash.get(data.volumeId);
    const isRequested = known?.deletion.isPurging === true;
    // All hosts see the trash of a shared pool, but only the controller purges by time.
    if (known !== null && isShared(known.volume) && !this.#isOwn(known)) return isRequested;
    return leftMsOf(data, expiry) <= 0 || !data.hasData || isRequested;
  }

  #needsRecord(data: TrashedReplica): boolean {
    const { expiry, purges, records } = this.#deps;
    const known = records.trash.get(data.volumeId);
    if (known === null) return data.label !== null;
    // A host that was installed again has a new ID, and its trash is recorded under the former one.
    if (!this.#isOwn(known)) return !records.isOfCluster(controllerOf(known.volume) ?? '');
    if (!purges.describes(known, data)) return false;
    const { deletedAt, expiresAt } = deletionOf(data, expiry);
    const movedMs = Math.abs(Date.parse(expiresAt) - Date.parse(known.deletion.expiresAt));
    return deletedAt !== known.deletion.deletedAt || movedMs > EXPIRY_TOLERANCE_MS;
  }

  /**
   * Reads the data again: since the list was made, a user may have restored the volume and removed it once
   * more.
   */
  async #tidyData(ctx: Ctx, replica: ReplicaKey): Promise<void> {
    const { pools, purges } = this.#deps;
    const pool = pools.of(replica.pool);
    const data = await pool.findInTrash(replica);
    if (data === null) return;
    if (!this.#isDue(data)) return this.#record(ctx, data);
    const before = await pool.disk();
    const why = data.hasData ? 'its time was over' : 'its data was missing';
    // Otherwise the pool would purge the next volume for space that is about to return.
    if (await purges.purge(ctx, data, why))
      await pool.awaitRelease(ctx, { before, purgedBytes: data.allocatedBytes });
  }

  async #record(ctx: Ctx, data: TrashedReplica): Promise<void> {
    const { expiry, node, records } = this.#deps;
    const known = records.trash.get(data.volumeId);
    const volume =
      codecs.volume.decodeOrNull({ key: data.location, value: data.label ?? '' }) ?? known?.volume;
    if (volume?.id !== data.volumeId || records.hasRecordOf(volume.id)) return;
    // The pool may have had another name when the label was written.
    const inPool = withActiveReplica(volume, { pool: data.pool });
    const here = isShared(volume) ? withController(inPool, node) : withActiveReplica(inPool, { node });
    await records.trash.write(ctx, known, here, deletionOf(data, expiry));
  }

  /**
   * Removes a record whose data is gone. The record of a host that has left the cluster stays until it
   * expires, because the host may return.
   */
  async #tidyRecord(ctx: Ctx, known: DeletedVolume): Promise<void> {
    const { purges, records } = this.#deps;
    const { volume, deletion } = known;
    const isObsolete = this.#isOwn(known)
      ? await this.#isGone(known)
      : !records.isOfCluster(controllerOf(volume) ?? '') && Date.parse(deletion.expiresAt) <= Date.now();
    if (!isObsolete) return;
    await purges.reportInterrupted(ctx, known);
    if (await records.trash.drop(ctx, volume.id, known)) purges.stillRecorded.delete(volume.id);
  }

  async #isGone(known: DeletedVolume): Promise<boolean> {
    const { expiry, pools, purges } = this.#deps;
    const replica = replicaOf(known.volume);
    const pool = pools.of(replica.pool);
    if ((await pool.findInTrash(replica)) !== null) return false;
    if (purges.stillRecorded.has(replica.volumeId)) return true;
    if (known.deletion.isPurging) {
      await pool.requireDisk();
      return true;
    }
    // The data is out of the trash, so the records are older than a restore of this volume. The user needs
    // this record to restore it again.
    if ((await pool.sizeOf(replica)) !== null) return false;
    // An empty pool may lack its disk.
    if (expiry.leftMs(stayOf(known)) > 0) await pool.requireData();
    return true;
  }
}

function locationOf({ pool, volumeId }: ReplicaKey): string {
  return `${pool}/${volumeId}`;
}

function stayOf({ volume, deletion }: DeletedVolume): Stay {
  return { volumeId: volume.id, deletedAtMs: Date.parse(deletion.deletedAt) };
}
