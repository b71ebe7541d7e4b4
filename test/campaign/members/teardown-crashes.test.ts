/**
 * Takes a cluster down while the plugin of one host is killed at different points, with two callers at once,
 * while a container starts, and while a host is unavailable. No data may be lost.
 */
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, test } from 'vitest';
import type { NodesMessage } from '../../../src/admin/messages/nodes.js';
import type { FailPoint } from '../../../src/lib/fail-points.js';
import { arm, disarm, hasFired, startCrashHost } from '../../support/crash.js';
import { openebs, withCli } from '../../support/cli.js';
import { LONG_WAIT_MS, type Result, waitFor } from '../../support/exec.js';
import {
  admin,
  closeAll,
  clusterOf,
  GRACE,
  initCluster,
  joinCluster,
  waitForVoters,
} from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';
import { repository } from '../../support/lab-seed.js';
import { createVolume, recordsOf, runOn, runOnceReleased, startIdle } from '../../support/product.js';

let hosts: LabHost[] = [];
let a: LabHost;
let b: LabHost;
let c: LabHost;

beforeAll(async () => {
  for (const name of ['end-a', 'end-b', 'end-c'])
    hosts.push(await startCrashHost({ name, bootScript: withCli() }, GRACE));
  [a, b, c] = hosts as [LabHost, LabHost, LabHost];
  await createVolume(a, 'kept', { size: '200M' });
  await runOn(a, 'kept', 'echo word > /data/word');
  const token = await initCluster(a);
  await joinCluster(b, token);
  await joinCluster(c, token);
  await waitForVoters(a, 3);
}, 600_000);

afterAll(async () => {
  await closeAll(hosts);
  hosts = [];
});

async function listRunning(host: LabHost): Promise<string> {
  const plugin = await host.ok('plugin', 'ls', '--format', '{{.Enabled}}');
  return `${plugin}; ${await host.ok('ps', '-aq', '--filter', 'label=openebs.role')}`;
}

/**
 * Waits until nothing of the plugin runs. If the plugin dies too early, the engine disables it before the
 * teardown has finished. This function then enables the plugin, so that the teardown continues.
 */
async function waitUntilDown(host: LabHost): Promise<void> {
  await waitFor(
    `nothing of the plugin runs on ${host.name}`,
    async () => {
      const now = await listRunning(host);
      if (now.startsWith('false') && now !== 'false; ') await host.ok('plugin', 'enable', 'openebs');
      return now === 'false; ';
    },
    { timeoutMs: LONG_WAIT_MS, everyMs: 500, ignoreErrors: true },
  );
}

/**
 * Enables all plugins and waits until the cluster works again. A plugin that had not finished the teardown
 * finishes it first, and must be enabled a second time.
 */
async function restartCluster(): Promise<void> {
  await Promise.all(
    hosts.map((host) =>
      waitFor(
        `the plugin on ${host.name} stays enabled`,
        async () => {
          if ((await listRunning(host)).startsWith('false')) await host.ok('plugin', 'enable', 'openebs');
          return (await clusterOf(host)).etcd.usable;
        },
        { timeoutMs: LONG_WAIT_MS, everyMs: 1000, ignoreErrors: true },
      ),
    ),
  );
  for (const host of hosts) await waitForVoters(host, 3);
  for (const host of hosts) expect(await runOnceReleased(host, 'kept', 'cat /data/word')).toBe('word');
  await waitFor(
    'the records of the teardown are removed',
    async () => (await recordsOf(a, '/openebs/end')).length === 0,
    { ignoreErrors: true },
  );
  for (const host of hosts) expect(existsSync(join(host.lib, 'openebs/transition.json'))).toBe(false);
}

/**
 * Checks that at least one caller succeeds. The other can fail, because a teardown is already in progress.
 */
function expectOneSuccess(results: readonly Result[]): void {
  expect(results.some(({ code }) => code === 0)).toBe(true);
  for (const { code, stdout, stderr } of results)
    if (code !== 0)
      expect(stderr + stdout).toContain('another request to take the cluster down is in progress');
}

test.each<FailPoint>(['before teardown report', 'after teardown engine', 'after teardown files'])(
  'a teardown that two callers request completes even if a plugin is killed at the fail point "%s"',
  { timeout: 400_000 },
  async (point) => {
    arm(b, { action: 'kill', point });
    const callers = Promise.all([openebs(a, 'cluster down'), openebs(c, 'cluster down')]);
    await waitFor(`the plugin on host b is ${point}`, () => hasFired(b), {
      everyMs: 20,
      timeoutMs: LONG_WAIT_MS,
    });
    disarm(b);
    await b.killPlugin();
    expectOneSuccess(await callers);
    for (const host of hosts) await waitUntilDown(host);
    await restartCluster();
  },
);

test(
  'a container that starts during the teardown either stops the teardown or fails to start',
  { timeout: 400_000 },
  async () => {
    const [down, started] = await Promise.all([
      openebs(a, 'cluster down'),
      startIdle(b, 'user', 'kept').then(
        () => '',
        (reason: unknown) => String(reason),
      ),
    ]);
    console.log(`down: ${String(down.code)}, container: ${started === '' ? 'runs' : 'does not start'}`);
    expect(down.code === 0, `${down.stderr}\n${started}`).toBe(started !== '');
    if (down.code !== 0) {
      expect(down.stderr).toContain('containers use 1 volume(s): kept');
      expect(await b.ok('exec', 'user', 'cat', '/data/word')).toBe('word');
      await b.ok('rm', '-f', 'user');
      await waitFor(
        'the cluster can be taken down',
        async () => (await openebs(a, 'cluster down')).code === 0,
        { everyMs: 1000 },
      );
    } else expect(started).toContain('is being taken down');
    for (const host of hosts) await waitUntilDown(host);
    await b.docker('rm', '-f', 'user');
    await restartCluster();
  },
);

test(
  'a cluster with a host that is unavailable is taken down only with --force, and the plugin is removed later from that host with uninstall.sh --force',
  { timeout: 600_000 },
  async () => {
    await c.powerOff();
    await waitFor(
      'host c is reported as unavailable',
      async () => {
        const { nodes } = await admin<NodesMessage>(a, 'GET', '/v1/nodes');
        return nodes.some(({ hostname, state }) => hostname === 'end-c' && state === 'unavailable');
      },
      { timeoutMs: LONG_WAIT_MS, everyMs: 1000, ignoreErrors: true },
    );
    const refused = await openebs(a, 'cluster down');
    expect(refused.code).not.toBe(0);
    expect(refused.stderr).toMatch(/host end-c is unavailable.*--force/s);
    const forced = await openebs(a, 'cluster down --force');
    expect(forced.code, forced.stderr).toBe(0);
    for (const host of [a, b]) await waitUntilDown(host);
    await c.powerOn();
    const uninstall = join(repository, 'plugin/release/uninstall.sh');
    const ended = await c.shell(`${uninstall} --force`, { timeoutMs: 180_000 });
    expect(ended.code, ended.stderr).toBe(0);
    expect(await c.ok('ps', '-aq', '--filter', 'label=openebs.role')).toBe('');
    expect(existsSync(join(c.lib, 'openebs/etcd/member'))).toBe(true);
    await Promise.all([a, b].map((host) => host.ok('plugin', 'enable', 'openebs')));
    await waitFor(
      'volumes work with two of three hosts',
      async () => (await runOn(b, 'kept', 'cat /data/word')) === 'word',
      { timeoutMs: LONG_WAIT_MS, ignoreErrors: true },
    );
  },
);
