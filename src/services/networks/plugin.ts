import path from 'node:path';
import { startFailureOf } from '../../docker/container-state.js';
import { AppError } from '../../errors.js';
import { WorkQueue } from '../../lib/work-queue.js';
import { removePin, startPin } from '../../operations/suspension/pins.js';
import { projectsPlugin } from '../projects/front.js';
import type { ServicePlugin } from '../service.js';
import { networkRoutes } from './admin-routes.js';
import { pinNameOf } from './connections.js';
import type { NetworkDeps } from './deps.js';
import { findFaults } from './faults.js';
import { PacketTest } from './packet-test.js';
import { createPing } from './ping.js';
import { HOST_FILE, HostFile } from './host-file.js';
import { findInterface } from './interfaces.js';
import { endCallsToLostHosts } from './lost-leader.js';
import { NetworkHost } from './network-host.js';
import { NetworkRecords, NETWORKS_KEY, networksRecord } from './record.js';
import { NetworkRequests } from './requests.js';
import { applyRoute, pinAddressRoute, reportRoute, swarmRoute, testRoute } from './routes.js';
import { status } from './status.js';

const POLL_MS = 1000;
const TEST_MS = 30_000;
/**
 * A round that fails takes 20 s. Engines that have missed the news of a pin learn of it only when they
 * compare their tables, every 30 s.
 */
const ROUNDS_OF_NEW_NETWORK = 3;
/** Compose connects many containers in a row. */
const EVENTS_MS = 500;

export const plugin: ServicePlugin<null> = {
  status,
  files: [HOST_FILE],
  // After a purge, the host needs its file to leave the Swarm.
  cluster: { cachedRecords: { [NETWORKS_KEY]: networksRecord.format }, keptNames: [HOST_FILE] },
  start(ctx, core, apiOf) {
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
        const start = async () => {
          await removePin(caller, ofPins, pinNameOf(network));
          await startPin(caller, ofPins, pinNameOf(network), { network });
        };
        // The engine waits only 20 s for the Swarm, which on a slow host may still be starting.
        await start().catch((reason: unknown) => {
          if (startFailureOf(AppError.from(reason).message) !== 'network') throw reason;
          return start();
        });
      },
      ping: createPing(paths),
      pollMs: POLL_MS,
    };
    endCallsToLostHosts(ctx, deps);
    const test = new PacketTest(deps);
    const host = new NetworkHost(deps, test);
    const wanted = () => (config.clusterApi ? (deps.networks.known()?.networks ?? []) : []);
    const tests = new WorkQueue(ctx, {
      what: 'send packets through the networks',
      run: () => (wanted().length > 0 ? test.run(ctx).then(() => TEST_MS) : Promise.resolve(null)),
    });
    const repairs = new WorkQueue(ctx, {
      what: 'follow a change of the containers in a network',
      run: () => host.maintain(ctx).then(() => null),
      debounceMs: EVENTS_MS,
    });
    apiOf(projectsPlugin).extend({
      networkBlockers: (names) =>
        names
          .filter((name) => test.isIsolatedIn(name))
          .flatMap((name) => host.faultsIn(name).map((fault) => `is cut off: ${fault}`)),
    });
    link.serveRequest(ctx, pinAddressRoute, (caller, { input }) => test.pinAddress(caller, input));
    link.serveRequest(ctx, testRoute, async () => {
      for (let round = 0; round < ROUNDS_OF_NEW_NETWORK; round += 1) {
        tests.add('');
        await tests.untilIdle('');
        if (wanted().every(({ name }) => test.lossesIn(name).length === 0)) break;
      }
      return null;
    });
    link.serveRequest(ctx, reportRoute, (caller, { input }) => host.report(caller, input));
    link.serveRequest(ctx, swarmRoute, (caller, { input }) => host.swarmFacts(caller, input));
    // A caller that is gone must not leave containers without their network.
    link.serveRequest(ctx, applyRoute, (_caller, { input }) => host.apply(ctx, input));
    return {
      api: null,
      routes: networkRoutes(ctx, new NetworkRequests(deps), () => findFaults(ctx, deps, test)),
      tasks: [
        {
          name: 'networks',
          pace: 'repairs',
          run(caller) {
            if (wanted().length > 0 && !tests.has('')) tests.add('');
            const { hasFailed } = host;
            // One failure is no problem: the Swarm elects a leader whenever a manager leaves or returns.
            return host.maintain(caller).catch((reason: unknown) => {
              if (hasFailed) throw reason;
              repairs.add('');
            });
          },
        },
      ],
      onDockerEvent(item) {
        if (item.kind !== 'event' || item.event.type !== 'network') return;
        if (wanted().some(({ name }) => name === item.event.attributes['name'])) repairs.add('');
      },
    };
  },
};
