import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { stopped } from '../../support/member-faults.js';
import { createVolume, disablePlugin, exchange, runOn, startProductHost } from '../../support/product.js';

let host: LabHost;
let cache: string;

const SHOWN = '{{.Labels.team}} {{.Options.size}} {{.Status.fs}}';
const RIGHT = 'blue 200M ext4';

beforeAll(async () => {
  host = await startProductHost({ name: 'lookup' });
  cache = join(host.lib, 'openebs/cache/records.json');
  await host.ok('volume', 'create', '-d', 'openebs', '--label', 'team=blue', '-o', 'size=200M', 'db');
  await runOn(host, 'db', 'echo kept >/data/kept; sync /data/kept');
});

afterAll(async () => {
  await host.close();
});

const inspect = () => host.docker('volume', 'inspect', '--format', SHOWN, 'db');

async function health(): Promise<{ cache: { state: string; reason: string } }> {
  const [, text] = await exchange(join(host.run, 'openebs/admin.sock'), 'GET', '/v1/health');
  return JSON.parse(text) as { cache: { state: string; reason: string } };
}

/** Restarts the plugin and changes its files while it is disabled. */
async function restartWith(change: () => void): Promise<void> {
  await disablePlugin(host);
  change();
  await host.ok('plugin', 'enable', 'openebs');
}

test('labels and options are shown during a hundred outages of etcd and after a restart of the plugin', async () => {
  for (let round = 0; round < 100; round += 1) {
    // Not `docker pause`: with cgroups 1 it gives up if etcd is just waiting for a busy disk.
    const resume = await stopped.begin(host);
    expect((await inspect()).stdout.trim()).toBe(RIGHT);
    await resume();
  }
  await restartWith(() => undefined);
  expect((await inspect()).stdout.trim()).toBe(RIGHT);
});

const damages: [string, string, (text: string) => string | null][] = [
  ['truncated', 'rebuilt', (text) => text.slice(0, text.length / 2)],
  ['empty', 'rebuilt', () => ''],
  ['altered', 'rebuilt', (text) => text.replace('ext4', 'ext3')],
  ['in a wrong format', 'rebuilt', () => '{"volumes":[]}'],
  ['missing', 'missing', () => null],
];

test.each(damages)('a cache that is %s is rebuilt from etcd and reported', async (_what, state, damage) => {
  await restartWith(() => {
    const text = damage(readFileSync(cache, 'utf8'));
    if (text === null) rmSync(cache);
    else writeFileSync(cache, text);
  });
  await waitFor('the volume is shown', async () => (await inspect()).stdout.trim() === RIGHT);
  const report = await waitFor(
    'the health report shows the state of the cache',
    async () => {
      const { cache: now } = await health();
      return now.state === state && now;
    },
    { ignoreErrors: true },
  );
  if (state === 'rebuilt') expect(report.reason).toContain('records.json');
  expect(await runOn(host, 'db', 'cat /data/kept')).toBe('kept');
});

test('while etcd is unavailable and the cache is missing, "docker volume" commands fail, but do not say that a volume does not exist', async () => {
  await host.ok('pause', 'openebs-etcd');
  await restartWith(() => {
    writeFileSync(cache, 'garbage');
  });
  const failed = await inspect();
  expect(failed.code).not.toBe(0);
  expect((await host.docker('volume', 'rm', 'db')).code).not.toBe(0);
  await host.ok('unpause', 'openebs-etcd');
  await waitFor('the volume is shown with its labels and options', async () => {
    const { stdout, stderr } = await inspect();
    if (stdout.trim() === RIGHT) return true;
    return expect.fail(stdout + stderr);
  });
  expect(await runOn(host, 'db', 'cat /data/kept')).toBe('kept');
});

test('a create fails while etcd is unavailable, because another host could use the name', async () => {
  await host.ok('pause', 'openebs-etcd');
  const refused = await host.docker('volume', 'create', '-d', 'openebs', '-o', 'size=64M', 'late');
  await host.ok('unpause', 'openebs-etcd');
  expect(refused.code).not.toBe(0);
  expect(refused.stderr).toMatch(/etcd/);
  await createVolume(host, 'late', { size: '64M' });
});
