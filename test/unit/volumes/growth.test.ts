/**
 * How a host brings a volume to a larger size that the records ask for: with crashes, a full pool and older
 * records.
 */
import { afterEach, describe, expect, it, vi } from 'vitest';
import type { AccessMode, FileSystem } from '../../../src/config/values.js';
import { FailedGrowthError } from '../../../src/dataplane/file-systems/ext4.js';
import type { FailPoint } from '../../../src/lib/fail-points.js';
import { keys } from '../../../src/cluster/state/keys.js';
import { records, type VolumeRecord } from '../../../src/cluster/state/records.js';
import { withWantedSize } from '../../../src/volumes/records/growth.js';
import { activeReplica } from '../../../src/volumes/records/volume.js';
import { createVolumeHost, ctx, type VolumeHost, type VolumeProcess } from '../../fakes/volume-host.js';
import { sampleOf } from '../../support/exhaustive.js';

const GIB = 2 ** 30;
const key = keys.volume('db');

let host: VolumeHost;
let plugin: VolumeProcess;
let id: string;

/** Also ends if the process dies. */
const call = (work: () => Promise<unknown>) => Promise.race([plugin.call(work), plugin.died]);
const reconcile = () => call(() => plugin.upkeep.reconcile(ctx));
const status = async () => (await plugin.call(() => plugin.service.get(ctx, 'db'))).status;

async function mount(): Promise<void> {
  await call(() => plugin.service.mount(ctx, 'db', 'a'));
  host.users = () => ['app'];
}

async function unmount(): Promise<void> {
  host.users = () => [];
  await call(() => plugin.service.unmount(ctx, 'db', 'a'));
}

async function start(access: AccessMode, options: Readonly<Record<string, string>>): Promise<void> {
  host = createVolumeHost(access);
  plugin = await host.start();
  await call(() => plugin.service.create(ctx, 'db', options));
  id = (await status()).id ?? '';
  await mount();
}

async function restart(): Promise<void> {
  plugin.die();
  plugin = await host.start();
}

async function read(): Promise<VolumeRecord> {
  return records.volume.decode(key, (await host.memory.get(ctx, key))!.value);
}

/** Writes the record while the plugin is down, so that its next process certainly knows it. */
async function write(volume: VolumeRecord): Promise<void> {
  plugin.die();
  await host.memory.transact(ctx, { if: [], then: [{ put: key, value: records.volume.encode(volume) }] });
  await restart();
}

const want = async (gib: number) => write(withWantedSize(await read(), gib * GIB));

/** The sizes of the data and of its file system, in GiB. */
function sizes(): number[] {
  const { backing, fileSystemBytes } = host.plane.world;
  return [backing, fileSystemBytes].map((bytes) => (bytes.get(id) ?? 0) / GIB);
}

async function expectGrown(gib: number): Promise<void> {
  expect(sizes()).toEqual([gib, gib]);
  const { sizeBytes, error, resize } = await status();
  expect(sizeBytes).toEqual(gib * GIB);
  expect(error).toBe('');
  expect(resize).toBeUndefined();
}

afterEach(() => host.close());

describe.each(['auto', 'iscsi'] as const)('access: %s', (access) => {
  it.each(['ext4', 'xfs'])('a mounted %s grows on its device', async (fs) => {
    await start(access, { fs });
    host.plane.world.hasSysResource = true;
    await want(2);
    host.plane.effects.length = 0;
    await reconcile();
    await expectGrown(2);
    const effects = host.plane.effects.map((effect) => effect.split(' ')[0]);
    expect(effects).toEqual(['growReplica', 'serve', 'growDevice', 'growMounted']);
    expect(activeReplica(await read()).generation).toBe(2);
  });

  it('without CAP_SYS_RESOURCE, an ext4 grows at its next mount, and its status says so', async () => {
    await start(access, {});
    await want(2);
    await reconcile();
    expect(sizes()).toEqual([2, 1]);
    const { state, resize } = await status();
    expect(state).toBe('ready');
    expect(resize).toMatch(/still has 1 GiB, and grows at its next mount.*CAP_SYS_RESOURCE/);
    await unmount();
    await mount();
    await expectGrown(2);
  });

  it.each<FileSystem>(['xfs', 'ext4'])('an %s grows wherever the plugin is killed', async (fs) => {
    const grow = async () => {
      await reconcile();
      if (fs === 'xfs') return;
      await unmount();
      await mount();
    };
    await start(access, { fs });
    await want(2);
    const points = new Set<FailPoint>();
    host.atPoint = (point) => {
      if (/grow|Target/i.test(point)) points.add(point);
      return false;
    };
    await grow();
    expect([...points]).toEqual(
      expect.arrayContaining(['before grown replica record', 'before grown file system record']),
    );
    for (const point of sampleOf([...points])) {
      await host.close();
      await start(access, { fs });
      await want(2);
      const killed = Promise.withResolvers<boolean>();
      host.atPoint = (reached) => {
        if (reached === point) killed.resolve(true);
        return reached === point;
      };
      expect(await Promise.race([killed.promise, grow()]), point).toBe(true);
      host.atPoint = null;
      await restart();
      await grow();
      await expectGrown(2);
    }
  });

  it.each(['xfs', 'ext4'])('older records learn the size of an %s from its data', async (fs) => {
    await start(access, { fs });
    await want(2);
    const [small, halfDone] = [{ ...(await read()), wantedBytes: GIB }, await read()];
    host.plane.world.hasSysResource = true;
    await want(3);
    await reconcile();
    host.plane.world.hasSysResource = false;
    for (const older of [small, halfDone]) {
      await write(older);
      await reconcile();
      await expectGrown(3);
      expect((await read()).wantedBytes).toBe(3 * GIB);
    }
  });
});

