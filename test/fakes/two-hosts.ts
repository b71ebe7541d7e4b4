/**
 * Two hosts of the volume service in memory, each with its disk, which mount each other's volumes, lose
 * power or the network, recover, leave and join. The steps between two processes call the code that the
 * plugin calls.
 */
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { writeCarried } from '../../src/cluster/carrying/insertion.js';
import { readCluster, reviewJoin } from '../../src/cluster/carrying/conflicts.js';
import { namesOf, selectCarried, type StoredRecord } from '../../src/cluster/carrying/selection.js';
import {
  decodeStateBackup,
  encodeStateBackup,
  type StateBackup,
} from '../../src/cluster/state-backup/format.js';
import { loadStateBackup } from '../../src/cluster/state-backup/replace-etcd.js';
import { keys } from '../../src/cluster/state/keys.js';
import { records } from '../../src/cluster/state/records.js';
import type { State, Watch, WatchEvent } from '../../src/cluster/state/state.js';
import { AppError } from '../../src/errors.js';
import { sleep } from '../../src/lib/sleep.js';
import type { ConnectedDeps } from '../../src/volumes/connected-deps.js';
import { fakeDevice } from './data-plane.js';
import { createMemoryState } from './memory-state.js';
import { createVolumeHost, ctx, type VolumeHost, type VolumeProcess } from './volume-host.js';

/** An etcd with one member. */
export interface Etcd {
  readonly state: State;
  readonly cluster: string;
  readonly incarnation: number;
  readonly member: Machine;
}

let clusters = 0;
/** Numbers the devices of initiators, above those of the data plane. */
let initiators = 1_000_000;

export class Machine {
  readonly node: string;
  readonly host: VolumeHost;
  other!: Machine;
  etcd!: Etcd;
  /** The records as they were when it has last copied them. */
  copy: StateBackup | null = null;
  /** Null while it is off. */
  plugin: (VolumeProcess & { readonly deps: ConnectedDeps }) | null = null;
  /** By volume name: the ID that its container has mounted. */
  readonly containers = new Map<string, string>();
  /** It runs, but the other host cannot tell. */
  isCutOff = false;
  #life = new AbortController();
  /** By volume ID: the account that its target admitted when this host lost power (Target.pm). */
  readonly #lostAccounts = new Map<string, string>();
  readonly #missedEvents: (() => void)[] = [];

  /** Starts two hosts, each on its own. Close both. */
  static async startTwo(): Promise<[Machine, Machine]> {
    const [one, two] = [new Machine('one'), new Machine('two')];
    [one.other, two.other] = [two, one];
    const { formatted, fileSystemBytes } = one.host.plane.world;
    Object.assign(two.host.plane.world, { formatted, fileSystemBytes });
    for (const machine of [one, two]) await machine.arriveAt(await machine.newCluster(), []);
    return [one, two];
  }

  constructor(node: string) {
    this.node = node;
    const memory = new Proxy({} as State, {
      get: (_target, name: keyof State) => {
        if (name === 'watch') return this.#watch.bind(this);
        const { state } = this.etcd;
        return (state[name] as ((...args: unknown[]) => unknown) | undefined)?.bind(state);
      },
    });
    const unavailableMs = (other: string) => (other === node || this.isWithOther() ? 0 : 3_600_000);
    this.host = createVolumeHost('auto', { node, memory, unavailableMs });
    // Nothing listens there. With loopback, the plugin would refuse each mount on the other host.
    this.host.changed = { mountTimeoutMs: 1000, targetAddress: '0.0.0.0' };
    this.host.extensions = [{ cluster: { cachedRecords: { [keys.cluster]: records.cluster.format } } }];
    this.host.users = (name) => (this.containers.has(name) ? ['app'] : []);
    this.#attachOverNetwork();
    this.#guardTargets();
  }

  get hasEtcd(): boolean {
    return this.plugin !== null && this.#reachesEtcd();
  }

