/** The volume `db` belongs at a path of a host in memory. The tests let the time pass. */
import { setImmediate } from 'node:timers/promises';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { DEPENDS_ON_LABEL, PROJECT_LABEL } from '../../../../src/docker/container-labels.js';
import { saveContainer } from '../../../../src/docker/saved-container.js';
import type { HostConfig } from '../../../../src/docker/shapes.js';
import type { PathMount } from '../../../../src/volumes/paths/list.js';
import { createVolumeHost, ctx, type VolumeHost, type VolumeProcess } from '../../../fakes/volume-host.js';
import { eventually, untilTrue } from '../../../support/eventually.js';
import { stub } from '../../../support/stub.js';

const PATH = '/srv/shop/db';
const ALWAYS = { RestartPolicy: { Name: 'always' } };
/** The longest time between two checks. */
const CHECK_MS = 20_000;

let host: VolumeHost;
let plugin: VolumeProcess;
let mount: PathMount;

beforeEach(async () => {
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] });
  host = createVolumeHost('auto');
  host.engine.images.set('app', {});
  plugin = await host.start();
  await plugin.service.create(ctx, 'db', {});
  const [id = ''] = host.plane.world.backing.keys();
  mount = { volume: 'db', id, project: 'shop', path: PATH, named: PATH };
  await plugin.call(() => plugin.pathMounts.add(ctx, mount));
});

afterEach(async () => {
  plugin.die();
  vi.useRealTimers();
  await host.close();
});

const boundPaths = () => [...host.plane.world.bound.keys()];
const problems = () => plugin.pathMounts.problems().map(({ what }) => what);
const starts = () => host.engine.changes.filter((change) => change.startsWith('start '));
const mountNow = () => plugin.call(() => plugin.pathMounts.mount(ctx, ['db']));

/** Lets the checks of the plugin run until it finds the expected value. */
function afterChecks(observe: () => unknown, expected: unknown): Promise<void> {
  return eventually(async () => {
    await vi.advanceTimersByTimeAsync(CHECK_MS);
    void plugin.call(() => plugin.waiting.checkNow(ctx));
    expect(await observe()).toEqual(expected);
  });
}

function leaveToFailover(isElsewhere: (mount: PathMount) => boolean): void {
  plugin.waiting.holds.failover = stub({ projects: () => [], isElsewhere });
}

async function create(name: string, source: string, more: HostConfig = {}): Promise<void> {
  const HostConfig = { Binds: [`${source}:/data`], ...more };
  const Labels = { 'com.docker.compose.project': name };
  await host.engine.create(ctx, 'containers', name, { Image: 'app', Labels, HostConfig });
}

async function run(name: string, source: string, more: HostConfig = {}): Promise<void> {
  await create(name, source, more);
  await host.engine.startContainer(ctx, name);
  host.engine.changes.length = 0;
}

/** The engine could not start it on the guard. */
async function createFailed(name: string, source: string, more: HostConfig = ALWAYS): Promise<void> {
  await create(name, source, more);
  host.engine.troubles.set(name, { State: { Running: false, Error: 'operation not permitted' } });
}

