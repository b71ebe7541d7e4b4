/**
 * Snapshots and their records on a real host: older records, a clock that is set back, a full pool, and very
 * many snapshots.
 */
import { afterAll, afterEach, beforeAll, expect, test } from 'vitest';
import { openebs, openebsOk, withCli } from '../../support/cli.js';
import { arm, disarm, hasFired, startCrashHost } from '../../support/crash.js';
import { waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import {
  cleanUp,
  createVolume,
  disablePlugin,
  inside,
  NO_TRASH,
  runOn,
  startIdle,
  untilUsable,
} from '../../support/product.js';
import { POOLS, snapshotFile, snapshotOk, snapshotsOf, takeSnapshot } from '../../support/snapshots.js';

let host: LabHost;

beforeAll(async () => {
  // Without etcd the records are one directory, which a test can put back.
  host = await startCrashHost(
    { name: 'undo-records', bootScript: withCli() },
    { ...NO_TRASH, CLUSTER: 'none' },
  );
  await openebsOk(host, 'pool create instant --size 2G');
});

afterEach(() => cleanUp(host));

afterAll(() => host.close());

const write = (text: string) => runOn(host, 'db', `echo ${text} > /data/note`);
const read = () => runOn(host, 'db', 'cat /data/note');
const names = async () => (await snapshotsOf(host, 'db')).map(({ name }) => name);

async function withoutPlugin(script: string): Promise<void> {
  await disablePlugin(host);
  await host.shellOk(`cd /var/lib/openebs && ${script}`);
  await host.ok('plugin', 'enable', 'openebs');
  await untilUsable(host);
}

test.each(['default', 'instant'])(
  'older records lose no snapshot and no rollback in pool %s',
  async (pool) => {
    await createVolume(host, 'db', { pool, size: '100M' });
    await write('one');
    await snapshotOk(host, 'create db deleted');
    await withoutPlugin('cp -a local /var/lib/older');
    await snapshotOk(host, 'rm db@deleted');
    await snapshotOk(host, 'create db one');
    await write('two');
    await snapshotOk(host, 'create db two');
    await snapshotOk(host, 'rollback db@one --yes');
    const before = await names();
    await withoutPlugin('rm -r local && mv /var/lib/older local');

    expect(await names()).toEqual(before);
    expect(await read()).toBe('one');
    await waitFor('inspect counts the snapshots', async () => {
      const shown = await host.ok('volume', 'inspect', '--format', '{{json .Status}}', 'db');
      expect(shown).toContain(before.at(-1));
      return true;
    });
    await snapshotOk(host, 'rollback db@two --yes');
    expect(await read()).toBe('two');
  },
);

test('a snapshot from before the clock was set back stays the older one', async () => {
  await createVolume(host, 'db', { size: '100M' });
  await snapshotOk(host, 'create db first');
  // Lab hosts share one clock, so the snapshot gets the time that a clock would have given it before.
  const label = (await snapshotFile(host, 'db@first')).replace('disk.img', 'snapshot.json');
  await withoutPlugin(
    `sed -i -E 's/("createdAt": ?")[0-9]{4}/\\12999/' ${label} && grep -q '"2999' ${label}`,
  );
  await snapshotOk(host, 'create db second');
  expect(await names()).toEqual(['first', 'second']);
});

test('a pool that gets full during a copy fails the snapshot, and the volume goes on', async () => {
  await host.shellOk(`mkdir ${POOLS}/small; truncate -s 1G /var/lib/small.img; mkfs.ext4 -q -m 0 /var/lib/small.img
    mount -o loop /var/lib/small.img ${POOLS}/small`);
  await createVolume(host, 'db', { pool: 'small', size: '300M' });
  await startIdle(host, 'db', 'db');
  await inside(host, 'db', 'dd if=/dev/urandom of=/data/file bs=1M count=200 conv=fsync');
  arm(host, { action: 'wait', point: 'before snapshot freeze' });
  const taking = openebs(host, 'snapshot create --yes db');
  await waitFor('the snapshot has its space', () => hasFired(host));
  await host.shellOk(
    `cd ${POOLS}/small; fallocate -l $(($(df -m --output=avail . | tail -n 1) - 200))M filler`,
  );
  disarm(host);

  const { code, stderr } = await taking;
  expect(code).not.toBe(0);
  expect(stderr).toContain('pool small');
  expect(await names()).toEqual([]);
  await waitFor(
    'nothing is left of the copy',
    async () => !(await host.shellOk(`ls ${POOLS}/small`)).includes('unfinished'),
  );
  await host.shellOk(`rm ${POOLS}/small/filler`);
  await inside(host, 'db', 'rm /data/file; echo more > /data/note; sync /data/note');
  await snapshotOk(host, 'create --yes db');
});

test('a volume with 1,000 snapshots lists them in order, returns to the first, and takes them along when it is deleted', async () => {
  await createVolume(host, 'db', { pool: 'instant', size: '100M' });
  await write('first');
  const all = Array.from({ length: 1000 }, (_, index) => `s${String(index)}`);
  await takeSnapshot(host, 'db', 's0');
  // Copies of the first one, because to take them all would need many minutes.
  await host.shellOk(`cd $(dirname ${await snapshotFile(host, 'db@s0')})/..
    for n in $(seq 996); do
      cp -a --reflink s0 s$n; sed -i "s/\\"sequence\\": 1,/\\"sequence\\": $((n + 1)),/" s$n/snapshot.json
    done`);
  await write('later');
  for (const name of all.slice(997)) await takeSnapshot(host, 'db', name);
  expect(await names()).toEqual(all);
  await snapshotOk(host, 'rollback db@s0 --yes');
  expect(await read()).toBe('first');
  await host.ok('volume', 'rm', 'db');
  await waitFor('the pool is empty', async () => (await host.shellOk(`ls ${POOLS}/instant`)) === '');
});
