import path from 'node:path';
import { freemem } from 'node:os';
import { projectsPlugin, type ProjectRecord } from '../projects/front.js';
import type { ServicePlugin } from '../service.js';
import { failoverRoutes } from './admin-routes.js';
import { ReceivedBundles } from './bundles.js';
import { failoverMetrics } from './metrics.js';
import { createProjectExtension, isAskedByProtection } from './project-extension.js';
import type { FailoverDeps } from './deps.js';
import { Preparation } from './standby/preparation.js';
import { FailoverRecords } from './records.js';
import { planFailover, requestFailover } from './takeover/request.js';
import { moveHooks } from './takeover/moves.js';
import { Clients } from './clients/clients.js';
import { describeClients } from './clients/plan.js';
import { HostSockets } from './clients/sockets.js';
import { Takeovers } from './takeover/takeovers.js';
import { isCutOffFromTarget, serveTargetTest } from './takeover/target-test.js';
import { rejectIfFailedOver } from './takeover/evictions.js';
import { clusterExtension } from './cluster-extension.js';
import { status } from './status.js';
import { listFailovers } from './view.js';

/** Has a file for each project of which this host is the standby, with its configuration. */
const STANDBY_DIRECTORY = 'standby';

export const plugin: ServicePlugin<Preparation> = {
  status,
  files: [STANDBY_DIRECTORY],
  volumes: {
    checkMount({ node, records }, volume) {
      rejectIfFailedOver({ node, cache: records.cache }, volume);
    },
  },
  cluster: clusterExtension,
  metrics: [failoverMetrics],
  start(ctx, core, apiOf) {
    const { cache, config, node, paths } = core;
    const projects = apiOf(projectsPlugin);
    // With CLUSTER_API=on, whoever can write a record is root here anyway.
    const trustedProjects = () => (config.clusterApi ? projects.known() : projects.protectedHere());
    const deps: FailoverDeps = {
      ...core,
      projects,
      failovers: new FailoverRecords(core.ownState, cache),
      bundles: new ReceivedBundles(paths.view(path.join(paths.state, STANDBY_DIRECTORY))),
      isAskedByProtection: (name, volumes) => isAskedByProtection(trustedProjects(), { name, node, volumes }),
      isSettled: (name) => takeovers.isSettled(name),
      isCutOffFromTarget: (caller, id, other) => isCutOffFromTarget(caller, core, id, other),
      freeMemoryBytes: freemem,
    };
    serveTargetTest(ctx, core);
    const takeovers: Takeovers = new Takeovers(ctx, deps);
    const preparation = new Preparation(ctx, deps);
    const clients = new Clients(ctx, deps, new HostSockets(core));
    takeovers.onSettled((name) => {
      preparation.check(name);
    });
    const viewOf = ({ name, node: own }: ProjectRecord) => {
      const record = deps.failovers.get(name);
      const views = listFailovers(deps, record ? [record] : []);
      return views.find(({ host, kind }) => kind === 'project' && host === core.records.nodeName(own));
    };
    projects.extend({
      ...createProjectExtension(viewOf),
      ...moveHooks(deps),
      warningsOnProtection: (caller, name, options) => describeClients(caller, deps, name, options),
      onRecord(name) {
        preparation.checkIfConcerned(name);
      },
    });
    return {
      api: preparation,
      routes: failoverRoutes({
        list: () => ({ host: core.records.nodeName(node), failovers: preparation.views() }),
        plan: (name) => planFailover(deps, name),
        request: (name) => requestFailover(ctx, deps, name),
      }),
      problems: () => clients.problems(),
      onDockerEvent(item) {
        preparation.onEvent(item);
        clients.onEvent(item);
      },
      async close() {
        await Promise.all([takeovers.close(), preparation.close()]);
      },
    };
  },
};
