/**
 * Keeps a lost host away from Ceph after `cluster recover`. If it returns and does not reach the survivor,
 * its own etcd says that the survivor is dead. It would take the survivor's volumes over, and blocklist their
 * writers. So the survivor marks each Ceph pool with its incarnation, and a host with an earlier one attaches
 * nothing. If both have run `cluster recover`, the first that marks a pool keeps it.
 */
import type { Ctx } from '../../context.js';
import type { Access } from '../../dataplane/access/access.js';
import type { Ceph } from '../../dataplane/pools/ceph/client/ceph.js';
import { Ownership } from '../../dataplane/pools/ceph/client/ownership.js';
import { AppError } from '../../errors.js';
import { SharedCalls } from '../../lib/shared-calls.js';
import { unlessAborted } from '../../lib/sleep.js';
import { WorkQueue } from '../../lib/work-queue.js';
import { keys } from '../../cluster/state/keys.js';
import type { Liveness } from '../records/liveness.js';
import type { VolumeRecords } from '../records/volume-records.js';

export interface CephIncarnationsDeps {
  readonly ceph: Pick<Ceph, 'find' | 'run'>;
  readonly records: VolumeRecords;
  readonly liveness: Pick<Liveness, 'unavailableMs'>;
}

export class CephIncarnations {
  readonly #life: Ctx;
  readonly #deps: CephIncarnationsDeps;
  readonly #checks = new SharedCalls<void>();
  /** By pool: the `#situation` in which the last check has succeeded. */
  readonly #confirmed = new Map<string, string>();

  /** @param life until its signal aborts, this host marks the pools after each recovery */
  constructor(life: Ctx, deps: CephIncarnationsDeps) {
    this.#life = life;
    this.#deps = deps;
    const { records } = deps;
    const queue = new WorkQueue(life, {
      what: 'mark a Ceph pool after the recovery of the cluster',
      run: (pool) => this.#check(pool).then(() => null),
    });
    const markAll = () => {
      if (records.incarnation() > 0) for (const { name } of records.cephPools.all()) queue.add(name);
    };
    records.cache.onChange((changed) => {
      if (changed.some((key) => key === keys.cluster || key.startsWith(keys.cephPools))) markAll();
    });
    void records.cache.synced.then(markAll);
  }

  /** Each new device begins with a fence. That now throws `conflict` if another side has the pool. */
  guard(access: Required<Access>): Required<Access> {
    return {
      ...access,
      fence: async (ctx, spec) => {
        if (this.#needsCheck(spec.pool)) await this.#awaitCheck(ctx, spec.pool);
        await access.fence(ctx, spec);
      },
    };
  }

  /** A check slows the mount down. While all hosts have a heartbeat in this etcd, none has replaced it. */
  #needsCheck(pool: string): boolean {
    const { liveness, records } = this.#deps;
    const isHostMissing = records.nodes().some((node) => liveness.unavailableMs(node) !== 0);
    return isHostMissing || this.#confirmed.get(pool) !== this.#situation();
  }

  /** A host that a user has removed is not missing any more, but it may have recovered the cluster. */
  #situation(): string {
    const { records } = this.#deps;
    const { incarnation, recovery } = records.side();
    return [incarnation, recovery, ...records.nodes().toSorted()].join(' ');
  }

  async #awaitCheck(ctx: Ctx, pool: string): Promise<void> {
    await unlessAborted(this.#check(pool), ctx.signal).catch((cause: unknown) => {
      if (!ctx.signal.aborted) throw cause;
      const text = `Ceph pool ${pool} does not answer: check it (docker openebs status)`;
      throw new AppError('unavailable', text, { cause });
    });
  }

  #check(name: string): Promise<void> {
    const { ceph, records } = this.#deps;
    const [pool, side] = [ceph.find(name), records.side()];
    if (pool === undefined || side.cluster === null) return Promise.resolve();
    const situation = this.#situation();
    return this.#checks.run(`${name} ${situation}`, async () => {
      this.#confirmed.delete(name);
      await new Ownership(ceph, pool).claim(this.#life, side);
      this.#confirmed.set(name, situation);
    });
  }
}
