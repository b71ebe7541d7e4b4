/** A file system that the kernel made read-only after an I/O error, while containers have it mounted. */
import { afterEach, beforeEach, expect, it } from 'vitest';
import { createVolumeHost, ctx, type VolumeHost, type VolumeProcess } from '../../fakes/volume-host.js';

let host: VolumeHost;
let plugin: VolumeProcess;
let id: string;

const mount = (mountId: string) => plugin.call(() => plugin.service.mount(ctx, 'db', mountId));
const unmount = (mountId: string) => plugin.call(() => plugin.service.unmount(ctx, 'db', mountId));
const reconcile = () => plugin.call(() => plugin.upkeep.reconcile(ctx));
const status = async () => (await plugin.call(() => plugin.service.get(ctx, 'db'))).status;

/** The current device of the initiator; another one, or none, after the initiator was killed. */
const device = () => host.plane.world.devices.get(id)?.device ?? '';

beforeEach(async () => {
  host = createVolumeHost();
  host.users = () => ['app'];
  plugin = await host.start();
  await plugin.call(() => plugin.service.create(ctx, 'db', {}));
  await mount('a');
  id = [...host.plane.world.devices.keys()][0] ?? '';
  host.plane.world.readOnlyDevices.add(device());
  host.plane.effects.length = 0;
});

afterEach(async () => {
  await host.close();
});

it.each([
  ['whose initiator has a new device', 'up'],
  ['whose initiator is gone', 'gone'],
] as const)(
  'a mount moves a read-only volume from a dead device, %s, to a new device',
  async (_what, initiator) => {
    const { world, effects } = host.plane;
    const attached = world.devices.get(id);
    if (attached && initiator === 'up') world.devices.set(id, { ...attached, device: '/dev/loop9007' });
    else world.devices.delete(id);
    await mount('b');
    const remount = [expect.stringContaining('unmount'), expect.stringContaining('mount')] as string[];
    const attach = initiator === 'gone' ? [`attach ${id}`] : [];
    expect(effects).toEqual([...attach, ...remount]);
    expect([...world.mounts.values()]).toEqual([device()]);
  },
);

it('the timer also moves a read-only volume from a dead device to a new device', async () => {
  host.plane.world.devices.delete(id);
  await reconcile();
  expect([...host.plane.world.mounts.values()]).toEqual([device()]);
});

it('containers cannot read outdated files from the cache of a dead device once the volume has a new one', async () => {
  const { world } = host.plane;
  const dead = device();
  world.devices.delete(id);
  await mount('b');
  await unmount('b');
  await unmount('a');
  expect([...world.shutDownDevices]).toEqual([dead]);
});

it('a read-only volume on a working device rejects new mounts with a remedy until its containers have stopped', async () => {
  const broken =
    /^the file system of volume db became read-only or shut down after an I\/O error.*stop all containers/;
  await expect(mount('b')).rejects.toThrow(broken);
  expect(host.plane.effects).toEqual([]);
  await reconcile();
  expect(host.plane.effects).toEqual([]);
  expect((await status()).error).toMatch(broken);
  await unmount('a');
  host.plane.world.readOnlyDevices.clear();
  await mount('b');
  expect(await status()).toMatchObject({ error: '', mountsHere: 1 });
});

it('the plugin unmounts the file system on a stopping device, so that the device can stop', async () => {
  host.plane.world.draining.add(id);
  await plugin.call(() => plugin.upkeep.unmountStoppingDevices(ctx));
  expect(host.plane.effects).toEqual([expect.stringContaining('unmount')]);
});
