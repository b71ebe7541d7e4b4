/** Snapshots of a volume that one host stores and another uses, asked for by either. */
import { afterAll, afterEach, beforeAll, expect, test } from 'vitest';
import { openebs, withCli } from '../../support/cli.js';
import { type Cluster, startCluster, untilAlive } from '../../support/cluster.js';
import { disarm, killAndWait, startCrashHost } from '../../support/crash.js';
import { waitFor } from '../../support/exec.js';
import { dataOf, expectFrozen, stopInFreeze, untilWritten } from '../../support/freezes.js';
import type { LabHost } from '../../support/lab.js';
import {
  cleanUp,
  createVolume,
  inside,
  NO_TRASH,
  runOn,
  startIdle,
  startWriter,
  statusOf,
} from '../../support/product.js';
import { expectCleanExt4, inSnapshot, snapshotOk, snapshotsOf } from '../../support/snapshots.js';

let cluster: Cluster;
/** Has the data, and fail points. */
let storing: LabHost;
/** Runs etcd. */
let using: LabHost;

beforeAll(async () => {
  cluster = await startCluster(['undo-using'], () => NO_TRASH, { bootScript: withCli() });
  using = cluster.hosts[0]!;
  storing = await startCrashHost({ name: 'undo-storing', bootScript: withCli() }, ({ address }) => ({
    ...NO_TRASH,
    ETCD_ENDPOINTS: `http://${using.address}:2379`,
    TARGET_ADDRESS: address,
  }));
  await untilAlive(using, 2);
});

afterEach(async () => {
  disarm(storing);
  for (const host of [using, storing]) await cleanUp(host);
});

afterAll(() => Promise.all([storing.close(), cluster.close()]));

const untilTaken = () =>
  waitFor('the snapshot exists', async () => (await snapshotsOf(using, 'db')).length === 1, {
    ignoreErrors: true,
  });

async function startApp(): Promise<string> {
  await createVolume(storing, 'db');
  await startIdle(using, 'app', 'db');
  return dataOf(using, 'app');
}

test('both hosts take, list and remove snapshots, also at the same time', async () => {
  await createVolume(storing, 'db');
  const writer = await startWriter(using, 'app', 'db');
  await writer.waitForPasses(1);
  await inside(using, 'app', 'echo before > /data/note');
  const taken = await Promise.all([using, storing].map((host) => snapshotOk(host, 'create db --yes')));
  await writer.finish();
  for (const reference of taken) {
    await expectCleanExt4(storing, reference);
    expect(await inSnapshot(storing, reference, 'cat note')).toBe('before');
  }
  await snapshotOk(using, 'create db unused --yes');
  await snapshotOk(using, `rm ${taken.join(' ')}`);
  for (const host of [using, storing]) {
    expect(await snapshotOk(host, 'ls -q db')).toBe('db@unused');
    await waitFor('the record has the summary', async () => {
      expect(await statusOf(host, 'db')).toMatchObject({ snapshots: 1, lastSnapshot: 'unused' });
      return true;
    });
  }
});

test('a container that starts on another host during the copy of an unused volume wins', async () => {
  await createVolume(storing, 'db');
  const { command } = await stopInFreeze(storing, 'wait', 'db first', using);
  await startIdle(using, 'app', 'db');
  await inside(using, 'app', 'echo unsynced > /data/note');
  disarm(storing);
  expect((await command).code).toBe(0);
  expect(await inSnapshot(storing, 'db@first', 'cat note')).toBe('unsynced');
});

test('the using host thaws when the plugin that has asked for the freeze no longer answers', async () => {
  await startApp();
  await stopInFreeze(storing, 'kill', 'db first');
  await untilWritten(using, 'app');
  await killAndWait(storing);
  await untilTaken();
  expect(await inSnapshot(storing, 'db@first', 'cat log')).not.toBe('');
});

test('a freeze does not count if the plugin of the using host is killed', async () => {
  const data = await startApp();
  const { command } = await stopInFreeze(storing, 'wait', 'db first');
  await expectFrozen(using, data);
  await killAndWait(using);
  await untilWritten(using, 'app');
  disarm(storing);
  expect((await command).code).toBe(0);
  expect(await inSnapshot(storing, 'db@first', 'cat log')).not.toBe('');
});

test('nothing stays frozen when the storing host loses power in the freeze', async () => {
  await startApp();
  await stopInFreeze(storing, 'wait', 'db first');
  await storing.powerOff();
  await waitFor('the other host knows of the loss', async () => {
    expect((await openebs(using, 'snapshot ls db')).stderr).toContain(
      'host undo-storing, which has its data',
    );
    return true;
  });
  await storing.powerOn();
  await waitFor(
    'no operation runs',
    async () => !(await openebs(using, 'operation ls')).stdout.includes('running'),
  );
  await waitFor('no freeze is left', async () => (await using.shellOk('ls /run/openebs/freezes')) === '');
  // The target rejects an initiator whose writes may be lost, so the container needs a new device.
  await using.ok('rm', '-f', 'app');
  await runOn(using, 'db', 'date >> /data/log');
  for (const { name } of await snapshotsOf(using, 'db')) await expectCleanExt4(storing, `db@${name}`);
  await snapshotOk(using, 'create db second --yes');
});
