/**
 * Brings the clients of a project back after it has got new addresses in an overlay. Nobody answers at the
 * old ones, so a connection would hang for a quarter of an hour, and a proxy that remembers one for ever.
 *
 * INVARIANTS
 * - The Swarm gives a former address to other containers. So a connection to it is ended only at the
 *   failover, or if the client's own kernel has found nobody there.
 * - A connection to any other address is ended only right after a failover, in that project's overlay, and if
 *   this very connection has been silent for seconds.
 * - No container is stopped or restarted.
 */
import { isIPv4 } from 'node:net';
import type { Ctx } from '../../../context.js';
import { isOwnContainer } from '../../../docker/container-labels.js';
import type { StreamItem } from '../../../docker/docker-event.js';
import type { ContainerSummary } from '../../../docker/shapes.js';
import { isInSubnet } from '../../../lib/addresses.js';
import { few } from '../../../lib/text.js';
import { WorkQueue } from '../../../lib/work-queue.js';
import type { FailoverDeps } from '../deps.js';
import type { Address, FailoverRecord } from '../failover-record.js';
import { titleOf } from '../records.js';
import type { Client, Sockets } from './sockets.js';

export type ClientsDeps = Pick<FailoverDeps, 'config' | 'engine' | 'failovers'>;

export const CLIENTS_PACE = {
  /** The checks are fast for `fastForMs` after a change of addresses. */
  fastMs: 500,
  fastForMs: 60_000,
  slowMs: 15_000,
  reloadMs: 10_000,
  /** Programs such as Java keep the answers of DNS for half a minute. */
  reportAfterMs: 60_000,
  /** A client counts as cured if it has not used a former address for this long. */
  quietMs: 300_000,
};

/** For each client and check. Each takes a process, and the other clients wait for the next check. */
const MAX_ENDED = 20;

/** A client that uses a former address, although the project runs again. The times are monotonic. */
interface Straggler {
  readonly name: string;
  readonly project: string;
  readonly firstMs: number;
  lastMs: number;
  reloadedMs: number;
}

/** Runs until the signal aborts. It has no timer while no project has a former address. */
export class Clients {
  readonly #deps: ClientsDeps;
  readonly #sockets: Sockets;
  readonly #pace: typeof CLIENTS_PACE;
  readonly #queue: WorkQueue;
  /** By the ID of the container. */
  readonly #stragglers = new Map<string, Straggler>();
  readonly #pids = new Map<string, number>();
  /** By project: its addresses at the last change of its record. */
  readonly #known = new Map<string, string>();
  /** Those of failovers since the last check. */
  #lost: Address[] = [];
  #changedMs = -Infinity;
  /** By project: how often it has failed over, and when this process has last seen that. */
  readonly #failovers = new Map<string, { readonly number: number; readonly atMs: number }>();

