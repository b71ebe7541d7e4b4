/**
 * Files and devices that are not those of the volume any more: somebody replaced or restored them, or the
 * kernel reused a name.
 */
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import type { AccessMode } from '../../../src/config/values.js';
import { AppError } from '../../../src/errors.js';
import { keys } from '../../../src/cluster/state/keys.js';
import { type AttachmentRecord, records } from '../../../src/cluster/state/records.js';
import { newAttachmentRecord } from '../../../src/volumes/records/volume.js';
import { createVolumeHost, ctx, type VolumeHost, type VolumeProcess } from '../../fakes/volume-host.js';
import { eventually } from '../../support/eventually.js';

let host: VolumeHost;
let plugin: VolumeProcess;
let id: string;

const mount = (mountId: string) => plugin.call(() => plugin.service.mount(ctx, 'db', mountId));
const unmount = (mountId: string) => plugin.call(() => plugin.service.unmount(ctx, 'db', mountId));
const reconcile = () => plugin.call(() => plugin.upkeep.reconcile(ctx));
const status = async () => (await plugin.call(() => plugin.service.get(ctx, 'db'))).status;
const replaced = /the backing file was replaced while containers used it/;

async function start(mode: AccessMode): Promise<void> {
  host = createVolumeHost(mode);
  plugin = await host.start();
  await plugin.call(() => plugin.service.create(ctx, 'db', {}));
  id = (await status()).id ?? '';
}

beforeEach(() => start('auto'));

afterEach(async () => {
  await host.close();
});

it('a volume reports that the file system of its pool has failed, even if nobody uses it', async () => {
  vi.spyOn(host.plane.pool, 'maintain').mockRejectedValue(new AppError('unavailable', 'it has failed'));
  await reconcile();
  expect((await status()).error).toContain('it has failed');
});

it.each(['auto', 'iscsi'] as const)(
  'running containers keep their volume, and new ones are refused until somebody has decided (access: %s)',
  async (mode) => {
    await host.close();
    await start(mode);
    host.users = () => ['app'];
    await mount('a');
    host.plane.effects.length = 0;
    host.plane.world.replaced.add(id);
    await plugin.call(() => plugin.upkeep.checkBackingFiles(ctx));
    expect((await status()).error).toMatch(replaced);
    await expect(mount('b')).rejects.toThrow(replaced);
    await reconcile();
    expect((await status()).error).toMatch(replaced);
    expect(host.plane.effects).toEqual([]);
    host.plane.world.replaced.clear();
    await reconcile();
    expect(await status()).toMatchObject({ error: '', mountsHere: 1 });
    await mount('b');
  },
);

it('if the backing file is missing, the error names the one that containers use', async () => {
  await mount('a');
  host.plane.world.replaced.add(id);
  host.plane.world.backing.delete(id);
  await expect(mount('b')).rejects.toThrow(replaced);
});

it('the next container is refused too', async () => {
  await mount('a');
  host.plane.world.replaced.add(id);
  await unmount('a');
  await expect(mount('b')).rejects.toThrow(replaced);
  expect([...host.plane.world.devices.keys()]).toEqual([]);
  host.plane.world.replaced.clear();
  await mount('b');
});

it('another host gets a new attachment if this host does not know that it has admitted the current one', async () => {
  const key = keys.attachment(id);
  const read = async (): Promise<AttachmentRecord> => {
    const entry = await host.memory.get(ctx, key);
    return records.attachment.decode(key, entry?.value ?? '');
  };
  const entry = await host.memory.get(ctx, keys.volume('db'));
  const volume = records.volume.decode(keys.volume('db'), entry?.value ?? '');
  const attachment = newAttachmentRecord(volume, 'node-b');
  await host.memory.transact(ctx, {
    if: [],
    then: [
      { put: key, value: records.attachment.encode(attachment) },
      { put: keys.volume('db'), value: records.volume.encode({ ...volume, epoch: attachment.epoch }) },
    ],
  });
  await eventually(async () => {
    await reconcile();
    expect(await read()).toMatchObject({ epoch: attachment.epoch, admitted: true });
  });
  // The restored target knows only an earlier account.
  const spec = host.plane.world.targets.get(id);
  if (!spec?.admit) throw new Error('the target admits nobody');
  host.plane.world.targets.set(id, { ...spec, admit: { ...spec.admit, chapUser: 'earlier' } });
  await eventually(async () => {
    await reconcile();
    expect(await read()).toMatchObject({ epoch: attachment.epoch + 1, node: 'node-b', admitted: true });
  });
});

it('a mount fails if the device has just been removed, because another volume may have got its name', async () => {
  const { fileSystems, world } = host.plane;
  const mountNow = fileSystems.mount.bind(fileSystems);
  vi.spyOn(fileSystems, 'mount').mockImplementationOnce(async (...call) => {
    await mountNow(...call);
    world.devices.delete(id);
  });
  await expect(mount('a')).rejects.toThrow('has just been removed: try again');
  expect([...world.mounts.keys()]).toEqual([]);
  await mount('a');
  expect(world.mounts.size).toBe(1);
});
