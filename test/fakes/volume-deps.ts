/**
 * The dependencies of the volume service, except its data plane, records and mount counts. The engine always
 * answers, and there are no other hosts.
 */
import { createPools } from '../../src/dataplane/pools/pools.js';
import type { Ctx } from '../../src/context.js';
import { AppError } from '../../src/errors.js';
import { builtInScheduler } from '../../src/cluster/scheduler/built-in.js';
import type { VolumeDeps } from '../../src/volumes/deps.js';
import { PATH_LIST_FILE, PathList } from '../../src/volumes/paths/list.js';
import { SnapshotSpace } from '../../src/volumes/space/snapshot-space.js';
import { Trash } from '../../src/volumes/trash/trash.js';
import { StoppingContainers } from '../../src/volumes/using/stopping-containers.js';
import { WritePauses } from '../../src/volumes/using/write-pauses.js';
import type { FakeDataPlane } from './data-plane.js';
import { VolumeExtensions } from '../../src/volumes/extensions.js';
import { stub } from '../support/stub.js';

/** An engine that answers. `users`: names of the containers that use a volume. */
export function engineWith(users: (volume: string) => string[]): VolumeDeps['engine'] {
  return stub({
    answers: () => Promise.resolve(true),
    localVolumes: () => Promise.resolve(new Map()),
    volumeUsers: (_ctx: Ctx, volume: string) => Promise.resolve(users(volume)),
    volumesBeside: () => Promise.resolve(new Set()),
    mountsOf: () => Promise.resolve(1),
    stoppedContainers: () => Promise.resolve([]),
    containerState: () => Promise.resolve(null),
    startContainer: () => Promise.resolve(),
  });
}

/** Other hosts answer at once, and have no containers. */
export const emptyInventory: VolumeDeps['inventory'] = {
  ask: () => Promise.resolve(Infinity),
  read: () => Promise.resolve({ containers: [], localVolumes: [], isCurrent: () => true }),
};

type Given = 'records' | 'counts' | 'paths' | 'background';

export function volumeDeps(
  plane: Pick<
    FakeDataPlane,
    'pools' | 'fileGuard' | 'targets' | 'access' | 'fileSystems' | 'grower' | 'freezer' | 'pathMounter'
  >,
  given: Pick<VolumeDeps, Given> & Partial<VolumeDeps>,
): VolumeDeps {
  const deps: Omit<VolumeDeps, 'trash' | 'snapshotSpace' | 'pauses' | 'stopping'> = {
    node: 'node-a',
    duplicate: { host: null },
    isBeingTakenDown: () => false,
    isCutOff: () => false,
    isImportingImage: () => false,
    pools: createPools(plane.pools),
    fileGuard: plane.fileGuard,
    hiddenFiles: stub({
      find: () => Promise.resolve(null),
      watch: () => undefined,
      checkImages: () => Promise.resolve(),
    }),
    targets: plane.targets,
    access: plane.access,
    isDeviceInUse: () => Promise.resolve(false),
    engineRun: () => 'engine',
    fileSystems: plane.fileSystems,
    grower: plane.grower,
    balloons: stub({ mounted: () => Promise.resolve(), unmounted: () => undefined }),
    accessMode: 'iscsi',
    targetPorts: { first: 51_100, last: 51_199 },
    engine: engineWith(() => []),
    defaults: { sizeBytes: 2 ** 30, fs: 'ext4', pool: 'default' },
    scheduler: builtInScheduler,
    placementDefaults: {},
    drainTimeoutMs: 90_000,
    targetAddress: '127.0.0.1',
    mountTimeoutMs: 20_000,
    failoverAfterMs: 30_000,
    maxVolumes: 500,
    trashKeepMs: 0,
    vsmIdleMs: Infinity,
    sensors: {
      watch: () => Promise.resolve(true),
      fingerprintOf: () => Promise.resolve(''),
      pollHost: () => Promise.resolve({ hasPoolChanged: false, hasOtherChange: false, remounted: [] }),
    },
    liveness: stub({
      unavailableMs: () => 0,
      isGoneSince: () => false,
      isLossConfirmed: () => false,
      isStopped: () => false,
    }),
    inventory: emptyInventory,
    link: stub({ request: () => Promise.reject(new AppError('unavailable', 'no other host listens')) }),
    repairs: stub({ of: () => '' }),
    hidden: stub({ of: () => null }),
    use: stub({
      of: () => null,
      measureOne: () => Promise.resolve(null),
      howLong: () => Promise.resolve(null),
    }),
    extensions: new VolumeExtensions([]),
    hostPathOf: (mountpoint) => mountpoint,
    pathList: new PathList(given.paths.view(PATH_LIST_FILE)),
    pathMounter: plane.pathMounter,
    ...given,
  };
  const trash = new Trash(deps);
  const balloons = { adjust: () => Promise.resolve(), claimsFell: () => undefined };
  const stopping = new StoppingContainers(deps.engine);
  const pauses = new WritePauses({ ...deps, freezer: plane.freezer, stopping });
  return {
    snapshotSpace: new SnapshotSpace({ pools: deps.pools, trash, balloons: stub(balloons) }),
    ...deps,
    trash,
    pauses,
    stopping,
  };
}