  #reachesEtcd(): boolean {
    const { member } = this.etcd;
    return member === this || (this.reaches(member) && member.etcd === this.etcd);
  }

  reaches(other: Machine): boolean {
    return other.plugin !== null && !other.isCutOff && !this.isCutOff;
  }

  isWithOther(): boolean {
    return this.reaches(this.other) && this.other.etcd === this.etcd;
  }

  stores(id: string): boolean {
    return this.host.plane.world.backing.has(id);
  }

  /** True if a write of this host to the volume would be acknowledged now. */
  canWrite(id: string): boolean {
    const { devices, mounts } = this.host.plane.world;
    const device = devices.get(id);
    if (this.plugin === null || device === undefined || ![...mounts.values()].includes(device.device))
      return false;
    return device.kind === 'direct' ? this.stores(id) : this.other.#admits(id, device.account.chapSecret);
  }

  /** The target does not care which cluster the other host belongs to. */
  #admits(id: string, secret: string): boolean {
    const { admit, isDirect } = this.host.plane.world.targets.get(id) ?? {};
    const isLost = admit?.chapUser === this.#lostAccounts.get(id);
    return this.other.reaches(this) && isDirect === false && admit?.chapSecret === secret && !isLost;
  }

  /** The data plane in memory knows only its own targets. */
  #attachOverNetwork(): void {
    const { access, world } = this.host.plane;
    const attach = access.attach.bind(access);
    const remotely: typeof attach = async (caller, spec) => {
      const { account, volumeId } = spec;
      if (this.stores(volumeId)) return attach(caller, spec);
      const present = await access.observe(caller, volumeId);
      if (present.isFor(spec)) return present.path!;
      if (present.state !== 'absent') await access.detach(caller, volumeId);
      while (!this.other.#admits(volumeId, account.chapSecret)) {
        if (caller.signal.aborted || !this.isWithOther() || !this.other.stores(volumeId))
          throw new AppError('unavailable', 'no login');
        await sleep(1);
      }
      const device = fakeDevice(initiators++);
      world.devices.set(volumeId, { ...spec, device });
      return device;
    };
    Object.assign(access, { attach: remotely });
  }

  /** Adds the rules of the real targets that only another host can notice. */
  #guardTargets(): void {
    const { targets, world } = this.host.plane;
    const real = { ...targets };
    targets.observe = async (caller, replica) => ({
      ...(await real.observe(caller, replica)),
      lostAccount: this.#lostAccounts.get(replica.volumeId) ?? null,
    });
    targets.ensure = (caller, spec) => {
      const isOlder = (spec.admit?.epoch ?? Infinity) < (world.targets.get(spec.volumeId)?.admit?.epoch ?? 0);
      return isOlder && this.plugin?.deps.records.current !== true
        ? Promise.reject(new AppError('unavailable', 'the copy of the records is too old'))
        : real.ensure(caller, spec);
    };
  }

  /** While etcd is out of reach, the events of a watch wait. */
  #watch(prefix: string, listener: (event: WatchEvent) => void): Watch {
    return this.etcd.state.watch(prefix, (event) => {
      if (!this.host.stateAway) listener(event);
      else
        this.#missedEvents.push(() => {
          listener(event);
        });
    });
  }

  /** Runs a call in its plugin. */
  run<T>(call: (plugin: NonNullable<Machine['plugin']>) => Promise<T>): Promise<T> {
    const plugin = this.plugin!;
    return plugin.call(() => call(plugin));
  }

  /** Starts a new process of the plugin, which uses this etcd. */
  async restart(etcd = this.etcd): Promise<void> {
    this.#stop();
    this.etcd = etcd;
    this.host.stateAway = !this.#reachesEtcd();
    if (!this.host.stateAway) await this.register();
    const plugin = (await this.host.start()) as NonNullable<Machine['plugin']>;
    const { signal } = (this.#life = new AbortController());
    this.plugin = plugin;
    await this.run(({ upkeep }) => {
      upkeep.follow({ ...ctx, signal });
      return Promise.resolve();
    });
    this.other.#followNetwork();
  }

  async register(): Promise<void> {
    const facts = { hostname: this.node, address: '10.0.0.1', engineVersion: '', pluginVersion: '' };
    const value = records.node.encode({ schema: 1, id: this.node, ...facts, pools: {}, labels: {} });
    await this.etcd.state.transact(ctx, { if: [], then: [{ put: keys.node(this.node), value }] });
  }

  /** Its containers stay in `containers`, as with a restart policy. */
  powerOff(): void {
    this.#stop();
    const { devices, mounts, targets } = this.host.plane.world;
    for (const [id, { admit, isLocal }] of targets)
      if (admit !== null && !isLocal) this.#lostAccounts.set(id, admit.chapUser);
    devices.clear();
    mounts.clear();
    rmSync(join(this.host.directory, 'run/mounts.json'), { force: true });
    this.other.#followNetwork();
  }

  setCutOff(isCutOff: boolean): void {
    this.isCutOff = isCutOff;
    for (const machine of [this, this.other]) machine.#followNetwork();
  }

  #stop(): void {
    this.plugin?.die();
    this.plugin = null;
    this.#life.abort();
    this.#missedEvents.length = 0;
  }

  #followNetwork(): void {
    if (this.plugin === null) return;
    this.host.stateAway = !this.hasEtcd;
    if (this.hasEtcd) for (const deliver of this.#missedEvents.splice(0)) deliver();
  }

  async copyRecords(): Promise<void> {
    const snapshot = await this.etcd.state.range(ctx, keys.root);
    this.copy = await decodeStateBackup('copy', await encodeStateBackup(snapshot, new Date()));
  }

  /** `cluster recover`, with its copy. */
  async recover(): Promise<void> {
    const state = createMemoryState();
    const incarnation = await loadStateBackup(ctx, this.copy!, state, this.etcd.incarnation);
    await this.restart({ ...this.etcd, state, incarnation, member: this });
  }

  async newCluster(): Promise<Etcd> {
    const [state, cluster] = [createMemoryState(), `c${String(++clusters)}`];
    const value = records.cluster.encode({ schema: 1, id: cluster, createdAt: '' });
    await state.transact(ctx, { if: [], then: [{ put: keys.cluster, value }] });
    return { state, cluster, incarnation: 0, member: this };
  }

  carried(): StoredRecord[] {
    const { cache } = this.plugin!.deps.records;
    return selectCarried((prefix) => cache.list(prefix), this.node, []);
  }

  /** `cluster join`. Returns the conflicts that have refused it. */
  async joinOther(): Promise<readonly string[]> {
    const [{ etcd }, carried] = [this.other, this.carried()];
    const { conflicts } = reviewJoin(
      namesOf(carried, []),
      this.node,
      [],
      await readCluster(ctx, etcd.state, []),
    );
    if (conflicts.length === 0) await this.arriveAt(etcd, carried);
    return conflicts;
  }

  /** Changes its cluster. Without `carried`, it has lost all records. */
  async arriveAt(etcd: Etcd, carried: readonly StoredRecord[]): Promise<void> {
    this.#stop();
    await writeCarried(ctx, etcd.state, { carried, kinds: [], node: this.node });
    this.host.savedCache = null;
    await this.restart(etcd);
    await this.copyRecords();
  }

  /** What its timers do. Only the descriptions need no etcd. */
  async maintain(): Promise<void> {
    if (this.plugin === null) return;
    await this.run(({ deps }) => deps.describer.check(ctx));
    if (!this.hasEtcd) return;
    await this.register();
    await this.run(async ({ deps, upkeep }) => {
      await deps.records.cache.synced;
      await deps.adoption.search(ctx);
      await upkeep.reconcile(ctx);
      await deps.describer.check(ctx);
    });
  }

  async close(): Promise<void> {
    this.#stop();
    await this.host.close();
  }
}
