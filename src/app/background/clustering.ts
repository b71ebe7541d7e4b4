/** Runs this host's part of the cluster, and answers requests about it. */
import { X509Certificate } from 'node:crypto';
import type { FormationMessage } from '../../admin/messages.js';
import { fingerprintOf } from '../../cluster/certificates/authority.js';
import { announce, ownGroup } from '../../cluster/discovery/multicast.js';
import { createDiscovery, parseDiscovery } from '../../cluster/discovery/spec.js';
import { serveEngine } from '../../cluster/engines/own-engine.js';
import { acceptJoins } from '../../cluster/join/accept.js';
import { ETCD_CONTAINER } from '../../cluster/members/etcd-container.js';
import { linkPortOf } from '../../cluster/members/membership.js';
import { knownPeers } from '../../cluster/members/peers.js';
import { checkNeighbours, type NeighbourReport } from '../../cluster/neighbours.js';
import type { OwnCluster } from '../../cluster/own-cluster.js';
import { createClusterRequests, type ClusterRequests } from '../../cluster/requests/requests.js';
import type { RequestDeps } from '../../cluster/requests/deps.js';
import { followRotation } from '../../cluster/rotation/rotation.js';
import { HostTeardown } from '../../cluster/teardown.js';
import type { Ctx } from '../../context.js';
import type { Engine } from '../../docker/engine.js';
import { createEngineSwarm } from '../../docker/swarm.js';
import { hostPort } from '../../lib/addresses.js';
import { keys } from '../../cluster/state/keys.js';
import { records } from '../../cluster/state/records.js';
import { isUnavailable } from '../../volumes/records/liveness.js';
import { shareEngines } from './shared-engines.js';
import type { BackgroundParts } from './parts.js';

/** This host's running part of the cluster. */
export interface Clustering extends OwnEtcdTasks {
  /** Checks the ports and clocks of the other hosts. */
  readonly neighbours: () => Promise<NeighbourReport[]>;
}

/** The tasks that exist only if the plugin runs its own etcd. Otherwise `view` and `requests` are null. */
interface OwnEtcdTasks {
  readonly view: ((ctx: Ctx) => Promise<FormationMessage>) | null;
  readonly requests: ClusterRequests | null;
  /** True once `cluster down` has begun. Then this host must not repair anything. */
  readonly isBeingTakenDown: () => boolean;
  /** Resolves when all tasks have ended, after the signal has aborted. */
  readonly close: () => Promise<void>;
}

const NO_TASKS: OwnEtcdTasks = {
  view: null,
  requests: null,
  isBeingTakenDown: () => false,
  close: () => Promise.resolve(),
};

/** Leaves the caller time to read the answer before the process ends. */
const RESTART_MS = 300;

/**
 * Starts this host's part of the cluster, and lets its link listen. Everything runs until the signal aborts.
 */
export function startClustering(ctx: Ctx, parts: BackgroundParts): Clustering {
  const { cache, link, liveness } = parts.cluster;
  const { shared } = parts.host;
  const tasks = shared.cluster === null ? NO_TASKS : startOwnEtcdTasks(ctx, parts, shared.cluster);
  void link.listen();
  const isAlive = (node: string) => !isUnavailable(liveness, node);
  return { ...tasks, neighbours: () => checkNeighbours(ctx, { link, peers: knownPeers(cache), isAlive }) };
}

/** Serves the routes of a host that others can join. */
function serveRoutes(ctx: Ctx, parts: BackgroundParts, own: OwnCluster): void {
  const { config, paths } = parts.host;
  const { link } = parts.cluster;
  acceptJoins(ctx, link, {
    state: own.state,
    tokens: own.tokens,
    extensions: parts.cluster.extensions,
    certificates: () => own.certificates(),
    membership: () => own.membership(),
  });
  serveEngine(ctx, link, { engineSocket: config.clusterApi ? paths.view(config.dockerSocket) : null });
}

