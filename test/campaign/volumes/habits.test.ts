import { copyFileSync, existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, afterEach, beforeAll, describe, expect, test } from 'vitest';
import { LONG_WAIT_MS, exec, sleep, waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import {
  createVolume,
  disablePlugin,
  driverCall,
  expectTraces,
  inside,
  NO_TRASH,
  recordsOf,
  runOn,
  startIdle,
  startProductHost,
  startWriter,
  statusOf,
  cleanUp,
  type Traces,
  tracesOf,
  tryOn,
  type Writer,
} from '../../support/product.js';

let host: LabHost;
let before: Traces;

/** Waits until the volume can be mounted, still has its data and accepts writes. */
function waitUntilUsable(volume: string): Promise<true> {
  return waitFor(
    `volume ${volume} works with its data`,
    async () => {
      const result = await tryOn(host, volume, 'cat /data/kept; echo ok > /data/ok');
      if (result.code === 0 && result.stdout.trim() === 'kept') return true;
      return expect.fail(result.stderr + result.stdout);
    },
    { everyMs: 1000 },
  );
}

async function createWithData(name: string, access = 'auto'): Promise<string> {
  await createVolume(host, name, { size: '100M', access });
  await runOn(host, name, 'echo kept > /data/kept; sync /data/kept');
  return (await statusOf(host, name)).id;
}

/**
 * Runs a docker command for a data-plane container. Retries it, because after an earlier command the engine
 * can report the container as exited although it runs, until the plugin repairs this
 * (taken-for-ended.test.ts).
 */
async function runOnRole(...command: string[]): Promise<void> {
  await waitFor(
    `docker ${command.join(' ')} succeeds`,
    async () => {
      const { code, stderr } = await host.docker(...command);
      if (code === 0) return true;
      return expect.fail(stderr);
    },
    { timeoutMs: LONG_WAIT_MS, everyMs: 1000 },
  );
}

describe('docker commands of users', () => {
  beforeAll(async () => {
    host = await startProductHost(
      { name: 'habits' },
      { ...NO_TRASH, DRAIN_TIMEOUT: '5s', VSM_IDLE: 'never' },
    );
    await createVolume(host, 'first');
    await host.ok('volume', 'rm', 'first');
    before = await tracesOf(host);
  });

  afterEach(async () => {
    await cleanUp(host);
    await expectTraces(host, before);
  });

  afterAll(async () => {
    await host.close();
  });

  test('volumes work with their data after "docker rm -f" of all containers', async () => {
    for (const name of ['db', 'idle']) await createWithData(name);
    await createVolume(host, 'unused');
    await startIdle(host, 'user', 'db');
    const all = (await host.ok('ps', '-aq')).split('\n');
    await host.ok('rm', '-f', ...all);
    // This needs etcd, which the plugin starts again within 15 s.
    await runOnRole('volume', 'rm', 'unused');
    await waitUntilUsable('db');
    await waitUntilUsable('idle');
    await host.ok('volume', 'rm', 'db', 'idle');
  });

  test('the plugin removes a data-plane container that no volume needs', async () => {
    const image = await host.ok('inspect', '--format', '{{.Config.Image}}', 'openebs-etcd');
    const name = 'openebs-target-v000000000';
    const directory = `/var/lib/openebs/containers/${name}`;
    await host.ok(
      ...[
        'create',
        '--name',
        name,
        '--label',
        'openebs.role=target',
        '-v',
        `${directory}:/spec`,
        image,
        'target',
      ],
    );
    await host.shellOk(`rm -rf ${directory}`);
    await waitFor(
      'the container is removed',
      async () => (await host.ok('ps', '-aq', '--filter', `name=${name}`)) === '',
      { everyMs: 1000 },
    );
  });

  test('volumes work with their data after "docker stop" of all containers and a prune of everything', async () => {
    for (const name of ['db', 'idle']) await createWithData(name);
    await startIdle(host, 'user', 'db');
    const images = join(host.dir, 'lab.tar');
    await host.ok('save', '-o', images, 'lab');
    await host.ok('stop', '-t', '2', ...(await host.ok('ps', '-q')).split('\n'));
    await host.ok('system', 'prune', '-af', '--volumes');
    await host.ok('image', 'prune', '-af');
    await host.ok('network', 'prune', '-f');
    await host.ok('load', '-i', images);
    await waitUntilUsable('db');
    await waitUntilUsable('idle');
    expect(await host.ok('images', '-q', 'openebs/dataplane')).not.toBe('');
  });

  test('a prune of everything does not affect volumes in use', async () => {
    await createWithData('db');
    const writer = await startWriter(host, 'writer', 'db');
    await host.ok('system', 'prune', '-af', '--volumes');
    await writer.waitForPasses(1);
    await writer.finish();
    await host.ok('rm', 'writer');
    await waitUntilUsable('db');
  });

  test('while a target and etcd are paused, a create fails with the reason, and a writing container gets no errors', async () => {
    const id = await createWithData('db');
    const writer = await startWriter(host, 'writer', 'db');
    await writer.waitForPasses(1);
    await host.ok('pause', 'openebs-etcd', `openebs-target-${id}`);
    const refused = await host.docker('volume', 'create', '-d', 'openebs', '-o', 'size=100M', 'new');
    expect(refused.stderr).toMatch(/etcd.*(reached|answer)/s);
    expect(await host.ok('volume', 'inspect', '--format', '{{.Status.fs}}', 'db')).toBe('ext4');
    await host.ok('unpause', 'openebs-etcd', `openebs-target-${id}`);
    await writer.waitForPasses(1);
    await writer.finish();
    await host.ok('rm', 'writer');
    await waitUntilUsable('db');
  });

  test.each([['restart', '-t', '1'], ['stop', '-t', '1'], ['kill']])(
    'a volume works with its data after "docker %s" of its data-plane containers',
    async (...command) => {
      const id = await createWithData('db', 'iscsi');
      await startIdle(host, 'user', 'db');
      for (const name of ['openebs-etcd', `openebs-target-${id}`]) await runOnRole(...command, name);
      await inside(host, 'user', 'echo more > /data/more; sync /data/more');
      // Without the initiator the container has a dead device. It gets errors until it is restarted.
      await runOnRole(...command, `openebs-initiator-${id}`);
      await host.docker('exec', 'user', 'sh', '-c', 'echo lost > /data/lost; sync /data/lost');
      await host.ok('rm', '-f', 'user');
      await waitUntilUsable('db');
      expect(await runOn(host, 'db', 'cat /data/more')).toBe('more');
    },
  );

  test('volumes work after "docker rename" and "docker update --restart=no" of data-plane containers', async () => {
    const id = await createWithData('db');
    await host.ok('update', '--restart=no', `openebs-target-${id}`, 'openebs-etcd');
    for (const name of [`openebs-target-${id}`, 'openebs-etcd']) await runOnRole('kill', name);
    await waitUntilUsable('db');
    await host.ok('rename', `openebs-target-${id}`, 'mine');
    await waitUntilUsable('db');
    // Docker does not restart etcd here. The plugin does, at its next check.
    await waitFor('etcd answers', async () => (await recordsOf(host)).length > 0, { ignoreErrors: true });
    await host.ok('volume', 'rm', 'db');
  });

  test('a volume in use works after /run/openebs and the cache were removed and the plugin was restarted', async () => {
    await createWithData('db');
    const writer = await startWriter(host, 'writer', 'db');
    await writer.waitForPasses(1);
    rmSync(join(host.run, 'openebs'), { recursive: true });
    rmSync(join(host.lib, 'openebs/cache'), { recursive: true });
    await startIdle(host, 'second', 'db');
    await waitFor('the admin socket exists again', () => existsSync(join(host.run, 'openebs/admin.sock')));
    await waitFor('etcd answers', async () => (await recordsOf(host)).length > 0, { ignoreErrors: true });
    await disablePlugin(host);
    await host.ok('plugin', 'enable', 'openebs');
    await writer.waitForPasses(1);
    await startIdle(host, 'third', 'db');
    await host.ok('rm', '-f', 'second', 'third');
    await writer.waitForPasses(1);
    await writer.finish();
    await host.ok('rm', 'writer');
    await waitUntilUsable('db');
  });

  test('"docker volume rm -f" while the plugin is disabled does not remove the volume', async () => {
    await createWithData('db');
    await disablePlugin(host);
    await host.docker('volume', 'rm', '-f', 'db');
    await host.ok('plugin', 'enable', 'openebs');
    await waitUntilUsable('db');
    expect(await host.ok('volume', 'ls', '-q')).toBe('db');
  });
});

/** Sets a separate clock for the plugin, because all lab hosts share the clock of the machine. */
async function setPluginClock(offset: string): Promise<void> {
  const id = await host.ok('plugin', 'inspect', 'openebs', '--format', '{{.Id}}');
  writeFileSync(join(host.lib, 'docker/plugins', id, 'rootfs/etc/faketimerc'), `${offset}\n`);
}

const dayMs = 24 * 60 * 60_000;

/** Changes the clock while the plugin runs. */
async function stepPluginClock(days: number): Promise<void> {
  await setPluginClock(`${days < 0 ? '' : '+'}${String(days)}d`);
  await waitFor(
    'the log of the plugin shows the new time',
    async () => {
      await driverCall(host, 'List', {}); // writes a log line
      const times = [...host.log().matchAll(/\\"time\\":\\"([^"\\]+)/g)];
      const offset = Date.parse(times.at(-1)?.[1] ?? '') - Date.now();
      return Math.abs(offset - days * dayMs) < dayMs / 24;
    },
    { ignoreErrors: true },
  );
}

