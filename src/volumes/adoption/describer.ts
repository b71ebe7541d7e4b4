/** Keeps the description of each volume that this host stores equal to its record. No call waits for it. */
import { isDeepStrictEqual } from 'node:util';
import type { VolumeRecord } from '../../cluster/state/records.js';
import type { Ctx } from '../../context.js';
import { KeyedMutex } from '../../lib/keyed-mutex.js';
import { yieldToUrgentCalls } from '../../lib/overload.js';
import { WorkQueue } from '../../lib/work-queue.js';
import type { VolumeDeps } from '../deps.js';
import { activeReplica, isStoredOn, poolOf, replicaOf } from '../records/volume.js';
import { isDuplicateNode } from '../volume-errors.js';
import { decodeDescription, encodeDescription, isSameCluster, type Origin } from './description.js';

/** The first mount follows a create at once, and should not share the disk with a sync. */
const DELAY_MS = 1000;

export class Describer {
  readonly #deps: VolumeDeps;
  /** By pool, so that a disk that hangs delays no other one. */
  readonly #locks = new KeyedMutex();
  /** By volume ID: the text that its pool is known to have. */
  readonly #written = new Map<string, string>();

  constructor(deps: VolumeDeps) {
    this.#deps = deps;
  }

  /** Follows the changes of the records, until the signal aborts. */
  follow(ctx: Ctx): void {
    const { records } = this.#deps;
    const queue = new WorkQueue(ctx, {
      what: 'describe the volumes',
      run: () => this.#describeAll(ctx).then(() => null),
      debounceMs: DELAY_MS,
    });
    const request = () => {
      queue.add('');
    };
    records.cache.onChange(request);
    records.onOwnWrite(request);
    request();
  }

  /** Also writes descriptions again that somebody has deleted. Never rejects: the next check retries. */
  async check(ctx: Ctx): Promise<void> {
    const listed = await this.#deps.pools.collect('host', async (pool) => pool.descriptions?.list() ?? []);
    this.#keepOnly(listed.map(({ volumeId }) => volumeId));
    await this.#describeAll(ctx);
  }

  #keepOnly(volumeIds: readonly string[]): void {
    const kept = new Set(volumeIds);
    for (const id of this.#written.keys()) if (!kept.has(id)) this.#written.delete(id);
  }

  async #describeAll(ctx: Ctx): Promise<void> {
    const { isBeingTakenDown, node, records } = this.#deps;
    if (isBeingTakenDown() || isDuplicateNode(this.#deps)) return;
    const stored = records
      .volumes()
      .filter((volume) => isStoredOn(volume, node) && activeReplica(volume).state === 'ready');
    this.#keepOnly(stored.map(({ id }) => id));
    const sinceMs = performance.now();
    const describePool = async ([pool, volumes]: [string, VolumeRecord[]]) => {
      try {
        await this.#locks.run(pool, ctx.signal, async () => {
          for (const { id } of volumes) await this.#tryDescribe(ctx, id, sinceMs);
        });
      } catch (err) {
        ctx.log.debug({ pool, err }, 'cannot describe the volumes of the pool yet: retrying');
      }
    };
    await Promise.all([...Map.groupBy(stored, (volume) => activeReplica(volume).pool)].map(describePool));
  }

  /** `status` reports the usual causes by itself: a pool that is full or missing, or etcd. */
  async #tryDescribe(ctx: Ctx, volumeId: string, sinceMs: number): Promise<void> {
    const { records } = this.#deps;
    try {
      const [origin, volume] = [records.adoptions.origin(), records.volumesById().get(volumeId)];
      if (origin !== null && volume !== undefined && !ctx.signal.aborted)
        await this.#describe(ctx, volume, origin, sinceMs);
    } catch (err) {
      ctx.log.debug({ volumeId, err }, 'cannot write the description of the volume yet: retrying');
    }
  }

  async #describe(ctx: Ctx, volume: VolumeRecord, origin: Origin, sinceMs: number): Promise<void> {
    const { extensions, node, pools } = this.#deps;
    const text = encodeDescription({ origin, volume: extensions.withoutDerivedFields(volume) });
    const { descriptions } = poolOf(pools, volume);
    if (this.#written.get(volume.id) === text || !descriptions || !isStoredOn(volume, node)) return;
    await yieldToUrgentCalls(ctx.signal, sinceMs);
    const stored = await descriptions.read(replicaOf(volume));
    if (stored !== text) {
      const former = decodeDescription(stored, volume.id)?.origin ?? origin;
      if (!(await this.#mayChangeOrigin(ctx, volume, former, origin))) return;
      await descriptions.write(replicaOf(volume), text);
    }
    this.#written.set(volume.id, text);
  }

  /**
   * After a recovery, the cache can have the new record of the cluster beside a volume that the new etcd
   * lacks. With the new origin, that volume would count as removed.
   */
  async #mayChangeOrigin(ctx: Ctx, volume: VolumeRecord, from: Origin, to: Origin): Promise<boolean> {
    if (isDeepStrictEqual(from, to)) return true;
    if (isSameCluster(from, to) && to.incarnation < from.incarnation) return false;
    return (await this.#deps.records.fetchRecord(ctx, volume.name))?.id === volume.id;
  }
}
