/** Runs this host's part of the cluster, and answers requests about it. */
import { X509Certificate } from 'node:crypto';
import type { ClusterRequests } from '../admin/routes/cluster.js';
import type { FormationMessage } from '../admin/messages.js';
import { fingerprintOf } from '../cluster/certificates/authority.js';
import { announce, ownGroup } from '../cluster/discovery/multicast.js';
import { createDiscovery, parseDiscovery } from '../cluster/discovery/spec.js';
import { Tunnels } from '../cluster/engines/tunnels.js';
import { joinPortOf } from '../cluster/members/membership.js';
import { checkNeighbours, knownPeers } from '../cluster/neighbours.js';
import type { OwnCluster } from '../cluster/own-cluster.js';
import { createClusterRequests, type MoveDeps } from '../cluster/requests/requests.js';
import { followRotation } from '../cluster/rotation/rotation.js';
import { HostTeardown } from '../cluster/teardown.js';
import type { Config } from '../config/config.js';
import type { Ctx } from '../context.js';
import type { HostPaths } from '../dataplane/host-paths.js';
import type { RoleContainers } from '../dataplane/roles/role-container.js';
import type { Engine } from '../docker/engine.js';
import { createEngineSwarm } from '../docker/swarm.js';
import { hostPort } from '../lib/addresses.js';
import type { NodeIdentity } from '../startup/node-identity.js';
import type { SharedState } from '../startup/shared-state.js';
import { keys } from '../state/keys.js';
import { records } from '../state/records.js';
import type { RecordCache } from '../state/record-cache.js';
import type { State } from '../state/state.js';
import { isUnavailable, type Liveness } from '../volumes/records/liveness.js';
import type { StartingService } from '../volumes/service/starting-service.js';
import { type SharedEngines, shareEngines } from './shared-engines.js';

export interface ClusteringParts extends Pick<SharedEngines, 'inventory' | 'records' | 'scheduling'> {
  readonly config: Config;
  readonly engine: Pick<Engine, 'info'>;
  readonly identity: NodeIdentity;
  readonly paths: HostPaths;
  readonly shared: SharedState;
  /** Shared state. Calls fail if it belongs to another cluster than the volumes that this host knows. */
  readonly state: State;
  readonly cache: RecordCache;
  readonly liveness: Liveness;
  readonly roles: RoleContainers;
  readonly service: Pick<StartingService, 'pause'>;
  readonly restart: (why: string) => void;
}

export type Clustering = ReturnType<typeof startClustering>;

/** Leaves the caller time to read the answer before the process ends. */
const RESTART_MS = 300;

/** `view` and `requests` are null if the plugin does not run its own etcd. */
export function startClustering(ctx: Ctx, parts: ClusteringParts) {
  const { config, engine, identity, liveness, paths, cache, shared } = parts;
  const own = shared.cluster;
  if (own === null)
    return {
      ...{ view: null, requests: null, isBeingTakenDown: () => false },
      close: () => Promise.resolve(),
    };
  const hostname = rememberHostname(engine);
  const tunnels = new Tunnels();
  const formation = own.startFormation(ctx, {
    node: identity.node,
    engineSocket: config.clusterApi ? paths.view(config.dockerSocket) : null,
    tunnels,
    unavailableMs: (node) => liveness.unavailableMs(node),
    hostname,
    knownUrls: () => knownPeers(cache).map(({ clientUrl }) => clientUrl),
  });
  const teardown = new HostTeardown({ ...parts, node: identity.node });
  const loops = [
    teardown.run(ctx),
    own.backups.run(ctx),
    followRotation(ctx, {
      ...parts,
      node: identity.node,
      recall: () => own.currentRotation(),
      take: (caller, rotation) => own.takeRotationStep(caller, rotation),
    }),
  ];
  const engines = config.clusterApi
    ? shareEngines(ctx, { ...parts, tunnels, certificates: () => own.certificates() })
    : null;
  announceHost(ctx, parts, own);
  return {
    view: async (caller: Ctx): Promise<FormationMessage> => {
      const [view, host] = await Promise.all([formation?.view(caller), viewHost(caller, own)]);
      return { ...(view ?? own.viewAlone()), ...host };
    },
    requests: requestsOf(ctx, parts, { own, formation, hostname }),
    /** Then this host must not repair anything. */
    isBeingTakenDown: () => teardown.hasBegun,
    async close(): Promise<void> {
      await Promise.all([...loops, engines, formation?.stop()]);
    },
  };
}

const HOSTNAME_MS = 60_000;

/** The engine starts several programs to describe itself. */
function rememberHostname(engine: ClusteringParts['engine']): (ctx: Ctx) => Promise<string> {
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
    joinAt: advertise === null ? null : hostPort(advertise, joinPortOf(own.port)),
    change,
    authorityDays: Math.floor((Date.parse(validTo) - Date.now()) / DAY_MS),
    failure: await own.memberFailure(ctx),
    backup: (await own.backups.list())[0] ?? null,
  };
}

function requestsOf(
  ctx: Ctx,
  parts: ClusteringParts,
  { own, formation, hostname }: Pick<MoveDeps, 'own' | 'formation' | 'hostname'>,
): ClusterRequests {
  const { config, identity, liveness, paths, cache, service, state } = parts;
  const requests = createClusterRequests(ctx, {
    ...{ own, formation, paths, hostname, state },
    node: identity.node,
    clusterId() {
      const entry = cache.get(keys.cluster);
      return entry && records.cluster.decode(entry.key, entry.value).id;
    },
    pause: (caller, why) => service.pause(caller, why),
    volumes: () => cache.list(keys.volumes).map(({ key }) => key.slice(keys.volumes.length)),
    discover: (caller, specification, { addresses, authority }) =>
      createDiscovery(parseDiscovery(specification), {
        addresses,
        fingerprint: authority,
        defaultPort: joinPortOf(own.port),
        view: (hostPath) => paths.view(hostPath),
        swarm: createEngineSwarm(paths.view(config.dockerSocket)),
      }).find(caller),
    restart: (why) => {
      setTimeout(parts.restart, RESTART_MS, why);
    },
  });
  return {
    ...requests,
    neighbours: () =>
      checkNeighbours({
        peers: formation === null ? [] : knownPeers(cache).filter(({ node }) => node !== identity.node),
        isAlive: (node) => !isUnavailable(liveness, node),
        certificates: own.certificates(),
      }),
  };
}

function announceHost(ctx: Ctx, { config }: ClusteringParts, own: OwnCluster): void {
  const { advertise } = own.membership();
  if (advertise === null || config.discovery === 'none') return;
  void announce(ctx, {
    ...ownGroup,
    self: { host: advertise, port: joinPortOf(own.port) },
    fingerprint: () => fingerprintOf(own.certificates().authority),
  });
}
