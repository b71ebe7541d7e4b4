/**
 * A model of the pool's Ceph and of its hosts. It has one group, which heals in the time between two
 * questions. test/campaign/replication/ has the real ones.
 */
import type { Ctx } from '../../../../src/context.js';
import { AppError } from '../../../../src/errors.js';
import type { CephAdmin, CephVersion } from '../../../../src/services/replication/ceph/admin.js';
import type { Daemon } from '../../../../src/services/replication/ceph/configuration.js';
import type { CephState } from '../../../../src/services/replication/ceph/state.js';
import type { CallHost, Copy, MemberHost } from '../../../../src/services/replication/member/routes.js';
import { type Member, newOsdUuid } from '../../../../src/services/replication/record.js';
import { stub } from '../../../support/stub.js';

export const GIB = 2 ** 30;
export const SECRET = `${'A'.repeat(38)}==`;
export const VERSION: CephVersion = { number: '20.2.4', release: 'tentacle' };

export interface ModelHost {
  address: string;
  isUp: boolean;
  /** Of the Ceph in its plugin. */
  version: CephVersion;
  copy: Copy | null;
  clockAheadMs?: number;
  /** Its last copy was prepared without zeros. */
  isQuick?: boolean;
  blockers?: string[];
  takenPorts?: number[];
  /** The addresses that it does not reach. */
  unreachable?: string[];
}

export class ModelCeph {
  readonly hosts = new Map<string, ModelHost>();
  monitors: Member[] = [];
  osds: { readonly id: number; readonly uuid: string; isIn: boolean }[] = [];
  /** The UUIDs of the disks that have all data. Null before the RBD pool exists. */
  complete: Set<string> | null = null;
  copiesForWrite = 2;
  images: string[] = [];

  constructor(nodes: readonly string[]) {
    for (const [index, node] of nodes.entries())
      this.hosts.set(node, {
        address: `10.0.0.${String(index + 1)}`,
        isUp: true,
        version: VERSION,
        copy: null,
      });
  }

  host(node: string): ModelHost {
    return this.hosts.get(node)!;
  }

  /** Returns the hosts whose disks have all data, and belong to the pool. */
  holders(): string[] {
    const isHolder = (uuid = '') => this.complete?.has(uuid) && this.osds.some((one) => one.uuid === uuid);
    return [...this.hosts].flatMap(([node, { copy }]) => (isHolder(copy?.osdUuid) ? node : []));
  }

  readonly call: CallHost = async (ctx, node, name, input) => {
    if (!this.host(node).isUp) throw new AppError('unavailable', `host ${node} does not answer`);
    const handle = this.#memberHost(this.host(node))[name] as (ctx: Ctx, input: unknown) => Promise<never>;
    return structuredClone(await handle(ctx, input));
  };

