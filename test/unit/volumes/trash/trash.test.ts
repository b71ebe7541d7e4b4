/** The trash on two hosts in memory. `home` stores the volumes, and `other` only sends commands. */
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import type { OwnEvent } from '../../../../src/docker/own-events.js';
import { AppError } from '../../../../src/errors.js';
import type { FailPoint } from '../../../../src/lib/fail-points.js';
import { sleep } from '../../../../src/lib/sleep.js';
import { createLog } from '../../../../src/log.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import { type NodeRecord, records } from '../../../../src/cluster/state/records.js';
import type { Entry, State } from '../../../../src/cluster/state/state.js';
import type { VolumeDeps } from '../../../../src/volumes/deps.js';
import { withWantedSize } from '../../../../src/volumes/records/growth.js';
import { TrashRecords } from '../../../../src/volumes/records/trash-records.js';
import { createMemoryState } from '../../../fakes/memory-state.js';
import { DISK_BYTES } from '../../../fakes/pool.js';
import { engineWith } from '../../../fakes/volume-deps.js';
import { createVolumeHost, ctx, type VolumeHost, type VolumeProcess } from '../../../fakes/volume-host.js';
import { eventually } from '../../../support/eventually.js';
import { stub } from '../../../support/stub.js';
import { isInSample } from '../../../support/exhaustive.js';

const MIB = 2 ** 20;
const GIB = 2 ** 30;
const DAY = 86_400_000;
/** That of the fake disk. */
const RESERVE = GIB;

let memory: State;
let host: VolumeHost;
let otherHost: VolumeHost;
let home: VolumeProcess;
let other: VolumeProcess;
let isHomeAway: boolean;

async function setUp(): Promise<void> {
  memory = createMemoryState();
  isHomeAway = false;
  for (const node of ['home', 'other']) await recordNode(node, DISK_BYTES);
  const unavailableMs = (node: string) => (node === 'home' && isHomeAway ? 1000 : 0);
  host = createVolumeHost('iscsi', { node: 'home', memory, unavailableMs });
  otherHost = createVolumeHost('iscsi', { node: 'other', memory, unavailableMs });
  host.changed = { trashKeepMs: 3 * DAY };
  host.plane.world.hasOwnDisk = true;
  [home, other] = [await start(host), await start(otherHost)];
}

async function tearDown(): Promise<void> {
  for (const process of [home, other]) process.die();
  for (const one of [host, otherHost]) await one.close();
  await memory.close();
}

beforeEach(setUp);
afterEach(async () => {
  vi.restoreAllMocks();
  await tearDown();
});

async function recordNode(id: string, freeBytes: number, problems?: NodeRecord['problems']): Promise<void> {
  const value = records.node.encode({
    schema: 1,
    id,
    hostname: `${id}-host`,
    address: '127.0.0.1',
    engineVersion: '',
    pluginVersion: '',
    labels: {},
    problems,
    pools: {
      default: { sizeBytes: DISK_BYTES, freeBytes, disk: 'first' },
      beside: { sizeBytes: DISK_BYTES, freeBytes, disk: 'first' },
      apart: { sizeBytes: DISK_BYTES, freeBytes, disk: 'second' },
    },
  });
  await memory.transact(ctx, { if: [], then: [{ put: keys.node(id), value }] });
}

async function start(on: VolumeHost): Promise<VolumeProcess> {
  const process = await on.start();
  await process.call(async () => {
    process.upkeep.follow(ctx);
    await process.upkeep.reconcile(ctx, 'urgent');
  });
  return process;
}

async function restartHome(changed: Partial<VolumeDeps> = {}): Promise<void> {
  home.die();
  host.changed = { ...host.changed, ...changed };
  home = await start(host);
}

const world = () => host.plane.world;
const inTrash = () => [...world().trash.keys()];
const listed = (on = home) => on.trashService.list().map(({ id }) => id);
const tidy = () => home.call(() => home.trash.tidy(ctx));
const remove = (name: string, on = home) => on.call(() => on.service.remove(ctx, name));
const removeNow = (name: string, on = home) =>
  on.call(() => on.trashService.remove(ctx, name, { now: true }));
const restore = (name: string, newName?: string, on = home) =>
  on.call(() => on.trashService.restore(ctx, name, newName));