describe('the mount', () => {
  it('comes by itself over a guard, and again after an umount or a boot', async () => {
    const { bound, devices, guards, mounts } = host.plane.world;
    expect([...guards]).toEqual([PATH]);
    await afterChecks(boundPaths, [PATH]);
    bound.clear();
    await afterChecks(boundPaths, [PATH]);
    plugin.die();
    for (const lost of [bound, devices, mounts]) lost.clear();
    plugin = await host.start();
    await afterChecks(boundPaths, [PATH]);
  });

  it('stays when the last container of Docker unmounts the volume', async () => {
    await mountNow();
    await plugin.service.mount(ctx, 'db', 'container');
    await plugin.service.unmount(ctx, 'db', 'container');
    expect([boundPaths(), host.plane.world.mounts.size]).toEqual([[PATH], 1]);
  });

  it('hides no files, and is reported until they are gone', async () => {
    host.plane.world.directories.set(PATH, 'new');
    await afterChecks(problems, [expect.stringContaining(`${PATH} has files`)]);
    expect(plugin.pathMounts.problems()).toMatchObject([{ application: 'shop', isOutage: true }]);
    host.plane.world.directories.set(PATH, '');
    await afterChecks(() => [boundPaths(), problems()], [[PATH], []]);
  });

  it('is not of another volume that has got the name', async () => {
    await plugin.service.remove(ctx, 'db');
    await plugin.service.create(ctx, 'db', {});
    await afterChecks(problems, [expect.stringContaining('replaced by a new one')]);
    expect(boundPaths()).toEqual([]);
  });

  it('is renewed for a problem of its volume, and again if that problem returns later', async () => {
    const mountedAt = () => host.plane.world.bound.get(PATH)?.pid ?? 0;
    await mountNow();
    for (const round of [1, 2]) {
      const before = mountedAt();
      plugin.work.problems.set('db', { text: 'it has errors', isLost: false, hasDeadDevice: false });
      await afterChecks(() => [round, mountedAt() > before], [round, true]);
      expect(plugin.work.problems.size).toBe(0);
      const observe = vi.spyOn(host.plane.pathMounter, 'observe');
      await afterChecks(() => observe.mock.calls.length > 5, true);
      observe.mockRestore();
    }
  });

  it('overlaps with no other one', async () => {
    for (const path of [PATH, `${PATH}/wal`, '/srv']) {
      const other = { ...mount, volume: 'other', path, named: path };
      await expect(plugin.pathMounts.add(ctx, other)).rejects.toMatchObject({ code: 'conflict' });
      expect(await plugin.pathMounts.blockerOf(ctx, path)).toContain('volume db of project shop');
    }
    expect(await plugin.pathMounts.blockerOf(ctx, `${PATH}2`)).toBeNull();
  });

  it('follows a renamed parent, which is reported until it has its name again', async () => {
    const { bound, guards } = host.plane.world;
    const rename = (from: string, to: string) => {
      bound.set(to, bound.get(from)!).delete(from);
      guards.add(to).delete(from);
    };
    await mountNow();
    rename(PATH, '/srv/old/db');
    await afterChecks(problems, [expect.stringContaining(`${PATH} is now /srv/old/db`)]);
    expect(boundPaths()).toEqual(['/srv/old/db']);
    rename('/srv/old/db', PATH);
    await afterChecks(problems, []);
    expect(plugin.pathMounts.all()).toEqual([mount]);
  });

  it('takes a second mount of its volume for no rename', async () => {
    const { bound } = host.plane.world;
    await mountNow();
    bound.set('/export/db', bound.get(PATH)!).delete(PATH);
    await afterChecks(() => boundPaths().toSorted(), ['/export/db', PATH]);
    expect(plugin.pathMounts.all()).toEqual([mount]);
  });

  it('keeps its volume from a removal, and names the way out', async () => {
    await mountNow();
    await expect(plugin.service.remove(ctx, 'db')).rejects.toMatchObject({
      code: 'in_use',
      message: expect.stringContaining('project unprotect shop') as string,
    });
  });

  it('ends only after its containers have stopped, and leaves the guard', async () => {
    await mountNow();
    await run('app', `${PATH}/wal`);
    await run('manager', '/srv');
    await expect(plugin.pathMounts.remove(ctx, 'db')).rejects.toThrow('in use by app:');
    expect(boundPaths()).toEqual([PATH]);
    await host.engine.stopContainer(ctx, 'app');
    await plugin.pathMounts.remove(ctx, 'db');
    const { guards, mounts } = host.plane.world;
    expect([boundPaths(), [...guards], mounts.size]).toEqual([[], [PATH], 0]);
    expect(host.leftFiles()).not.toContain('path-mounts.json');
    expect(host.leftFiles()).toContain('former-paths');
    await plugin.service.remove(ctx, 'db');
  });

  it('comes for a container that somebody starts while a service holds its project', async () => {
    leaveToFailover(() => true);
    await run('app', PATH);
    await afterChecks(boundPaths, [PATH]);
  });

  it('waits for a call while a service holds its project', async () => {
    const isHeld = vi.fn(({ project }: { project: string }) => project === 'shop');
    leaveToFailover(isHeld);
    await afterChecks(() => isHeld.mock.calls.length > 2, true);
    expect([boundPaths(), problems(), host.plane.world.mounts.size]).toEqual([[], [], 0]);
    await mountNow();
    expect(boundPaths()).toEqual([PATH]);
  });
});

