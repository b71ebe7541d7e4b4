/**
 * A pool in memory that all hosts reach without a target. Like Ceph, it lets any number of hosts write at
 * once unless they are fenced, so only the core keeps them apart.
 */
import type { Access } from '../../src/dataplane/access/access.js';
import { addSharedAccess } from '../../src/dataplane/access/shared-access.js';
import type { Pool } from '../../src/dataplane/pools/pool.js';
import { createPools, type SharedPoolKind } from '../../src/dataplane/pools/pools.js';
import { AppError } from '../../src/errors.js';
import type { VolumeDeps } from '../../src/volumes/deps.js';
import { createFakeDataPlane, type FakeDataPlane, fakeDevice, type World } from './data-plane.js';
import type { Effect } from './snapshots.js';
import { asSharedPool, createFakePools } from './pool.js';

export const SHARED_POOL = 'shared';

/** A device that can write to the data. */
interface Writer {
  readonly host: string;
  readonly volumeId: string;
  readonly epoch: number;
}

export class FakeSharedPool {
  readonly world = createFakeDataPlane().world;
  /** What the hosts have done to the pool, in order, for example `one: createReplica`. */
  readonly effects: string[] = [];
  /** The object through which each host reaches it. */
  readonly ofHosts: Pool[] = [];
  writers: Writer[] = [];
  /** False: the pool refuses to fence. */
  canFence = true;
  #devices = 1000;

  /** Returns the adapters of a host with this pool beside its own. */
  connect({ pools, access, world }: FakeDataPlane, host = 'host'): Pick<VolumeDeps, 'pools' | 'access'> {
    const effect: Effect = async (name, change) => {
      await Promise.resolve();
      change();
      this.effects.push(`${host}: ${name.split(' ')[0]!}`);
    };
    // A file system is part of the data, so each host finds what another one has made.
    const { formatted, fileSystemBytes } = this.world;
    Object.assign(world, { formatted, fileSystemBytes });
    const pool = asSharedPool(createFakePools(this.world, effect, SHARED_POOL).of(SHARED_POOL));
    this.ofHosts.push(pool);
    const kind: SharedPoolKind = {
      has: (name) => name === SHARED_POOL,
      names: () => Promise.resolve([SHARED_POOL]),
      of: () => pool,
    };
    return {
      pools: createPools(pools, [kind]),
      access: addSharedAccess(access, kind, this.#createAccess(host, world, effect)),
    };
  }

  #createAccess(host: string, { devices }: World, effect: Effect): Required<Access> {
    const find = (volumeId: string) =>
      devices.get(volumeId)?.kind === 'shared' ? devices.get(volumeId) : undefined;
    const cutOff = (volumeId: string, which: (writer: Writer) => boolean) => {
      this.writers = this.writers.filter((writer) => writer.volumeId !== volumeId || !which(writer));
    };
    return {
      fence: (_ctx, { volumeId, account }) =>
        effect('fence', () => {
          if (!this.canFence) throw new AppError('unavailable', 'the pool cannot fence');
          cutOff(volumeId, ({ epoch }) => epoch < account.epoch);
        }),
      attach: async (_ctx, spec) => {
        const { volumeId, account } = spec;
        if (!this.world.backing.has(volumeId)) throw new AppError('unavailable', 'the data is missing');
        const device = fakeDevice(this.#devices++);
        await effect('attach', () => {
          devices.set(volumeId, { ...spec, device });
          this.writers.push({ host, volumeId, epoch: account.epoch });
        });
        return device;
      },
      observe(_ctx, volumeId) {
        const found = find(volumeId);
        return Promise.resolve({
          kind: 'shared',
          state: found ? 'ready' : 'absent',
          path: found?.device ?? null,
          epoch: found?.account.epoch ?? null,
          isFor: ({ account }) => account.epoch === found?.account.epoch,
        });
      },
      grow: (_ctx, { volumeId }) =>
        effect('growDevice', () => {
          devices.set(volumeId, { ...find(volumeId)!, sizeBytes: this.world.backing.get(volumeId)! });
        }),
      detach: (_ctx, volumeId) =>
        effect('detach', () => {
          devices.delete(volumeId);
          cutOff(volumeId, (writer) => writer.host === host);
        }),
      list: () => Promise.resolve([...devices.keys()].filter((id) => find(id) !== undefined)),
      isInitiatorRemoved: () => Promise.resolve(false),
    };
  }
}