  constructor(ctx: Ctx, deps: ClientsDeps, sockets: Sockets, pace = CLIENTS_PACE) {
    this.#deps = deps;
    this.#sockets = sockets;
    this.#pace = pace;
    this.#queue = new WorkQueue(ctx, {
      what: 'end the connections to the former addresses of a project',
      run: () => this.#check(ctx),
    });
    // Otherwise whoever can write to etcd could end the connections of this host's containers.
    if (!deps.config.clusterApi) return;
    for (const { name } of deps.failovers.all()) this.#noteRecord(name);
    // Those failovers may be days old, and their addresses in use again.
    this.#lost = [];
    deps.failovers.onChange((name) => {
      this.#noteRecord(name);
    });
  }

  /** A container that starts has a new process, and has forgotten all addresses. */
  onEvent(item: StreamItem): void {
    if (item.kind !== 'event') this.#pids.clear();
    else if (item.event.type === 'container' && ['start', 'die'].includes(item.event.action)) {
      this.#pids.delete(item.event.actorId);
      this.#stragglers.delete(item.event.actorId);
    }
  }

  /** Returns the problem for `status`, if a client does not come back by itself. */
  problems(): Record<string, string> {
    const stuck = [...this.#stragglers.values()].filter(
      ({ firstMs, lastMs }) => lastMs - firstMs >= this.#pace.reportAfterMs,
    );
    if (stuck.length === 0) return {};
    const pairs = stuck.map(
      ({ name, project }) => `${name} still uses a former address of ${titleOf(project)}`,
    );
    return { clients: `${few(pairs)}: run "docker restart ${stuck.map(({ name }) => name).join(' ')}"` };
  }

  #noteRecord(name: string): void {
    const { addresses, formerAddresses, number, takeover } = this.#deps.failovers.get(name) ?? {};
    this.#noteNumber(name, number);
    const state = JSON.stringify([addresses, formerAddresses, number]);
    if (formerAddresses === undefined) this.#known.delete(name);
    if (formerAddresses === undefined || state === this.#known.get(name)) return;
    this.#known.set(name, state);
    if (takeover?.state === 'starting') this.#lost.push(...(takeover.lostAddresses ?? []));
    this.#changedMs = performance.now();
    this.#queue.add('');
  }

  #noteNumber(name: string, number: number | undefined): void {
    if (number === undefined) return void this.#failovers.delete(name);
    const last = this.#failovers.get(name) ?? { number, atMs: -Infinity };
    this.#failovers.set(name, { number, atMs: number > last.number ? performance.now() : last.atMs });
  }

  async #check(ctx: Ctx): Promise<number | null> {
    const { fastForMs, fastMs, quietMs, slowMs } = this.#pace;
    const records = this.#deps.failovers.all().filter(({ formerAddresses }) => formerAddresses);
    for (const [id, { lastMs }] of this.#stragglers)
      if (performance.now() - lastMs > quietMs || records.length === 0) this.#stragglers.delete(id);
    if (records.length === 0) return null;
    const former = records.flatMap(({ formerAddresses = [] }) => formerAddresses);
    const clients = await this.#clientsIn(ctx, former);
    const lost = this.#lost.splice(0);
    const ofRecentFailovers = records
      .filter(({ name }) => performance.now() - (this.#failovers.get(name)?.atMs ?? -Infinity) < fastForMs)
      .flatMap(({ formerAddresses = [] }) => formerAddresses);
    const checks = clients.map(async ({ client, listed, networks }) => {
      const isNear = ({ network }: Address) => networks.includes(network);
      if (lost.some(isNear)) await this.#endConnections(ctx, client, lost.filter(isNear));
      const unanswered = await this.#sockets.unansweredOf(client);
      for (const record of records)
        for (const one of record.formerAddresses ?? [])
          if (isNear(one) && unanswered.includes(one.address)) await this.#cure(ctx, client, record, one);
      await this.#endUnrecorded(ctx, client, subnetsOf(listed, ofRecentFailovers));
    });
    for (const result of await Promise.allSettled(checks))
      if (result.status === 'rejected') ctx.log.warn({ err: result.reason }, 'cannot bring a client back');
    return performance.now() - this.#changedMs < fastForMs ? fastMs : slowMs;
  }

  async #endConnections(ctx: Ctx, client: Client, lost: readonly Address[]): Promise<void> {
    const peers = await this.#sockets.peersOf(client);
    for (const { address } of lost.filter((one) => peers.includes(one.address))) {
      await this.#sockets.forget(ctx, client, address);
      ctx.log.info({ container: client.name, address }, 'ended the connections to a lost container');
    }
  }

  /** The lost host may have started a container in its last second, and not have recorded its address. */
  async #endUnrecorded(ctx: Ctx, client: Client, subnets: readonly string[]): Promise<void> {
    if (subnets.length === 0) return;
    const current = this.#deps.failovers.all().flatMap(({ addresses = [] }) => addresses);
    const silent = (await this.#sockets.silentOf(client))
      .filter(({ peer }) => subnets.some((subnet) => isInSubnet(peer, subnet)))
      .filter(({ peer }) => !current.some(({ address }) => address === peer))
      .slice(0, MAX_ENDED);
    for (const connection of silent) await this.#sockets.end(ctx, client, connection);
    const addresses = [...new Set(silent.map(({ peer }) => peer))];
    if (silent.length > 0) ctx.log.info({ container: client.name, addresses }, 'ended silent connections');
  }

  async #cure(ctx: Ctx, client: Client, record: FailoverRecord, former: Address): Promise<void> {
    await this.#sockets.forget(ctx, client, former.address);
    // It has no other address to learn yet.
    if (record.takeover || !record.addresses?.some(({ container }) => container === former.container)) return;
    const nowMs = performance.now();
    const first = { name: client.name, project: record.name, firstMs: nowMs, reloadedMs: -Infinity };
    const straggler = this.#stragglers.get(client.id) ?? { ...first, lastMs: nowMs };
    this.#stragglers.set(client.id, straggler);
    // It has learnt the address of an earlier failover in between.
    if (straggler.lastMs < this.#changedMs) Object.assign(straggler, first);
    straggler.lastMs = nowMs;
    if (nowMs - straggler.reloadedMs < this.#pace.reloadMs) return;
    straggler.reloadedMs = nowMs;
    // The container can make this hang, which must not delay the others.
    this.#sockets.reload(ctx, client).catch((err: unknown) => {
      ctx.log.warn({ container: client.name, err }, 'cannot reload a proxy');
    });
  }

  /** Returns the running containers of the user in the networks of these addresses. */
  async #clientsIn(ctx: Ctx, addresses: readonly Address[]) {
    const { engine } = this.#deps;
    const found: { client: Client; listed: ContainerSummary; networks: string[] }[] = [];
    for (const listed of await engine.list(ctx, 'containers', { status: ['running'] })) {
      const { Id: id, Names, NetworkSettings } = listed;
      const networks = Object.keys(NetworkSettings.Networks);
      if (isOwnContainer(listed) || !addresses.some(({ network }) => networks.includes(network))) continue;
      const pid = this.#pids.get(id) ?? (await engine.inspect(ctx, 'containers', id))?.State.Pid ?? 0;
      if (pid === 0) continue;
      this.#pids.set(id, pid);
      found.push({ client: { id, name: Names[0]?.slice(1) ?? id, pid }, listed, networks });
    }
    return found;
  }
}

/** Returns the subnets of a container in which these addresses are. */
function subnetsOf({ NetworkSettings }: ContainerSummary, addresses: readonly Address[]): string[] {
  return Object.entries(NetworkSettings.Networks).flatMap(([name, { IPAddress: own, IPPrefixLen: bits }]) => {
    if (typeof own !== 'string' || !isIPv4(own) || typeof bits !== 'number') return [];
    const subnet = `${own}/${String(bits)}`;
    return addresses.some(({ address, network }) => network === name && isInSubnet(address, subnet))
      ? subnet
      : [];
  });
}
