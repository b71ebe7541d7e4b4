import { afterAll, afterEach, beforeAll, expect, test } from 'vitest';
import { killAndWait } from '../../support/crash.js';
import { LONG_WAIT_MS, sleep, waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import {
  createVolume,
  disablePlugin,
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
  tryOn,
  verifyWritten,
} from '../../support/product.js';

let host: LabHost;
let before: Traces;

beforeAll(async () => {
  host = await startProductHost({ name: 'kill' }, NO_TRASH);
  await createVolume(host, 'first');
  await host.ok('volume', 'rm', 'first');
  before = await tracesOf(host);
});

afterEach(async () => {
  await cleanUp(host);
});

afterAll(async () => {
  await host.close();
});

test('a container writes without errors while the plugin is killed 12 times', async () => {
  await createVolume(host, 'loaded');
  const writer = await startWriter(host, 'writer', 'loaded');
  await writer.waitForPasses(1);
  for (let round = 0; round < 12; round += 1) {
    await killAndWait(host);
    await sleep((round % 4) * 300);
  }
  await waitFor('the plugin answers', async () => (await statusOf(host, 'loaded')).state !== '', {
    ignoreErrors: true,
  });
  await writer.waitForPasses();
  await startIdle(host, 'second', 'loaded');
  await host.ok('stop', 'second');
  await writer.waitForPasses();
  await writer.finish();
  await host.ok('start', 'second');
  expect(await inside(host, 'second', 'stat -c %s /data/load')).toBe(String(LOAD_BYTES));
  await host.ok('rm', '-f', 'second', 'writer');
  await verifyWritten(host, 'loaded');
  await host.ok('volume', 'rm', 'loaded');
  await expectTraces(host, before);
});

test('after a kill during a create, mount, unmount or remove, the operations can be repeated and nothing is left behind', async () => {
  for (const [round, delayMs] of [0, 150, 300, 600, 1000, 1500].entries()) {
    const name = `cut-${String(round)}`;
    const work = (async () => {
      await host.docker('volume', 'create', '-d', 'openebs', '-o', 'size=200M', name);
      await tryOn(host, name, 'echo x > /data/x');
      await host.docker('volume', 'rm', name);
    })();
    await sleep(delayMs);
    await killAndWait(host);
    await work;
    // Any of the operations may have failed. All of them must succeed now that the plugin has restarted.
    await createVolume(host, name, { size: '200M' });
    await runOn(host, name, 'echo y > /data/y && sync /data/y');
    await host.ok('volume', 'rm', name);
  }
  await expectTraces(host, before);
});

test('the plugin starts containers with "--restart always" that could not start while the plugin was disabled', async () => {
  await createVolume(host, 'wanted', { size: '200M' });
  await startIdle(host, 'service', 'wanted', '--restart', 'always');
  await startIdle(host, 'manual', 'wanted');
  await inside(host, 'service', 'echo kept > /data/kept; sync /data/kept');
  await disablePlugin(host);
  for (const name of ['service', 'manual']) {
    const { code, stderr } = await host.docker('restart', '-t', '1', name);
    expect(code, stderr).not.toBe(0);
  }
  await host.ok('plugin', 'enable', 'openebs');
  await waitFor(
    'the service runs',
    async () => (await inside(host, 'service', 'cat /data/kept')) === 'kept',
    { timeoutMs: LONG_WAIT_MS, ignoreErrors: true },
  );
  expect(await host.ok('inspect', '--format', '{{.State.Running}}', 'manual')).toBe('false');
  await host.ok('rm', '-f', 'service', 'manual');
  await host.ok('volume', 'rm', 'wanted');
  await expectTraces(host, before);
});