const statusOf = async (name: string, on = home) => (await on.call(() => on.service.get(ctx, name))).status;

async function create(name: string, options: Record<string, string> = {}): Promise<string> {
  await home.call(() => home.service.create(ctx, name, { size: '1G', ...options }));
  return (await statusOf(name)).id ?? '';
}

async function use(name: string): Promise<void> {
  await home.call(() => home.service.mount(ctx, name, 'mount'));
  await home.call(() => home.service.unmount(ctx, name, 'mount'));
}

/** Creates a volume with a file system, and removes it. Returns its ID once both hosts list it. */
async function deleted(name: string): Promise<string> {
  const id = await create(name);
  await use(name);
  await remove(name);
  await eventually(() => {
    expect(listed(other)).toContain(id);
  });
  return id;
}

/** Checks that the volume works, and that nothing has created or formatted its data a second time. */
async function expectRestored(name: string, id: string): Promise<void> {
  await use(name);
  expect(await statusOf(name)).toMatchObject({ id, state: 'ready', error: '' });
  const made = host.plane.effects.filter((one) => [`createReplica ${id}`, `mkfs ${id}`].includes(one));
  expect(made).toHaveLength(2);
  expect(inTrash().includes(id)).toBe(false);
  expect(listed().includes(id)).toBe(false);
}

async function volumeRecords(): Promise<readonly Entry[]> {
  return (await memory.range(ctx, keys.root)).entries.filter(({ key }) => !key.startsWith(keys.nodes));
}

async function expectNothingLeft(): Promise<void> {
  expect(inTrash()).toEqual([]);
  expect(world().backing.size).toBe(0);
  expect(world().targets.size).toBe(0);
  expect(await volumeRecords()).toEqual([]);
}

/** Replaces the records of all volumes while the plugin is stopped, as the restore of a backup does. */
async function restoreRecords(backup: readonly Entry[]): Promise<void> {
  home.die();
  await memory.transact(ctx, { if: [], then: (await volumeRecords()).map(({ key }) => ({ delete: key })) });
  await memory.transact(ctx, { if: [], then: backup.map(({ key, value }) => ({ put: key, value })) });
  await restartHome();
  await home.call(() => home.upkeep.reconcile(ctx));
  await tidy();
}