  readonly admin: CephAdmin = stub<CephAdmin>({
    observe: this.#command(() => this.#observe()),
    addOsd: this.#command((uuid: string) => {
      const id = Math.max(-1, ...this.osds.map((one) => one.id)) + 1;
      if (!this.osds.some((one) => one.uuid === uuid)) this.osds.push({ id, uuid, isIn: true });
      return { id: this.osds.find((one) => one.uuid === uuid)!.id, secret: SECRET };
    }),
    keyOfManager: this.#command(() => SECRET),
    keyOfClient: this.#command(() => SECRET),
    createPool: this.#command(() => void (this.complete ??= new Set(this.osds.map(({ uuid }) => uuid)))),
    setCopiesForWrite: this.#command((copies: number) => void (this.copiesForWrite = copies)),
    setIn: this.#command(({ id }: { id: number }, isIn: boolean) => {
      for (const osd of this.osds.filter((one) => one.id === id)) osd.isIn = isIn;
    }),
    removeOsd: this.#command(({ id }: { id: number }) => {
      this.osds = this.osds.filter((one) => one.id !== id);
    }),
    removeMember: (ctx, member) => this.admin.removeMonitor(ctx, member),
    removeMonitor: this.#command(({ name }: Member) => {
      this.monitors = this.monitors.filter((one) => one.name !== name);
    }),
    mayStop: this.#command(() => true),
    images: this.#command(() => this.images),
    measureCommits: this.#command(() => 300),
    markDown: this.#command(() => undefined),
    repairGroup: this.#command(() => undefined),
    requireRelease: this.#command(() => undefined),
    spreadOver: this.#command(() => undefined),
    weigh: this.#command(() => undefined),
  });

  /** Each command needs the majority of the monitors. */
  #command<Words extends unknown[], Result>(run: (...words: Words) => Result) {
    return async (_ctx: Ctx, ...words: Words): Promise<Result> => {
      await Promise.resolve();
      const voting = this.monitors.filter((one) => this.#isVoting(one)).length;
      if (voting <= this.monitors.length / 2) throw new AppError('unavailable', 'the monitors do not answer');
      return run(...words);
    };
  }

  #running(daemon: Daemon): Copy[] {
    return [...this.hosts.values()].flatMap(({ address, copy, isUp }) =>
      isUp && copy?.address === address && copy.daemons[daemon]?.problem === null ? copy : [],
    );
  }

  #isVoting({ address, name }: Member): boolean {
    return this.#running('mon').some((copy) => copy.name === name && copy.address === address);
  }

  #observe(): CephState {
    const osds = this.osds.map((osd) => {
      const copy = this.#running('osd').find(({ osdUuid }) => osdUuid === osd.uuid);
      return { ...osd, isUp: copy !== undefined, sizeBytes: copy?.sizeBytes ?? 0, usedBytes: 0 };
    });
    const holders = osds.filter(({ isUp, uuid }) => isUp && this.complete?.has(uuid)).map(({ id }) => id);
    const groups = this.complete ? [{ id: '1.0', states: ['active'], holders, bytesToCopy: 0 }] : [];
    if (holders.length > 0)
      for (const { uuid } of osds.filter((one) => one.isUp && one.isIn)) this.complete?.add(uuid);
    return {
      monitors: this.monitors.map((one) => ({ ...one, isInQuorum: this.#isVoting(one) })),
      osds,
      groups,
      hasManager: true,
      isFull: false,
      copiesForWrite: this.copiesForWrite,
      healedBytesPerSecond: 0,
      checks: {},
    };
  }

  #memberHost(host: ModelHost): MemberHost {
    const does =
      <Input, Output>(run: (input: Input) => Output) =>
      async (_ctx: Ctx, input: Input) => {
        await Promise.resolve();
        return run(input);
      };
    const changeCopy = (change: (copy: Copy) => void) => {
      if (host.copy === null) throw new AppError('not_found', 'it has no copy of the pool');
      change(host.copy);
      return null;
    };
    const current = () => ({ problem: null, version: host.version, isCurrent: true });
    return {
      report: does(() => ({
        address: host.address,
        freeBytes: 9 * GIB,
        version: host.version,
        copy: host.copy,
      })),
      loadImage: does(() => host.version),
      findBlockers: does(() => host.blockers ?? []),
      listen: does(() => host.takenPorts ?? []),
      connect: does(({ addresses }) => addresses.filter((one) => host.unreachable?.includes(one))),
      maxSize: does(() => 100 * GIB),
      prepare: does(({ medium, member, pool }) => {
        const disk = {
          osdUuid: newOsdUuid(member),
          sizeBytes: 'sizeBytes' in medium ? medium.sizeBytes : GIB,
        };
        host.isQuick = pool.isQuick === true;
        host.copy ??= {
          ...member,
          pool: pool.name,
          fsid: pool.fsid,
          ...disk,
          isOnDevice: false,
          daemons: {},
        };
        return host.copy.osdUuid;
      }),
      fill: does(() => 0),
      start: does(({ daemon }) =>
        changeCopy(({ address, daemons, name }) => {
          daemons[daemon] ??= current();
          if (daemon === 'mon' && !this.monitors.some((one) => one.name === name))
            this.monitors.push({ name, address });
        }),
      ),
      grow: does(({ sizeBytes }) => {
        changeCopy((copy) => (copy.sizeBytes = Math.max(copy.sizeBytes, sizeBytes ?? 0)));
        return host.copy!.sizeBytes;
      }),
      upgrade: does(({ daemon }) => changeCopy(({ daemons }) => (daemons[daemon] = current()))),
      setMonitors: does(({ monitorMap: { members } }) =>
        changeCopy((copy) => {
          copy.address = members.find(({ name }) => name === copy.name)!.address;
          this.monitors = [...members];
        }),
      ),
      eraseMonitor: does(() => changeCopy(({ daemons }) => delete daemons.mon)),
      erase: does(({ fsid }) => {
        if (host.copy?.fsid === fsid) host.copy = null;
        if ([...this.hosts.values()].every(({ copy }) => copy === null))
          [this.monitors, this.osds, this.complete] = [[], [], null];
        return null;
      }),
    };
  }
}