function startOwnEtcdTasks(ctx: Ctx, parts: BackgroundParts, own: OwnCluster): OwnEtcdTasks {
  const { cache, liveness, state } = parts.cluster;
  const { config, engine, identity, paths, roles } = parts.host;
  const { restart } = parts.plugin;
  const hostname = rememberHostname(engine);
  const formation = own.startFormation(ctx, {
    node: identity.node,
    sharesEngine: config.clusterApi,
    unavailableMs: (node) => liveness.unavailableMs(node),
    hostname,
    knownUrls: () => knownPeers(cache).map(({ clientUrl }) => clientUrl),
    onReplaced: () => {
      reportReturn(ctx, parts);
    },
  });
  if (formation !== null) serveRoutes({ ...ctx, signal: formation.stopped }, parts, own);
  const teardown = new HostTeardown({
    node: identity.node,
    state,
    paths,
    pools: parts.core.pools,
    extensions: parts.cluster.extensions,
    roles,
    restart,
  });
  const loops = [
    teardown.run(ctx),
    own.stateBackups.run(ctx),
    own.recordCopy.run(ctx),
    followRotation(ctx, {
      state,
      node: identity.node,
      recall: () => own.currentRotation(),
      take: (caller, rotation) => own.takeRotationStep(caller, rotation),
    }),
  ];
  const engines = config.clusterApi ? shareEngines(ctx, parts) : null;
  announceHost(ctx, parts, own);
  return {
    view: async (caller: Ctx): Promise<FormationMessage> => {
      const [view, host] = await Promise.all([formation?.view(caller), viewHost(caller, own)]);
      return { ...(view ?? own.viewAlone()), ...host };
    },
    requests: requestsOf(ctx, parts, { own, formation, hostname }),
    isBeingTakenDown: () => teardown.hasBegun,
    async close(): Promise<void> {
      await Promise.all([...loops, engines, formation?.stop()]);
    },
  };
}

/** Tells the users of a host that was lost why its records have changed. */
function reportReturn(ctx: Ctx, { core, host }: BackgroundParts): void {
  const what =
    'has followed a recovery that replaced its etcd. It uses the records of the recovered cluster now, and keeps its volumes. ' +
    'Check whether its projects also run on another host';
  host.repairs.note(ETCD_CONTAINER, '', `this host ${what}`);
  const text = `Host ${core.records.nodeName(core.node)} ${what}.`;
  core.notifications.send(ctx, { outcome: 'warning', text }).catch((err: unknown) => {
    ctx.log.warn({ err }, 'cannot send a notification about the return of this host');
  });
}

const HOSTNAME_MS = 60_000;

/** Caches the host name, because the engine runs several programs for each `docker info`. */
function rememberHostname(engine: Engine): (ctx: Ctx) => Promise<string> {
  let known = { hostname: '', atMs: -Infinity };
  return async (ctx) => {
    if (performance.now() - known.atMs > HOSTNAME_MS)
      known = { hostname: (await engine.info(ctx)).hostname, atMs: performance.now() };
    return known.hostname;
  };
}

const DAY_MS = 24 * 60 * 60 * 1000;

async function viewHost(ctx: Ctx, own: OwnCluster) {
  const { advertise, change = null } = own.membership();
  const { validTo } = new X509Certificate(own.certificates().authority);
  return {
    advertise,
    joinAt: advertise === null ? null : hostPort(advertise, linkPortOf(own.port)),
    change,
    authorityDays: Math.floor((Date.parse(validTo) - Date.now()) / DAY_MS),
    failure: await own.memberFailure(ctx),
    stateBackup: (await own.stateBackups.list())[0] ?? null,
  };
}

function requestsOf(
  ctx: Ctx,
  parts: BackgroundParts,
  { own, formation, hostname }: Pick<RequestDeps, 'own' | 'formation' | 'hostname'>,
): ClusterRequests {
  const { config, identity, paths } = parts.host;
  const { cache, state } = parts.cluster;
  const { service } = parts.plugin;
  return createClusterRequests(ctx, {
    own,
    formation,
    paths,
    hostname,
    state,
    extensions: parts.cluster.extensions,
    node: identity.node,
    clusterId() {
      const entry = cache.get(keys.cluster);
      return entry && records.cluster.decode(entry.key, entry.value).id;
    },
    pause: (caller, why) => service.gate.pause(caller, why),
    cache,
    discover: (caller, specification, { addresses, authority }) =>
      createDiscovery(parseDiscovery(specification), {
        addresses,
        fingerprint: authority,
        defaultPort: linkPortOf(own.port),
        view: (hostPath) => paths.view(hostPath),
        swarm: createEngineSwarm(paths.view(config.dockerSocket)),
      }).find(caller),
    restart: (why) => {
      setTimeout(parts.plugin.restart, RESTART_MS, why);
    },
  });
}

function announceHost(ctx: Ctx, { host: { config } }: BackgroundParts, own: OwnCluster): void {
  const { advertise } = own.membership();
  if (advertise === null || config.discovery === 'none') return;
  void announce(ctx, {
    ...ownGroup,
    self: { host: advertise, port: linkPortOf(own.port) },
    fingerprint: () => fingerprintOf(own.certificates().authority),
  });
}
