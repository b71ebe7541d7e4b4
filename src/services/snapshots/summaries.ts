/**
 * Keeps the snapshot summary up to date in the record of each volume that this host controls, also after a
 * restore of older records.
 */
import { isDeepStrictEqual } from 'node:util';
import type { Ctx } from '../../context.js';
import { dataBytesOf, type Snapshot } from '../../dataplane/pools/snapshots.js';
import { KeyedMutex } from '../../lib/keyed-mutex.js';
import { sharpDrops } from '../../lib/sharp-drops.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import { isControlledBy, isShared, poolOf, replicaOf } from '../../volumes/records/volume.js';
import { snapshotFields, type SnapshotFields, type SnapshotSummary } from './volume-fields.js';
import type { Core } from '../core.js';

/** Remembers what the pool has, so that the regular check reads no disk. */
export class Summaries {
  readonly #core: Core;
  readonly #locks = new KeyedMutex();
  /** By volume ID. Undefined: the volume has no snapshot. */
  readonly #known = new Map<string, SnapshotSummary | undefined>();
  /** IDs of the volumes in shared pools whose correction has not ended. */
  readonly #pending = new Set<string>();

  constructor(core: Core) {
    this.#core = core;
  }

  /**
   * Call it on the controller after the snapshots of a volume have changed. Never rejects: `check` repeats
   * what fails.
   */
  async refresh(ctx: Ctx, volume: VolumeRecord): Promise<void> {
    await this.#update(ctx, volume, true).catch((err: unknown) => {
      ctx.log.debug({ volume: volume.name, err }, 'cannot record the number of snapshots yet');
    });
  }

  /**
   * Corrects all records. Call it regularly. Never rejects: a volume whose pool fails reports that itself.
   */
  async check(ctx: Ctx): Promise<void> {
    const own = this.#ownVolumes();
    const ids = new Set(own.map(({ id }) => id));
    for (const id of this.#known.keys()) if (!ids.has(id)) this.#known.delete(id);
    if (this.#core.records.current) await this.#correct(ctx, own);
  }

  /** Corrects a record as soon as somebody else has changed it, until the signal aborts. */
  follow(ctx: Ctx): void {
    this.#core.records.onChange((names) => {
      if (names.length === 0 || ctx.signal.aborted) return;
      const changed = new Set(names);
      void this.#correct(
        ctx,
        this.#ownVolumes().filter(({ name }) => changed.has(name)),
      );
    });
  }

  /** Returns the summaries and the skips of the volumes that this host controls, by their names. */
  all(): Record<string, SnapshotFields> {
    return Object.fromEntries(this.#ownVolumes().map((volume) => [volume.name, snapshotFields.of(volume)]));
  }

  #ownVolumes(): VolumeRecord[] {
    const { node, records } = this.#core;
    return records.volumes().filter((volume) => volume.status === 'ready' && isControlledBy(volume, node));
  }

  async #correct(ctx: Ctx, volumes: readonly VolumeRecord[]): Promise<void> {
    const stale = volumes.filter((one) => !this.#isUpToDate(one) && !this.#pending.has(one.id));
    void this.#correctShared(ctx, stale.filter(isShared));
    for (const volume of stale.filter((one) => !isShared(one)))
      await this.#update(ctx, volume, false).catch(() => undefined);
  }

  /**
   * Reads the pool again, because any host may have changed the snapshots. Runs in the background, because
   * the pool may be unreachable.
   */
  async #correctShared(ctx: Ctx, volumes: readonly VolumeRecord[]): Promise<void> {
    for (const { id } of volumes) this.#pending.add(id);
    for (const volume of volumes) {
      await this.#update(ctx, volume, true).catch(() => undefined);
      this.#pending.delete(volume.id);
    }
  }

  #isUpToDate(volume: VolumeRecord): boolean {
    const { id } = volume;
    return this.#known.has(id) && isDeepStrictEqual(this.#known.get(id), snapshotFields.of(volume).snapshots);
  }

  #update(ctx: Ctx, volume: VolumeRecord, hasChanged: boolean): Promise<void> {
    const { pools, records } = this.#core;
    const { id, name } = volume;
    return this.#locks.run(id, ctx.signal, async () => {
      if (hasChanged) this.#known.delete(id);
      if (!this.#known.has(id))
        this.#known.set(id, summaryOf(await poolOf(pools, volume).snapshots.list(replicaOf(volume))));
      const snapshots = this.#known.get(id);
      if (!this.#isUpToDate(records.volume(name) ?? volume))
        await records.change(ctx, volume, (now) => snapshotFields.with(now, { snapshots }));
    });
  }
}

function summaryOf(snapshots: readonly Snapshot[]): SnapshotSummary | undefined {
  const newest = snapshots.at(-1);
  if (newest === undefined) return undefined;
  const scheduled = snapshots.filter(({ kind }) => kind === 'schedule');
  const drops = sharpDrops(scheduled, dataBytesOf).map(({ before, after }) => ({
    snapshot: before.name,
    fromBytes: dataBytesOf(before),
    toBytes: dataBytesOf(after),
  }));
  return {
    count: snapshots.length,
    newest: newest.name,
    newestAt: newest.createdAt,
    ...(drops.length > 0 && { drops }),
  };
}
