/**
 * A host's data plane in memory: files, targets, devices, file systems. Like the real one, it survives the
 * service that uses it, and rejects invalid operations. `failAt` and `dieAt` let one effect fail, before or
 * after it is done, to simulate an error or a crash.
 */
import type { FileSystems } from '../../src/dataplane/file-systems/file-systems.js';
import type { Freezer } from '../../src/dataplane/file-systems/freezer.js';
import type { Grower } from '../../src/dataplane/file-systems/grower.js';
import type { Access, Device, DeviceSpec } from '../../src/dataplane/access/access.js';
import type { PathMounter } from '../../src/dataplane/mounts/path-mounter.js';
import { PortTakenError } from '../../src/dataplane/roles/role-client.js';
import type { RoleObservation } from '../../src/dataplane/roles/role-directory.js';
import type { FileGuard } from '../../src/dataplane/pools/file/file-guard.js';
import type { Pool } from '../../src/dataplane/pools/pool.js';
import type { PoolKind } from '../../src/dataplane/pools/pools.js';
import type { Targets, TargetObservation, TargetSpec } from '../../src/dataplane/vsm/targets.js';
import { AppError } from '../../src/errors.js';
import { createFakeFreezer, type FreezeWorld } from './freezer.js';
import { createFakePathMounter, createPathWorld, type PathWorld } from './path-mounter.js';
import { createFakePools, replacedError, type PoolWorld } from './pool.js';

/** The product asks the kernel about devices by name, so these names must not exist on any machine. */
export const fakeDevice = (index: number): string => `/dev/loop-of-a-test${String(index)}`;

export interface FakeDataPlane {
  readonly pools: PoolKind;
  /** The pool `default`. */
  readonly pool: Pool;
  readonly fileGuard: FileGuard;
  readonly targets: Targets;
  readonly access: Access;
  readonly fileSystems: FileSystems;
  readonly grower: Grower;
  readonly freezer: Freezer;
  readonly pathMounter: PathMounter;
  readonly world: World;
  /** All effects in order, for example `serve v1`. */
  readonly effects: string[];
  /** Lets one effect throw, before or after it is done. 0 is the next effect. */
  failAt(effect: number, when: 'before' | 'after', reason?: AppError): void;
  /** Simulates the death of the process: this effect and all later ones throw, until `revive`. */
  dieAt(effect: number, when: 'before' | 'after', onDeath: () => void): void;
  revive(): void;
}

export interface World extends PoolWorld, FreezeWorld, PathWorld {
  readonly targets: Map<string, TargetSpec>;
  /** IDs of the volumes whose targets are asleep. */
  readonly asleep: Set<string>;
  /** volume id -> how it was attached, and its block device */
  readonly devices: Map<string, DeviceSpec & { device: string }>;
  /** True: this host can grow a mounted ext4. */
  hasSysResource: boolean;
  /** mountpoint -> device */
  readonly mounts: Map<string, string>;
  /** Devices that a container still uses. */
  readonly heldDevices: Set<string>;
  readonly takenPorts: Set<number>;
  /** Devices whose file system the kernel made read-only after an I/O error. */
  readonly readOnlyDevices: Set<string>;
  /** Devices whose file system the plugin has shut down. */
  readonly shutDownDevices: Set<string>;
  /** Mountpoints whose mount was interrupted before the data directory was created. */
  readonly unprepared: Set<string>;
  /** Mountpoints whose data directory is open. */
  readonly heldData: Set<string>;
  /** Volume ids whose device is stopping and waits for its last user. */
  readonly draining: Set<string>;
  /** Direct devices that no longer reach their files. */
  readonly cutOffDevices: Set<string>;
  /** Volume ids whose device cannot reach its target. */
  readonly starting: Set<string>;
  /** Volume ids whose device does not answer because its container is paused. */
  readonly silent: Set<string>;
  /** Volume ids whose device does not answer because a user has removed its container. */
  readonly removedByHand: Set<string>;
  /** volume id -> the size of its files. Only these volumes can be measured, while they are mounted. */
  readonly dataBytes: Map<string, number>;
}

