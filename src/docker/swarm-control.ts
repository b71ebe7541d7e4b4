/** Makes this host's engine a node of a Swarm, and manages the nodes of that Swarm. */
import type Docker from 'dockerode';
import type { Ctx } from '../context.js';
import { asList, asObject, asText } from '../lib/json.js';
import { call, request, type RequestOptions } from './engine-call.js';

/** What an engine knows about its place in a Swarm. It answers also while the Swarm has no leader. */
export interface SwarmState {
  /** Also while it is locked, or reaches no manager. */
  readonly isMember: boolean;
  /** Its node has stopped with an error. It has no `nodeId` then. */
  readonly hasFailed: boolean;
  readonly nodeId: string;
  /** The one that it has advertised. */
  readonly address: string;
  readonly isManager: boolean;
  /** The node IDs and the `HOST:PORT` of the managers. */
  readonly managers: readonly { readonly id: string; readonly address: string }[];
  /** Docker allows no Swarm with this setting. */
  readonly hasLiveRestore: boolean;
}

export type SwarmRole = 'manager' | 'worker';

/** A node as the managers see it. */
export interface ManagedNode {
  readonly id: string;
  readonly address: string;
  readonly labels: Readonly<Record<string, unknown>>;
  /** The role that it should have. */
  readonly role: SwarmRole;
  readonly isReady: boolean;
  /** Its part in the managers' consensus; null while it has none. */
  readonly vote: 'leader' | 'reachable' | 'unreachable' | null;
}

export interface NodeChange {
  readonly role?: SwarmRole;
  readonly labels?: Readonly<Record<string, string>>;
}

/** The engine waits 20 s for the managers. */
const TIMEOUT_MS = 40_000;
/** Where the managers listen. */
export const SWARM_PORT = 2377;
/** Gives each network about 1,000 addresses. */
const SUBNET_BITS = 22;

/** All calls but `state` and `leave` throw while the Swarm has no leader. */
export class SwarmControl {
  readonly #docker: Docker;

  constructor(docker: Docker) {
    this.#docker = docker;
  }

  async state(ctx: Ctx): Promise<SwarmState> {
    const info = asObject(await this.#send(ctx, 'query the Docker engine', '/info'));
    const { ControlAvailable, LocalNodeState, NodeAddr, NodeID, RemoteManagers } = asObject(info['Swarm']);
    return {
      isMember: !['', 'inactive'].includes(asText(LocalNodeState)),
      hasFailed: LocalNodeState === 'error',
      nodeId: asText(NodeID),
      address: asText(NodeAddr),
      isManager: ControlAvailable === true,
      managers: asList(RemoteManagers)
        .map(asObject)
        .map((one) => ({ id: asText(one['NodeID']), address: asText(one['Addr']) })),
      hasLiveRestore: info['LiveRestoreEnabled'] === true,
    };
  }

  /** @param addressPool a subnet, from which the networks get theirs */
  async init(ctx: Ctx, address: string, addressPool: string): Promise<void> {
    const body = { ...addressesOf(address), DefaultAddrPool: [addressPool], SubnetSize: SUBNET_BITS };
    await this.#send(ctx, 'create the Swarm', '/swarm/init', { method: 'POST', body });
  }

  async join(ctx: Ctx, address: string, managers: readonly string[], token: string): Promise<void> {
    const body = { ...addressesOf(address), RemoteAddrs: managers, JoinToken: token };
    await this.#send(ctx, 'join the Swarm', '/swarm/join', { method: 'POST', body });
  }

  /** The engine silently disconnects all containers from the networks of the Swarm. */
  async leave(ctx: Ctx): Promise<void> {
    await this.#send(ctx, 'leave the Swarm', '/swarm/leave', { method: 'POST', query: { force: true } });
  }

  /** Returns the secret with which a worker joins. */
  async workerToken(ctx: Ctx): Promise<string> {
    return asText(
      asObject(asObject(await this.#send(ctx, 'ask the Swarm', '/swarm'))['JoinTokens'])['Worker'],
    );
  }

  async nodes(ctx: Ctx): Promise<ManagedNode[]> {
    return asList(await this.#send(ctx, 'list the nodes of the Swarm', '/nodes')).map(managedNodeOf);
  }

  async changeNode(ctx: Ctx, id: string, { labels, role }: NodeChange): Promise<void> {
    const what = 'change a node of the Swarm';
    const { Spec, Version } = asObject(await this.#send(ctx, what, `/nodes/${id}`));
    const spec = asObject(Spec);
    const body = { ...spec, Role: role ?? spec['Role'], Labels: { ...asObject(spec['Labels']), ...labels } };
    const query = { version: asObject(Version)['Index'] };
    await this.#send(ctx, what, `/nodes/${id}/update`, { method: 'POST', query, body });
  }

  /** Also frees the addresses of its containers. */
  async removeNode(ctx: Ctx, id: string): Promise<void> {
    await this.#send(ctx, 'remove a node of the Swarm', `/nodes/${id}`, {
      method: 'DELETE',
      query: { force: true },
    });
  }

  /** True if somebody has put services, secrets or configs into the Swarm. */
  async hasObjects(ctx: Ctx): Promise<boolean> {
    const lists = ['services', 'secrets', 'configs'].map((kind) =>
      this.#send(ctx, `list the ${kind}`, `/${kind}`),
    );
    return (await Promise.all(lists)).some((list) => asList(list).length > 0);
  }

  #send(ctx: Ctx, what: string, path: string, options?: RequestOptions): Promise<unknown> {
    return call(ctx, what, (signal) => request(this.#docker, path, signal, options), TIMEOUT_MS);
  }
}

/** The engine would otherwise listen on all interfaces, also on public ones. */
function addressesOf(address: string) {
  const withPort = `${address.includes(':') ? `[${address}]` : address}:${String(SWARM_PORT)}`;
  return { ListenAddr: withPort, AdvertiseAddr: withPort };
}

function managedNodeOf(listed: unknown): ManagedNode {
  const { ID, ManagerStatus, Spec, Status } = asObject(listed);
  const [manager, spec, status] = [asObject(ManagerStatus), asObject(Spec), asObject(Status)];
  const reachability = manager['Reachability'] === 'reachable' ? 'reachable' : 'unreachable';
  return {
    id: asText(ID),
    // The status of a leader can have 0.0.0.0.
    address: asText(manager['Addr']).replace(/^\[?(.*?)\]?:\d+$/, '$1') || asText(status['Addr']),
    labels: asObject(spec['Labels']),
    role: spec['Role'] === 'manager' ? 'manager' : 'worker',
    isReady: status['State'] === 'ready',
    vote: manager['Leader'] === true ? 'leader' : 'Addr' in manager ? reachability : null,
  };
}
