import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterAll, afterEach, beforeAll, describe, expect, test } from 'vitest';
import { killAndWait } from '../../support/crash.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import { liveRestore, type LabHost } from '../../support/lab.js';
import {
  createVolume,
  disablePlugin,
  driverCall,
  expectTraces,
  inside,
  LOAD_BYTES,
  NO_TRASH,
  runOn,
  startIdle,
  startProductHost,
  startWriter,
  statusOf,
  cleanUp,
  type Traces,
  tracesOf,
  verifyWritten,
  type Writer,
} from '../../support/product.js';
import { startSlowDriver } from '../../support/slow-driver.js';

/**
 * After a restart of the engine, the plugin checks a volume 1 s after each unmount. So a check begins in this
 * time.
 */
const CHECKED_MS = 2000;

let host: LabHost;
let before: Traces;

async function startHost(name: string, engineArgs: string[] = []): Promise<void> {
  host = await startProductHost({ name, engineArgs }, NO_TRASH);
  await createVolume(host, 'first');
  await runOn(host, 'first', 'true');
  await host.ok('volume', 'rm', 'first');
  before = await tracesOf(host);
}

/** Reads the mount counts of all volumes: mount id -> count. */
function readMountCounts(): Record<string, number> {
  const file = JSON.parse(readFileSync(join(host.run, 'openebs/mounts.json'), 'utf8')) as {
    volumes: Record<string, Record<string, number>>;
  };
  return Object.assign({}, ...Object.values(file.volumes)) as Record<string, number>;
}

const mountsHere = async (volume: string): Promise<number> => (await statusOf(host, volume)).mountsHere;

/**
 * Waits until the volume is neither mounted nor attached. If a count is too high, the plugin's timer corrects
 * it when no container is left.
 */
function expectNothingMounted(volume: string): Promise<true> {
  return waitFor(
    `volume ${volume} has no mount counts, mounts or loop devices`,
    async () => {
      const { attachedTo, mountsHere: mounts, error } = await statusOf(host, volume);
      const loops = (await host.loops()).map((loop) => loop.name);
      const seen = JSON.stringify({ attachedTo, mounts, error, counted: readMountCounts(), loops });
      if (attachedTo === '' && mounts === 0 && loops.length === 0 && seen.includes('"counted":{}'))
        return true;
      throw new Error(seen);
    },
    { timeoutMs: LONG_WAIT_MS, everyMs: 500, ignoreErrors: true },
  );
}

async function expectCleanRemoval(volume: string): Promise<void> {
  await host.ok('volume', 'rm', volume);
  await expectTraces(host, before);
}