/** Checks what a wrong clock could break: leases, deadlines and certificates. */
async function expectAllWorks(writer: Writer): Promise<void> {
  await waitUntilUsable('db');
  await createVolume(host, 'new', { size: '100M' });
  await runOn(host, 'new', 'echo ok > /data/ok');
  await host.ok('volume', 'rm', 'new');
  await writer.waitForPasses(1);
  const alive = (await recordsOf(host)).filter(({ key }) => key.includes('/alive/'));
  expect(alive).toHaveLength(1);
}

async function preloadClock(): Promise<void> {
  const id = await host.ok('plugin', 'inspect', 'openebs', '--format', '{{.Id}}');
  const folder = join(host.lib, 'docker/plugins', id);
  const library = await exec('sh', ['-c', 'ls /usr/lib/*/faketime/libfaketime.so.1']);
  mkdirSync(join(folder, 'rootfs/opt'), { recursive: true });
  copyFileSync(library.stdout.trim(), join(folder, 'rootfs/opt/libfaketime.so.1'));
  writeFileSync(join(folder, 'rootfs/etc/faketimerc'), '+0\n');
  // With live-restore a plugin keeps running, with its old environment, while the engine restarts. So it must
  // be disabled.
  await disablePlugin(host);
  await host.stopEngine();
  const config = JSON.parse(readFileSync(join(folder, 'config.json'), 'utf8')) as {
    plugin: { Settings: { Env: string[] } };
  };
  config.plugin.Settings.Env.push(
    'LD_PRELOAD=/opt/libfaketime.so.1',
    'FAKETIME_DONT_FAKE_MONOTONIC=1',
    'FAKETIME_CACHE_DURATION=1',
  );
  writeFileSync(join(folder, 'config.json'), JSON.stringify(config));
  await host.startEngine();
  await host.ok('plugin', 'enable', 'openebs');
}