describe('a removed volume', () => {
  it('frees its name, and comes back with its data on the command of another host', async () => {
    const id = await deleted('db');
    expect(home.service.inspectAll()).toEqual([]);
    expect(inTrash()).toEqual([id]);
    expect(world().targets.size).toBe(0);
    expect(other.trashService.list()).toMatchObject([{ name: 'db', host: 'home-host', sizeBytes: GIB }]);
    await restore('db', undefined, other);
    await expectRestored('db', id);
    // The attachment before the removal had the first epoch.
    expect((await volumeRecords()).find(({ key }) => key === keys.volume('db'))?.value).toContain(
      '"epoch":2',
    );
  });

  it('is named in the status of a new volume with its name, and needs another name then', async () => {
    const id = await deleted('db');
    const newId = await create('db');
    expect((await statusOf('db')).restorable).toContain(`docker openebs volume restore ${id} --as NEW_NAME`);
    await expect(restore('db')).rejects.toMatchObject({ code: 'conflict' });
    await expect(restore('db', '../x')).rejects.toMatchObject({ code: 'invalid_argument' });
    await restore(id, 'db-old');
    await expectRestored('db-old', id);
    expect(await statusOf('db')).toMatchObject({ id: newId });
    expect(await statusOf('db')).not.toHaveProperty('restorable');
  });

  it('is the newest of its name, unless the user gives an ID', async () => {
    const [first, second] = [await deleted('db'), await deleted('db')];
    await expect(removeNow('db')).rejects.toThrow(`${second}, ${first}`);
    expect(await restore('db')).toMatchObject({ restored: { id: second }, others: [{ id: first }] });
    await removeNow('db', other);
    expect(inTrash()).toEqual([first]);
    expect(world().backing.size).toBe(0);
    await removeNow(first, other);
    await expectNothingLeft();
    await expect(restore('db')).rejects.toMatchObject({ code: 'not_found' });
  });

  it('is found by its ID, even if another one has that as its name', async () => {
    const id = await deleted('db');
    await deleted(id);
    expect(await restore(id, 'old')).toMatchObject({ restored: { id } });
  });

  it('is not restored behind a local volume of Docker', async () => {
    const id = await deleted('db');
    const localVolumes = () => Promise.resolve(new Map([['db', { directory: '/db' }]]));
    await restartHome({ engine: { ...engineWith(() => []), localVolumes } });
    await expect(restore('db')).rejects.toThrow('a local volume of Docker');
    expect(await restore('db', 'old')).toMatchObject({ restored: { id } });
  });

  it('costs a regular check no second look into its pool', async () => {
    await deleted('db');
    const findInTrash = vi.spyOn(host.plane.pool, 'findInTrash');
    await tidy();
    expect(findInTrash.mock.calls).toEqual([]);
    expect([...home.trash.pools()]).toEqual(['default']);
  });

  it('keeps its time if the plugin starts with a clock that is days ahead', async () => {
    const id = await deleted('db');
    const wallMs = Date.now() + 10 * DAY;
    vi.spyOn(Date, 'now').mockReturnValue(wallMs);
    await restartHome();
    await tidy();
    const now = performance.now.bind(performance);
    vi.spyOn(performance, 'now').mockImplementation(() => now() + DAY);
    await tidy();
    expect(inTrash()).toEqual([id]);
    expect((Date.parse(home.trashService.list()[0]!.expiresAt) - wallMs) / DAY).toBeCloseTo(2, 1);
  });

  it('survives the repetition of a command that has deleted its successor for good', async () => {
    const id = await deleted('db');
    await create('db');
    await removeNow('db');
    await expect(removeNow('db')).rejects.toThrow(`give its ID (${id})`);
    expect(inTrash()).toEqual([id]);
    expect(listed()).toEqual([id]);
  });

  it('keeps its time if the clock was behind at its removal', async () => {
    const wall = vi.spyOn(Date, 'now').mockReturnValue(Date.now() - 10 * DAY);
    const id = await create('db');
    await remove('db');
    wall.mockRestore();
    await tidy();
    const now = performance.now.bind(performance);
    vi.spyOn(performance, 'now').mockImplementation(() => now() + DAY);
    await tidy();
    expect(inTrash()).toEqual([id]);
  });

  it('is not reported as purged while the disk of its pool is missing', async () => {
    const id = await deleted('db');
    world().emptyPool = true;
    await expect(removeNow(id)).rejects.toThrow('is not mounted');
    expect(listed()).toEqual([id]);
    isHomeAway = true;
    await removeNow(id, other);
    await restartHome();
    await tidy();
    expect(await memory.get(ctx, keys.deletedVolume(id))).not.toBeNull();
    world().emptyPool = false;
    await tidy();
    await expectNothingLeft();
  });

  it('keeps its record if its host crashes during the removal, and starts without the disk', async () => {
    const id = await create('db');
    host.atPoint = (point) => point === 'after trashReplica';
    void remove('db');
    await home.died;
    host.atPoint = null;
    world().emptyPool = true;
    await restartHome();
    await expect(remove('db')).rejects.toThrow('is not mounted');
    world().emptyPool = false;
    await remove('db');
    expect(listed()).toEqual([id]);
  });

  it('is adopted by a host with a new ID, once the former one has left the cluster', async () => {
    const id = await deleted('db');
    home.die();
    for (const [volumeId, data] of world().trash) otherHost.plane.world.trash.set(volumeId, data);
    other.die();
    otherHost.changed = { trashKeepMs: 3 * DAY };
    const hostsAfterStart = async () => {
      other = await start(otherHost);
      await other.call(() => other.trash.tidy(ctx));
      other.die();
      return other.trashService.list();
    };
    expect(await hostsAfterStart()).toMatchObject([{ id, node: 'home' }]);
    await memory.transact(ctx, { if: [], then: [{ delete: keys.node('home') }] });
    expect(await hostsAfterStart()).toMatchObject([{ id, node: 'other' }]);
  });

  it('skips the trash if it is anonymous, was never ready, or TRASH_KEEP is 0', async () => {
    await create('a'.repeat(64));
    await remove('a'.repeat(64));
    host.plane.failAt(1, 'before');
    await expect(create('broken')).rejects.toThrow('injected');
    await expectNothingLeft();
    await deleted('earlier');
    await restartHome({ trashKeepMs: 0 });
    await create('db');
    await remove('db');
    expect(inTrash()).toHaveLength(1);
    await tidy();
    await expectNothingLeft();
  });

  it('is purged when its time is over, and not before', async () => {
    const id = await deleted('db');
    await tidy();
    const now = performance.now.bind(performance);
    const clock = vi.spyOn(performance, 'now').mockImplementation(() => now() + 2.9 * DAY);
    await tidy();
    expect(inTrash()).toEqual([id]);
    clock.mockImplementation(() => now() + 3 * DAY);
    await tidy();
    await expectNothingLeft();
  });

  it('does not count for MAX_VOLUMES, but its restore does', async () => {
    await restartHome({ maxVolumes: 1 });
    const id = await deleted('db');
    await create('new');
    await expect(restore('db')).rejects.toThrow('MAX_VOLUMES');
    expect(listed()).toEqual([id]);
    expect(inTrash()).toEqual([id]);
  });

  it('keeps its record while the disk of its pool is missing', async () => {
    const id = await deleted('db');
    world().emptyPool = true;
    await tidy();
    await expect(restore('db')).rejects.toThrow('keeps trying');
    world().emptyPool = false;
    await expectRestored('db', id);
  });

  it('tells another host why its restore fails, and is restored when the cause is gone', async () => {
    const id = await deleted('db');
    world().emptyPool = true;
    await expect(restore('db', undefined, other)).rejects.toThrow(/keeps trying: the volume's data/);
    world().emptyPool = false;
    await expectRestored('db', id);
  });

  it('is restored although its host still reports a problem from before the removal', async () => {
    const id = await deleted('db');
    await recordNode('home', DISK_BYTES, { since: '', volumes: { db: 'the pool is full' } });
    // A host that restores at once would leave the other one no time to read its report.
    host.pause = () => sleep(5);
    await restore('db', undefined, other);
    await expectRestored('db', id);
  });

  it('has no problem after its restore if it was removed in the middle of a check', async () => {
    await create('db');
    const removals: Promise<void>[] = [];
    vi.spyOn(host.plane.pool, 'sizeOf').mockImplementationOnce(async () => {
      removals.push(remove('db', other));
      await eventually(() => {
        expect(home.service.inspectAll().map(({ status }) => status.state)).not.toContain('ready');
      });
      return GIB;
    });
    const maintain = vi.spyOn(host.plane.pool, 'maintain');
    await home.call(() => home.upkeep.reconcile(ctx));
    await Promise.all(removals);
    expect(removals.length).toBe(1);
    expect(maintain.mock.calls).toEqual([]);
    await restore('db');
    expect(home.service.problems()).toEqual({});
  });

  it('cannot be restored while its host is unavailable, which purges it on request when it is back', async () => {
    const id = await deleted('db');
    home.die();
    isHomeAway = true;
    await expect(restore('db', undefined, other)).rejects.toThrow('host home-host, which is unavailable');
    await removeNow(id, other);
    expect(listed(other)).toEqual([]);
    await restartHome();
    await tidy();
    await expectNothingLeft();
  });
});

const leaveFree = (bytes: number) => (world().otherBytes = DISK_BYTES - inTrash().length * GIB - bytes);
/** Purges as for a writer that needs this much free space. */
const reclaim = (freeBytes: number, pool = 'default') =>
  home.call(() =>
    home.trash.reclaim(ctx, pool, { bytesOn: (disk) => freeBytes - disk.freeBytes, why: 'db needed it' }),
  );

describe('a command that lacks room', () => {
  const full = new AppError('no_space', 'pool default is full');
  const ADVICE = /The trash has 2 ?GiB on that disk: .*volume rm --now ID/;

  it('does not purge for a new volume, and works after its advice was followed', async () => {
    const ids = [await deleted('one'), await deleted('two')];
    leaveFree(RESERVE / 2);
    const { pool } = host.plane;
    vi.spyOn(pool, 'requireSpace').mockImplementation(async () => {
      if ((await pool.disk()).freeBytes < RESERVE) throw full;
    });
    await expect(create('thin')).rejects.toThrow(ADVICE);
    await expect(create('thick', { provision: 'thick' })).rejects.toThrow(ADVICE);
    await expect(create('huge', { provision: 'thick', size: '2G' })).rejects.toThrow('alone is not enough');
    expect(inTrash()).toEqual(ids);
    await removeNow(ids[1]!);
    await create('thin');
    expect(inTrash()).toEqual(ids.slice(0, 1));
  });

  it('does not purge for a thick volume that grows', async () => {
    const ids = [await deleted('one'), await deleted('two')];
    await create('thick', { size: '1G', provision: 'thick' });
    vi.spyOn(host.plane.pool, 'usage').mockResolvedValue({ allocatedBytes: GIB, idleBytes: 0 });
    vi.spyOn(host.plane.pool, 'grow').mockRejectedValue(full);
    leaveFree(RESERVE + GIB);
    const key = keys.volume('thick');
    const read = async () => records.volume.decode(key, (await memory.get(ctx, key))!.value);
    const value = records.volume.encode(withWantedSize(await read(), 3.5 * GIB));
    await memory.transact(ctx, { if: [], then: [{ put: key, value }] });
    await eventually(async () => {
      await home.call(() => home.upkeep.reconcile(ctx));
      expect((await read()).growthFailure).toMatch(ADVICE);
    });
    expect(inTrash()).toEqual(ids);
  });

  it('is not placed on the space of the trash, and names that for all pools of its disk', async () => {
    await recordNode('home', RESERVE + GIB / 2);
    const ids = [await deleted('one'), await deleted('two')];
    const place = (options: Record<string, string>) =>
      other.call(() =>
        other.service.create(ctx, 'new', { size: '1G', provision: 'thick', node: 'home-host', ...options }),
      );
    await expect(place({})).rejects.toThrow(ADVICE);
    await expect(place({ pool: 'beside' })).rejects.toThrow(ADVICE);
    await expect(place({ pool: 'apart' })).rejects.toThrow(/is needed$/);
    await expect(place({ size: '3G' })).rejects.toThrow('alone is not enough');
    expect(inTrash()).toEqual(ids);
  });

  it('deletes nothing if a removed volume does not fit into the trash, until the user says so', async () => {
    const [earlier, id] = [await deleted('earlier'), await create('db')];
    vi.spyOn(host.plane.pool, 'trash').mockRejectedValue(full);
    await expect(remove('db')).rejects.toThrow('docker openebs volume rm --now db');
    expect(inTrash()).toEqual([earlier]);
    expect([...world().backing.keys()]).toEqual([id]);
    await removeNow('db');
    expect(inTrash()).toEqual([earlier]);
    expect(world().backing.size).toBe(0);
  });

  it('keeps a volume that has reached the trash before the error', async () => {
    const id = await create('db');
    const { pool } = host.plane;
    const move = pool.trash.bind(pool);
    vi.spyOn(pool, 'trash').mockImplementationOnce((...args) =>
      move(...args).then(() => Promise.reject(full)),
    );
    await remove('db');
    expect(listed()).toEqual([id]);
  });
});

describe('a disk that runs short', () => {
  it('keeps its trash below its reserve while nobody writes, also after one large allocation', async () => {
    const id = await deleted('db');
    for (const freeBytes of [9 * GIB, 9 * GIB, 100 * MIB, 100 * MIB, 100 * MIB]) {
      leaveFree(freeBytes);
      await tidy();
    }
    expect(inTrash()).toEqual([id]);
  });

  it('keeps its trash after a thick volume and one large allocation', async () => {
    const id = await deleted('db');
    leaveFree(6 * GIB);
    await tidy();
    await create('thick', { size: '2G', provision: 'thick' });
    for (const freeBytes of [4 * GIB, 100 * MIB]) {
      leaveFree(freeBytes);
      await tidy();
    }
    expect(inTrash()).toEqual([id]);
  });

  it('keeps its trash if only claims have taken its free space', async () => {
    const id = await deleted('db');
    const disk = { id: 'disk', sizeBytes: DISK_BYTES, freeBytes: 0, claimedBytes: GIB, rootFreeBytes: GIB };
    vi.spyOn(host.plane.pool, 'disk').mockResolvedValue(disk);
    await tidy();
    expect(inTrash()).toEqual([id]);
  });

  it('purges for another program before that has filled it', async () => {
    const ids = [await deleted('one'), await deleted('two')];
    const afterWrites = async (freeBytes: number) => {
      leaveFree(freeBytes);
      await tidy();
      return inTrash();
    };
    for (const freeMib of [1900, 1500, 1100]) expect(await afterWrites(freeMib * MIB)).toEqual(ids);
    expect(await afterWrites(700 * MIB)).toEqual(ids.slice(1));
  });

  it('purges the oldest volumes, and waits for the disk once', async () => {
    const ids = [await deleted('one'), await deleted('two'), await deleted('three')];
    leaveFree(0);
    const awaitRelease = vi.spyOn(host.plane.pool, 'awaitRelease');
    await reclaim(2 * GIB);
    expect(inTrash()).toEqual(ids.slice(2));
    expect(listed()).toEqual(ids.slice(2));
    expect(awaitRelease.mock.calls.length).toBe(1);
  });

  it('spares small volumes if a later one must go anyway', async () => {
    const small = await deleted('small');
    await create('large', { size: '5G' });
    await remove('large');
    const newest = await deleted('newest');
    world().otherBytes = DISK_BYTES - 7 * GIB;
    await reclaim(3 * GIB);
    expect(inTrash()).toEqual([small, newest]);
  });

  it('purges once for two callers that need the same space', async () => {
    const ids = [await deleted('one'), await deleted('two')];
    leaveFree(0);
    await Promise.all([reclaim(GIB), reclaim(GIB)]);
    expect(inTrash()).toEqual(ids.slice(1));
  });

  it('does not wait for a regular check that waits for etcd', async () => {
    await deleted('db');
    await restartHome({ trashKeepMs: 0 });
    const [isAsked, answer] = [Promise.withResolvers<undefined>(), Promise.withResolvers<never>()];
    vi.spyOn(TrashRecords.prototype, 'fetch').mockImplementationOnce(() => {
      isAsked.resolve(undefined);
      return answer.promise;
    });
    const tidying = tidy();
    await isAsked.promise;
    host.stateAway = true;
    leaveFree(0);
    await reclaim(GIB);
    expect(inTrash()).toEqual([]);
    answer.reject(new AppError('unavailable', 'etcd is unavailable'));
    await tidying;
  });

  it('keeps a volume restorable when it purges a copy of it in another pool', async () => {
    const id = await deleted('db');
    const { pool } = host.plane;
    const copies = (await pool.listTrash()).map((data) => ({ ...data, pool: 'copy' }));
    vi.spyOn(pool, 'listTrash').mockResolvedValueOnce(copies);
    const purge = vi.spyOn(host.plane.pools.of('copy'), 'purge').mockResolvedValueOnce();
    await reclaim(Infinity, 'copy');
    await tidy();
    expect(purge.mock.calls).toMatchObject([[{ pool: 'copy' }]]);
    await restore('db');
    await expectRestored('db', id);
  });

  it('goes on after a volume that it cannot purge, which can still be restored', async () => {
    const [stuck] = [await deleted('one'), await deleted('two')];
    vi.spyOn(host.plane.pool, 'purge').mockRejectedValueOnce(new AppError('unavailable', 'immutable'));
    leaveFree(0);
    await reclaim(GIB);
    expect(inTrash()).toEqual([stuck]);
    expect(listed()).toEqual([stuck]);
  });

  it('purges without etcd, and corrects the records later', async () => {
    const ids = [await deleted('one'), await deleted('two')];
    leaveFree(0);
    host.stateAway = true;
    await tidy();
    expect(inTrash()).toEqual(ids.slice(1));
    host.stateAway = false;
    await eventually(async () => {
      await tidy();
      expect(listed()).toEqual(ids.slice(1));
    });
  });
});

describe('a purge before its time', () => {
  let events: OwnEvent[];
  let notices: string[];

  function listen(): void {
    home.trash.earlyDeletions.start(ctx, {
      events: stub({ note: (event) => void events.push(event) }),
      notify: (_ctx, text) => Promise.resolve(void notices.push(text)),
    });
  }

  beforeEach(() => {
    [events, notices] = [[], []];
    mkdirSync(join(host.directory, 'var/lib/openebs/cache'), { recursive: true });
    listen();
  });

  async function expectReported(id: string): Promise<void> {
    await eventually(async () => {
      await tidy();
      const report = {
        volumeId: id,
        name: 'db',
        host: 'home-host',
        allocatedBytes: GIB,
        why: 'db needed it',
      };
      expect(other.trashService.earlyDeletions()).toMatchObject([report]);
      expect(events).toMatchObject([
        { type: 'volume', action: 'purge', actorId: 'db', attributes: { reason: 'db needed it' } },
      ]);
      expect(notices).toEqual([expect.stringMatching(/volume db .* before its time.*: db needed it/)]);
      expect(host.leftFiles().filter((name) => name.includes('early'))).toEqual([]);
    });
  }

  it('is reported once, and a restore on any host says when and why', async () => {
    const id = await deleted('db');
    leaveFree(0);
    await reclaim(GIB);
    await expectReported(id);
    await restartHome();
    listen();
    await expectReported(id);
    for (const name of ['db', id])
      await expect(restore(name, undefined, other)).rejects.toThrow(
        /home-host purged .* at 20.*db needed it/,
      );
    await expect(restore('never')).rejects.toThrow('lists those that can be restored');
  });

  it('is reported after a restart if etcd was unavailable', async () => {
    const id = await deleted('db');
    leaveFree(0);
    host.stateAway = true;
    await reclaim(GIB);
    await eventually(() => {
      expect(host.leftFiles()).toContain('var/lib/openebs/cache/early-deletions.json');
    });
    expect(events).toEqual([]);
    home.die();
    host.stateAway = false;
    await restartHome();
    listen();
    await expectReported(id);
  });

  it.each(['before purge', 'after purge'])('is reported with its true reason after a kill %s', async (at) => {
    const id = await deleted('db');
    leaveFree(0);
    host.atPoint = (point) => point === at;
    void reclaim(GIB);
    await home.died;
    host.atPoint = null;
    world().otherBytes = 0;
    await restartHome();
    listen();
    await expectReported(id);
    expect(inTrash()).toEqual([]);
  });

  it('is named when a restore brings another volume with that name', async () => {
    await deleted('db');
    await create('db', { size: '5G' });
    await remove('db');
    world().otherBytes = DISK_BYTES - 6 * GIB;
    await reclaim(3 * GIB);
    await eventually(() => {
      expect(home.trashService.earlyDeletions()).toHaveLength(1);
    });
    expect((await restore('db')).purged).toContain('db needed it');
  });

  it('is not reported if a user has asked for it, if the time is over, or if it has failed', async () => {
    const [asked] = [await deleted('asked'), await deleted('stuck')];
    const log = createLog('silent');
    const info = vi.spyOn(log, 'info');
    await home.call(() => home.trashService.remove({ ...ctx, log }, asked, { now: true }));
    vi.spyOn(host.plane.pool, 'purge').mockRejectedValueOnce(new AppError('unavailable', 'immutable'));
    await reclaim(Infinity);
    await restartHome({ trashKeepMs: 0 });
    listen();
    await home.call(() => home.trash.tidy({ ...ctx, log }));
    await expectNothingLeft();
    expect(events).toEqual([]);
    expect(notices).toEqual([]);
    expect(info.mock.calls.map(([fields]) => fields)).toEqual(
      expect.arrayContaining([
        expect.objectContaining({ volume: 'asked', why: 'a user has asked for it' }),
        expect.objectContaining({ volume: 'stuck', why: 'its time was over' }),
      ]),
    );
  });
});

describe('older records', () => {
  it('that still have a deleted volume bring it back, even if the pool is short', async () => {
    const id = await create('db');
    await use('db');
    const backup = await volumeRecords();
    await remove('db');
    world().otherBytes = DISK_BYTES;
    await restoreRecords(backup);
    await expectRestored('db', id);
  });

  it('that do not know a deleted volume get its record back', async () => {
    const id = await deleted('db');
    await restoreRecords([]);
    await restore('db');
    await expectRestored('db', id);
  });

  it('that call a restored volume deleted never cost its data', async () => {
    const id = await deleted('db');
    const backup = await volumeRecords();
    await restore('db');
    host.changed = { trashKeepMs: 0 };
    await restoreRecords(backup);
    await restore('db');
    await expectRestored('db', id);
  });

  it('that list a purged volume lose it', async () => {
    await create('stays');
    const id = await deleted('db');
    const backup = await volumeRecords();
    await removeNow(id);
    await restoreRecords(backup);
    expect(listed()).toEqual([]);
  });
});

describe('two commands at once', () => {
  it('restore a volume under one name only', async () => {
    const id = await deleted('db');
    const results = await Promise.allSettled([restore('db', 'aa'), restore('db', 'bb', other)]);
    const names = results.flatMap((result) => (result.status === 'fulfilled' ? [result.value.name] : []));
    expect(names).toHaveLength(1);
    await expectRestored(names[0] ?? '', id);
  });

  it('remove a volume once', async () => {
    const id = await create('db');
    await Promise.all([remove('db'), remove('db', other)]);
    expect(inTrash()).toEqual([id]);
    expect(listed()).toEqual([id]);
  });

  it('a purge spares a volume whose restore its host has not heard of', async () => {
    const id = await deleted('db');
    const restored = Promise.withResolvers<undefined>();
    // The purge has read the cache. It goes on after the other host has written the records.
    host.pause = () => restored.promise;
    world().otherBytes = DISK_BYTES;
    const purging = tidy();
    const restoring = restore('db', undefined, other);
    await eventually(async () => {
      expect(await memory.get(ctx, keys.volume('db'))).not.toBeNull();
    });
    restored.resolve(undefined);
    await Promise.all([purging, restoring]);
    await expectRestored('db', id);
  });

  it('a restore fails once a purge has begun', async () => {
    await deleted('db');
    world().otherBytes = DISK_BYTES;
    host.atPoint = (point) => point === 'before purge';
    void tidy();
    await home.died;
    await expect(restore('db', undefined, other)).rejects.toMatchObject({ code: 'not_found' });
  });
});

describe('a process that dies at any point', () => {
  /** Kills the operation at each fail point of the sample, each time on new hosts. Returns all its points. */
  async function killEverywhere(
    prepare: () => Promise<string>,
    operation: (id: string) => Promise<unknown>,
    check: (id: string) => Promise<void>,
  ): Promise<FailPoint[]> {
    for (let at = 0; ; at += 1) {
      if (!isInSample(at)) continue;
      const id = await prepare();
      const points: FailPoint[] = [];
      host.atPoint = (point) => points.push(point) === at + 1;
      const hasDied = await Promise.race([operation(id).then(() => false), home.died.then(() => true)]);
      host.atPoint = null;
      if (!hasDied) return points;
      await restartHome();
      await tidy();
      await check(id).catch((cause: unknown) => {
        throw new Error(`killed ${points.at(-1) ?? ''} (point ${String(points.length)})`, { cause });
      });
      await tearDown();
      await setUp();
    }
  }

  async function used(): Promise<string> {
    const id = await create('db');
    await use('db');
    return id;
  }

  async function expectRestorable(id: string): Promise<void> {
    // The volume is either in the trash, or the next process has finished its restore, or its removal never
    // began.
    expect(listed().length + home.service.inspectAll().length).toBe(1);
    if (listed().length > 0) await restore('db');
    await expectRestored('db', id);
  }

  it('of a removal loses no data', async () => {
    const points = await killEverywhere(used, () => remove('db'), expectRestorable);
    expect(points).toEqual(expect.arrayContaining(['after trashReplica', 'before trashRecords']));
  });

  it('of a restore loses no data', async () => {
    const points = await killEverywhere(
      () => deleted('db'),
      () => restore('db'),
      expectRestorable,
    );
    expect(points).toEqual(expect.arrayContaining(['after restoreReplica', 'before markReady']));
  });

  it('of a purge leaves the whole volume, or nothing', async () => {
    const check = (id: string) => (listed().length > 0 ? expectRestorable(id) : expectNothingLeft());
    const points = await killEverywhere(
      () => deleted('db'),
      (id) => removeNow(id),
      check,
    );
    expect(points).toEqual(expect.arrayContaining(['before purge', 'after purge']));
  });
});