const FILE_IDENTITY = '1:1';

const same = (one: unknown, other: unknown) => JSON.stringify(one) === JSON.stringify(other);

/** Compares only the fields that belong to an iSCSI session. */
const isSameSession = (one: DeviceSpec, other: DeviceSpec) =>
  [one, other]
    .map(({ target, account }) => [target?.iqn, target?.portal, account.initiatorIqn, account.chapUser])
    .every((session, _index, [first]) => same(session, first));

function rejectUnlessAdmitted(target: TargetSpec | undefined, { kind, account }: DeviceSpec): void {
  if (kind === 'direct' && target?.isDirect !== true) throw new AppError('in_use', 'the target has the lock');
  const admitted = target?.admit;
  if (admitted?.chapUser !== account.chapUser || admitted.initiatorIqn !== account.initiatorIqn)
    throw new AppError('unavailable', 'the target admits another initiator');
}

/** @param hosting the world of another host, whose targets and disks this host attaches */
export function createFakeDataPlane(hosting?: World): FakeDataPlane {
  const world: World = {
    generations: new Map<string, number>(),
    backing: new Map(),
    targets: new Map(),
    asleep: new Set(),
    devices: new Map(),
    mounts: new Map(),
    formatted: new Map(),
    fileSystemBytes: new Map(),
    dataBytes: new Map(),
    hasSysResource: false,
    heldDevices: new Set(),
    readOnlyDevices: new Set(),
    shutDownDevices: new Set(),
    trash: new Map(),
    descriptions: new Map(),
    contents: new Map(),
    snapshots: new Map(),
    captures: new Map(),
    moved: new Map(),
    cutovers: new Map(),
    incoming: new Map(),
    adoptedInto: new Map(),
    sharesBlocks: true,
    hasWriter: (volumeId) =>
      world.devices.has(volumeId) ||
      (world.targets.get(volumeId)?.isDirect === false && !world.asleep.has(volumeId)),
    otherBytes: 0,
    replaced: new Set(),
    takenPorts: new Set(),
    emptyPool: false,
    hasOwnDisk: false,
    fullPool: false,
    draining: new Set(),
    cutOffDevices: new Set(),
    starting: new Set(),
    silent: new Set(),
    removedByHand: new Set(),
    unprepared: new Set(),
    heldData: new Set(),
    frozen: new Map(),
    ...createPathWorld(),
  };
  if (hosting) {
    const { backing, targets, asleep, formatted, fileSystemBytes } = hosting;
    Object.assign(world, { backing, targets, asleep, formatted, fileSystemBytes });
  }
  const effects: string[] = [];
  let failure: { left: number; when: 'before' | 'after'; reason: AppError } | null = null;
  let onDeath: (() => void) | null = null;
  let dead = false;
  let devices = 0;

  async function effect(name: string, change: () => void): Promise<void> {
    await Promise.resolve();
    if (dead) throw new AppError('internal', 'this process is dead');
    const fails = failure?.left === 0 ? failure : null;
    if (failure) failure.left -= 1;
    if (fails && onDeath) {
      dead = true;
      onDeath();
    }
    if (fails?.when === 'before') throw fails.reason;
    change();
    effects.push(name);
    if (fails) throw fails.reason;
  }

  const observation = (present: boolean): RoleObservation => ({
    present,
    specHash: present ? 'g' : null,
    settings: new Map(),
    status: present ? { role: 'fake', state: 'ready', error: '', specHash: 'g', image: 'i' } : null,
  });

  const pools = createFakePools(world, effect);
  const fileGuard: FileGuard = {
    identify: ({ volumeId }) => Promise.resolve(world.backing.has(volumeId) ? FILE_IDENTITY : null),
    rejectOtherDevice: () => Promise.resolve(),
    rejectReplaced: ({ volumeId }) =>
      world.replaced.has(volumeId) ? Promise.reject(replacedError()) : Promise.resolve(),
    markOutdated({ volumeId }, openFile) {
      if (openFile !== FILE_IDENTITY) world.replaced.add(volumeId);
      return Promise.resolve();
    },
    preventMounts: () => Promise.resolve(),
    isUsedBy: () => Promise.resolve(false),
    markOverwritten: ({ volumeId }) => Promise.resolve(void world.replaced.add(volumeId)),
    renewTime: () => Promise.resolve(),
    removeSecondName: () => Promise.resolve(),
  };

  const targets: Targets = {
    list: () => Promise.resolve([...world.targets.keys()]),
    observe: (_ctx, { volumeId }): Promise<TargetObservation> => {
      const present = world.targets.has(volumeId);
      return Promise.resolve({
        ...observation(present),
        ...(world.asleep.has(volumeId) && { status: null }),
        asleep: world.asleep.has(volumeId) ? 'yes' : 'no',
        backingBytes: world.backing.get(volumeId) ?? null,
        lostAccount: null,
        lastAccount: world.targets.get(volumeId)?.admit?.chapUser ?? null,
        // The real observation has a hash of it instead.
        fakeSpec: world.targets.get(volumeId),
      } as TargetObservation);
    },
    isReleased: (observed) => (observed as { fakeSpec?: TargetSpec }).fakeSpec?.isDirect ?? false,
    release: (_ctx, spec) => effect(`release ${spec.volumeId}`, () => world.targets.set(spec.volumeId, spec)),
    matches: (spec, observed) => same(spec, (observed as { fakeSpec?: TargetSpec }).fakeSpec),
    readAdmission: (volumeId) => Promise.resolve(world.targets.get(volumeId)?.admit ?? null),
    startKeeper: () => Promise.resolve(),
    maintainKeeper: () => Promise.resolve(),
    sleep: (_ctx, { volumeId }) => {
      const { admit = null, isDirect } = world.targets.get(volumeId) ?? {};
      if (admit !== null && isDirect !== true)
        throw new Error('a target that admits an initiator fell asleep');
      return effect(`sleep ${volumeId}`, () => world.asleep.add(volumeId));
    },
    cutOff: (_ctx, spec) =>
      effect(`cutOff ${spec.volumeId}`, () => world.targets.set(spec.volumeId, { ...spec, admit: null })),
    canRecreate: () => 'no',
    recreate: (ctx, spec) => targets.ensure(ctx, spec),
    ensure: (_ctx, spec) => {
      if (world.takenPorts.has(spec.port)) {
        return Promise.reject(new PortTakenError(`port taken: cannot listen on ${String(spec.port)}`));
      }
      if (!spec.isDirect && world.devices.get(spec.volumeId)?.kind === 'direct')
        return Promise.reject(
          new AppError('unavailable', 'the host that stores the volume uses it directly'),
        );
      const bytes = world.backing.get(spec.volumeId);
      if (bytes === undefined || bytes < spec.sizeBytes) {
        const what = bytes === undefined ? 'is missing from its pool' : `has ${String(bytes)} bytes`;
        return Promise.reject(new AppError('unavailable', `the volume's data disk.img ${what}`));
      }
      return effect(`serve ${spec.volumeId}`, () => {
        world.targets.set(spec.volumeId, spec);
        world.asleep.delete(spec.volumeId);
      });
    },
    remove: (_ctx, volumeId) =>
      effect(`removeTarget ${volumeId}`, () => {
        world.targets.delete(volumeId);
        world.asleep.delete(volumeId);
      }),
  };

  const stateOf = (volumeId: string): Device['state'] => {
    if (!world.devices.has(volumeId)) return 'absent';
    if (world.silent.has(volumeId) || world.removedByHand.has(volumeId)) return 'silent';
    if (world.cutOffDevices.has(world.devices.get(volumeId)?.device ?? '')) return 'failed';
    if (world.starting.has(volumeId)) return 'starting';
    return world.draining.has(volumeId) ? 'draining' : 'ready';
  };

  const access: Access = {
    observe: (_ctx, volumeId) => {
      const attached = world.devices.get(volumeId);
      const state = stateOf(volumeId);
      return Promise.resolve({
        kind: attached?.kind ?? 'iscsi',
        state,
        path: state === 'silent' || state === 'failed' ? null : (attached?.device ?? null),
        epoch: attached?.kind === 'iscsi' ? attached.account.epoch : null,
        isFor: (spec) =>
          state === 'ready' &&
          attached !== undefined &&
          (attached.kind === 'direct' || isSameSession(spec, attached)),
      });
    },
    attach: async (ctx, spec) => {
      const there = world.devices.get(spec.volumeId);
      const isSame = there !== undefined && (there.kind === 'direct' || isSameSession(spec, there));
      if (isSame && stateOf(spec.volumeId) === 'ready') return there.device;
      if (there && (!isSame || stateOf(spec.volumeId) === 'failed')) await access.detach(ctx, spec.volumeId);
      if (spec.kind === 'iscsi' && world.asleep.has(spec.volumeId))
        throw new AppError('unavailable', 'the target is asleep');
      rejectUnlessAdmitted(world.targets.get(spec.volumeId), spec);
      const device = fakeDevice(devices++);
      await effect(`attach ${spec.volumeId}`, () => world.devices.set(spec.volumeId, { ...spec, device }));
      return device;
    },
    grow: async (_ctx, { volumeId, sizeBytes }) => {
      const attached = world.devices.get(volumeId);
      if (attached && attached.sizeBytes >= sizeBytes) return;
      const served =
        attached?.kind === 'direct' ? world.backing.get(volumeId) : world.targets.get(volumeId)?.sizeBytes;
      if (!attached || (served ?? 0) < sizeBytes)
        throw new AppError('unavailable', 'the data has not grown yet');
      await effect(`growDevice ${volumeId}`, () => world.devices.set(volumeId, { ...attached, sizeBytes }));
    },
    detach: (_ctx, volumeId, { abandons = false, force = false } = {}) => {
      const { device = '', kind } = world.devices.get(volumeId) ?? {};
      if (force && !abandons && kind === 'direct')
        return effect(`cutOff ${volumeId}`, () => world.cutOffDevices.add(device));
      const atPaths = Array.from(world.bound.values(), (one) => one.device);
      if (!force && [...world.mounts.values(), ...world.heldDevices, ...atPaths].includes(device)) {
        return Promise.reject(new AppError('in_use', `${device} is still mounted by a container`));
      }
      const name = force ? 'detachByForce' : 'detach';
      return effect(`${name} ${volumeId}`, () => world.devices.delete(volumeId));
    },
    list: () => Promise.resolve([...world.devices.keys()]),
    isInitiatorRemoved: (_ctx, volumeId) => Promise.resolve(world.removedByHand.has(volumeId)),
  };

  const volumeOf = (device: string): string => {
    const found = [...world.devices].find(([, attached]) => attached.device === device);
    if (!found) throw new AppError('internal', `${device} is not attached`);
    return found[0];
  };

  const fillDevice = (id: string) => {
    const bytes = Math.max(world.devices.get(id)?.sizeBytes ?? 0, world.fileSystemBytes.get(id) ?? 0);
    world.fileSystemBytes.set(id, bytes);
  };

  const grower: Grower = {
    canGrow: (fs) => Promise.resolve(fs !== 'ext4' || world.hasSysResource),
    async grow(_ctx, { id, name, fs }) {
      if (![...world.mounts.values()].includes(world.devices.get(id)?.device ?? ''))
        throw new AppError('unavailable', `volume ${name} is not mounted yet`);
      if (!(await grower.canGrow(fs))) throw new AppError('internal', 'Operation not permitted');
      await effect(`growMounted ${id}`, () => {
        fillDevice(id);
      });
    },
  };

  const fileSystems: FileSystems = {
    isBusy: () => false,
    sizeOfExt4: (_ctx, device) => Promise.resolve(world.fileSystemBytes.get(volumeOf(device)) ?? 0),
    async growUnmountedExt4(_ctx, device) {
      if ([...world.mounts.values(), ...world.heldDevices].includes(device))
        throw new AppError('in_use', `${device} is still mounted`);
      await effect(`growUnmounted ${volumeOf(device)}`, () => {
        fillDevice(volumeOf(device));
      });
    },
    probe: (_ctx, device) => Promise.resolve(world.formatted.get(volumeOf(device)) ?? null),
    make: (_ctx, device, { fs: type }) => {
      const id = volumeOf(device);
      if (world.formatted.has(id))
        return Promise.reject(new AppError('internal', 'mkfs was called for a disk that has a file system'));
      return effect(`mkfs ${id}`, () => {
        world.formatted.set(id, type);
        fillDevice(id);
      });
    },
    makeBeforeFirstMount: () => Promise.resolve(false),
    mount: async (_ctx, { device, mountpoint, volume }) => {
      if (world.formatted.get(volumeOf(device)) !== volume.fs)
        throw new AppError('internal', 'wrong file system');
      await effect(`mount ${mountpoint}`, () => world.mounts.set(mountpoint, device));
    },
    flush: () => Promise.resolve(),
    unmount: (_ctx, mountpoint) =>
      effect(`unmount ${mountpoint}`, () => {
        world.mounts.delete(mountpoint);
        world.unprepared.delete(mountpoint);
      }),
    shutDown: (_ctx, mountpoint, dead) => {
      const device = world.mounts.get(mountpoint) ?? dead?.device;
      if (device !== undefined) world.shutDownDevices.add(device);
      return Promise.resolve();
    },
    holdData: (mountpoint, entry) => {
      const held = entry === undefined ? mountpoint : `${mountpoint}/data/${entry}`;
      world.heldData.add(held);
      const release = () => Promise.resolve(void world.heldData.delete(held));
      return Promise.resolve({ [Symbol.asyncDispose]: release });
    },
    isEmpty: () => Promise.resolve(false),
    restoreOwner: () => Promise.resolve(),
    measure: (mounts) =>
      Promise.resolve(
        mounts.map(({ mountpoint, sizeBytes }) => {
          const device = world.mounts.get(mountpoint);
          const data = device === undefined ? undefined : world.dataBytes.get(volumeOf(device));
          if (device === undefined || data === undefined) return null;
          // A tenth is metadata.
          const used = sizeBytes / 10 + data;
          return { device, data, used, free: sizeBytes - used, balloon: 0, files: { used: 1, free: 1000 } };
        }),
      ),
    resizeBalloon: () => Promise.resolve(),
    slowWriters: () => Promise.resolve(() => Promise.resolve()),
    suspendBalloon: () => Promise.resolve(() => undefined),
    workingDeviceAt(mountpoint) {
      const device = world.mounts.get(mountpoint);
      return device === undefined || world.readOnlyDevices.has(device) ? null : device;
    },
    observe: (mountpoint) => {
      const device = world.mounts.get(mountpoint);
      return Promise.resolve(
        device === undefined
          ? null
          : {
              device,
              readOnly: world.readOnlyDevices.has(device),
              prepared: !world.unprepared.has(mountpoint),
            },
      );
    },
  };

  return {
    pools,
    pool: pools.of('default'),
    fileGuard,
    targets,
    access,
    fileSystems,
    grower,
    freezer: createFakeFreezer(world, effect),
    pathMounter: createFakePathMounter(world, (volumeId) =>
      [...world.mounts.values()].find((device) => device === world.devices.get(volumeId)?.device),
    ),
    world,
    effects,
    failAt(effectNumber, when, reason = new AppError('internal', 'injected failure')) {
      failure = { left: effectNumber, when, reason };
    },
    dieAt(effectNumber, when, callback) {
      failure = { left: effectNumber, when, reason: new AppError('internal', 'killed') };
      onDeath = callback;
    },
    revive() {
      failure = onDeath = null;
      dead = false;
    },
  };
}
