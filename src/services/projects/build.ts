/** Connects the interface `Projects` to the parts of this service. */
import { stopContainers } from '../../docker/lifecycle.js';
import type { ProjectDeps } from './deps.js';
import { withRestoreTime } from './hosts/restores.js';
import { observeObjects, observeProject } from './observation.js';
import { observeProjectVolumes } from './observed-volumes.js';
import { cancelChanges, changeOf, isInterrupted } from './project-locks.js';
import { findNeighbours } from './rollback/neighbours.js';
import type { ProjectService } from './snapshots/project-service.js';
import { readSnapshot } from './snapshots/reading.js';
import type { Projects } from './projects.js';
import { announceNewHost } from './sending/announcement.js';
import { packComposeFiles } from './sending/compose-files.js';
import { pathsOnlyOf, projectPathsOf, setPaths } from './sending/path-mounts.js';
import { Packer } from './sending/packer.js';
import { removeStopped, unpackProject, withSecrets } from './sending/packing.js';
import { sendProject } from './sending/shipment.js';
import { startWithVolumes, withVolumes } from './sending/starting.js';
import { introduceVolumes } from './sending/volume-labels.js';

export function buildProjects(deps: ProjectDeps, requests: ProjectService): Projects {
  const { engine, forwarding, node, pathMounts, preflight, reports, store, tracker } = deps;
  return {
    known: () => reports.known(),
    owners: () => reports.owners(),
    protectedHere: () => tracker.protectedProjects(),

    async inspect(ctx, name, options) {
      const project = await tracker.inspect(ctx, name, options);
      if (project === null || !options?.withSecrets) return project;
      const containers = await withSecrets(ctx, deps, project.definition);
      return { ...project, definition: { ...project.definition, containers } };
    },
    observe(ctx, project, members) {
      if (members === undefined) return observeProject(ctx, deps, project);
      const required = members.flatMap((one) => [
        ...one.Mounts.map(({ Name }) => Name),
        ...engine.volumesOf(one),
      ]);
      return observeObjects(ctx, deps, { project, members }, { required });
    },
    observeVolumes: (ctx, project) => observeProjectVolumes(ctx, deps, project),
    listSnapshots: async (name) =>
      (await store.list(name)).manifests.filter(({ state }) => state === 'complete'),
    neighboursOf: (ctx, name) => findNeighbours(ctx, deps, name),
    findState: (name) => store.findState(name),
    changeState: (ctx, name, change) =>
      tracker.change(ctx, name, (now) => withRestoreTime(deps, now, change(now))),
    isInterrupted: (ctx, name, objects) => isInterrupted(ctx, deps, name, objects),

    packFiles: (ctx, name, containers) => packComposeFiles(ctx, deps, name, containers),
    readNeeds: async (ctx, name, objects, { archives }) =>
      preflight.readNeeds(ctx, await Packer.open(ctx, deps, tracker, name), objects, archives),
    checkHost: (ctx, needs) => preflight.check(ctx, needs),
    send: (ctx, shipment) => sendProject(ctx, deps, shipment),

    async create(ctx, definition) {
      await introduceVolumes(ctx, deps, node, definition);
      await setPaths(ctx, deps, projectPathsOf(definition));
      await unpackProject(ctx, engine, definition, definition.networks);
    },
    withVolumes: (ctx, volumes, work) => withVolumes(ctx, deps, volumes, work),
    start: (ctx, containers) => startWithVolumes(ctx, deps, containers),
    async stop(ctx, project, containers) {
      if (containers.some(({ wasRunning }) => wasRunning)) await stopContainers(ctx, engine, containers);
      for (const volume of await pathsOnlyOf(ctx, deps, project, containers))
        await pathMounts.unmount(ctx, volume);
    },
    async remove(ctx, project, containers) {
      for (const volume of await pathsOnlyOf(ctx, deps, project, containers))
        await pathMounts.remove(ctx, volume);
      await removeStopped(ctx, engine, { project, containers });
    },
    async adopt(ctx, name, from) {
      await tracker.adopt(ctx, name, from);
      await announceNewHost(ctx, deps, { event: 'failover', name, from, to: node });
    },

    snapshot: (ctx, request) => requests.snapshot(ctx, request),
    readSnapshot: (ctx, name, snapshot) => readSnapshot(ctx, deps, name, snapshot),

    changeOf: (ctx, name) => changeOf(ctx, deps, name),
    cancelChanges: (ctx, name, host) => cancelChanges(ctx, deps, name, host),
    withLock: (ctx, name, change) => requests.locks.run(ctx, name, change),

    extend(extension) {
      reports.extensions.push(extension);
      if (extension.isCopy) deps.definitions.isCopy = extension.isCopy;
      if (extension.onRecord) tracker.onRecord(extension.onRecord);
      if (extension.lockingKind) requests.locks.include(extension.lockingKind);
      if (extension.networkBlockers) preflight.include(extension.networkBlockers);
      if (extension.routes) forwarding.share(extension.routes);
    },
  };
}
