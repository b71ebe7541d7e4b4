/**
 * Runs the conformance suite (test/conformance) with the real plugin, also while etcd is suspended. This is
 * the hardest kind of outage, because a suspended process keeps its connections open but never answers.
 */
import { mkdtempDisposable } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { runSuite } from '../../support/conformance.js';
import { waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { serveHooks } from '../../support/hooks.js';
import {
  createVolume,
  driverSocket,
  expectTraces,
  NO_TRASH,
  processesNamed,
  startProductHost,
  tracesOf,
} from '../../support/product.js';

let host: LabHost;

beforeAll(async () => {
  host = await startProductHost({ name: 'conformance' }, NO_TRASH);
  await createVolume(host, 'first', { size: '200M' });
  await host.ok('volume', 'rm', 'first');
});

afterAll(async () => {
  await host.close();
});

test('the plugin passes the conformance suite, also while etcd is suspended', async () => {
  const before = await tracesOf(host);
  const plugin = await host.pluginPid();
  const descriptors = async () => Number(await host.shellOk(`ls /proc/${String(plugin)}/fd | wc -l`));
  const open = await descriptors();
  const [etcd = ''] = await processesNamed(host, 'etcd');
  const pid = etcd.split(' ')[0] ?? '';
  await using folder = await mkdtempDisposable(join(tmpdir(), 'hooks-'));
  const hooks = await serveHooks(join(folder.path, 'hooks.sock'), {
    stop: () => host.shellOk(`kill -STOP ${pid}`),
    // The plugin may have restarted the suspended etcd meanwhile. Then this process no longer exists.
    go: () => host.shellOk(`kill -CONT ${pid} || true`),
  });
  const { code, cases } = await runSuite(
    await driverSocket(host),
    ...['--create-opt', 'size=200M', '--volumes', '3'],
    ...['--outage-begin', hooks.command('stop'), '--outage-end', hooks.command('go')],
  ).finally(() => hooks.close());
  const slowest = cases.toSorted((one, other) => other.tookMs - one.tookMs).slice(0, 8);
  for (const { group, case: name, tookMs } of slowest) console.log(`${String(tookMs)} ms  ${group}: ${name}`);
  for (const { group, case: name, verdict, detail } of cases)
    if (name.endsWith('answers in time')) console.log(`${verdict}  ${group}: ${name}: ${detail}`);
  const wrong = cases.filter(({ verdict }) => verdict !== 'passed');
  // As plain text, because a run's summary cuts off long diffs.
  if (wrong.length > 0)
    throw new Error(wrong.map(({ group, case: name, detail }) => `${group}: ${name}: ${detail}`).join('\n'));
  expect(code).toBe(0);
  await expectTraces(host, before);
  // The plugin has not restarted during more than a thousand calls. It may have a few more open files than
  // before, because some connections open and close all the time.
  expect(await host.pluginPid()).toBe(plugin);
  await waitFor('the plugin has closed its file descriptors', async () => (await descriptors()) <= open + 4, {
    everyMs: 1000,
    ignoreErrors: true,
  });
}, 420_000);
