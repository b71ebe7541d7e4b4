/** Containers that keep a dead device are named until they restart, whatever happens to the plugin. */
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { keys } from '../../../../src/cluster/state/keys.js';
import { records } from '../../../../src/cluster/state/records.js';
import { withActiveReplica } from '../../../../src/volumes/records/volume.js';
import { fakeDevice } from '../../../fakes/data-plane.js';
import { StartingEngine } from '../../../fakes/starting-engine.js';
import { createVolumeHost, ctx, type VolumeHost, type VolumeProcess } from '../../../fakes/volume-host.js';
import { eventually } from '../../../support/eventually.js';

/** Devices that containers have mounted. */
const mounted = new Set<string>();
let host: VolumeHost;
let engine: StartingEngine;
let plugin: VolumeProcess;

/** A plugin that was disabled has lost its own mounts. */
async function restartPlugin(): Promise<void> {
  engine.plugin?.die();
  host.plane.world.mounts.clear();
  plugin = engine.plugin = await host.start();
}

async function run(name: string): Promise<void> {
  vi.advanceTimersByTime(1000);
  engine.create(name, { volumes: ['db'] });
  expect(await engine.start(name)).toBe(true);
  for (const { device } of host.plane.world.devices.values()) mounted.add(device);
}

/** The initiator restarts, and has a new device. */
function replaceDevice(index: number): void {
  const { devices } = host.plane.world;
  for (const [id, attached] of devices) devices.set(id, { ...attached, device: fakeDevice(index) });
}

async function findings(): Promise<{ readonly containers: string[]; readonly error: string | undefined }> {
  vi.advanceTimersByTime(16_000);
  await plugin.upkeep.reconcile(ctx);
  await plugin.waiting.check(ctx);
  const { error } = (await plugin.service.get(ctx, 'db')).status;
  return { containers: plugin.waiting.problems().map(({ name, kind }) => `${name}: ${kind}`), error };
}

beforeEach(async () => {
  vi.useFakeTimers({ toFake: ['performance', 'Date'] });
  mounted.clear();
  engine = new StartingEngine();
  host = createVolumeHost();
  mkdirSync(join(host.directory, 'run/openebs'), { recursive: true });
  host.changed = { engine: engine.client(), isDeviceInUse: (device) => Promise.resolve(mounted.has(device)) };
  await restartPlugin();
  await plugin.service.create(ctx, 'db', {});
  await run('app');
});

afterEach(async () => {
  vi.useRealTimers();
  await host.close();
});

const dead = { containers: ['app: dead device'], error: expect.stringContaining('get I/O errors') as string };

it('names the container with the dead device, and no later one, also after a restart of the plugin', async () => {
  const [first = ''] = mounted;
  replaceDevice(100);
  expect(await findings()).toEqual(dead);
  await run('later');
  await restartPlugin();
  expect(await findings()).toEqual(dead);
  await engine.stop('app');
  mounted.delete(first);
  await run('app');
  expect(await findings()).toEqual({ containers: [], error: '' });
});

it('names a container whose device has died while the plugin was disabled', async () => {
  replaceDevice(100);
  await restartPlugin();
  expect(await findings()).toEqual(dead);
});

it('still names a container after the next device has died too', async () => {
  replaceDevice(100);
  await findings();
  replaceDevice(101);
  expect(await findings()).toEqual(dead);
});

it('names nobody if the device has survived the restart of the plugin', async () => {
  await restartPlugin();
  expect(await findings()).toEqual({ containers: [], error: '' });
});

it('a host reports its dead device to the others, also if it neither stores nor uses the volume any more', async () => {
  replaceDevice(100);
  expect(await findings()).toEqual(dead);
  const key = keys.volume('db');
  const volume = records.volume.decode(key, (await host.memory.get(ctx, key))?.value ?? '');
  const value = records.volume.encode(withActiveReplica(volume, { node: 'node-b' }));
  await host.memory.transact(ctx, {
    if: [],
    then: [{ put: key, value }, { delete: keys.attachment(volume.id) }],
  });
  await eventually(() => {
    expect(plugin.service.inspectAll()[0]?.status.attachedTo).toBe('');
  });
  expect(plugin.service.problems()).toEqual({ db: dead.error });
});

it('names nobody if a restart of the plugin has left a part of the mount of a working device', async () => {
  const { mounts, unprepared } = host.plane.world;
  for (const mountpoint of mounts.keys()) unprepared.add(mountpoint);
  engine.plugin?.die();
  plugin = engine.plugin = await host.start();
  expect(await findings()).toEqual({ containers: [], error: '' });
  expect([mounts.size, unprepared.size]).toEqual([1, 0]);
});
