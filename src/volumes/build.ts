/** Builds the services that manage this host's volumes. */
import { readFile } from 'node:fs/promises';
import path from 'node:path';
import type { Config } from '../config/config.js';
import type { Ctx } from '../context.js';
import {
  type Access,
  createCombinedAccess,
  isDeviceInUse,
  readActivities,
} from '../dataplane/access/access.js';
import { createDirectAccess, type DirectAccessOptions } from '../dataplane/access/direct-access.js';
import { createIscsiAccess, type IscsiAccessOptions } from '../dataplane/access/iscsi-access.js';
import { createFileSystems } from '../dataplane/file-systems/file-systems.js';
import { createGrower } from '../dataplane/file-systems/grower.js';
import { followUserRemap } from '../dataplane/file-systems/user-remap.js';
import { followHostMounts } from '../dataplane/mounts/host-mounts.js';
import { createMounter } from '../dataplane/mounts/mounter.js';
import type { RoleContainers } from '../dataplane/roles/role-container.js';
import { createSensors } from '../dataplane/sensors.js';
import { createFileProtection } from '../dataplane/store/file/file-protection.js';
import { createFileStore } from '../dataplane/store/file/file-store.js';
import { readPools } from '../dataplane/store/file/pools.js';
import { createTargets } from '../dataplane/targets/targets.js';
import type { Engine } from '../docker/engine.js';
import { identifyEngineRun } from '../docker/engine-run.js';
import { createScheduler } from '../scheduler/external.js';
import type { RecordCache } from '../state/record-cache.js';
import { Converger } from './converge/converge.js';
import { loadMountCounts } from './using/mount-counts.js';
import { VolumeWork } from './converge/volume-work.js';
import type { VolumeDeps } from './deps.js';
import { createScheduling } from './placement.js';
import type { Liveness } from './records/liveness.js';
import { LocalVolumeService } from './service/local-service.js';
import type { ServiceDeps } from './service-deps.js';
import { Autogrow } from './space/autogrow.js';
import { Balloons } from './space/balloons.js';
import { TrashService } from './trash/trash-service.js';
import { Trash } from './trash/trash.js';
import { HiddenVolumes } from './upkeep/hidden-volumes.js';
import type { RepairLog } from './upkeep/repair-log.js';
import { SpaceReports } from './space/space-reports.js';
import { findOrphanedItems } from './upkeep/orphaned-items.js';
import { Upkeep } from './upkeep/upkeep.js';
import { VolumeUse } from './space/volume-use.js';
import { WaitingContainers } from './waiting/waiting-containers.js';

type Given = 'node' | 'paths' | 'records' | 'inventory' | 'isBeingTakenDown' | 'isCutOff' | 'duplicate';

export interface VolumesParts extends Pick<VolumeDeps, Given> {
  readonly config: Config;
  readonly roles: RoleContainers;
  readonly cluster: string;
  readonly engine: Engine;
  readonly repairs: RepairLog;
  /** Name of the image of the plugin's own containers. */
  readonly image: string;
  readonly cache: RecordCache;
  readonly liveness: Liveness;
}

/** `ctx` lives as long as the process. */
export async function buildVolumes(ctx: Ctx, parts: VolumesParts) {
  const { config, cache, paths } = parts;
  const bootId = (await readFile('/proc/sys/kernel/random/boot_id', 'utf8')).trim();
  const mounter = createMounter(ctx, paths);
  const dataPlane = {
    ...{ ...parts, bootId, mounter, recordsAreCurrent: () => cache.current },
    paths: { ...paths, letKeeperWrite: mounter.letKeeperWrite },
    // Rounded up, because the engine accepts only whole seconds as a container's stop timeout.
    drainSeconds: Math.ceil(config.drainTimeoutMs / 1000),
  };
  const fileSystems = createFileSystems(mounter, followUserRemap(ctx, parts.engine));
  const store = createFileStore(dataPlane);
  const trash = new Trash({ ...parts, store, trashKeepMs: config.trashKeepMs });
  const balloons = new Balloons({ ...parts, store, trash, fileSystems });
  const counts = await loadMountCounts(paths.view(path.join(paths.run, 'mounts.json')), bootId, ctx.log, () =>
    identifyEngineRun(paths.view, config.dockerSocket),
  );
  const use = new VolumeUse({
    ...{ ...parts, counts, fileSystems, readActivities },
    readPools: () => readPools(paths),
  });
  const hidden = new HiddenVolumes(parts);
  const scheduler = createScheduler({ ...config.scheduler, view: paths.view });
  const hostPathOf = followHostMounts(ctx, parts.engine, path.dirname(paths.mountpoint('any')));
  const deps: VolumeDeps = {
    ...{ ...config, ...parts, fileSystems, balloons, counts, use, hidden, scheduler },
    store,
    trash,
    protection: createFileProtection(dataPlane.paths, mounter),
    targets: createTargets(dataPlane),
    sensors: createSensors(paths, mounter),
    access: createAccess({ ...dataPlane, isBusy: fileSystems.isBusy }),
    isDeviceInUse,
    isImportingImage: () => parts.engine.imageState() === 'importing',
    hostPathOf,
    grower: createGrower({ engine: parts.engine, paths, hostPathOf, cluster: parts.cluster }),
    accessMode: config.access,
    placementDefaults: config.placement,
    background: ctx,
  };
  return {
    ...{ ...connectVolumes(deps), balloons, use, hidden, fileSystems },
    ...{ scheduler, scheduling: createScheduling(ctx, deps) },
    trash,
    store,
    autogrow: new Autogrow(deps),
    findOrphanedItems: (limited: Ctx) => findOrphanedItems(limited, { ...deps, ...parts }),
  };
}

function createAccess(options: DirectAccessOptions & IscsiAccessOptions): Access {
  return createCombinedAccess({ direct: createDirectAccess(options), iscsi: createIscsiAccess(options) });
}

/** Driver calls and upkeep share one converger, and one lock per volume. */
export function connectVolumes(deps: VolumeDeps) {
  const converger = new Converger(deps);
  const work = new VolumeWork(deps, converger);
  const spaces = new SpaceReports(deps);
  const waiting = new WaitingContainers({ ...deps, converger, work });
  const all: ServiceDeps = { ...deps, converger, work, spaces, waiting };
  return {
    service: new LocalVolumeService(all),
    trashService: new TrashService(all),
    upkeep: new Upkeep(all),
    spaces,
    waiting,
    work,
  };
}