it('a volume mounts with older records before they have learned its size', async () => {
  await start('iscsi', { fs: 'xfs' });
  await unmount();
  host.plane.world.backing.set(id, 2 * GIB);
  await mount();
  expect(await status()).toMatchObject({ mountsHere: 1, error: '' });
});

it('a full pool refuses the size, and the volume stays as it was', async () => {
  await start('auto', { fs: 'xfs' });
  host.plane.world.fullPool = true;
  await want(2);
  await reconcile();
  host.plane.world.fullPool = false;
  await reconcile();
  expect(sizes()).toEqual([1, 1]);
  expect(await status()).toMatchObject({ error: '', resize: 'cannot grow to 2 GiB: pool default is full' });
  await want(2);
  await reconcile();
  await expectGrown(2);
});

it('a size that the file system cannot reach is refused before the data grows', async () => {
  await start('auto', { fs: 'xfs', provision: 'thick' });
  // The superblock of an xfs with allocation groups of 512 blocks of 4 KiB.
  const head = Buffer.alloc(4096);
  head.write('XFSB');
  head.writeUInt32BE(4096, 4);
  head.writeUInt32BE(512, 84);
  vi.spyOn(host.plane.pool, 'readHead').mockResolvedValue(head);
  await want(3);
  await reconcile();
  expect(sizes()).toEqual([1, 1]);
  expect((await status()).resize).toMatch(/cannot grow to 3 GiB: this xfs can grow only to 2 GiB/);
  await want(2);
  await reconcile();
  await expectGrown(2);
});

it('a file system waits with its growth while its pool is full, and mounts all the same', async () => {
  await start('auto', {});
  await want(2);
  await reconcile();
  await unmount();
  host.plane.world.fullPool = true;
  await mount();
  expect(sizes()).toEqual([2, 1]);
  expect((await status()).resize).toMatch(/cannot grow yet: pool default is full/);
  host.plane.world.fullPool = false;
  await unmount();
  await mount();
  await expectGrown(2);
});

it('a create with the former size still finds the same volume, and one with a larger size does not', async () => {
  await start('auto', { size: '1G' });
  await want(2);
  await reconcile();
  const create = (size: string) => call(() => plugin.service.create(ctx, 'db', { size }));
  await create('1G');
  await create('2G');
  await expect(create('3G')).rejects.toThrow(/size is 2 GiB, requested 3 GiB/);
});

it('a failed resize2fs fails one mount, and runs again only after a new request', async () => {
  await start('auto', {});
  await unmount();
  await want(2);
  await reconcile();
  const grow = vi.spyOn(host.plane.fileSystems, 'growUnmountedExt4');
  grow.mockImplementationOnce(async (_ctx, _device, _sizeBytes, hooks) => {
    const failure = new FailedGrowthError('too many inodes');
    await hooks?.onFailure?.(failure);
    throw failure;
  });
  await expect(mount()).rejects.toThrow(/too many inodes/);
  await mount();
  await reconcile();
  expect(sizes()).toEqual([2, 1]);
  expect((await status()).resize).toMatch(/keeps its size: too many inodes.*To try again/);
  await unmount();
  await want(2);
  await mount();
  await expectGrown(2);
});

it('a mount allows the repair of an interrupted growth only while the pool has space', async () => {
  await start('auto', {});
  await unmount();
  const mounts = vi.spyOn(host.plane.fileSystems, 'mount');
  await mount();
  const beforeRepair = mounts.mock.lastCall![1].beforeRepair!;
  await beforeRepair();
  host.plane.world.fullPool = true;
  await expect(beforeRepair()).rejects.toMatchObject({ code: 'no_space' });
});
