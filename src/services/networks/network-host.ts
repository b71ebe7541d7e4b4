/**
 * Makes this host follow the record. Without a record and without a file of its own, it asks nobody.
 *
 * INVARIANTS
 * - It leaves only a Swarm that the plugin has made it join.
 * - It replaces a network of this host only for a command.
 * - A container that it disconnects gets a network of the same name again. So does one that loses its network
 *   because the engine leaves the Swarm.
 */
import type { Ctx } from '../../context.js';
import { nameOf } from '../../docker/containers.js';
import { AppError } from '../../errors.js';
import { KeyedMutex } from '../../lib/keyed-mutex.js';
import {
  describeNetwork,
  disconnect,
  disconnectAll,
  isOverlay,
  isPinned,
  isSelfAssigned,
  networksNamed,
  noteConnections,
  noteLosses,
  reconnect,
  usersOf,
} from './connections.js';
import type { NetworkDeps } from './deps.js';
import { describeLosses } from './faults.js';
import type { PacketTest } from './packet-test.js';
import { isEmpty, joinedAs } from './host-file.js';
import { adjustRoles, askManagers, ensureMember, factsOf, leave, resign } from './membership.js';
import type { ClusterNetwork, NetworksRecord } from './record.js';
import type { HostChange, HostReport, SwarmFacts } from './routes.js';

export class NetworkHost {
  readonly #deps: NetworkDeps;
  readonly #test: PacketTest;
  readonly #lock = new KeyedMutex();
  #problem: string | null = null;

  constructor(deps: NetworkDeps, test: PacketTest) {
    this.#deps = deps;
    this.#test = test;
  }

  /** True if its last check or change has failed. */
  get hasFailed(): boolean {
    return this.#problem !== null;
  }

  /** The regular check. */
  async maintain(ctx: Ctx): Promise<void> {
    const { waiting, engine, file, isBeingTakenDown, networks, sharesEngine } = this.#deps;
    const wanted = sharesEngine ? (networks.known()?.networks ?? []) : [];
    waiting.awaitNetworks(wanted.map(({ name }) => name));
    if (
      (wanted.length === 0 && isEmpty(await file.read())) ||
      isBeingTakenDown() ||
      !(await engine.answers(ctx))
    )
      return;
    await this.#run(ctx, () => this.#follow(ctx, networks.known(), {}));
  }

