import { mkdir, readdir, writeFile } from 'node:fs/promises';
import path from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';
import { keys } from '../../../../src/cluster/state/keys.js';
import { records } from '../../../../src/cluster/state/records.js';
import { createVolumeHost, ctx, type VolumeHost, type VolumeProcess } from '../../../fakes/volume-host.js';

let host: VolumeHost;
let process: VolumeProcess;
let device: string;

/** A volume that is mounted on this host. In most tests another host then removes its records. */
beforeEach(async () => {
  host = createVolumeHost();
  process = await host.start();
  await process.service.create(ctx, 'db', {});
  await process.service.mount(ctx, 'db', 'm1');
  const attached = [...host.plane.world.devices.values()][0];
  if (!attached) throw new Error('nothing is attached');
  device = attached.device;
  host.users = () => ['user'];
});

afterEach(async () => {
  await host.close();
});

const left = () => ({
  devices: host.plane.world.devices.size,
  mounts: host.plane.world.mounts.size,
  counted: process.upkeep.hasMounts(),
});
const nothing = { devices: 0, mounts: 0, counted: false };

it('the timer removes the initiator, mount and mount count of a volume that another host removed', async () => {
  await host.removeRecords();
  await process.upkeep.reconcile(ctx);
  expect(left()).toEqual(nothing);
});

it('the device of a removed volume stays until the last container that uses it has stopped', async () => {
  await host.removeRecords();
  host.plane.world.heldDevices.add(device);
  await process.upkeep.reconcile(ctx);
  expect(left()).toEqual({ devices: 1, mounts: 0, counted: true });
  host.plane.world.heldDevices.clear();
  await process.upkeep.reconcile(ctx);
  expect(left()).toEqual(nothing);
});

it('a device in use is removed at once if another node has taken over the volume, because the device hangs', async () => {
  host.plane.world.heldDevices.add(device);
  await host.removeRecords('evicted');
  expect(await host.storedKeys()).toEqual([expect.stringMatching(/^\/openebs\/evictions\/node-a\/v/)]);
  await process.upkeep.reconcile(ctx);
  expect(left()).toEqual(nothing);
  expect(host.plane.effects.findLast((effect) => !effect.startsWith('unmount'))).toMatch(/^detachByForce v/);
  await process.upkeep.reconcile(ctx);
  expect(await host.storedKeys()).toEqual([]);
});

it('the initiator of a removed volume is removed at once if it never got a device', async () => {
  await host.removeRecords();
  host.plane.world.mounts.clear();
  host.plane.world.starting.add([...host.plane.world.devices.keys()][0] ?? '');
  await process.upkeep.reconcile(ctx);
  expect(left()).toEqual(nothing);
});

const all = { devices: 1, mounts: 1, counted: true };

it('the timer does not remove the device, mount and mount count of a volume that has records', async () => {
  await process.upkeep.reconcile(ctx);
  expect(left()).toEqual(all);
});

it('the device and mount of a removed volume stay while etcd is unavailable, because the cache could be outdated', async () => {
  await host.removeRecords();
  host.stateAway = true;
  await process.upkeep.reconcile(ctx);
  expect(left()).toEqual(all);
  host.stateAway = false;
  await process.upkeep.reconcile(ctx);
  expect(left()).toEqual(nothing);
});

it('if the initiator of a removed volume does not answer, it stays as long as the engine has its container', async () => {
  const [id = ''] = host.plane.world.devices.keys();
  host.plane.world.silent.add(id);
  await host.removeRecords();
  await process.upkeep.reconcile(ctx);
  expect(left()).toEqual(all);
  host.plane.world.removedByHand.add(id);
  await process.upkeep.reconcile(ctx);
  expect(left()).toEqual(nothing);
});

it('the eviction record of an earlier attachment is deleted and does not affect the current attachment', async () => {
  await host.removeRecords('evicted');
  await process.upkeep.reconcile(ctx);
  await process.upkeep.reconcile(ctx);
  await process.service.create(ctx, 'db', {});
  await process.service.mount(ctx, 'db', 'm1');
  await process.service.unmount(ctx, 'db', 'm1');
  await process.service.mount(ctx, 'db', 'm1');
  const [attached] = host.plane.world.devices.values();
  host.plane.world.heldDevices.add(attached?.device ?? '');
  await host.removeRecords('evicted before');
  await process.upkeep.reconcile(ctx);
  expect(left()).toEqual({ devices: 1, mounts: 0, counted: true });
  expect(await host.storedKeys()).toEqual([]);
});

it('only empty mountpoints of volumes without a record are removed', async () => {
  const [id = ''] = host.plane.world.devices.keys();
  const mountpoints = path.join(host.directory, 'mnt');
  const used = path.join(mountpoints, 'vfffffffff', 'file');
  for (const name of [id, 'vaaaaaaaaa', 'vfffffffff', 'of-somebody'])
    await mkdir(path.join(mountpoints, name), { recursive: true });
  await writeFile(used, '');
  await process.upkeep.reconcile(ctx);
  expect((await readdir(mountpoints)).sort()).toEqual(['of-somebody', 'vfffffffff', id].sort());
});

it('the target of a volume is removed after the user has confirmed that its data is lost', async () => {
  await process.service.unmount(ctx, 'db', 'm1');
  const [volumeId = ''] = host.plane.world.targets.keys();
  const eviction = { schema: 1 as const, volume: 'db', volumeId, epoch: 0, isLost: true };
  await host.removeRecords();
  await process.upkeep.reconcile(ctx);
  expect([...host.plane.world.targets.keys()]).toEqual([volumeId]);
  const value = records.eviction.encode(eviction);
  await host.memory.transact(ctx, { if: [], then: [{ put: keys.eviction('node-a', volumeId), value }] });
  await process.upkeep.reconcile(ctx);
  expect(host.plane.world.targets.size).toBe(0);
  expect(await host.storedKeys()).toEqual([]);
});