describe('a shell in its directory', () => {
  let device: string;

  beforeEach(async () => {
    await mountNow();
    ({ device } = host.plane.world.bound.get(PATH)!);
    host.plane.world.heldDevices.add(device);
  });

  const unmount = () => plugin.call(() => plugin.pathMounts.unmount(ctx, 'db'));

  async function expectOnNewDevice(): Promise<void> {
    const { bound, shutDownDevices } = host.plane.world;
    await afterChecks(boundPaths, [PATH]);
    expect(bound.get(PATH)?.device).not.toBe(device);
    expect([...shutDownDevices]).toEqual([device]);
    expect(host.plane.effects).toContain(`renewFile ${mount.id}`);
  }

  it('loses the volume, which goes on with a copy of its file', async () => {
    await unmount();
    await expectOnNewDevice();
  });

  it('keeps the volume from no later mount, after a crash in between', async () => {
    host.atPoint = (point) => point === 'after revocation has ended the file system';
    void unmount();
    await plugin.died;
    host.atPoint = null;
    plugin = await host.start();
    await expectOnNewDevice();
  });

  it('keeps its file system if the pool has no room for that copy', async () => {
    host.plane.world.sharesBlocks = false;
    host.plane.world.fullPool = true;
    await expect(unmount()).rejects.toThrow('leave that directory in all shells');
    expect(host.plane.world.shutDownDevices.size).toBe(0);
  });
});

describe('a running container', () => {
  it('is restarted if it has the guard, with those in its network, and no other one', async () => {
    await run('app', PATH);
    await run('manager', '/srv');
    await run('sidecar', '/opt', { NetworkMode: 'container:app' });
    await run('neighbour', `${PATH}2`);
    await mountNow();
    await run('later', PATH);
    await afterChecks(starts, ['start app', 'start sidecar', 'start manager']);
    expect(problems()).toEqual([]);
  });

  it('is restarted if it has the guard, although a mount of the root shows it the volume', async () => {
    await run('monitor', '/', { Binds: ['/:/host'] });
    await run('app', PATH, { Binds: ['/:/host', `${PATH}:/data`] });
    const pids = [...host.engine.containers.values()].map(({ pid }) => pid);
    host.plane.world.propagated = new Map(pids.map((pid) => [pid!, `/host${PATH}`]));
    await afterChecks(starts, ['start app']);
  });

  it('is restarted only once, and then reported', async () => {
    await run('app', PATH);
    const { pid } = host.engine.containers.get('app')!;
    host.engine.troubles.set('app', { State: { Running: true, Pid: pid } });
    await afterChecks(problems, [expect.stringContaining('container app does not see')]);
    expect(starts()).toEqual(['start app']);
    host.engine.troubles.clear();
    await afterChecks(problems, []);
  });

  it('is only reported if a restart would remove it', async () => {
    await run('app', PATH, { AutoRemove: true });
    await afterChecks(problems, [expect.stringContaining('container app does not see')]);
    expect(host.engine.changes).toEqual([]);
  });
});

