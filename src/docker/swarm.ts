/** The nodes of the Docker Swarm that this engine belongs to. */
import type Docker from 'dockerode';
import type { Ctx } from '../context.js';
import { AppError } from '../errors.js';
import { call, openEngine, request } from './engine-call.js';
import { engineReports } from './error-texts.js';

export interface SwarmNode {
  /**
   * The IP address from which the node connected to a manager. For a leader, this can be 0.0.0.0 or
   * 127.0.0.1.
   */
  readonly address: string;
  /** Its advertised `HOST:PORT` for managers; null for a worker. */
  readonly managerAddress: string | null;
  readonly isReady: boolean;
}

/** Asks an engine about its Swarm. */
export interface EngineSwarm {
  /**
   * All nodes. On a worker, which cannot list them, only the managers.
   * @throws AppError `unavailable` when the engine does not answer, is not part of a Swarm, or the Swarm has
   * no leader.
   */
  nodes(ctx: Ctx): Promise<readonly SwarmNode[]>;
}

/** Creates the reader for the Swarm of the engine at this socket. */
export function createEngineSwarm(socketPath: string): EngineSwarm {
  const docker = openEngine(socketPath);
  return {
    nodes: (ctx) => call(ctx, 'list the nodes of the Swarm', (signal) => nodesOf(docker, signal)),
  };
}

/** For an error of `request`. dockerode's own methods report every status 503 as "not part of a swarm". */
export function saysNoManager(reason: unknown): boolean {
  return engineReports(reason, 'no_manager');
}

interface ListedNode {
  readonly Status?: { readonly Addr?: string; readonly State?: string };
  readonly ManagerStatus?: { readonly Addr?: string } | null;
}

interface SwarmInfo {
  readonly LocalNodeState?: string;
  readonly ControlAvailable?: boolean;
  readonly RemoteManagers?: readonly { readonly Addr?: string }[] | null;
}

async function readSwarmInfo(docker: Docker, signal: AbortSignal): Promise<SwarmInfo> {
  const { Swarm } = (await request(docker, '/info', signal)) as { readonly Swarm?: SwarmInfo | null };
  return Swarm ?? {};
}

/**
 * True if the engine may be a manager of a Swarm; a locked or starting member may be one. Ask before a
 * request for Swarm's objects, because any other engine logs an error for each such request.
 */
export async function mayBeManager(docker: Docker, signal: AbortSignal): Promise<boolean> {
  const { LocalNodeState: state, ControlAvailable: isManager } = await readSwarmInfo(docker, signal);
  return state === 'active' ? isManager === true : state !== 'inactive';
}

async function nodesOf(docker: Docker, signal: AbortSignal): Promise<readonly SwarmNode[]> {
  try {
    if (await mayBeManager(docker, signal)) return await listNodes(docker, signal);
  } catch (reason) {
    if (!saysNoManager(reason)) throw reason;
  }
  return managersOf(await readSwarmInfo(docker, signal));
}

async function listNodes(docker: Docker, signal: AbortSignal): Promise<SwarmNode[]> {
  const nodes = (await request(docker, '/nodes', signal)) as readonly ListedNode[] | null;
  return (nodes ?? []).map(({ Status, ManagerStatus }) => ({
    address: Status?.Addr ?? '',
    managerAddress: ManagerStatus?.Addr ?? null,
    isReady: Status?.State === 'ready',
  }));
}

function managersOf({ LocalNodeState: state, RemoteManagers: managers }: SwarmInfo): SwarmNode[] {
  if (state === 'active' && managers != null && managers.length > 0)
    return managers.map(({ Addr }) => ({ address: '', managerAddress: Addr ?? null, isReady: true }));
  const isMember = state !== undefined && state !== 'inactive';
  const cause = isMember
    ? `this host's engine knows no Swarm manager (Swarm state: ${state}): see docker info`
    : "this host's engine is not part of a Swarm: run docker swarm join";
  throw new AppError('unavailable', cause);
}
