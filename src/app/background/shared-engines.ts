/**
 * Sockets for the Docker engines of the cluster: one for each host, and one for all together. Only if
 * CLUSTER_API is on.
 */
import { reserveName } from '../../cluster/docker-api/container-names.js';
import { createContextFollower } from '../../cluster/docker-api/context-follower.js';
import { HostFiles } from '../../docker/host-files.js';
import { serveClusterApi } from '../../cluster/docker-api/server.js';
import { Engines } from '../../cluster/engines/engines.js';
import { serveHostSockets } from '../../cluster/engines/host-sockets.js';
import type { Ctx } from '../../context.js';
import { FOLLOWED_FOLDERS } from '../../cluster/docker-api/docker-contexts.js';
import { isEmptyOnHost } from '../../lib/host-root.js';
import { retryUntilDone } from '../../lib/retry.js';
import { storingNode } from '../../volumes/records/volume.js';
import type { BackgroundParts } from './parts.js';

/** Serves the sockets for the engines. Runs until the signal aborts. Never rejects. */
export async function shareEngines(ctx: Ctx, parts: BackgroundParts): Promise<void> {
  const serve = async () => {
    const { hostname } = await retryUntilDone(ctx, 'read the name of this host', () =>
      parts.host.engine.info(ctx),
    );
    await serveEngines(ctx, parts, hostname);
  };
  await serve().catch(() => undefined);
}

async function serveEngines(ctx: Ctx, parts: BackgroundParts, hostname: string): Promise<void> {
  const { cache, inventory, link, liveness, records, state } = parts.cluster;
  const { config, identity, paths } = parts.host;
  const { scheduling } = parts.volumes;
  const { node } = identity;
  const engineSocket = paths.view(config.dockerSocket);
  const unavailableMs = (other: string) => liveness.unavailableMs(other);
  const engines = new Engines({ cache, link, node, hostname, engineSocket, unavailableMs });
  const onHosts = createContextFollower(ctx, {
    files: new HostFiles(parts.host.engine, 'openebs-contexts'),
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
      lastUserOf: (name) => records.readableVolume(name)?.lastUse?.node,
      reserveName: (caller, name, action) => reserveName(caller, { node, state }, name, action),
    }),
  ]);
}