describe('a stopped container', () => {
  it('is started only if the engine has given up on it, and all of its volumes are there', async () => {
    const missing = { ...mount, volume: 'gone', id: 'gone', path: '/srv/gone', named: '/srv/gone' };
    await plugin.call(() => plugin.pathMounts.add(ctx, missing));
    await create('stopped', PATH, ALWAYS);
    await createFailed('once', PATH, {});
    await createFailed('both', PATH, { ...ALWAYS, Binds: [`${PATH}:/data`, '/srv/gone:/gone'] });
    await createFailed('app', PATH);
    await afterChecks(starts, ['start app']);
  });

  it('starts in the order of its project, and before those in its network', async () => {
    const failed = (name: string, Error: string) =>
      host.engine.troubles.set(name, { State: { Running: false, Error } });
    for (const [name, needs] of [
      ['web', 'db:service_started'],
      ['db', ''],
    ] as const) {
      const Labels = {
        [PROJECT_LABEL]: 'shop',
        'com.docker.compose.service': name,
        [DEPENDS_ON_LABEL]: needs,
      };
      await host.engine.create(ctx, 'containers', name, {
        Image: 'app',
        Labels,
        HostConfig: { Binds: [`${PATH}:/data`], ...ALWAYS },
      });
      failed(name, 'operation not permitted');
    }
    await create('side', '/opt', { ...ALWAYS, NetworkMode: 'container:web' });
    failed('side', 'cannot join network of a non running container');
    host.engine.onChange = (change) => host.engine.troubles.delete(change.replace('start ', ''));
    await afterChecks(starts, ['start db', 'start web', 'start side']);
  });

  it('is reported while its volume cannot be mounted', async () => {
    host.plane.world.directories.set(PATH, 'keeps the volume from its path');
    await createFailed('app', PATH);
    const cause = `volume db, which is not mounted at ${PATH}`;
    await afterChecks(() => plugin.waiting.problems(), [{ name: 'app', kind: 'waiting', cause }]);
    host.plane.world.directories.set(PATH, '');
    await afterChecks(() => [starts(), plugin.waiting.problems()], [['start app'], []]);
  });

  it('is not started if its start fails long after the mount', async () => {
    await createFailed('app', PATH);
    await afterChecks(starts, ['start app']);
    await afterChecks(async () => plugin.pathMounts.findWaiting(ctx), []);
    await createFailed('late', PATH);
    await plugin.waiting.checkNow(ctx);
    expect([starts(), plugin.waiting.problems()]).toEqual([['start app'], []]);
  });

  it('counts as running for an operation that takes its path before the mount', async () => {
    await create('stopped', PATH, ALWAYS);
    await createFailed('app', PATH);
    host.plane.world.directories.set(PATH, 'keeps the volume from its path');
    await afterChecks(() => problems().length, 1);
    const inspected = ['stopped', 'app'].map((name) => host.engine.inspect(ctx, 'containers', name));
    const saved = (await Promise.all(inspected)).map((one) => saveContainer(one!));
    await plugin.suspensions.use('op', async (suspension) => {
      await suspension.suspend(ctx, saved, {});
      await plugin.pathMounts.remove(ctx, 'db');
      await suspension.resume(ctx);
    });
    expect(starts()).toEqual(['start app']);
  });

  it('starts a container whose path is mounted in the middle of a check', async () => {
    const { pathMounter, world } = host.plane;
    const [bind, list] = [pathMounter.bind.bind(pathMounter), host.engine.list.bind(host.engine)];
    const slow = Promise.withResolvers<undefined>();
    const binding = vi.spyOn(pathMounter, 'bind').mockImplementation(async (...args) => {
      await slow.promise;
      await bind(...args);
    });
    // Like the table of mounts, an observation does not change afterwards.
    const observe = pathMounter.observe.bind(pathMounter);
    vi.spyOn(pathMounter, 'observe').mockImplementation(async () => {
      const isBound = world.bound.has(PATH);
      return { ...(await observe()), isBound: () => isBound };
    });
    const listing = vi.spyOn(host.engine, 'list').mockImplementation(async (...args) => {
      if (args[2]?.['status']?.includes('exited')) {
        slow.resolve(undefined);
        await binding.mock.results[0]?.value;
        await setImmediate();
      }
      return list(...args);
    });
    await createFailed('app', PATH);
    // As at a boot.
    plugin.pathMounts.start(() => false);
    await untilTrue(() => binding.mock.calls.length > 0);
    await untilTrue(() => listing.mock.calls.some(([, , filters]) => filters?.['status']));
    await afterChecks(starts, ['start app']);
  });

  it('is left to a service that holds its project', async () => {
    const isHeld = vi.fn(() => true);
    leaveToFailover(isHeld);
    await createFailed('app', PATH);
    await afterChecks(() => isHeld.mock.calls.length > 0, true);
    isHeld.mockClear();
    await mountNow();
    await afterChecks(() => isHeld.mock.calls.length > 0, true);
    expect(starts()).toEqual([]);
  });
});
