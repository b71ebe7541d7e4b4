import { mkdtempSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import type { Ctx } from '../../../../src/context.js';
import { createHostPaths } from '../../../../src/dataplane/host-paths.js';
import type { ContainerState } from '../../../../src/docker/container-state.js';
import { AppError } from '../../../../src/errors.js';
import { sleep } from '../../../../src/lib/sleep.js';
import { createLog } from '../../../../src/log.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import { createMemoryState } from '../../../fakes/memory-state.js';
import { records as nodeRecords } from '../../../../src/cluster/state/records.js';
import { openRecordCache, type RecordCache } from '../../../../src/cluster/state/record-cache.js';
import type { State } from '../../../../src/cluster/state/state.js';
import { connectVolumes } from '../../../../src/volumes/build.js';
import { loadMountCounts } from '../../../../src/volumes/using/mount-counts.js';
import type { LocalVolumeService } from '../../../../src/volumes/requests/local-service.js';
import type { Upkeep } from '../../../../src/volumes/upkeep/upkeep.js';
import { VolumeRecords } from '../../../../src/volumes/records/volume-records.js';
import { createFakeDataPlane, fakeDevice, type FakeDataPlane } from '../../../fakes/data-plane.js';
import { engineWith, volumeDeps } from '../../../fakes/volume-deps.js';
import { eventually } from '../../../support/eventually.js';
import { sampleOf } from '../../../support/exhaustive.js';
import { MEMORY_DIRECTORY } from '../../../support/memory-directory.js';
import { stub } from '../../../support/stub.js';

const log = createLog('silent');
const ctx: Ctx = { log, signal: new AbortController().signal, requestId: 'test' };
const down = new AppError('unavailable', 'etcd at test cannot be reached');

let directory: string;
let memory: State;
let plane: FakeDataPlane;
let stateDown = false;
/** Containers that have volumes mounted, from the engine; an error: the engine does not answer. */
let users: string[] | AppError = [];
/** What the inspection of a container finds, if it does not run; an error: the engine does not answer. */
let notRunning: Record<string, 'stopped' | AppError>;
/** How long the devices of volumes have been idle; null: unknown. */
let idleMs: number | null;
let engineUp = true;
let duplicate: { host: string | null };
let isBeingTakenDown = false;
let caches: RecordCache[] = [];
/**
 * Nothing listens there, because the data plane is a fake. Not loopback, so that nodes can reach each other's
 * targets.
 */
let targetAddress = '0.0.0.0';
/** Node -> how long it has been unavailable. */
const unavailableMs = new Map<string, number>();

beforeEach(() => {
  directory = mkdtempSync(join(MEMORY_DIRECTORY, 'service-'));
  memory = createMemoryState();
  plane = createFakeDataPlane();
  stateDown = false;
  unavailableMs.clear();
  targetAddress = '0.0.0.0';
  users = [];
  notRunning = {};
  engineUp = true;
  isBeingTakenDown = false;
  duplicate = { host: null };
  idleMs = null;
  caches = [];
});

afterEach(async () => {
  await Promise.all(caches.map((cache) => cache.close()));
  await memory.close();
  rmSync(directory, { recursive: true });
});

/** Shared state that can be unavailable. */
function faultyState(): State {
  const unlessDown = <T>(call: () => Promise<T>): Promise<T> => (stateDown ? Promise.reject(down) : call());
  return {
    ...memory,
    get: (caller, key) => unlessDown(() => memory.get(caller, key)),
    range: (caller, prefix) => unlessDown(() => memory.range(caller, prefix)),
    transact: (caller, transaction) => unlessDown(() => memory.transact(caller, transaction)),
    watch: (prefix, listener) => memory.watch(prefix, listener),
    lease: (caller, ttlMs) => memory.lease(caller, ttlMs),
    close: () => Promise.resolve(),
  };
}

/**
 * Creates the service as a start of the plugin does: it knows only what is on disk, in shared state and in
 * the data plane.
 */
async function start(node = 'node-a', here = plane): Promise<LocalVolumeService & { upkeep: Upkeep }> {
  const state = faultyState();
  // Only the key matters: no test reads the record.
  await memory.transact(ctx, { if: [], then: [{ put: keys.node(node), value: '{}' }] });
  const cache = await openRecordCache({
    state,
    prefixes: [
      ...[keys.volumes, keys.targets, keys.attachments],
      ...[keys.nodes, keys.allNodeSettings, keys.peers],
    ],
    file: join(directory, node, 'records.json'),
    log,
  });
  caches.push(cache);
  if (!stateDown) await cache.synced;
  const records = new VolumeRecords(state, cache);
  const deps = volumeDeps(here, {
    node,
    records,
    counts: await loadMountCounts(join(directory, node, 'mounts.json'), 'boot', log),
    paths: createHostPaths(directory, '/mnt'),
    maxVolumes: 20,
    engine: {
      ...engineWith(() => []),
      answers: () => Promise.resolve(engineUp),
      volumeUsers: () => (users instanceof AppError ? Promise.reject(users) : Promise.resolve(users)),
      containerState: (_ctx, name) => {
        const state = notRunning[name] ?? 'running';
        return state instanceof AppError
          ? Promise.reject(state)
          : Promise.resolve(stub<ContainerState>({ state }));
      },
    },
    use: stub({
      of: () => null,
      measureOne: () => Promise.resolve(null),
      howLong: () => Promise.resolve(idleMs),
    }),
    targetAddress,
    mountTimeoutMs: 2000,
    isBeingTakenDown: () => isBeingTakenDown,
    failoverAfterMs: 300,
    liveness: stub({
      unavailableMs: (other: string) => unavailableMs.get(other) ?? 0,
      isLossConfirmed: () => false,
      isGoneSince: () => false,
      isStopped: () => false,
    }),
    background: ctx,
    duplicate,
  });
  const { service, upkeep } = connectVolumes(deps);
  return Object.assign(service, { upkeep });
}

/** All keys except those of nodes and heartbeats. */
async function storedKeys(): Promise<string[]> {
  const { entries } = await memory.range(ctx, keys.root);
  return entries.map(({ key }) => key).filter((key) => !/^.openebs.(nodes|alive)/.test(key));
}

function nothingIsLeft(): void {
  const { backing, targets, devices, mounts } = plane.world;
  expect(backing.size).toBe(0);
  expect(targets.size).toBe(0);
  expect(devices.size).toBe(0);
  expect(mounts.size).toBe(0);
}

describe('create', () => {
  it('is rejected on a drained node with a remedy, while existing volumes still work', async () => {
    const service = await start();
    await service.create(ctx, 'db', { size: '1G' });
    const drain = async (drained: boolean) => {
      const value = nodeRecords.nodeSettings.encode({ schema: 1, labels: {}, drained });
      await memory.transact(ctx, { if: [], then: [{ put: keys.nodeSettings('node-a'), value }] });
      await sleep(20);
    };
    await drain(true);
    await expect(service.create(ctx, 'more', { size: '1G' })).rejects.toMatchObject({
      code: 'conflict',
      message:
        'volume more cannot be created here because host node-a is drained: create it on another host, or run ' +
        '"docker openebs host drain node-a --undo" first',
    });
    expect(await storedKeys()).not.toContain(keys.volume('more'));
    await service.create(ctx, 'db', { size: '1G' });
    await service.mount(ctx, 'db', 'm1');
    await service.unmount(ctx, 'db', 'm1');
    const other = await start('node-b');
    await other.create(ctx, 'elsewhere', { size: '1G' });
    await drain(false);
    await service.create(ctx, 'more', { size: '1G' });
    await service.remove(ctx, 'db');
  });

  it('creates a ready volume, and changes nothing when repeated', async () => {
    const service = await start();
    await service.create(ctx, 'db', { size: '1G' });
    const effects = [...plane.effects];
    await service.create(ctx, 'db', { size: '1G' });
    expect(plane.effects).toEqual(effects);
    expect(service.inspectAll()).toMatchObject([
      { name: 'db', mountpoint: '', status: { state: 'ready', size: '1 GiB' } },
    ]);
  });

  it('of an existing volume with other options is rejected with the first difference', async () => {
    const service = await start();
    await service.create(ctx, 'db', {});
    await expect(service.create(ctx, 'db', { fs: 'xfs' })).rejects.toMatchObject({
      code: 'conflict',
      message: expect.stringContaining('fs is ext4, requested xfs') as string,
    });
  });

  it('ten times at once creates one volume', async () => {
    const service = await start();
    await Promise.all(Array.from({ length: 10 }, () => service.create(ctx, 'db', {})));
    expect(plane.world.targets.size).toBe(1);
    expect(await storedKeys()).toHaveLength(2);
  });

  it('on two nodes at once succeeds on both and creates one volume', async () => {
    const [one, two] = [await start('node-a'), await start('node-b')];
    await Promise.all([one.create(ctx, 'db', {}), two.create(ctx, 'db', {})]);
    expect(plane.world.targets.size).toBe(1);
    expect((await storedKeys()).filter((key) => key.startsWith(keys.volumes))).toEqual([keys.volume('db')]);
  });

  it('beyond the maximum number of volumes is rejected with a remedy and leaves nothing behind', async () => {
    const service = await start();
    for (let count = 0; count < 20; count++) await service.create(ctx, `v${String(count)}`, {});
    await expect(service.create(ctx, 'more', {})).rejects.toMatchObject({
      code: 'no_space',
      message: expect.stringMatching(
        /node-a stores 20 volumes, and its setting MAX_VOLUMES is 20\. Remove volumes/,
      ) as string,
    });
    expect(await storedKeys()).not.toContain(keys.volume('more'));
    expect(plane.world.backing.size).toBe(20);
    await service.remove(ctx, 'v0');
    await service.create(ctx, 'more', {});
  });

  it('that fails reports the reason and leaves nothing behind', async () => {
    const service = await start();
    plane.failAt(1, 'before', new AppError('no_space', 'pool default is full'));
    await expect(service.create(ctx, 'db', {})).rejects.toThrow('pool default is full');
    nothingIsLeft();
    expect(await storedKeys()).toEqual([]);
  });

  it('skips a port that another process uses', async () => {
    const service = await start();
    plane.world.takenPorts.add(51_100);
    await service.create(ctx, 'db', {});
    expect([...plane.world.targets.values()].map((target) => target.port)).toEqual([51_101]);
  });

  it('fails with the reason and creates nothing while etcd is unavailable', async () => {
    const service = await start();
    stateDown = true;
    await expect(service.create(ctx, 'db', {})).rejects.toThrow('etcd at test cannot be reached');
    nothingIsLeft();
  });
});

it('twenty volumes that are created at once get different ports', async () => {
  const service = await start();
  const names = Array.from({ length: 20 }, (_, number) => `many${String(number)}`);
  await Promise.all(names.map((name) => service.create(ctx, name, {})));
  expect(new Set([...plane.world.targets.values()].map((target) => target.port)).size).toBe(20);
});

it('a create that was killed while writing the backing file is finished later', async () => {
  const dying = await start();
  plane.dieAt(1, 'before', () => {
    stateDown = true;
  });
  await dying.create(ctx, 'db', {}).catch(() => undefined);
  for (const id of plane.world.backing.keys()) plane.world.backing.set(id, 0);
  plane.revive();
  stateDown = false;
  const next = await start();
  await next.create(ctx, 'db', {});
  expect([...plane.world.backing.values()]).toEqual([2 ** 30]);
});

describe('a damaged record', () => {
  beforeEach(async () => {
    const service = await start();
    await service.create(ctx, 'db', {});
    await service.create(ctx, 'other', {});
    const id = String((await service.get(ctx, 'db')).status.id);
    await memory.transact(ctx, { if: [], then: [{ put: keys.target(id), value: '{' }] });
  });

  it('is reported in the Status of its volume and hides no other volume', async () => {
    const service = await start();
    const views = service.inspectAll().map(({ name, status }) => `${name}: ${String(status.error)}`);
    expect(views).toEqual([expect.stringMatching(/^db: the target record at .* is damaged/), 'other: ']);
  });

  it('does not prevent the timer from handling other volumes', async () => {
    const service = await start();
    plane.world.targets.clear();
    await service.upkeep.reconcile(ctx);
    expect([...plane.world.targets.values()].map((target) => target.volume)).toEqual(['other']);
  });
});

describe('mount', () => {
  it('of a volume whose removal was interrupted is rejected and not counted', async () => {
    const service = await start();
    await service.create(ctx, 'db', {});
    plane.failAt(0, 'before');
    await service.remove(ctx, 'db').catch(() => undefined);
    await expect(service.mount(ctx, 'db', 'a')).rejects.toMatchObject({
      code: 'conflict',
      message: expect.stringContaining('is being removed') as string,
    });
    expect(service.inspectAll()).toMatchObject([{ status: { state: 'removing', mountsHere: 0 } }]);
  });

  it('of a volume that another node is still creating fails and is not counted', async () => {
    const [one, two] = [await start('node-a'), await start('node-b')];
    plane.dieAt(0, 'before', () => {
      stateDown = true;
    });
    await one.create(ctx, 'db', {}).catch(() => undefined);
    plane.revive();
    stateDown = false;
    await expect(two.mount(ctx, 'db', 'a')).rejects.toThrow('node-a is still creating the volume');
    expect(two.inspectAll()).toMatchObject([{ status: { mountsHere: 0 } }]);
  });

  it('attaches once for several mount IDs, and releases the volume with the last unmount', async () => {
    const service = await start();
    await service.create(ctx, 'db', {});
    const paths = await Promise.all(['a', 'b', 'c'].map((id) => service.mount(ctx, 'db', id)));
    expect(new Set(paths).size).toBe(1);
    expect(plane.effects.filter((effect) => effect.startsWith('attach'))).toHaveLength(1);
    await service.unmount(ctx, 'db', 'a');
    await service.unmount(ctx, 'db', 'b');
    expect(plane.world.mounts.size).toBe(1);
    await service.unmount(ctx, 'db', 'c');
    expect(plane.world.mounts.size).toBe(0);
    expect(plane.world.devices.size).toBe(0);
    expect([...plane.world.targets.values()][0]?.admit).toBeNull();
    expect(await storedKeys()).not.toContainEqual(expect.stringContaining('/attachments/'));
  });

  it('with the same mount ID twice needs two unmounts, because docker cp repeats the ID', async () => {
    const service = await start();
    await service.create(ctx, 'db', {});
    await service.mount(ctx, 'db', 'a');
    await service.mount(ctx, 'db', 'a');
    await service.unmount(ctx, 'db', 'a');
    expect(plane.world.mounts.size).toBe(1);
    await service.unmount(ctx, 'db', 'a');
    expect(plane.world.mounts.size).toBe(0);
  });

  it('creates the file system only at the first mount', async () => {
    const service = await start();
    await service.create(ctx, 'db', {});
    for (const id of ['a', 'b']) {
      await service.mount(ctx, 'db', id);
      await service.unmount(ctx, 'db', id);
    }
    expect(plane.effects.filter((effect) => effect.startsWith('mkfs'))).toHaveLength(1);
  });

  it('never formats a disk that holds another file system', async () => {
    const service = await start();
    await service.create(ctx, 'db', {});
    const id = [...plane.world.backing.keys()][0] ?? '';
    plane.world.formatted.set(id, 'xfs');
    await expect(service.mount(ctx, 'db', 'a')).rejects.toThrow('already contains xfs');
    expect(plane.world.formatted.get(id)).toBe('xfs');
  });

  it('of a ready volume whose data is missing fails and creates no empty backing file', async () => {
    const service = await start();
    await service.create(ctx, 'db', {});
    plane.world.backing.clear();
    plane.world.targets.clear();
    await expect(service.mount(ctx, 'db', 'a')).rejects.toThrow('is missing from its pool');
    expect(plane.world.backing.size).toBe(0);
  });

  it('gets a new account with each epoch, and the target admits only that one', async () => {
    const service = await start();
    await service.create(ctx, 'db', {});
    const accounts: (string | undefined)[] = [];
    for (const id of ['a', 'b']) {
      await service.mount(ctx, 'db', id);
      const target = [...plane.world.targets.values()][0];
      accounts.push(`${target?.admit?.chapUser ?? ''} ${target?.admit?.chapSecret ?? ''}`);
      await service.unmount(ctx, 'db', id);
    }
    expect(new Set(accounts).size).toBe(2);
  });

  it('on a second node is rejected with the name of the node that has the volume attached', async () => {
    const [one, two] = [await start('node-a'), await start('node-b')];
    await one.create(ctx, 'db', {});
    await one.mount(ctx, 'db', 'a');
    await expect(two.mount(ctx, 'db', 'b')).rejects.toMatchObject({
      code: 'in_use',
      message: expect.stringContaining('node-a') as string,
    });
  });

  it('that its caller canceled is not counted', async () => {
    const service = await start();
    await service.create(ctx, 'db', {});
    const leaving = new AbortController();
    const mounting = service.mount({ ...ctx, signal: leaving.signal }, 'db', 'a');
    leaving.abort();
    await expect(mounting).rejects.toMatchObject({ code: 'canceled' });
    await service.remove(ctx, 'db');
    nothingIsLeft();
  });

  it('that was interrupted before its directory was created is repeated', async () => {
    const dying = await start();
    await dying.create(ctx, 'db', {});
    await dying.mount(ctx, 'db', 'a');
    const mountpoint = [...plane.world.mounts.keys()][0] ?? '';
    plane.world.unprepared.add(mountpoint);
    await (await start()).mount(ctx, 'db', 'b');
    expect(plane.effects.filter((effect) => effect === `mount ${mountpoint}`)).toHaveLength(2);
    expect(plane.world.unprepared.size).toBe(0);
  });

  it('works without etcd on a volume that this node has attached', async () => {
    const before = await start();
    await before.create(ctx, 'db', {});
    await before.mount(ctx, 'db', 'a');
    stateDown = true;
    // The power fails: mounts are gone, and the engine restarts the containers.
    plane.world.mounts.clear();
    rmSync(join(directory, 'node-a', 'mounts.json'));
    const after = await start();
    await expect(after.mount(ctx, 'db', 'a')).resolves.toMatch(/^\/mnt\/.*\/data$/);
  });
});

describe('the attachment of a node that is unavailable', () => {
  /** node-a stores a volume that node-b has mounted. */
  async function abandoned() {
    const away = createFakeDataPlane(plane.world);
    const [one, two] = [await start('node-a'), await start('node-b', away)];
    await one.create(ctx, 'db', {});
    one.upkeep.follow(ctx);
    await eventually(() => two.mount(ctx, 'db', 'b'));
    return { one, two, away };
  }

  const admitted = () => [...plane.world.targets.values()][0]?.admit;

  it('is taken over after the failover time, with a new account that the target admits', async () => {
    const { one } = await abandoned();
    const before = admitted();
    unavailableMs.set('node-b', 300);
    await one.mount(ctx, 'db', 'a');
    expect(admitted()?.epoch).toBe((before?.epoch ?? 0) + 1);
    expect(admitted()?.chapSecret).not.toBe(before?.chapSecret);
    expect(await one.get(ctx, 'db')).toMatchObject({ status: { attachedTo: 'node-a', mountsHere: 1 } });
  });

  it('is taken over by a waiting mount as soon as the failover time has passed', async () => {
    const { one } = await abandoned();
    unavailableMs.set('node-b', 1);
    setTimeout(() => unavailableMs.set('node-b', 300), 50);
    await one.mount(ctx, 'db', 'a');
    expect(await one.get(ctx, 'db')).toMatchObject({ status: { attachedTo: 'node-a' } });
  });

  it('is not taken over before the failover time: the mount fails with the time to try again', async () => {
    const { one } = await abandoned();
    unavailableMs.set('node-b', 200);
    await expect(one.mount(ctx, 'db', 'a')).rejects.toMatchObject({
      code: 'in_use',
      message: expect.stringMatching(
        /attached to host node-b, which has been unavailable for .* Other hosts can take the volume over after/,
      ) as string,
    });
    expect(await one.get(ctx, 'db')).toMatchObject({ status: { attachedTo: 'node-b', mountsHere: 0 } });
  });

  it('is not taken over if the node is alive, even if this host considers it unavailable', async () => {
    const { one } = await abandoned();
    const lease = await memory.lease(ctx, 60_000);
    await memory.transact(ctx, { if: [], then: [{ put: keys.alive('node-b'), value: '{}', lease }] });
    unavailableMs.set('node-b', 300);
    await expect(one.mount(ctx, 'db', 'a')).rejects.toMatchObject({ code: 'in_use' });
    expect(admitted()?.chapUser).toMatch(/-1$/);
  });

  it('is not taken over while etcd is unavailable', async () => {
    const { one } = await abandoned();
    unavailableMs.set('node-b', 300);
    stateDown = true;
    await expect(one.mount(ctx, 'db', 'a')).rejects.toThrow('etcd at test cannot be reached');
    stateDown = false;
    expect(await one.get(ctx, 'db')).toMatchObject({ status: { attachedTo: 'node-b' } });
  });

  it('is not taken over if the node that stores the data is unavailable too', async () => {
    const { one } = await abandoned();
    const three = await start('node-c', createFakeDataPlane(plane.world));
    unavailableMs.set('node-a', 300).set('node-b', 300);
    await expect(three.mount(ctx, 'db', 'c')).rejects.toThrow(
      'its data is on host node-a, which has been unavailable',
    );
    expect(await one.get(ctx, 'db')).toMatchObject({ status: { attachedTo: 'node-b' } });
  });

  it('ends on the node that returns: it releases the device, the file system and the counts, and unmounts succeed', async () => {
    const { one, two, away } = await abandoned();
    unavailableMs.set('node-b', 300);
    await one.mount(ctx, 'db', 'a');
    away.effects.length = 0;
    away.world.heldDevices.add(fakeDevice(0));
    await two.upkeep.reconcile(ctx);
    expect(away.effects).toEqual([
      expect.stringContaining('detachByForce'),
      expect.stringContaining('unmount'),
    ]);
    expect(await two.get(ctx, 'db')).toMatchObject({ status: { attachedTo: 'node-a', mountsHere: 0 } });
    await two.unmount(ctx, 'db', 'b');
    expect(admitted()?.chapUser).toMatch(/-2$/);
  });

  it('ends reads from the cache on the node that returns, also if its plugin has restarted and lost its own mount', async () => {
    const { one, two, away } = await abandoned();
    unavailableMs.set('node-b', 300);
    await one.mount(ctx, 'db', 'a');
    away.world.mounts.clear();
    await two.upkeep.reconcile(ctx);
    expect([...away.world.shutDownDevices]).toEqual([fakeDevice(0)]);
  });

  it('is not claimed again by the returned node unless a container mounts the volume there', async () => {
    const { one, two, away } = await abandoned();
    unavailableMs.set('node-b', 300);
    await one.mount(ctx, 'db', 'a');
    await one.unmount(ctx, 'db', 'a');
    await two.upkeep.reconcile(ctx);
    expect(away.world.devices.size).toBe(0);
    expect(away.world.mounts.size).toBe(0);
    expect(await one.get(ctx, 'db')).toMatchObject({ status: { attachedTo: '' } });
    unavailableMs.clear();
    await two.mount(ctx, 'db', 'again');
    expect(await one.get(ctx, 'db')).toMatchObject({ status: { attachedTo: 'node-b' } });
  });

  it.each(['heldDevices', 'readOnlyDevices'] as const)(
    'leaves nothing behind on the returned node, even if a container mounts the volume there at once (%s)',
    async (what) => {
      const { one, two, away } = await abandoned();
      unavailableMs.set('node-b', 300);
      await one.mount(ctx, 'db', 'a');
      await one.unmount(ctx, 'db', 'a');
      unavailableMs.clear();
      away.world[what].add(fakeDevice(0));
      await two.mount(ctx, 'db', 'again');
      expect(away.effects.filter((effect) => effect.startsWith('detachByForce'))).toHaveLength(1);
      expect(await two.get(ctx, 'db')).toMatchObject({ status: { attachedTo: 'node-b', mountsHere: 1 } });
    },
  );

  it('leaves no initiator on the returned node if the volume was removed, even if its device is in use', async () => {
    const { one, two, away } = await abandoned();
    unavailableMs.set('node-b', 300);
    for (const { device } of away.world.devices.values()) away.world.heldDevices.add(device);
    await one.remove(ctx, 'db');
    await two.upkeep.reconcile(ctx);
    expect(away.world.devices.size).toBe(0);
  });

  it('does not prevent the removal of the volume after the failover time', async () => {
    const { one } = await abandoned();
    await expect(one.remove(ctx, 'db')).rejects.toMatchObject({ code: 'in_use' });
    unavailableMs.set('node-b', 300);
    await one.remove(ctx, 'db');
    expect(await storedKeys()).not.toContainEqual(expect.stringMatching(/attachments|volumes|targets/));
  });
});

describe('a cluster that is being taken down', () => {
  const teardown = { schema: 1, id: 'e', cluster: 'c', purge: false, nodes: [], decided: false } as const;

  it('rejects new volumes and attachments', async () => {
    const one = await start();
    await one.create(ctx, 'db', {});
    const value = nodeRecords.teardown.encode({ ...teardown, nodes: [] });
    await memory.transact(ctx, { if: [], then: [{ put: keys.teardown, value }] });
    await expect(one.create(ctx, 'web', {})).rejects.toThrow(
      'volume web is unavailable: the cluster is being',
    );
    await expect(one.mount(ctx, 'db', 'm')).rejects.toThrow('volume db is unavailable: the cluster is being');
    expect(await storedKeys()).not.toContainEqual(expect.stringMatching(/attachments|web/));
    await memory.transact(ctx, { if: [], then: [{ delete: keys.teardown }] });
    await one.mount(ctx, 'db', 'm');
  });

  it('repairs nothing', async () => {
    const one = await start();
    await one.create(ctx, 'db', {});
    plane.world.targets.clear();
    await one.upkeep.reconcile(ctx);
    expect(plane.world.targets.size).toBe(1);
    plane.world.targets.clear();
    isBeingTakenDown = true;
    await one.upkeep.reconcile(ctx);
    expect(plane.world.targets.size).toBe(0);
  });
});

describe('several nodes', () => {
  it('reject the mount of a volume that another node serves on loopback, and record no attachment', async () => {
    targetAddress = '127.0.0.1';
    const [one, two] = [await start('node-a'), await start('node-b')];
    await one.create(ctx, 'db', {});
    await expect(two.mount(ctx, 'db', 'b')).rejects.toThrow(
      /served on loopback \(127\.0\.0\.1\) of host node-a, .* On that host, set TARGET_ADDRESS/,
    );
    expect(await storedKeys()).not.toContainEqual(expect.stringContaining('/attachments/'));
  });

  /**
   * The state after `cluster init`: other hosts know the new address, but the volumes are not served there
   * yet.
   */
  async function afterInit() {
    targetAddress = '127.0.0.1';
    const before = await start('node-a');
    await before.create(ctx, 'db', {});
    const url = 'https://10.0.0.1:23790';
    const peer = { schema: 1, node: 'node-a', hostname: 'a', peerUrl: url, clientUrl: url } as const;
    const value = nodeRecords.peer.encode({
      ...peer,
      member: null,
      lost: false,
      leaving: false,
      sharesEngine: false,
    });
    await memory.transact(ctx, { if: [], then: [{ put: keys.peer('node-a'), value }] });
    targetAddress = '0.0.0.0';
    return { one: await start('node-a'), two: await start('node-b', createFakeDataPlane(plane.world)) };
  }

  it('wait for a target that moves from loopback after `cluster init`', async () => {
    const { one, two } = await afterInit();
    one.upkeep.follow(ctx);
    const mounted = two.mount(ctx, 'db', 'b');
    await sleep(300, ctx.signal);
    expect(await storedKeys()).not.toContainEqual(expect.stringContaining('/attachments/'));
    // Urgent: it does not wait until the engine has started.
    await one.upkeep.reconcile(ctx, 'urgent');
    await mounted;
  });

  it('wait for a target that moves from loopback only until the mount times out, and not at all if its host is unavailable', async () => {
    const { two } = await afterInit();
    await expect(two.mount(ctx, 'db', 'b')).rejects.toThrow('served on loopback');
    unavailableMs.set('node-a', 1000);
    await expect(two.mount(ctx, 'db', 'b')).rejects.toThrow('served on loopback');
    expect(await storedKeys()).not.toContainEqual(expect.stringContaining('/attachments/'));
  });

  it('see a target move to the new TARGET_ADDRESS once no node has the volume attached', async () => {
    targetAddress = '127.0.0.1';
    const one = await start('node-a');
    await one.create(ctx, 'db', {});
    await one.mount(ctx, 'db', 'a');
    targetAddress = '0.0.0.0';
    users = ['container'];
    const next = await start('node-a');
    await next.upkeep.reconcile(ctx);
    expect([...plane.world.targets.values()][0]?.address).toBe('127.0.0.1');
    users = [];
    await next.unmount(ctx, 'db', 'a');
    await next.upkeep.reconcile(ctx);
    expect([...plane.world.targets.values()][0]?.address).toBe('0.0.0.0');
    expect((await next.get(ctx, 'db')).status.target).toMatch(/^0\.0\.0\.0:/);
  });

  it('treat a volume as removed while the node that stores it is unavailable, but keep its name until that node is back', async () => {
    const [one, two] = [await start('node-a'), await start('node-b', createFakeDataPlane())];
    await one.create(ctx, 'db', {});
    await two.get(ctx, 'db');
    unavailableMs.set('node-a', 1);
    await two.remove(ctx, 'db');
    expect(two.list()).toEqual([]);
    await expect(two.get(ctx, 'db')).rejects.toMatchObject({ code: 'not_found' });
    await expect(two.create(ctx, 'db', {})).rejects.toThrow(
      'host node-a, which stores its data, is unavailable',
    );
    expect(plane.world.backing.size).toBe(1);
    unavailableMs.clear();
    await one.upkeep.reconcile(ctx);
    nothingIsLeft();
    await two.create(ctx, 'db', {});
  });
});

it('a host with the node ID of another host creates and mounts nothing', async () => {
  const [one, two] = [await start('node-a'), await start('node-b', createFakeDataPlane(plane.world))];
  await one.create(ctx, 'db', {});
  one.upkeep.follow(ctx);
  two.upkeep.follow(ctx);
  duplicate.host = 'host-1';
  await expect(two.create(ctx, 'new', {})).rejects.toThrow('host host-1 has the same node ID node-b');
  await expect(two.mount(ctx, 'db', 'b')).rejects.toThrow('host host-1');
  expect(await storedKeys()).toHaveLength(2);
  plane.world.targets.clear();
  await one.upkeep.reconcile(ctx);
  expect(plane.world.targets.size).toBe(0);
  duplicate.host = null;
  await eventually(() => two.mount(ctx, 'db', 'b'));
});

it('a host with the node ID of another host stops serving volumes to others, until it is the only one', async () => {
  const [one, two] = [await start('node-a'), await start('node-b', createFakeDataPlane(plane.world))];
  await one.create(ctx, 'db', {});
  one.upkeep.follow(ctx);
  await eventually(() => two.mount(ctx, 'db', 'b'));
  const served = () => [...plane.world.targets.values()][0];
  expect(served()?.admit).not.toBeNull();
  duplicate.host = 'host-1';
  await one.upkeep.reconcile(ctx, 'urgent');
  expect(served()).toMatchObject({ admit: null, isDirect: true });
  // The data may be missing on a copy. That must not hide the cause.
  plane.world.emptyPool = true;
  await expect(one.mount(ctx, 'db', 'a')).rejects.toThrow('host host-1 has the same node ID');
  plane.world.emptyPool = false;
  duplicate.host = null;
  await one.upkeep.reconcile(ctx);
  expect(served()).toMatchObject({ admit: { epoch: 1 }, isDirect: false });
});

it('a host with the node ID of another host removes and mounts no volume that the other host uses', async () => {
  const [one, two] = [await start('node-a'), await start('node-b', createFakeDataPlane(plane.world))];
  await one.create(ctx, 'db', {});
  one.upkeep.follow(ctx);
  await eventually(() => two.mount(ctx, 'db', 'b'));
  const before = await storedKeys();
  // The records say that node-b uses the volume, and no container of this host does.
  const clone = await start('node-b', createFakeDataPlane(plane.world));
  duplicate.host = 'host-1';
  await expect(clone.remove(ctx, 'db')).rejects.toThrow('host host-1 has the same node ID');
  await expect(clone.mount(ctx, 'db', 'c')).rejects.toThrow('host host-1 has the same node ID');
  expect(await storedKeys()).toEqual(before);
});

describe('a volume that another host has mounted', () => {
  /** node-a stores the data, and a container on node-b uses it. */
  async function mounted() {
    const [one, two] = [await start('node-a'), await start('node-b', createFakeDataPlane(plane.world))];
    await one.create(ctx, 'db', {});
    const backup = (await memory.range(ctx, keys.root)).entries;
    one.upkeep.follow(ctx);
    two.upkeep.follow(ctx);
    await eventually(() => two.mount(ctx, 'db', 'b'));
    users = ['web'];
    return { one, two, backup, served: () => [...plane.world.targets.values()][0] };
  }

  it('keeps its port, even if another process uses the port for a moment', async () => {
    const { one, served } = await mounted();
    const { port = 0 } = served() ?? {};
    plane.world.targets.clear();
    plane.world.takenPorts.add(port);
    await one.upkeep.reconcile(ctx, 'urgent');
    expect(served()).toBeUndefined();
    plane.world.takenPorts.clear();
    await one.upkeep.reconcile(ctx);
    expect(served()).toMatchObject({ port });
  });

  it.each(['the host that stores it', 'the host that uses it', 'a third host'])(
    'stays attached after a restore from an older backup, whichever host notices the restore first: %s',
    async (first) => {
      const { one, two, backup, served } = await mounted();
      const { epoch, chapUser, chapSecret } = served()?.admit ?? {};
      expect(epoch).toBe(1);
      const three = await start('node-c', createFakeDataPlane(plane.world));
      const { entries } = await memory.range(ctx, keys.root);
      const kept = new Set(backup.map(({ key }) => key).concat(keys.node('node-b'), keys.node('node-c')));
      const gone = entries.filter(({ key }) => !kept.has(key));
      await memory.transact(ctx, {
        if: [],
        then: [
          ...gone.map(({ key }) => ({ delete: key })),
          ...backup.map(({ key, value }) => ({ put: key, value })),
        ],
      });
      if (first === 'a third host') await expect(three.mount(ctx, 'db', 'c')).rejects.toThrow('volume db');
      const order = first === 'the host that uses it' ? [two, one] : [one, two];
      for (const service of [...order, ...order]) await service.upkeep.reconcile(ctx);
      await eventually(async () => {
        expect(served()?.admit).toMatchObject({ epoch, chapUser, chapSecret });
        expect((await two.get(ctx, 'db')).status).toMatchObject({ error: '', attachedTo: 'node-b' });
      });
    },
  );
});

it('a wrong secret from a restored backup never replaces the secret in use, even if etcd fails at that moment', async () => {
  const [one, two] = [await start('node-a'), await start('node-b', createFakeDataPlane(plane.world))];
  await one.create(ctx, 'db', {});
  one.upkeep.follow(ctx);
  await eventually(() => two.mount(ctx, 'db', 'b'));
  users = ['web'];
  const served = () => {
    const { epoch, chapUser, chapSecret } = [...plane.world.targets.values()][0]?.admit ?? {};
    return { epoch, chapUser, chapSecret };
  };
  const before = served();
  const [entry] = (await memory.range(ctx, keys.attachments)).entries;
  const attachment = nodeRecords.attachment.decode(entry!.key, entry!.value);
  const value = nodeRecords.attachment.encode({ ...attachment, chapSecret: 'made-up-by-a-restore' });
  stateDown = true;
  await memory.transact(ctx, { if: [], then: [{ put: entry!.key, value }] });
  for (let pass = 0; pass < 3; pass++) await one.upkeep.reconcile(ctx);
  expect(served()).toEqual(before);
  stateDown = false;
  await eventually(async () => {
    await one.upkeep.reconcile(ctx);
    const now = await memory.get(ctx, entry!.key);
    expect(nodeRecords.attachment.decode(entry!.key, now!.value).chapSecret).toBe(attachment.chapSecret);
  });
  expect(served()).toEqual(before);
});

describe('a host that was removed from the cluster', () => {
  /** node-a stores a volume and then goes away; node-b remains. */
  async function afterLoss(
    beforehand: (one: LocalVolumeService, two: LocalVolumeService) => Promise<unknown>,
  ) {
    const [one, two] = [await start('node-a'), await start('node-b', createFakeDataPlane(plane.world))];
    await one.create(ctx, 'db', {});
    const life = new AbortController();
    one.upkeep.follow({ ...ctx, signal: life.signal });
    await eventually(async () => {
      expect(await memory.get(ctx, keys.node('node-a'))).not.toBeNull();
    });
    await two.get(ctx, 'db');
    await beforehand(one, two);
    life.abort();
    unavailableMs.set('node-a', 1000);
    return two;
  }

  const nothing = () => Promise.resolve();
  const removeNodeA = () => memory.transact(ctx, { if: [], then: [{ delete: keys.node('node-a') }] });

  it.each([
    ['that no container used', nothing],
    ['that was mounted there', (one: LocalVolumeService) => one.mount(ctx, 'db', 'a')],
  ])('loses its volume %s: other hosts can remove it and reuse its name', async (_what, use) => {
    const two = await afterLoss(use);
    await removeNodeA();
    await eventually(async () => {
      await two.remove(ctx, 'db');
      expect(await storedKeys()).toEqual([expect.stringContaining('/given-up-volumes/')]);
    });
    await two.create(ctx, 'db', { size: '2G' });
    expect((await two.get(ctx, 'db')).status).toMatchObject({ size: '2 GiB' });
  });

  it('frees the name of a volume that was removed while the host was unavailable', async () => {
    const two = await afterLoss(nothing);
    await two.remove(ctx, 'db');
    await expect(two.create(ctx, 'db', {})).rejects.toThrow('host rm node-a" to free the name');
    await removeNodeA();
    await eventually(() => two.create(ctx, 'db', { size: '2G' }));
  });

  it('keeps a volume that another host still uses: its removal fails and names the container or host', async () => {
    const two = await afterLoss((_one, other) => eventually(() => other.mount(ctx, 'db', 'b')));
    users = ['web'];
    await removeNodeA();
    await eventually(() => expect(two.remove(ctx, 'db')).rejects.toThrow('in use by web'));
    const three = await start('node-c', createFakeDataPlane(plane.world));
    await expect(three.remove(ctx, 'db')).rejects.toThrow('in use on host node-b');
    expect(await storedKeys()).toHaveLength(3);
    users = [];
    await two.unmount(ctx, 'db', 'b');
    await two.remove(ctx, 'db');
    expect(await storedKeys()).toEqual([expect.stringContaining('/given-up-volumes/')]);
  });

  it('keeps a volume if the host that uses it is alive, or is unavailable for less than the failover time', async () => {
    await afterLoss((_one, other) => eventually(() => other.mount(ctx, 'db', 'b')));
    await removeNodeA();
    const three = await start('node-c', createFakeDataPlane(plane.world));
    unavailableMs.set('node-b', 1);
    await expect(three.remove(ctx, 'db')).rejects.toThrow('node-b');
    expect(await storedKeys()).toHaveLength(3);
    unavailableMs.set('node-b', 300);
    const alive = { schema: 1 as const, node: 'node-b', since: '', boot: '', addresses: [] };
    const value = nodeRecords.alive.encode(alive);
    await memory.transact(ctx, { if: [], then: [{ put: keys.alive('node-b'), value }] });
    await expect(three.remove(ctx, 'db')).rejects.toThrow('volume db');
    expect(await storedKeys()).toHaveLength(3);
    await memory.transact(ctx, { if: [], then: [{ delete: keys.alive('node-b') }] });
    await three.remove(ctx, 'db');
    expect(await storedKeys()).toEqual([
      expect.stringContaining('/evictions/node-b/'),
      expect.stringContaining('/given-up-volumes/'),
    ]);
  });

  it('still removes its own volumes', async () => {
    const one = await start('node-a');
    await one.create(ctx, 'db', {});
    await removeNodeA();
    await eventually(async () => {
      await one.remove(ctx, 'db');
      nothingIsLeft();
    });
  });

  it('keeps its volumes if it is alive', async () => {
    const two = await afterLoss(nothing);
    await removeNodeA();
    const alive = { schema: 1 as const, node: 'node-a', since: '', boot: '', addresses: [] };
    const value = nodeRecords.alive.encode(alive);
    await memory.transact(ctx, { if: [], then: [{ put: keys.alive('node-a'), value }] });
    await two.remove(ctx, 'db');
    await expect(two.create(ctx, 'db', {})).rejects.toThrow('is being removed');
    expect(await storedKeys()).toHaveLength(2);
  });
});

describe('unmount', () => {
  it('succeeds while etcd is unavailable, and releases the attachment later', async () => {
    const service = await start();
    await service.create(ctx, 'db', {});
    await service.mount(ctx, 'db', 'a');
    stateDown = true;
    await service.unmount(ctx, 'db', 'a');
    expect(plane.world.mounts.size).toBe(0);
    stateDown = false;
    await service.upkeep.reconcile(ctx);
    expect(await storedKeys()).not.toContainEqual(expect.stringContaining('/attachments/'));
  });

  it('keeps the device while a container still has it mounted', async () => {
    const service = await start();
    await service.create(ctx, 'db', {});
    await service.mount(ctx, 'db', 'a');
    const device = [...plane.world.devices.values()][0]?.device ?? '';
    plane.world.heldDevices.add(device);
    await service.unmount(ctx, 'db', 'a');
    expect(plane.world.devices.size).toBe(1);
    plane.world.heldDevices.clear();
    await service.upkeep.reconcile(ctx);
    expect(plane.world.devices.size).toBe(0);
  });

  it('keeps the device while its initiator stops, even if the initiator has stopped before', async () => {
    const service = await start();
    await service.create(ctx, 'db', {});
    await service.mount(ctx, 'db', 'a');
    const id = [...plane.world.devices.keys()][0] ?? '';
    plane.world.draining.add(id);
    await service.unmount(ctx, 'db', 'a');
    plane.world.draining.clear();
    await service.mount(ctx, 'db', 'b');

    const later = performance.now() + 3_600_000;
    vi.spyOn(performance, 'now').mockImplementation(() => later);
    try {
      plane.world.draining.add(id);
      await service.unmount(ctx, 'db', 'b');
    } finally {
      vi.restoreAllMocks();
    }
    expect(plane.world.mounts.size).toBe(0);
    expect(plane.world.devices.size).toBe(1);
  });

  it.each([
    ['removedByHand', 'releases the device, because the container was removed', 0],
    ['silent', 'keeps the device, because the engine may be stopping', 1],
  ] as const)('without an initiator (%s) %s', async (how, _what, left) => {
    const service = await start();
    await service.create(ctx, 'db', {});
    await service.mount(ctx, 'db', 'a');
    plane.world[how].add([...plane.world.devices.keys()][0] ?? '');
    await service.unmount(ctx, 'db', 'a');
    expect(plane.world.mounts.size).toBe(0);
    expect(plane.world.devices.size).toBe(left);
    expect((await storedKeys()).filter((key) => key.includes('/attachments/'))).toHaveLength(left);
  });

  it('succeeds for an unknown volume and an unknown mount id', async () => {
    const service = await start();
    await service.unmount(ctx, 'never', 'a');
    await service.create(ctx, 'db', {});
    await service.unmount(ctx, 'db', 'a');
    expect(service.inspectAll()).toMatchObject([{ status: { state: 'ready', mountsHere: 0 } }]);
  });
});

describe('the timer that compares mount counts with containers', () => {
  /** An earlier process counted a mount. */
  const mountByEarlier = async () => {
    const earlier = await start();
    await earlier.create(ctx, 'db', {});
    await earlier.mount(ctx, 'db', 'a');
  };

  it('removes counts of an earlier process at once if no container uses the volume', async () => {
    await mountByEarlier();
    const service = await start();
    await service.upkeep.reconcile(ctx);
    expect(service.inspectAll()).toMatchObject([{ status: { mountsHere: 0, attachedTo: '' } }]);
    expect(plane.world.mounts.size).toBe(0);
  });

  it('keeps counts while the device is busy: the engine may be copying files before it creates the container', async () => {
    await mountByEarlier();
    const service = await start();
    idleMs = 5000;
    await service.upkeep.reconcile(ctx);
    expect(service.inspectAll()).toMatchObject([{ status: { mountsHere: 1 } }]);
    idleMs = 15_000;
    await service.upkeep.reconcile(ctx);
    expect(service.inspectAll()).toMatchObject([{ status: { mountsHere: 0, attachedTo: '' } }]);
  });

  it('keeps its own recent counts, because the container may not be in the list yet', async () => {
    const service = await start();
    await service.create(ctx, 'db', {});
    await service.mount(ctx, 'db', 'a');
    await service.upkeep.reconcile(ctx);
    expect(service.inspectAll()).toMatchObject([{ status: { mountsHere: 1 } }]);
    expect(plane.world.mounts.size).toBe(1);
  });

  it('removes the duplicate count if an engine that was killed mounts the volume again with the same ID, but only after a minute, because a container could be starting', async () => {
    vi.useFakeTimers({ toFake: ['performance'] });
    try {
      await mountByEarlier();
      const service = await start();
      await service.mount(ctx, 'db', 'a');
      users = ['web'];
      await service.upkeep.reconcile(ctx);
      expect(service.inspectAll()).toMatchObject([{ status: { mountsHere: 2 } }]);
      vi.advanceTimersByTime(61_000);
      await service.upkeep.reconcile(ctx);
      expect(service.inspectAll()).toMatchObject([{ status: { mountsHere: 1 } }]);
      await service.unmount(ctx, 'db', 'a');
      expect(service.inspectAll()).toMatchObject([{ status: { mountsHere: 0, attachedTo: '' } }]);
    } finally {
      vi.useRealTimers();
    }
  });

  it('removes the extra mount count if an engine that was killed mounts the volume again with a new ID', async () => {
    vi.useFakeTimers({ toFake: ['performance'] });
    try {
      const earlier = await start();
      await earlier.create(ctx, 'db', {});
      for (const id of ['a', 'of one that stays down']) await earlier.mount(ctx, 'db', id);
      const service = await start();
      await service.mount(ctx, 'db', 'a');
      await service.unmount(ctx, 'db', 'a');
      await service.mount(ctx, 'db', 'b');
      users = ['web'];
      vi.advanceTimersByTime(61_000);
      await service.upkeep.reconcile(ctx);
      expect(service.inspectAll()).toMatchObject([{ status: { mountsHere: 1 } }]);
      await service.unmount(ctx, 'db', 'b');
      expect(service.inspectAll()).toMatchObject([{ status: { mountsHere: 0, attachedTo: '' } }]);
    } finally {
      vi.useRealTimers();
    }
  });

  it('counts containers again after the mount counts were lost, so that only the last unmount releases the volume', async () => {
    const earlier = await start();
    await earlier.create(ctx, 'db', {});
    await earlier.mount(ctx, 'db', 'a');
    await earlier.mount(ctx, 'db', 'b');
    rmSync(join(directory, 'node-a', 'mounts.json'));
    const service = await start();
    users = ['web', 'worker'];
    await service.upkeep.reconcile(ctx);
    expect(service.inspectAll()).toMatchObject([{ status: { mountsHere: 2 } }]);
    await service.unmount(ctx, 'db', 'a');
    expect(plane.world.mounts.size).toBe(1);
    await service.unmount(ctx, 'db', 'b');
    expect(plane.world.mounts.size).toBe(0);
    expect(plane.world.devices.size).toBe(0);
  });

  it.each([
    ['has stopped', 'stopped', 1],
    ['cannot be inspected', down, 2],
    ['runs', null, 2],
  ] as const)(
    'raises a count only for a listed container that may run: the container %s',
    async (_case, state, mountsHere) => {
      const service = await start();
      await service.create(ctx, 'db', {});
      await service.mount(ctx, 'db', 'a');
      users = ['web', 'job'];
      if (state !== null) notRunning = { job: state };
      await service.upkeep.reconcile(ctx);
      expect(service.inspectAll()).toMatchObject([{ status: { mountsHere } }]);
    },
  );

  it('keeps a mount whose count was lost until the engine reports which containers use the volume', async () => {
    const earlier = await start();
    await earlier.create(ctx, 'db', {});
    await earlier.mount(ctx, 'db', 'a');
    rmSync(join(directory, 'node-a', 'mounts.json'));
    const service = await start();
    users = down;
    await service.upkeep.reconcile(ctx);
    expect(plane.world.mounts.size).toBe(1);
    expect(plane.world.devices.size).toBe(1);
    users = [];
    await service.upkeep.reconcile(ctx);
    expect(plane.world.mounts.size).toBe(0);
    expect(plane.world.devices.size).toBe(0);
  });
});

describe('remove', () => {
  it('is rejected while a container uses the volume, even if its count was lost', async () => {
    const earlier = await start();
    await earlier.create(ctx, 'db', {});
    await earlier.mount(ctx, 'db', 'a');
    rmSync(join(directory, 'node-a', 'mounts.json'));
    const service = await start();
    users = ['web'];
    await expect(service.remove(ctx, 'db')).rejects.toThrow('volume db is in use by web');
    expect(plane.world.mounts.size).toBe(1);
  });

  it('leaves nothing behind, and succeeds when repeated', async () => {
    const service = await start();
    await service.create(ctx, 'db', {});
    await service.remove(ctx, 'db');
    await service.remove(ctx, 'db');
    nothingIsLeft();
    expect(await storedKeys()).toEqual([]);
  });

  it('is rejected with the names of the containers that use the volume, and the volume still works', async () => {
    const service = await start();
    await service.create(ctx, 'db', {});
    await service.mount(ctx, 'db', 'a');
    users = ['web'];
    await expect(service.remove(ctx, 'db')).rejects.toMatchObject({
      code: 'in_use',
      message: expect.stringContaining('web') as string,
    });
    await service.mount(ctx, 'db', 'b');
    expect(plane.world.mounts.size).toBe(1);
  });

  it('is rejected while another node uses the volume', async () => {
    const [one, two] = [await start('node-a'), await start('node-b')];
    await one.create(ctx, 'db', {});
    await one.mount(ctx, 'db', 'a');
    await expect(two.remove(ctx, 'db')).rejects.toMatchObject({ code: 'in_use' });
    expect(plane.world.mounts.size).toBe(1);
  });

  it('on another node is finished at once by the node that stores the volume', async () => {
    const [one, two] = [await start('node-a'), await start('node-b')];
    one.upkeep.follow(ctx);
    await one.create(ctx, 'db', {});
    await two.remove(ctx, 'db');
    await eventually(async () => {
      expect(await storedKeys()).toEqual([]);
    });
    nothingIsLeft();
  });

  it('ignores a stale mount count, as after a lost reply', async () => {
    const service = await start();
    await service.create(ctx, 'db', {});
    await service.mount(ctx, 'db', 'lost');
    const again = await start();
    await again.remove(ctx, 'db');
    nothingIsLeft();
  });

  it('is rejected right after a mount, because a container may be starting', async () => {
    const service = await start();
    await service.create(ctx, 'db', {});
    await service.mount(ctx, 'db', 'a');
    await expect(service.remove(ctx, 'db')).rejects.toMatchObject({
      code: 'in_use',
      message: expect.stringMatching(/mounted \d+ s ago.*try again in \d+ s/) as string,
    });
    expect(plane.world.mounts.size).toBe(1);
    await service.unmount(ctx, 'db', 'a');
    await service.remove(ctx, 'db');
    nothingIsLeft();
  });
});

describe('get', () => {
  it('returns a known volume while etcd is unavailable, also after a restart', async () => {
    const service = await start();
    await service.create(ctx, 'db', {});
    stateDown = true;
    await expect(service.get(ctx, 'db')).resolves.toMatchObject({ name: 'db' });
    const again = await start();
    await expect(again.get(ctx, 'db')).resolves.toMatchObject({ name: 'db' });
    await expect(again.get(ctx, 'other')).rejects.toMatchObject({
      code: 'not_found',
      message: expect.stringContaining('etcd is unavailable') as string,
    });
  });

  it('fails for an unknown name if etcd is unavailable and the cache is incomplete', async () => {
    stateDown = true;
    memory.watch = () => ({ close: () => undefined });
    const service = await start();
    await expect(service.get(ctx, 'db')).rejects.toMatchObject({ code: 'unavailable' });
  });
});

describe('a plugin that dies', () => {
  /** The user's steps up to the operation in which the plugin dies. */
  const stories: Record<string, (service: LocalVolumeService) => Promise<void>> = {
    create: (service) => service.create(ctx, 'db', {}),
    mount: async (service) => {
      await service.create(ctx, 'db', {});
      await service.mount(ctx, 'db', 'a');
    },
    unmount: async (service) => {
      await service.create(ctx, 'db', {});
      await service.mount(ctx, 'db', 'a');
      await service.unmount(ctx, 'db', 'a');
    },
    remove: async (service) => {
      await service.create(ctx, 'db', {});
      await service.mount(ctx, 'db', 'a');
      await service.unmount(ctx, 'db', 'a');
      await service.remove(ctx, 'db');
    },
  };
  const cases = Object.keys(stories).flatMap((story) =>
    (['before', 'after'] as const).flatMap((when) =>
      Array.from({ length: 14 }, (_, effect) => [story, when, effect] as const),
    ),
  );

  it.each(sampleOf(cases))(
    'during %s, %s step %i, leaves a state that the next start completes or undoes',
    async (story, when, effect) => {
      const dying = await start();
      // A dead process changes nothing more, neither on the host nor in shared state.
      plane.dieAt(effect, when, () => {
        stateDown = true;
      });
      await stories[story]?.(dying).catch(() => undefined);
      plane.revive();
      stateDown = false;

      const next = await start();
      await next.upkeep.reconcile(ctx);
      await next.upkeep.reconcile(ctx);
      await next.create(ctx, 'db', {});
      await next.mount(ctx, 'db', 'z');
      expect(plane.world.mounts.size).toBe(1);
      expect(plane.effects.filter((name) => name.startsWith('mkfs')).length).toBeLessThanOrEqual(
        plane.effects.filter((name) => name.startsWith('createReplica')).length,
      );
      await next.unmount(ctx, 'db', 'z');
      await next.remove(ctx, 'db');
      nothingIsLeft();
      expect(await storedKeys()).toEqual([]);
    },
  );
});

describe('a pool whose disk is not mounted', () => {
  it('prevents the removal of its volumes, because their data would remain without a record', async () => {
    const service = await start();
    await service.create(ctx, 'db', {});
    plane.world.emptyPool = true;
    await expect(service.remove(ctx, 'db')).rejects.toThrow('pool default is empty');
    expect(service.inspectAll()).toMatchObject([{ name: 'db', status: { state: 'ready' } }]);
    plane.world.emptyPool = false;
    await service.remove(ctx, 'db');
    nothingIsLeft();
  });

  it('keeps the record of a volume that another host removed until its data can be deleted', async () => {
    const service = await start();
    await service.create(ctx, 'db', {});
    const key = keys.volume('db');
    const { value = '', modRevision = 0 } = (await memory.get(ctx, key)) ?? {};
    const removing = JSON.stringify({
      ...(JSON.parse(value) as object),
      status: 'removing',
    });
    await memory.transact(ctx, { if: [{ key, modRevision }], then: [{ put: key, value: removing }] });
    plane.world.emptyPool = true;
    await eventually(async () => {
      await service.upkeep.reconcile(ctx);
      expect(service.inspectAll()).toMatchObject([
        { status: { state: 'removing', error: expect.stringContaining('pool default is empty') as string } },
      ]);
      expect(plane.effects.at(-1)).toMatch(/^removeTarget/);
    });
    plane.world.emptyPool = false;
    plane.dieAt(0, 'after', () => undefined);
    await service.upkeep.reconcile(ctx);
    expect(plane.effects.at(-1)).toMatch(/^deleteReplica/);
    plane.revive();
    // A crash after the data was deleted leaves an empty pool as well.
    plane.world.emptyPool = true;
    await (await start()).upkeep.reconcile(ctx);
    nothingIsLeft();
    expect(await storedKeys()).toEqual([]);
  });

  it('is not detected by mistake if the record of a volume is damaged', async () => {
    const service = await start();
    await service.create(ctx, 'hurt', {});
    const key = keys.volume('hurt');
    const entry = await memory.get(ctx, key);
    await memory.transact(ctx, {
      if: [{ key, modRevision: entry?.modRevision ?? 0 }],
      then: [{ put: key, value: '{"schema":1,' }],
    });
    await eventually(async () => {
      await expect(service.mount(ctx, 'hurt', 'one')).rejects.toThrow('damaged');
    });
    await service.create(ctx, 'well', {});
    expect((await service.get(ctx, 'well')).status).toMatchObject({ state: 'ready' });
  });

  it('accepts no new volume', async () => {
    const service = await start();
    plane.world.emptyPool = true;
    await service.create(ctx, 'first', {});
    await expect(service.create(ctx, 'db', {})).rejects.toThrow('pool default is empty');
    expect(service.inspectAll()).toMatchObject([{ name: 'first' }]);
  });
});

it('after an unmount, a target whose port is in use moves to another port, and the attachment is released', async () => {
  const service = await start();
  await service.create(ctx, 'db', {});
  await service.mount(ctx, 'db', 'one');
  const [before] = [...plane.world.targets.values()];
  plane.world.takenPorts.add(before?.port ?? 0);
  await service.unmount(ctx, 'db', 'one');
  const [after] = [...plane.world.targets.values()];
  expect(after?.admit).toBeNull();
  expect(after?.port).not.toBe(before?.port);
  expect((await service.get(ctx, 'db')).status).toMatchObject({ attachedTo: '', error: '' });
});
