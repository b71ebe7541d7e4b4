/**
 * Sockets for the Docker engines of the cluster: one for each host, and one for all together. Only if
 * CLUSTER_API is on.
 */
import { reserveName } from '../../cluster/docker-api/container-names.js';
import { createContextFollower } from '../../cluster/docker-api/context-follower.js';
import { HostFiles } from '../../docker/host-files.js';
import { serveClusterApi } from '../../cluster/docker-api/server.js';
import { Engines, type EnginesDeps } from '../../cluster/engines/engines.js';
import { serveHostSockets } from '../../cluster/engines/host-sockets.js';
import type { Config } from '../../config/config.js';
import type { Ctx } from '../../context.js';
import type { HostPaths } from '../../dataplane/host-paths.js';
import type { Engine } from '../../docker/engine.js';
import type { Inventory } from '../../cluster/inventory/inventory.js';
import { FOLLOWED_FOLDERS } from '../../cluster/docker-api/docker-contexts.js';
import { isEmptyOnHost } from '../../lib/host-root.js';
import { retryUntilDone } from '../../lib/retry.js';
import type { NodeIdentity } from '../startup/node-identity.js';
import type { RecordCache } from '../../cluster/state/record-cache.js';
import type { State } from '../../cluster/state/state.js';
import type { Scheduling } from '../../volumes/scheduling.js';
import type { Liveness } from '../../volumes/records/liveness.js';
import type { VolumeRecords } from '../../volumes/records/volume-records.js';
import { storingNode } from '../../volumes/records/volume.js';

export interface SharedEngines extends Pick<EnginesDeps, 'link'> {
  readonly config: Config;
  readonly engine: Engine;
  readonly identity: NodeIdentity;
  readonly inventory: Inventory;
  readonly liveness: Liveness;
  readonly paths: HostPaths;
  readonly records: VolumeRecords;
  readonly cache: RecordCache;
  readonly scheduling: Scheduling;
  readonly state: State;
}

/** Serves the sockets for the engines. Runs until the signal aborts. Never rejects. */
export async function shareEngines(ctx: Ctx, parts: SharedEngines): Promise<void> {
  const serve = async () => {
    const { hostname } = await retryUntilDone(ctx, 'read the name of this host', () =>
      parts.engine.info(ctx),
    );
    await serveEngines(ctx, parts, hostname);
  };
  await serve().catch(() => undefined);
}

async function serveEngines(ctx: Ctx, parts: SharedEngines, hostname: string): Promise<void> {
  const { cache, config, identity, inventory, link, liveness, paths, records, scheduling, state } = parts;
  const { node } = identity;
  const engineSocket = paths.view(config.dockerSocket);
  const unavailableMs = (other: string) => liveness.unavailableMs(other);
  const engines = new Engines({ cache, link, node, hostname, engineSocket, unavailableMs });
  const onHosts = createContextFollower(ctx, {
    files: new HostFiles(parts.engine, 'openebs-contexts'),
    list: paths.view(FOLLOWED_FOLDERS),
    sockets: paths.run,
  });
  await Promise.all([
    serveHostSockets(ctx, { engines, directory: paths.view(paths.hostSockets), onHosts }),
    serveClusterApi(ctx, {
      inventory,
      scheduling,
      state,
      engines: {
        hosts() {
          const [own, ...others] = engines.hosts();
          return [own, ...others.filter(({ peer }) => peer?.sharesEngine === true)];
        },
        open: (caller, host) => engines.open(caller, host),
      },
      nodes: () => engines.hosts().map((host) => host.node),
      socketPath: paths.view(paths.clusterSocket),
      unavailableMs,
      isEmpty: (directory) => isEmptyOnHost(paths.view, directory),
      storedOn: (name) => {
        const volume = records.volume(name);
        return volume && storingNode(volume);
      },
      reserveName: (caller, name, action) => reserveName(caller, { node, state }, name, action),
    }),
  ]);
}
