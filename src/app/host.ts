/** The first part of the start: opens the local resources of this host, and connects to shared state. */
import { applyTransition } from '../cluster/transition.js';
import type { Config } from '../config/config.js';
import type { Ctx } from '../context.js';
import { makeDirectories } from '../dataplane/directories.js';
import type { HostPaths } from '../dataplane/host-paths.js';
import { ContainerJobs } from '../dataplane/jobs/container-jobs.js';
import type { HostView } from '../dataplane/mounts/host-view.js';
import type { PoolMounts } from '../dataplane/pools/file/disks/pool-mounts.js';
import { createRoleContainers, type RoleContainers } from '../dataplane/roles/role-container.js';
import { locateCephImage } from '../docker/ceph-image.js';
import { createEngine, type Engine } from '../docker/engine.js';
import { readPackedImage } from '../docker/own-image.js';
import { AppError } from '../errors.js';
import { mountDataDirectory } from './startup/data-directory.js';
import type { HostChecks } from './startup/host-checks.js';
import { rejectLostState } from './startup/lost-state.js';
import {
  type LoadedIdentity,
  loadNodeIdentity,
  type PluginBuild,
  readPluginBuild,
  readPluginId,
  saveCluster,
} from './startup/node-identity.js';
import { rejectSecondPlugin } from './startup/other-plugins.js';
import { connectState, type SharedState } from './startup/shared-state.js';
import type { StartingService } from '../volumes/requests/starting-service.js';
import { createRepairLog, type RepairLog } from '../volumes/upkeep/repair-log.js';
import { stopWritesBelowState } from './hidden-state.js';
import type { ServicePlugin } from '../services/service.js';
import { removeAllPins } from '../operations/suspension/pins.js';

/** What stays the same for all attempts to start. */
export interface PluginProcess {
  readonly config: Config;
  readonly paths: HostPaths;
  readonly hostView: HostView;
  readonly poolMounts: PoolMounts;
  readonly hostChecks: HostChecks;
  /** Contains image.json, image.tar.gz and package.json. */
  readonly appDirectory: string;
  /** Answers Docker's calls, also while the plugin starts. */
  readonly service: StartingService;
  readonly services: readonly ServicePlugin[];
  /** Shuts this process down; the engine then starts a new one. */
  readonly restart: (why: string) => void;
}

/** This host: its settings, its directories, its engine and its identity. */
export interface Host extends Pick<PluginProcess, 'appDirectory'> {
  readonly config: Config;
  readonly paths: HostPaths;
  readonly engine: Engine;
  readonly roles: RoleContainers;
  readonly jobs: ContainerJobs;
  readonly repairs: RepairLog;
  readonly identity: LoadedIdentity;
  /** Name of the image of the plugin's own containers. */
  readonly image: string;
  readonly build: PluginBuild;
  readonly shared: SharedState;
}

/** Opens this host, and carries out a pending transition. The caller closes `shared.state`. */
export async function openHost(ctx: Ctx, plugin: PluginProcess): Promise<Host> {
  const { appDirectory, config, hostView, paths, service } = plugin;
  const packed = await readPackedImage(appDirectory);
  const image = packed.reference;
  const cephImage = await locateCephImage(appDirectory, paths.view, readPluginId);
  const engine = createEngine(paths.view(config.dockerSocket), packed, cephImage, paths.view);
  await rejectSecondPlugin(paths.view).catch(explain(service, 'another plugin to stop'));
  await mountDataDirectory(paths.view, config.dataDirectory).catch(explain(service, 'its data directory'));
  await hostView.start().catch(async (reason: unknown) => {
    await stopWritesBelowState(ctx, { paths, hostMounts: hostView, engine });
    explain(service, 'its state directory')(reason);
  });
  await plugin.poolMounts.start().catch(explain(service, 'its pools'));
  await makeDirectories(ctx, paths).catch(explain(service, 'its directories, which it cannot create'));
  service.waitsFor(`the Docker engine at ${config.dockerSocket} to answer`);
  await rejectLostState(ctx, paths, engine).catch(explain(service, 'its state directory'));
  const repairs = createRepairLog(ctx.log);
  const roles = createRoleContainers(engine, paths, ({ name, labels }, what) => {
    repairs.note(name, labels['openebs.volume'] ?? '', what);
  });
  const transition = applyTransition(ctx, {
    paths,
    roles,
    services: plugin.services,
    removePins: (caller) => removeAllPins(caller, { engine, paths }),
    keepCluster: (cluster) => saveCluster(paths, cluster),
    disable: async (caller) => engine.disablePlugin(caller, await readPluginId()),
  });
  await transition.catch(explain(service, 'the change to another cluster'));
  const identity = await loadNodeIdentity(paths, config.nodeId, async () => (await engine.info(ctx)).id);
  const build = await readPluginBuild(appDirectory);
  service.waitsFor('its certificates and settings');
  const shared = await connectState(ctx, config, { paths, roles, image, cluster: identity.cluster });
  const jobs = new ContainerJobs({ engine, paths, cluster: identity.cluster });
  return { appDirectory, config, paths, engine, roles, jobs, repairs, identity, image, build, shared };
}

/**
 * Returns an error handler that makes `service` report what the start is waiting for, and then rethrows the
 * error.
 */
export function explain(service: StartingService, what: string): (reason: unknown) => never {
  return (reason) => {
    service.waitsFor(`${what}: ${AppError.from(reason).message}`);
    throw reason;
  };
}