describe('on an engine without live-restore', () => {
  beforeAll(async () => {
    await startHost('counts');
  });

  afterEach(async () => {
    await cleanUp(host);
  });

  afterAll(async () => {
    await host.close();
  });

  test('parallel "docker cp" in both directions does not disturb a container or its mount count', async () => {
    const dir = mkdtempSync(join(tmpdir(), 'accounting-'));
    try {
      await createVolume(host, 'db');
      const writer = await startWriter(host, 'busy', 'db');
      await writer.waitForPasses(1);
      writeFileSync(join(dir, 'in'), 'copied in');
      await inside(host, 'busy', 'echo copied out > /data/out');
      const copies = Array.from({ length: 4 }, (_, round) => [
        host.ok('cp', join(dir, 'in'), `busy:/data/in${String(round)}`),
        host.ok('cp', 'busy:/data/out', join(dir, `out${String(round)}`)),
      ]);
      await Promise.all(copies.flat());
      expect(Object.values(readMountCounts())).toEqual([1]);
      for (const round of [0, 1, 2, 3]) {
        expect(readFileSync(join(dir, `out${String(round)}`), 'utf8')).toBe('copied out\n');
        expect(await inside(host, 'busy', `cat /data/in${String(round)}`)).toBe('copied in');
      }
      await writer.waitForPasses();
      await writer.finish();
      await expectNothingMounted('db');
      await host.ok('rm', 'busy');
      await verifyWritten(host, 'db');
      await expectCleanRemoval('db');
    } finally {
      rmSync(dir, { recursive: true });
    }
  });

  test('an unmount with an unknown mount ID does not affect containers that use the volume', async () => {
    await createVolume(host, 'db', { size: '200M' });
    const stray = { Name: 'db', ID: 'of another generation' };
    expect(await driverCall(host, 'Unmount', stray)).toEqual({ Err: '' });
    await startIdle(host, 'user', 'db');
    expect(await driverCall(host, 'Unmount', stray)).toEqual({ Err: '' });
    expect(await mountsHere('db')).toBe(1);
    await inside(host, 'user', 'echo mine > /data/mine; sync /data/mine');
    expect(await runOn(host, 'db', 'cat /data/mine')).toBe('mine');
    await host.ok('rm', '-f', 'user');
    await expectNothingMounted('db');
    await expectCleanRemoval('db');
  });

  test('a volume that a container uses is not removed, detached or unmounted even if its mount count is lost', async () => {
    await createVolume(host, 'db');
    const writer = await startWriter(host, 'busy', 'db');
    await writer.waitForPasses(1);
    for (const content of [undefined, '{"volumes":']) {
      const file = join(host.run, 'openebs/mounts.json');
      if (content === undefined) rmSync(file);
      else writeFileSync(file, content);
      await killAndWait(host);
      expect(await driverCall(host, 'Remove', { Name: 'db' })).toMatchObject({
        Err: expect.stringMatching(/volume db is in use by busy/) as string,
      });
      // A mount and unmount by another container must not affect the first one.
      expect(await runOn(host, 'db', 'stat -c %s /data/load')).toBe(String(LOAD_BYTES));
      await driverCall(host, 'Unmount', { Name: 'db', ID: 'of nobody' });
      await writer.waitForPasses(1);
    }
    await waitFor('the mount is counted again', async () => (await mountsHere('db')) === 1, {
      ignoreErrors: true,
    });
    expect((await statusOf(host, 'db')).error).toBe('');
    await writer.waitForPasses(1);
    await writer.finish();
    await expectNothingMounted('db');
    await host.ok('rm', 'busy');
    await verifyWritten(host, 'db');
    await expectCleanRemoval('db');
  });

  test.skipIf(liveRestore)(
    'mount counts are correct again after the engine was killed or stopped, and after the plugin was disabled',
    async () => {
      await createVolume(host, 'db');
      await startIdle(host, 'service', 'db', '--restart', 'always');
      await startIdle(host, 'once', 'db');
      const [, once = ''] = Object.keys(readMountCounts());
      await inside(host, 'service', 'echo kept > /data/kept; sync /data/kept');
      const waitForService = (): Promise<true> =>
        waitFor(
          'the service runs with its data',
          async () => (await inside(host, 'service', 'cat /data/kept')) === 'kept',
          { ignoreErrors: true },
        );
      // After a kill, the engine mounts again with the same mount ID but without an unmount before. The
      // plugin corrects this count later. After each orderly start, the mount has another ID. The container
      // `once` does not restart.
      const expectCountedOnce = (): Promise<true> =>
        waitFor(
          'the mount of the service is counted once',
          () => {
            const now = Object.entries(readMountCounts()).filter(([id]) => id !== once);
            if (now.length === 1 && now[0]?.[1] === 1) return true;
            throw new Error(JSON.stringify(now));
          },
          { timeoutMs: LONG_WAIT_MS, everyMs: 1000, ignoreErrors: true },
        );

      await host.stopEngine({ signal: 'SIGKILL' });
      await host.startEngine();
      await waitForService();
      await expectCountedOnce();
      await host.stopEngine();
      await host.startEngine();
      await waitForService();
      await expectCountedOnce();
      await host.stopEngine({ signal: 'SIGKILL' });
      await host.startEngine();
      await waitForService();
      await expectCountedOnce();
      await disablePlugin(host);
      expect(await inside(host, 'service', 'cat /data/kept')).toBe('kept');
      await host.ok('plugin', 'enable', 'openebs');
      await expectCountedOnce();
      expect(await inside(host, 'service', 'cat /data/kept')).toBe('kept');
      expect(await runOn(host, 'db', 'cat /data/kept')).toBe('kept');
      await host.ok('restart', '-t', '1', 'service');
      await waitForService();
      await expectCountedOnce();
      await host.ok('rm', '-f', 'service', 'once');
      await expectNothingMounted('db');
      await expectCleanRemoval('db');
    },
    600_000,
  );

  test('a volume whose mount count is too high can be removed when it has no containers', async () => {
    await createVolume(host, 'db', { size: '200M' });
    await startIdle(host, 'user', 'db');
    await driverCall(host, 'Mount', { Name: 'db', ID: 'whose answer was lost' });
    await host.ok('rm', '-f', 'user');
    expect(await mountsHere('db')).toBe(1);
    // Right after a mount the plugin rejects the removal, because a container could be starting.
    expect((await driverCall(host, 'Remove', { Name: 'db' }))['Err']).toMatch(/was mounted .* try again in/);
    await killAndWait(host);
    await expectCleanRemoval('db');
    expect(readMountCounts()).toEqual({});
  });
});

