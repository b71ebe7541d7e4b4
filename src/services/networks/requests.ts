/**
 * Carries out the commands `network ...`. Each changes the record, and then lets the hosts follow it. If it
 * is interrupted, they do that by themselves; only a conversion needs the command again.
 */
import { randomUUID } from 'node:crypto';
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { failPoint } from '../../lib/fail-points.js';
import { sleep } from '../../lib/sleep.js';
import { few, quote } from '../../lib/text.js';
import type { NetworkDeps } from './deps.js';
import { chooseAddressPool } from './interfaces.js';
import { askManagers, isUsedByUser } from './membership.js';
import {
  type CreationPlan,
  type NetworkRequest,
  participantsOf,
  planCreation,
  type ObservedHost,
} from './plan.js';
import { networkName, type NetworksRecord } from './record.js';
import { applyRoute, type HostChange, reportRoute, testRoute } from './routes.js';

/** A network of all hosts, for users. */
export interface NetworkView {
  readonly name: string;
  readonly isInternal: boolean;
  readonly isEncrypted: boolean;
  /** Those that are connected. */
  readonly hosts: readonly string[];
  readonly containers: readonly string[];
  /** One for each other host. */
  readonly problems: readonly string[];
  /** Between which hosts it loses packets, with the remedies. */
  readonly faults: readonly string[];
}

/** The answer of `GET /v1/networks`. */
export interface NetworksMessage {
  readonly networks: readonly NetworkView[];
  /** The hosts that are managers of the Swarm. */
  readonly managers: readonly string[];
}

const BUILT_IN = ['bridge', 'host', 'none', 'default', 'ingress', 'docker_gwbridge'];
/** A Swarm needs some seconds to promote a node, and to release a network. */
const ATTEMPTS = 15;

export class NetworkRequests {
  readonly #deps: NetworkDeps;

  constructor(deps: NetworkDeps) {
    this.#deps = deps;
  }

