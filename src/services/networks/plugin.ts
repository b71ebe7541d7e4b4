import path from 'node:path';
import { removePin, startPin } from '../../operations/suspension/pins.js';
import type { ServicePlugin } from '../service.js';
import { networkRoutes } from './admin-routes.js';
import { pinNameOf } from './connections.js';
import type { NetworkDeps } from './deps.js';
import { HOST_FILE, HostFile } from './host-file.js';
import { findInterface } from './interfaces.js';
import { NetworkHost } from './network-host.js';
import { NetworkRecords, NETWORKS_KEY } from './record.js';
import { NetworkRequests } from './requests.js';
import { applyRoute, reportRoute, swarmRoute } from './routes.js';
import { status } from './status.js';

const POLL_MS = 1000;

export const plugin: ServicePlugin<null> = {
  status,
  files: [HOST_FILE],
  cluster: { cachedPrefixes: [NETWORKS_KEY] },
  start(ctx, core) {
    const { clusterId, config, engine, link, paths } = core;
    const ofPins = { cluster: clusterId, engine, paths };
    const deps: NetworkDeps = {
      ...core,
      networks: new NetworkRecords(core),
      file: new HostFile(paths.view(path.join(paths.state, HOST_FILE))),
      sharesEngine: config.clusterApi,
      ownInterface: () => findInterface(config.targetAddress),
      removePin: (caller, network) => removePin(caller, ofPins, pinNameOf(network)),
      async startPin(caller, network) {
        await removePin(caller, ofPins, pinNameOf(network));
        await startPin(caller, ofPins, pinNameOf(network), { network });
      },
      pollMs: POLL_MS,
    };
    const host = new NetworkHost(deps);
    link.serveRequest(ctx, reportRoute, (caller, { input }) => host.report(caller, input));
    link.serveRequest(ctx, swarmRoute, (caller, { input }) => host.swarmFacts(caller, input));
    // A caller that is gone must not leave containers without their network.
    link.serveRequest(ctx, applyRoute, (_caller, { input }) => host.apply(ctx, input));
    return {
      api: null,
      routes: networkRoutes(ctx, new NetworkRequests(deps)),
      tasks: [{ name: 'networks', pace: 'repairs', run: (caller) => host.maintain(caller) }],
    };
  },
};