describe('a wrong clock', () => {
  let writer: Writer;

  beforeAll(async () => {
    host = await startProductHost({ name: 'clock' }, { ...NO_TRASH, LOG_LEVEL: 'debug' });
    await preloadClock();
    await createWithData('db');
    writer = await startWriter(host, 'writer', 'db');
  });

  afterAll(async () => {
    await host.close();
  });

  test("volumes keep working when the plugin's clock jumps two days back and forth", async () => {
    const pid = await host.pluginPid();
    for (const days of [-2, 2, 0]) {
      await stepPluginClock(days);
      await expectAllWorks(writer);
      await sleep(20_000); // longer than the lease of a node
      await expectAllWorks(writer);
    }
    expect(await host.pluginPid(), 'the plugin did not restart').toBe(pid);
  });

  test('volumes keep working when the plugin starts with a clock that is wrong by a day or a year', async () => {
    for (const offset of ['-1d', '+1y', '-1y', '+0']) {
      await setPluginClock(offset);
      await disablePlugin(host);
      await host.ok('plugin', 'enable', 'openebs');
      await waitUntilUsable('db');
      const pid = String(await host.pluginPid());
      expect(await host.shellOk(`cat /proc/${pid}/maps`)).toContain('libfaketime');
      await expectAllWorks(writer);
    }
    await writer.finish();
    await host.ok('rm', 'writer');
    // All certificates must be valid now, although some were created with a wrong clock.
    await host.ok('rm', '-f', 'openebs-etcd');
    await waitUntilUsable('db');
  });
});
