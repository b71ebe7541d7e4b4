import path from 'node:path';
import { freemem } from 'node:os';
import { settingOf } from '../../config/config.js';
import { identifyEngineRun } from '../../docker/engine-run.js';
import { plugin as projectsPlugin } from '../projects/plugin.js';
import type { ServicePlugin } from '../service.js';
import { failoverRoutes } from './admin-routes.js';
import { ReceivedBundles } from './bundles.js';
import { failoverMetrics } from './metrics.js';
import { createProjectExtension, isAskedByProtection } from './project-extension.js';
import type { StandbyDeps } from './standby/deps.js';
import { Preparation } from './standby/preparation.js';
import { FailoverRecords } from './records.js';
import { pauseSetting } from './settings.js';
import { BootHold } from './takeover/boot-hold.js';
import { acceptFormerVersion } from './takeover/former-version.js';
import type { TakeoverDeps } from './takeover/deps.js';
import { Takeovers } from './takeover/takeovers.js';
import { isCutOffFromTarget, serveTargetTest } from './takeover/target-test.js';
import { rejectIfFailedOver } from './takeover/evictions.js';
import { clusterExtension } from './cluster-extension.js';
import { status } from './status.js';

/** Has a file for each project of which this host is the standby, with its configuration. */
const STANDBY_DIRECTORY = 'standby';

export const plugin: ServicePlugin<Pick<Preparation, 'views'>> = {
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
    const { cache, cephPools, config, engine, node, paths } = core;
    const { reports, sending, tracker } = apiOf(projectsPlugin);
    // With CLUSTER_API=on, whoever can write a record is root here anyway.
    const trustedProjects = () => (sending.sharesEngine ? reports.known() : tracker.protectedProjects());
    const deps: StandbyDeps & TakeoverDeps = {
      node,
      duplicate: core.duplicate,
      state: core.ownState,
      cache,
      records: core.records,
      liveness: core.liveness,
      link: core.link,
      operations: core.operations,
      events: core.events,
      disks: core.disks,
      volumes: core.volumes,
      scheduling: core.scheduling,
      failoverAfterMs: config.failoverAfterMs,
      failoverPauseMs: settingOf(config, pauseSetting),
      heartbeatMs: config.heartbeatMs,
      engine,
      files: sending.files,
      definitions: sending.definitions,
      hosts: sending.hosts,
      preflight: sending.preflight,
      denyVolumeOnce: sending.denyVolumeOnce,
      sharesEngine: sending.sharesEngine,
      failovers: new FailoverRecords(core.ownState, cache),
      bundles: new ReceivedBundles(paths.view(path.join(paths.state, STANDBY_DIRECTORY))),
      isAskedByProtection: (name, volumes) => isAskedByProtection(trustedProjects(), { name, node, volumes }),
      tracker,
      bootHold: new BootHold(paths.view),
      engineRun: () => identifyEngineRun(paths.view, config.dockerSocket),
      isSettled: (name) => takeovers.isSettled(name),
      isCutOffFromPool: (caller, pool, other) => cephPools.isCutOff(caller, pool, other),
      isCutOffFromTarget: (caller, id, other) => isCutOffFromTarget(caller, core, id, other),
      etcdHosts: core.etcdHosts,
      notifications: core.notifications,
      freeMemoryBytes: freemem,
    };
    serveTargetTest(ctx, core);
    const takeovers: Takeovers = new Takeovers(ctx, deps);
    const preparation = new Preparation(ctx, deps);
    takeovers.onSettled((name) => {
      preparation.check(name);
    });
    tracker.onRecord((name) => {
      preparation.checkIfConcerned(name);
    });
    reports.extensions.push(
      createProjectExtension(({ name, node: own }) =>
        preparation
          .views()
          .find(
            (one) => one.kind === 'project' && one.name === name && one.host === core.records.nodeName(own),
          ),
      ),
    );
    return {
      api: preparation,
      routes: failoverRoutes(
        () => ({ host: core.records.nodeName(node), failovers: preparation.views() }),
        (name) => acceptFormerVersion(ctx, deps, name),
      ),
      problems: () => takeovers.problems(),
      onDockerEvent(item) {
        preparation.onEvent(item);
      },
      close: () => takeovers.close(),
    };
  },
};
