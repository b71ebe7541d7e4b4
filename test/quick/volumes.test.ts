/**
 * The behaviour of volumes on one host that docs/volumes.md describes. Tests of failures are in
 * test/campaign.
 */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, afterEach, beforeAll, expect, onTestFinished, test } from 'vitest';
import { failures, runSuite } from '../support/conformance.js';
import { LONG_WAIT_MS, failure, waitFor } from '../support/exec.js';
import { furtherTest } from '../support/exhaustive.js';
import { type LabHost, liveRestore } from '../support/lab.js';
import {
  createVolume,
  driverSocket,
  expectTraces,
  inside,
  NO_TRASH,
  runOn,
  startIdle,
  startProductHost,
  startWriter,
  statusOf,
  cleanUp,
  tracesOf,
  type Traces,
  verifyWritten,
} from '../support/product.js';

let host: LabHost;
let before: Traces;

beforeAll(async () => {
  host = await startProductHost({ name: 'volumes' }, NO_TRASH);
  // The first volume creates what all volumes share (image, etcd). Later volumes must leave nothing more
  // behind.
  await createVolume(host, 'first');
  await host.ok('volume', 'rm', 'first');
  // While the plugin runs, as docs/volumes.md describes it.
  const small = '/var/lib/openebs/pools/small';
  await host.shellOk(`mkdir ${small} && mount -t tmpfs -o size=800M openebs-volatile ${small}`);
  before = await tracesOf(host);
});

afterEach(async () => {
  await cleanUp(host);
});

afterAll(async () => {
  await host.close();
});

test('a volume keeps its data between containers until it is removed', async () => {
  await createVolume(host, 'db');
  const status = await statusOf(host, 'db');
  expect(status).toMatchObject({ size: '1 GiB', sizeBytes: 1024 ** 3, fs: 'ext4', state: 'ready' });
  expect(await host.ok('ps', '--format', '{{.Names}}')).toContain(`openebs-target-${status.id}`);
  await runOn(host, 'db', 'echo kept > /data/note');
  expect(await runOn(host, 'db', 'cat /data/note')).toBe('kept');
  await host.ok('volume', 'rm', 'db');
  await expectTraces(host, before);
});

test('writers get "No space left" when the pool is full, and continue when it has space again', async () => {
  const kinds = ['ext4', 'xfs'];
  for (const fs of kinds) {
    await createVolume(host, fs, { fs, pool: 'small', size: '2G' });
    await startIdle(host, `on-${fs}`, fs);
  }
  const freeMib = (fs: string) =>
    inside(host, `on-${fs}`, 'df -m /data | tail -1 | tr -s " " | cut -d " " -f 4');
  const totalFree = (await Promise.all(kinds.map(freeMib))).reduce((sum, free) => sum + Number(free), 0);
  expect(totalFree).toBeLessThan(800);
  const fill = 'dd if=/dev/zero of=/data/big bs=1M conv=fsync';
  const filled = await Promise.all(kinds.map((fs) => host.docker('exec', `on-${fs}`, 'sh', '-c', fill)));
  for (const { stderr } of filled) expect(stderr).toMatch(/No space left on device/);
  await Promise.all(
    kinds.map((fs) => inside(host, `on-${fs}`, 'rm /data/big; echo kept > /data/note; sync /data/note')),
  );
  const hasSpaceAgain = async () => {
    if (Number(await freeMib('xfs')) > 25) return true;
    const rest = await Promise.all(kinds.map(freeMib));
    return expect.fail(
      `free: ${rest.join(', ')} MiB\n${await host.shellOk('df -m /var/lib/openebs/pools/small')}`,
    );
  };
  await waitFor('the pool has space again', hasSpaceAgain, { timeoutMs: LONG_WAIT_MS });
  for (const fs of kinds) {
    await host.ok('rm', '-f', `on-${fs}`);
    expect(await runOn(host, fs, 'cat /data/note')).toBe('kept');
    await host.ok('volume', 'rm', fs);
  }
});

test('an invalid option is rejected with its name, value and the allowed values, and no volume is created', async () => {
  const refused = await host.docker('volume', 'create', '-d', 'openebs', '-o', 'fs=ntfs', 'wrong');
  expect(refused.code).not.toBe(0);
  expect(refused.stderr).toMatch(/fs.*ntfs.*ext4.*xfs/s);
  await expectTraces(host, before);
});