  /** @throws `invalid_argument` if CLUSTER_API is off */
  async apply(ctx: Ctx, change: HostChange): Promise<null> {
    const { waiting, networks, sharesEngine } = this.#deps;
    if (!sharesEngine) throw new AppError('invalid_argument', 'its setting CLUSTER_API is off');
    await this.#run(ctx, async () => {
      const record = await networks.fetch(ctx);
      waiting.awaitNetworks(record?.networks.map(({ name }) => name) ?? []);
      await this.#follow(ctx, record, change);
    });
    return null;
  }

  async report(ctx: Ctx, names: readonly string[]): Promise<HostReport> {
    const deps = this.#deps;
    const { engine, file, sharesEngine } = deps;
    const [state, saved, own] = await Promise.all([
      engine.swarm.state(ctx),
      file.read(),
      deps.ownInterface(),
    ]);
    const found = sharesEngine
      ? await Promise.all(names.map((name) => describeNetwork(ctx, deps, name)))
      : [];
    const managers = state.managers.map(({ id }) => id);
    return {
      sharesEngine,
      hasLiveRestore: state.hasLiveRestore,
      interface: own,
      swarm: state.isMember
        ? { isJoinedByPlugin: joinedAs(saved, state) !== null, isManager: state.isManager, managers }
        : null,
      networks: found.flatMap((one) => (one ? { ...one, faults: this.faultsIn(one.name) } : [])),
      problem: this.#problem,
    };
  }

  /** Returns what the last test with packets has found in a network, with the remedies. */
  faultsIn(network: string): string[] {
    const losses = describeLosses(this.#deps, network, this.#test.lossesIn(network));
    return losses.map(({ todo, what }) => `network ${network} ${what}: ${todo}`);
  }

  /** Returns null unless this host is a manager of the plugin's Swarm with this key. */
  async swarmFacts(ctx: Ctx, key: string): Promise<SwarmFacts | null> {
    const { engine, file, sharesEngine } = this.#deps;
    const saved = await file.read();
    if (!sharesEngine || saved.joined?.key !== key) return null;
    const state = await engine.swarm.state(ctx);
    return state.isManager && joinedAs(saved, state) ? factsOf(ctx, this.#deps) : null;
  }

  async #run(ctx: Ctx, work: () => Promise<void>): Promise<void> {
    try {
      await this.#lock.run('', ctx.signal, work);
      this.#problem = null;
    } catch (reason) {
      this.#problem = AppError.from(reason).message;
      throw reason;
    }
  }

  async #follow(ctx: Ctx, record: NetworksRecord | null, change: HostChange): Promise<void> {
    const deps = this.#deps;
    const { engine, sharesEngine } = deps;
    const wanted = sharesEngine ? (record?.networks ?? []) : [];
    for (const { name } of wanted) if (!(await isPinned(ctx, deps, name))) await noteLosses(deps, name);
    if (!(await this.#endMembership(ctx, record))) return;
    await this.#dropOthers(ctx, wanted, change);
    if (record === null || wanted.length === 0) return;

    const pinned = await Promise.all(wanted.map(({ name }) => isPinned(ctx, deps, name)));
    if (record.swarm)
      await ensureMember(ctx, deps, record.swarm, pinned.includes(false) || this.#problem !== null);
    else if (!(await engine.swarm.state(ctx)).isMember)
      throw new AppError('conflict', 'this host is not in the Swarm of the others: run "docker swarm join"');
    const failures: unknown[] = [];
    for (const network of wanted)
      await this.#ensure(ctx, record, network, change).catch((reason: unknown) => failures.push(reason));
    if (record.swarm) await adjustRoles(ctx, deps).catch((reason: unknown) => failures.push(reason));
    if (failures.length > 0) throw failures[0];
  }

  /** Ends a membership in the plugin's Swarm that is not needed. Returns false if nothing else may change. */
  async #endMembership(ctx: Ctx, record: NetworksRecord | null): Promise<boolean> {
    const deps = this.#deps;
    const { clusterId, engine, file, sharesEngine } = deps;
    const saved = await file.read();
    if (saved.joined === null) return true;
    const joined = joinedAs(saved, await engine.swarm.state(ctx));
    if (joined !== null && (joined.cluster !== clusterId || !sharesEngine)) return resign(ctx, deps);
    if (joined === null || record?.swarm === null) {
      // The Swarm is the user's.
      await file.change({ joined: null });
      return true;
    }
    if (record !== null && record.networks.length > 0) return true;
    // A restored state backup may be older than the Swarm, whose networks work without the record.
    if (record?.swarm.key !== joined.key) return false;
    await leave(ctx, deps);
    return true;
  }

  /** Containers that have lost a network of all hosts get one of this host, so that they can start. */
  async #dropOthers(ctx: Ctx, wanted: readonly ClusterNetwork[], { remove }: HostChange): Promise<void> {
    const deps = this.#deps;
    const { engine, file } = deps;
    const isWanted = (name: string) => wanted.some((one) => one.name === name);
    const { connected, disconnected, pinned } = await file.read();
    for (const name of pinned.filter((one) => !isWanted(one))) await deps.removePin(ctx, name);
    if (!pinned.every(isWanted))
      await file.change({
        pinned: pinned.filter(isWanted),
        connected: connected.filter(({ network }) => isWanted(network)),
      });
    for (const name of new Set(disconnected.map(({ network }) => network).filter((one) => !isWanted(one)))) {
      const Internal = disconnected.some(({ isInternal, network }) => network === name && isInternal);
      if ((await networksNamed(ctx, deps, name)).length === 0)
        await engine.create(ctx, 'networks', name, { Internal });
      await reconnect(ctx, deps, name);
    }
    if (remove !== undefined && !isWanted(remove))
      for (const { Id } of (await networksNamed(ctx, deps, remove)).filter(isOverlay))
        await engine.remove(ctx, 'networks', Id);
  }

  async #ensure(
    ctx: Ctx,
    record: NetworksRecord,
    network: ClusterNetwork,
    { convert }: HostChange,
  ): Promise<void> {
    const deps = this.#deps;
    const { engine, file } = deps;
    const { name } = network;
    if (!(await isPinned(ctx, deps, name))) {
      const { disconnected, pinned } = await file.read();
      const found = await networksNamed(ctx, deps, name);
      const own = found.filter((one) => !isOverlay(one));
      if (own.length > 0 && convert !== name && !disconnected.some((one) => one.network === name))
        throw new AppError(
          'conflict',
          `this host has a network ${name} of its own: to convert it, run "docker openebs network create ${name}"`,
        );
      const { isManager } = await engine.swarm.state(ctx);
      if (own.length > 0) {
        // The containers have no network from now until the Swarm answers.
        if (
          record.swarm &&
          !(await askManagers(ctx, deps, record.swarm)).networks.includes(name) &&
          !isManager
        )
          throw new AppError('unavailable', `the Swarm does not have network ${name} yet`);
        await disconnectAll(ctx, deps, name);
        for (const { Id } of own) await engine.remove(ctx, 'networks', Id);
      }
      if (isManager && !found.some(isOverlay)) await this.#create(ctx, network);
      if (!pinned.includes(name)) await file.change({ pinned: [...pinned, name] });
      await deps.startPin(ctx, name);
    }
    await this.#dropSelfAssigned(ctx, record, name);
    await reconnect(ctx, deps, name);
    await noteConnections(ctx, deps, name);
  }

  /** A new connection gets its address from the Swarm. */
  async #dropSelfAssigned(ctx: Ctx, { swarm }: NetworksRecord, network: string): Promise<void> {
    const users = await usersOf(ctx, this.#deps, network, isSelfAssigned);
    if (users.length === 0) return;
    // Without a leader, they could not connect again.
    if (swarm) await askManagers(ctx, this.#deps, swarm);
    ctx.log.warn(
      { network, containers: users.map(nameOf) },
      'replacing addresses that the Swarm has not assigned',
    );
    await disconnect(ctx, this.#deps, network, users);
  }

  async #create(ctx: Ctx, { isEncrypted, isInternal, mtu, name }: ClusterNetwork): Promise<void> {
    const Options = { 'com.docker.network.driver.mtu': String(mtu), ...(isEncrypted && { encrypted: '' }) };
    const spec = { Driver: 'overlay', Attachable: true, Internal: isInternal, CheckDuplicate: true, Options };
    await this.#deps.engine.create(ctx, 'networks', name, spec).catch(async (reason: unknown) => {
      // Another manager was faster.
      if (!(await networksNamed(ctx, this.#deps, name)).some(isOverlay)) throw reason;
    });
  }
}