  async list(ctx: Ctx): Promise<NetworksMessage> {
    const networks = this.#deps.networks.known()?.networks ?? [];
    const hosts =
      networks.length === 0
        ? []
        : await this.#observe(
            ctx,
            networks.map(({ name }) => name),
          );
    const views = networks.map(({ isEncrypted, isInternal, name }) => {
      const localOf = ({ report }: ObservedHost) => report?.networks.find((one) => one.name === name);
      const connected = hosts.filter((host) => localOf(host)?.isPinned);
      return {
        name,
        isInternal,
        isEncrypted,
        hosts: connected.map((host) => host.name),
        containers: hosts.flatMap((host) => localOf(host)?.containers ?? []),
        problems: hosts.filter((host) => !connected.includes(host)).map(describeAbsence),
        faults: hosts.flatMap((host) => localOf(host)?.faults ?? []),
      };
    });
    return {
      networks: views,
      managers: hosts.filter(({ report }) => report?.swarm?.isManager).map(({ name }) => name),
    };
  }

  /**
   * Changes nothing.
   * @throws `invalid_argument`; `conflict` with a line for each blocker
   */
  async plan(ctx: Ctx, request: NetworkRequest): Promise<CreationPlan> {
    return (await this.#plan(ctx, request)).plan;
  }

  /**
   * Returns when all hosts that answer have the network and have tested it, or have failed. `list` says
   * which.
   * @param agreed the nodes whose conversions the user has seen
   */
  async create(ctx: Ctx, request: NetworkRequest, agreed: readonly string[]): Promise<void> {
    const { events, link, networks, node } = this.#deps;
    const { hosts, plan } = await this.#plan(ctx, request);
    const interfaces = hosts.flatMap(({ report }) => report.interface ?? []);
    const network = { ...request, mtu: Math.min(1500, ...interfaces.map(({ mtu }) => mtu)) };
    const before = await networks.fetch(ctx);
    const addressPool =
      plan.swarm === 'new' ? chooseAddressPool(interfaces.flatMap(({ subnets }) => subnets)) : '';
    await networks.change(ctx, (now) => {
      if (now.swarm?.key !== before?.swarm?.key)
        throw new AppError('conflict', 'another command has just changed the networks: repeat this one');
      const swarm = { new: { key: randomUUID(), founder: node, addressPool }, own: now.swarm, user: null }[
        plan.swarm
      ];
      return {
        swarm,
        networks: now.networks.some(({ name }) => name === request.name)
          ? now.networks
          : [...now.networks, network],
      };
    });
    await failPoint('after network record');
    const changeOf = (host: string) => (agreed.includes(host) ? { convert: request.name } : {});
    const manager =
      plan.swarm === 'new' ? node : (hosts.find(({ report }) => report.swarm?.isManager)?.node ?? node);
    // It has the network first, also if it must convert its own for that.
    await this.#apply(ctx, manager, changeOf(manager)).catch(async (reason: unknown) => {
      if (before?.networks.some(({ name }) => name === request.name) !== true)
        await this.#withdraw(ctx, request.name, manager);
      throw reason;
    });
    await Promise.allSettled(hosts.map((host) => this.#apply(ctx, host.node, changeOf(host.node))));
    if (plan.swarm !== 'user')
      await this.#awaitManagers(
        ctx,
        hosts.map((host) => host.node),
      );
    await Promise.allSettled(hosts.map((host) => link.request(ctx, host.node, testRoute, null)));
    events.note({
      type: 'network',
      action: 'share',
      actorId: request.name,
      attributes: { hosts: String(hosts.length) },
    });
  }

  /**
   * Returns what the user should know.
   * @param force goes on without the hosts that do not answer
   * @throws `not_found`; `in_use`
   */
  async remove(ctx: Ctx, name: string, force: boolean): Promise<string[]> {
    const deps = this.#deps;
    const record = await deps.networks.fetch(ctx);
    if (!record?.networks.some((one) => one.name === name))
      throw new AppError(
        'not_found',
        `no network of all hosts has the name ${quote(name)}: see "docker openebs network ls"`,
      );
    const all = await this.#observe(ctx, [name]);
    rejectIfUsed(name, all, force);
    const hosts = participantsOf(all);
    const isShared = await this.#isSwarmShared(ctx, record, force);
    const after = await deps.networks.change(ctx, (now) => {
      const networks = now.networks.filter((one) => one.name !== name);
      return { swarm: isShared && networks.length === 0 ? null : now.swarm, networks };
    });
    const results = await Promise.allSettled(hosts.map(({ node }) => this.#apply(ctx, node, {})));
    const notes = results.flatMap((one) =>
      one.status === 'rejected' ? `${AppError.from(one.reason).message}. It tries again by itself` : [],
    );
    if (after.swarm && after.networks.length === 0) return [...notes, 'the hosts have left the Swarm'];
    const manager = hosts.find(({ report }) => report.swarm?.isManager)?.node ?? deps.node;
    await this.#repeat(ctx, () => this.#apply(ctx, manager, { remove: name })).catch((reason: unknown) => {
      notes.push(
        `Docker still has the network (${AppError.from(reason).message}). Later, run on a manager: docker network rm ${name}`,
      );
    });
    const kept = 'the Swarm stays, because it may have something of yours. It is yours to manage now';
    return record.swarm && !after.swarm ? [...notes, kept] : notes;
  }

  /**
   * True if the user has put something into the plugin's Swarm, or may have.
   * @throws `unavailable` if the Swarm cannot tell, unless `force` is set
   */
  async #isSwarmShared(ctx: Ctx, { networks, swarm }: NetworksRecord, force: boolean): Promise<boolean> {
    if (swarm?.founder !== null) return false;
    const own = networks.map(({ name }) => name);
    try {
      return isUsedByUser(await askManagers(ctx, this.#deps, swarm), own);
    } catch (reason) {
      if (force) return true;
      throw reason;
    }
  }

  async #plan(ctx: Ctx, request: NetworkRequest) {
    const { name } = request;
    if (!networkName.safeParse(name).success || BUILT_IN.includes(name))
      throw new AppError(
        'invalid_argument',
        `network name ${quote(name)} is not allowed: use up to 63 letters, digits, "_", "." and "-", and none of Docker's own names`,
      );
    if (!this.#deps.sharesEngine)
      throw new AppError(
        'conflict',
        'a manager of a Swarm can run anything on its nodes, so the network needs the setting CLUSTER_API: run "docker openebs set CLUSTER_API=on" on each host',
      );
    const [record, all] = await Promise.all([this.#deps.networks.fetch(ctx), this.#observe(ctx, [name])]);
    const plan = planCreation(record, all, request);
    if (plan.blockers.length === 0) return { plan, hosts: participantsOf(all) };
    throw new AppError('conflict', ['nothing was changed:', ...plan.blockers.map((text) => `  ${text}`)]);
  }

  /** Takes back a network that no host has got. */
  async #withdraw(ctx: Ctx, name: string, manager: string): Promise<void> {
    const { networks } = this.#deps;
    await networks.change(ctx, (now) => ({
      ...now,
      networks: now.networks.filter((one) => one.name !== name),
    }));
    await this.#apply(ctx, manager, {}).catch(() => undefined);
  }

  /** With one manager, the network would not survive the loss of its host. */
  #awaitManagers(ctx: Ctx, nodes: readonly string[]): Promise<void> {
    return this.#repeat(ctx, async () => {
      const members = participantsOf(await this.#observe(ctx, [])).filter(
        ({ report }) => report.swarm !== null,
      );
      const managers = members.filter(({ report }) => report.swarm?.isManager);
      if (members.length < 3 || managers.length >= 3) return;
      await Promise.allSettled(
        managers.filter(({ node }) => nodes.includes(node)).map(({ node }) => this.#apply(ctx, node, {})),
      );
      throw new AppError('unavailable', 'the Swarm has fewer than three managers');
    }).catch(() => undefined);
  }

  async #repeat(ctx: Ctx, attempt: () => Promise<unknown>): Promise<void> {
    for (let left = ATTEMPTS; left > 1; left -= 1) {
      if (
        await attempt().then(
          () => true,
          () => false,
        )
      )
        return;
      await sleep(this.#deps.pollMs, ctx.signal);
    }
    await attempt();
  }

  #apply(ctx: Ctx, node: string, change: HostChange): Promise<null> {
    return this.#deps.link.request(ctx, node, applyRoute, change);
  }

  #observe(ctx: Ctx, names: readonly string[]): Promise<ObservedHost[]> {
    const { link, liveness, records } = this.#deps;
    const hosts = records.nodeRecords().map(async ({ id: node }) => {
      const isUp = liveness.unavailableMs(node) === 0;
      const report = isUp ? await link.request(ctx, node, reportRoute, names).catch(() => null) : null;
      return { node, name: records.nodeName(node), report };
    });
    return Promise.all(hosts).then((all) => all.toSorted((one, other) => one.name.localeCompare(other.name)));
  }
}

function describeAbsence({ name, report }: ObservedHost): string {
  if (report === null) return `host ${name} does not answer`;
  return `host ${name}: ${report.sharesEngine ? (report.problem ?? 'it connects within a minute') : 'its setting CLUSTER_API is off'}`;
}

function rejectIfUsed(name: string, hosts: readonly ObservedHost[], force: boolean): void {
  const users = hosts.flatMap(({ name: host, report }) =>
    (report?.networks ?? [])
      .filter(({ driver }) => driver === 'overlay')
      .flatMap(({ containers }) => containers.map((one) => `${one} on ${host}`)),
  );
  if (users.length > 0) throw new AppError('in_use', `network ${name} has containers: ${few(users)}`);
  const silent = hosts.filter(({ report }) => report === null).map((host) => host.name);
  if (silent.length > 0 && !force)
    throw new AppError(
      'in_use',
      `network ${name} may have containers on ${few(silent)}, which does not answer. To remove it anyway, add --force`,
    );
}