// Compose 1 compares this driver name with the engine's, which includes the tag: with plain `openebs`, its
// second `up` fails. Compose 2 accepts both names.
const composeFile = `
version: "3.7"
services:
  writer:
    image: lab
    network_mode: none
    command: sh -c 'trap "exit 0" TERM; while :; do date >>/data/log; sleep 1 & wait $$!; done'
    volumes: ["db:/data"]
  reader:
    image: lab
    network_mode: none
    volumes: ["db:/data"]
volumes:
  db:
    driver: openebs:latest
    driver_opts:
      size: 500M
      uid: 1234
`;

furtherTest('a compose project has its data again after down and up', async () => {
  const dir = mkdtempSync(join(tmpdir(), 'compose-'));
  onTestFinished(() => {
    rmSync(dir, { recursive: true, force: true });
  });
  writeFileSync(join(dir, 'docker-compose.yml'), composeFile);
  const compose = async (...args: string[]): Promise<string> => {
    const result = await host.compose(dir, '-p', 'shop', ...args);
    if (result.code !== 0) throw new Error(failure(`compose ${args.join(' ')}`, result));
    return result.stdout.trim();
  };
  const lines = async (): Promise<number> =>
    Number((await compose('exec', '-T', 'reader', 'sh', '-c', 'wc -l </data/log')).trim());
  await compose('up', '-d');
  await waitFor('the reader sees two lines of the writer', async () => (await lines()) >= 2, {
    ignoreErrors: true,
  });
  const seen = await lines();
  await compose('down', '-t', '1');
  await compose('up', '-d');
  expect(await lines()).toBeGreaterThanOrEqual(seen);
  expect(await statusOf(host, 'shop_db')).toMatchObject({ sizeBytes: 500 * 1024 ** 2 });
  await compose('down', '-v', '-t', '1');
  await expectTraces(host, before);
});

test('a container keeps writing when the plugin is killed, and other containers can mount the volume afterwards', async () => {
  await createVolume(host, 'db');
  const writer = await startWriter(host, 'writer', 'db');
  await writer.waitForPasses(1);
  const killed = await host.killPlugin();
  await writer.waitForPasses(1);
  await waitFor('the plugin has a new process', async () => (await host.pluginPid()) !== killed, {
    ignoreErrors: true,
  });
  await waitFor(
    'another container can read the volume',
    async () => {
      return (await runOn(host, 'db', 'test -s /data/load && echo there')) === 'there';
    },
    { ignoreErrors: true },
  );
  await writer.finish();
  await host.ok('rm', 'writer');
  await verifyWritten(host, 'db');
  await host.ok('volume', 'rm', 'db');
});

test('a container can write to its volume while the engine stops, and restarts with that data', async () => {
  await createVolume(host, 'db');
  const script = `
    trap "sleep 2; echo last >>/data/log; sync /data/log; exit 0" TERM
    echo start >>/data/log; sync /data/log
    while :; do sleep 1 & wait $!; done`;
  const where = ['--restart', 'always', '--network', 'none', '-v', 'db:/data', '--stop-timeout', '30'];
  await host.ok('run', '-d', '--name', 'database', ...where, 'lab', 'sh', '-c', script);
  const log = () => inside(host, 'database', 'cat /data/log');
  await waitFor('the container has started', async () => (await log()) === 'start', { ignoreErrors: true });
  await host.stopEngine();
  await host.startEngine();
  // With live-restore the container keeps running, so it gets no SIGTERM.
  const expected = liveRestore ? 'start' : 'start\nlast\nstart';
  await waitFor('the container runs again and has its last write', async () => (await log()) === expected, {
    ignoreErrors: true,
  });
  await host.ok('rm', '-f', 'database');
  await host.ok('volume', 'rm', 'db');
  await expectTraces(host, before);
});

furtherTest("the driver conforms to Docker's volume protocol", async () => {
  const cases = ['--skip-mount', '--only', '^(lookup|idempotence|latency)'];
  const few = ['--create-opt', 'size=200M', '--volumes', '3', '--calls', '50'];
  const judged = await runSuite(await driverSocket(host), ...cases, ...few);
  expect(failures(judged.cases)).toEqual([]);
  expect(judged.cases.filter(({ verdict }) => verdict === 'passed').length).toBeGreaterThan(10);
  await expectTraces(host, before);
});
