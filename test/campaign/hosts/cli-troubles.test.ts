/** `docker openebs` on hosts with problems: it names the cause, the consequence and the remedy. */
import { renameSync } from 'node:fs';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { checksOf, openebs as openebsOn, untilStatus as untilStatusOn, withCli } from '../../support/cli.js';
import { type Result, waitFor } from '../../support/exec.js';
import { type LabHost, startLabHost } from '../../support/lab.js';
import {
  createVolume,
  disablePlugin,
  poolFile,
  runOn,
  startIdle,
  startProductHost,
  statusOf,
} from '../../support/product.js';

let host: LabHost;

beforeAll(async () => {
  host = await startProductHost({ name: 'cli', bootScript: withCli() });
  await createVolume(host, 'db');
  await createVolume(host, 'web', { size: '2G', fs: 'xfs' });
  await startIdle(host, 'user', 'db');
});

afterAll(async () => {
  await host.close();
});

const openebs = (words: string): Promise<Result> => openebsOn(host, words);
const untilStatus = (what: string, is: Parameters<typeof untilStatusOn>[2]) => untilStatusOn(host, what, is);
const waitUntilHealthy = () => untilStatus('the cluster is healthy', ({ healthy }) => healthy);

async function runOk(words: string): Promise<string> {
  const result = await openebs(words);
  expect(result).toMatchObject({ code: 0, stderr: '' });
  return result.stdout;
}

test('while etcd is paused, "status" says what still works and what to do, and afterwards it reports no problem', async () => {
  await host.ok('pause', 'openebs-etcd');
  try {
    const status = await openebs('status --verbose');
    expect(status.code).toBe(1);
    expect(status.stdout).toMatch(/^etcd +NOT USABLE/m);
    expect(status.stdout).toMatch(
      /^ {2}etcd: etcd at https:\/\/127\.0\.0\.1:23790 .*\n {6}meanwhile: .*\n {6}to do: .*docker logs openebs-etcd/m,
    );
    expect(status.stdout).toMatch(/^volumes +2: 2 ready; 1 attached/m);
    const nodes = await openebs('host ls');
    expect(nodes).toMatchObject({
      code: 0,
      stderr: expect.stringContaining('the state of the hosts is unknown') as unknown,
    });
  } finally {
    await host.ok('unpause', 'openebs-etcd');
  }
  await waitUntilHealthy();
});

test('"status" reports a volume whose data is missing, and no problem when the data is back', async () => {
  const file = poolFile(host, await statusOf(host, 'web'));
  renameSync(file, `${file}.away`);
  try {
    const { findings } = await untilStatus('the status reports a problem', (status) => !status.healthy);
    expect(findings.map(({ object }) => object)).toContain('volume web');
    const status = await openebs('cluster status');
    expect(status.code).toBe(1);
    expect(status.stdout).toMatch(/^ {2}volume web: unhealthy, its data on cli \(this host\): .*disk\.img/m);
    expect(await runOk('volume ls -q --filter unhealthy=true')).toBe('web\n');
  } finally {
    renameSync(`${file}.away`, file);
  }
  await waitUntilHealthy();
  await runOn(host, 'web', 'true');
});

test('"doctor" reports missing devices and a missing plugin, and says what to do', async () => {
  const lacking = await startLabHost({
    name: 'lacking',
    images: false,
    bootScript: withCli(),
    missingDevices: ['fuse'],
  });
  try {
    const result = await lacking.shell('docker openebs doctor');
    expect(result.code).toBe(1);
    expect(result.stdout).toMatch(/^FAIL +FUSE +\/dev\/fuse is missing$/m);
    expect(result.stdout).toContain('to do: load the kernel module: modprobe fuse');
    expect(result.stdout).toMatch(/^WARN +plugin +not installed$/m);
    const status = await lacking.shell('docker openebs status');
    expect(status).toMatchObject({
      code: 3,
      stdout: '',
      stderr: expect.stringContaining('the plugin openebs is not installed on this host') as unknown,
    });
    await lacking.stopEngine();
    expect((await lacking.shell('docker openebs volume ls')).stderr).toMatch(/no Docker engine listens at/);
  } finally {
    await lacking.close();
  }
});

test('commands report that the plugin is disabled, and say what to do', async () => {
  await disablePlugin(host);
  try {
    await waitFor('the admin socket is closed', async () => (await openebs('volume ls')).code === 3);
    const stderr = 'the plugin openebs is disabled: run docker plugin enable openebs\n';
    expect(await openebs('volume ls')).toMatchObject({ code: 3, stdout: '', stderr });
    expect((await checksOf(host)).get('plugin')).toBe('warn openebs:latest, disabled');
  } finally {
    await host.ok('plugin', 'enable', 'openebs');
  }
  await waitUntilHealthy();
});