describe('on an engine with live-restore', () => {
  let writer: Writer;

  beforeAll(async () => {
    await startHost('restore', liveRestore ? [] : ['--live-restore']);
    await createVolume(host, 'db');
    writer = await startWriter(host, 'busy', 'db');
    await writer.waitForPasses(1);
  });

  afterAll(async () => {
    await host.close();
  });

  test.each(['SIGTERM', 'SIGKILL'] as const)(
    'a container keeps writing while the engine is down after %s, and then shares its volume with others',
    async (signal) => {
      await host.stopEngine({ signal });
      const seen = await host.shellOk('cat /sys/block/loop*/stat | md5sum');
      await waitFor(
        'the container keeps writing',
        async () => (await host.shellOk('cat /sys/block/loop*/stat | md5sum')) !== seen,
      );
      await host.startEngine();
      await writer.waitForPasses();
      expect(await mountsHere('db')).toBe(1);
      expect(await runOn(host, 'db', 'stat -c %s /data/load')).toBe(String(LOAD_BYTES));
      await writer.waitForPasses(1);
    },
  );

  test('a container that has unmounted the volume is not counted, although the engine still lists it as running', async () => {
    const slow = await startSlowDriver(host, 'slow');
    await host.ok('volume', 'create', '--driver', 'slow', 'slow');
    const unmountsFirst = async () => {
      const running = host.ok(
        'run',
        '--rm',
        '--network=none',
        '-v',
        'db:/db',
        '-v',
        'slow:/slow',
        'lab',
        'true',
      );
      const answer = await slow.nextUnmount();
      // The engine unmounts the volumes of a container in a random order.
      const isFirst = (await mountsHere('db')) === 1;
      if (isFirst) {
        expect(await host.ok('ps', '-q', '--filter', 'volume=slow')).not.toBe('');
        await sleep(CHECKED_MS);
      }
      answer();
      await running;
      return isFirst;
    };
    await waitFor('the engine unmounts volume db first', unmountsFirst, { timeoutMs: LONG_WAIT_MS });
    expect(await mountsHere('db')).toBe(1);
    await host.ok('volume', 'rm', 'slow');
    await slow.close();
  });

  test('a container keeps writing when engine and plugin die together, and its mount count is correct afterwards', async () => {
    const pid = await host.pluginPid();
    await host.stopEngine({ signal: 'SIGKILL' });
    await host.shellOk(`kill -KILL ${String(pid)}`);
    await host.startEngine();
    await writer.waitForPasses();
    expect(await runOn(host, 'db', 'stat -c %s /data/load')).toBe(String(LOAD_BYTES));
    await writer.waitForPasses(1);
    expect(await mountsHere('db')).toBe(1);
    await writer.finish();
    await expectNothingMounted('db');
    await host.ok('rm', 'busy');
    await verifyWritten(host, 'db');
    await expectCleanRemoval('db');
  });
});
