/** Containers that keep a dead device are named until they restart. The plugin restarts some. */
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { keys } from '../../../../src/cluster/state/keys.js';
import { records, type VolumeRecord } from '../../../../src/cluster/state/records.js';
import type { Liveness } from '../../../../src/volumes/records/liveness.js';
import { withActiveReplica } from '../../../../src/volumes/records/volume.js';
import { fakeDevice } from '../../../fakes/data-plane.js';
import { StartingEngine } from '../../../fakes/starting-engine.js';
import { createVolumeHost, ctx, type VolumeHost, type VolumeProcess } from '../../../fakes/volume-host.js';
import { eventually } from '../../../support/eventually.js';
import { stub } from '../../../support/stub.js';

/** Devices that containers have mounted. */
const mounted = new Set<string>();
let isOtherDown: boolean;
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
  isOtherDown = false;
  const liveness = stub<Liveness>({
    unavailableMs: () => (isOtherDown ? 20_000 : 0),
    isGoneSince: () => false,
    isStopped: () => false,
  });
  host.changed = {
    liveness,
    engine: engine.client(),
    isDeviceInUse: (device) => Promise.resolve(mounted.has(device)),
  };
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

describe('a container whose volume of another host has come back broken', () => {
  const restarts = () => engine.calls.filter((call) => call.startsWith('restart '));
  const key = keys.volume('db');

  async function changeRecord(change: (volume: VolumeRecord) => VolumeRecord): Promise<void> {
    const volume = records.volume.decode(key, (await host.memory.get(ctx, key))?.value ?? '');
    await host.memory.transact(ctx, {
      if: [],
      then: [{ put: key, value: records.volume.encode(change(volume)) }],
    });
  }

  async function check(): Promise<string[]> {
    vi.advanceTimersByTime(16_000);
    await plugin.waiting.check(ctx);
    return plugin.waiting.problems().map(({ name, cause }) => `${name}: ${cause}`);
  }

  beforeEach(async () => {
    replaceDevice(100);
    await findings();
    // The fakes have no second data plane, so the engine mounts nothing from here on.
    vi.spyOn(plugin.service, 'mount').mockResolvedValue('');
    vi.spyOn(plugin.service, 'unmount').mockResolvedValue();
    isOtherDown = true;
    await changeRecord((volume) => withActiveReplica(volume, { node: 'node-b' }));
    await eventually(async () => {
      expect(await check()).toEqual([expect.stringContaining('The plugin restarts it when')]);
    });
  });

  it('is restarted once when that host is back, and no later container', async () => {
    await run('later');
    await check();
    expect(restarts()).toEqual([]);
    isOtherDown = false;
    await check();
    expect([await check(), restarts()]).toEqual([[], ['restart app']]);
  });

  it('waits for its volume if the restart fails', async () => {
    isOtherDown = false;
    vi.spyOn(plugin.service, 'mount').mockRejectedValueOnce(new Error('not yet'));
    await check();
    expect(engine.get('app').status).toBe('exited');
    await check();
    expect(engine.get('app').status).toBe('running');
  });

  it('is not restarted again if the clock was set back', async () => {
    isOtherDown = false;
    vi.setSystemTime(Date.now() - 3_600_000);
    for (let round = 0; round < 3; round += 1) await check();
    expect(restarts()).toEqual(['restart app']);
  });

  it('is not started if a user stops it just before', async () => {
    isOtherDown = false;
    host.pause = () => Promise.resolve(void (engine.get('app').status = 'exited'));
    await check();
    expect(restarts()).toEqual([]);
  });

  it('is not restarted while somebody stops it, but later if it ignores the signal', async () => {
    const attributes = { signal: '15' };
    const event = { type: 'container', action: 'kill', actorId: 'app', attributes };
    plugin.upkeep.onEvent({ kind: 'event', event: { ...event, scope: 'local', timeNano: '0' } });
    isOtherDown = false;
    await check();
    expect(restarts()).toEqual([]);
    await check();
    expect(restarts()).toEqual(['restart app']);
  });

  it('is restarted with the containers in its network, but a job among them does not run twice', async () => {
    const inNetwork = { status: 'running', hostConfig: { NetworkMode: 'container:app' } } as const;
    engine.create('proxy', inNetwork);
    engine.create('migration', { ...inNetwork, policy: 'no' });
    isOtherDown = false;
    await check();
    expect(restarts()).toEqual(['restart app', 'restart proxy']);
  });

  it('is not restarted onto the guard of a path', async () => {
    const path = { volume: 'files', id: 'files', project: 'shop', path: '/srv/files', named: '/srv/files' };
    const observation = vi.spyOn(plugin.waiting.holds, 'observePaths');
    observation.mockResolvedValue([{ ...path, isMounted: false, isAwaited: true, mounts: 0 }]);
    engine.get('app').binds = [path.path];
    isOtherDown = false;
    await check();
    expect(restarts()).toEqual([]);
    observation.mockResolvedValue([{ ...path, isMounted: true, isAwaited: true, mounts: 1 }]);
    await check();
    expect(restarts()).toEqual(['restart app']);
  });

  it.each<[string, () => unknown]>([
    ['it has no restart policy', () => (engine.get('app').policy = 'no')],
    ['Docker would remove it', () => (engine.get('app').hostConfig = { AutoRemove: true })],
    [
      'another host has used the volume',
      () => {
        const lastUse = { node: 'node-c', number: 9, after: 1, since: new Date().toISOString() };
        return changeRecord((volume) => ({ ...volume, lastUse }));
      },
    ],
  ])('is only reported if %s', async (_, change) => {
    await change();
    isOtherDown = false;
    await check();
    expect([await check(), restarts()]).toEqual([['app: the device of its volume db failed'], []]);
  });
});
