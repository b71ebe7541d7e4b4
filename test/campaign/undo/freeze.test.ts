/**
 * The freeze of a snapshot on one host: whoever dies, it thaws, and it never thaws a freeze of another
 * program.
 */
import { afterAll, afterEach, beforeAll, describe, expect, test } from 'vitest';
import { openebs, withCli } from '../../support/cli.js';
import { disarm, killAndWait, killAt, recordFailPoints, startCrashHost } from '../../support/crash.js';
import { type Result, waitFor } from '../../support/exec.js';
import { dataOf, expectFrozen, freezeProcesses, stopInFreeze, untilWritten } from '../../support/freezes.js';
import type { LabHost } from '../../support/lab.js';
import {
  cleanUp,
  createVolume,
  disablePlugin,
  inside,
  NO_TRASH,
  runOn,
  startIdle,
  startWriter,
  statusOf,
  untilUsable,
} from '../../support/product.js';
import {
  expectCleanExt4,
  inSnapshot,
  makeSharingPool,
  POOLS,
  snapshotOk,
  snapshotsOf,
} from '../../support/snapshots.js';

let host: LabHost;
/** The volume of the container `app`, as a path on the host. */
let data: string;

beforeAll(async () => {
  host = await startCrashHost({ name: 'freeze', bootScript: withCli() }, NO_TRASH);
  await makeSharingPool(host, 'instant');
});

afterEach(async () => {
  disarm(host);
  await host.shell(`fsfreeze -u ${data}`);
  await cleanUp(host);
});

afterAll(() => host.close());

async function startApp(options: Readonly<Record<string, string>> = {}): Promise<void> {
  await createVolume(host, 'db', { pool: 'instant', ...options });
  await startIdle(host, 'app', 'db');
  data = await dataOf(host, 'app');
}

/** Checks that the snapshot was taken again: it has what was written after its first freeze. */
async function expectRetaken(command: Promise<Result>): Promise<void> {
  expect(await command).toMatchObject({ code: 0, stdout: 'db@first\n' });
  expect(await inSnapshot(host, 'db@first', 'cat log')).not.toBe('');
  await untilWritten(host, 'app');
  expect(await host.shellOk('ls /run/openebs/freezes')).toBe('');
}

describe.each([
  { holder: 'the keeper', options: { fs: 'ext4' } },
  { holder: 'an initiator', options: { fs: 'xfs', access: 'iscsi' } },
])('a freeze that $holder holds', ({ options }) => {
  test('thaws when the plugin is disabled', async () => {
    await startApp(options);
    const { command } = await stopInFreeze(host, 'wait', 'db first');
    await expectFrozen(host, data);
    await disablePlugin(host);
    await untilWritten(host, 'app');
    disarm(host);
    await host.ok('plugin', 'enable', 'openebs');
    await untilUsable(host);
    await command;
    // The command may have lost its answer, so only the operation counts.
    await waitFor('the snapshot exists', async () => (await snapshotsOf(host, 'db')).length === 1);
    expect(await inSnapshot(host, 'db@first', 'cat log')).not.toBe('');
  });

  test('thaws when its process is killed, and the snapshot is taken again', async () => {
    await startApp(options);
    const { command } = await stopInFreeze(host, 'wait', 'db first');
    const [holder] = await freezeProcesses(host);
    await host.shellOk(`kill -9 ${holder}`);
    await untilWritten(host, 'app');
    disarm(host);
    await expectRetaken(command);
  });
});

test('a freeze thaws at its deadline while the plugin hangs', async () => {
  await startApp();
  await stopInFreeze(host, 'kill', 'db first');
  await untilWritten(host, 'app');
  await killAndWait(host);
  await waitFor('the snapshot exists', async () => (await snapshotsOf(host, 'db')).length === 1);
});

test.each(['ext4', 'xfs'])('the next plugin thaws %s if the process was killed too', async (fs) => {
  await startApp({ fs });
  await stopInFreeze(host, 'wait', 'db first');
  const [holder] = await freezeProcesses(host);
  await host.shellOk(`kill -STOP ${String(await host.pluginPid())}; kill -9 ${holder}`);
  await expectFrozen(host, data);
  disarm(host);
  await killAndWait(host);
  await untilWritten(host, 'app');
  await waitFor('the snapshot exists', async () => (await snapshotsOf(host, 'db')).length === 1);
});

test('a freeze thaws when the whole keeper is killed', async () => {
  await startApp();
  const { command } = await stopInFreeze(host, 'wait', 'db first');
  await host.ok('kill', 'openebs-keeper');
  await untilWritten(host, 'app');
  disarm(host);
  await expectRetaken(command);
});

test('the plugin reads only the first byte of a marker, however large a role makes it', async () => {
  await startApp();
  const { command } = await stopInFreeze(host, 'wait', 'db first');
  const [holder] = await freezeProcesses(host);
  await host.shellOk(
    `truncate -s 3G /run/openebs/freezes/${(await statusOf(host, 'db')).id}; kill -9 ${holder}`,
  );
  await untilWritten(host, 'app');
  disarm(host);
  await expectRetaken(command);
});

test('a freeze thaws when nothing is copied, even if its process is stopped', async () => {
  await startApp();
  const { command } = await stopInFreeze(host, 'wait', 'db first');
  const [holder] = await freezeProcesses(host);
  await host.shellOk(`kill -STOP ${holder}`);
  try {
    await untilWritten(host, 'app');
  } finally {
    await host.shellOk(`kill -CONT ${holder}`);
  }
  disarm(host);
  expect((await command).stderr).toContain('made no progress');
  expect(await snapshotsOf(host, 'db')).toEqual([]);
});

test('a freeze lasts beyond its deadline while the plugin renews it', async () => {
  await startApp();
  const { command } = await stopInFreeze(host, 'wait', 'db first');
  const before = await freezeProcesses(host);
  await host.shellOk('sleep 12');
  expect(await freezeProcesses(host)).toEqual(before);
  await expectFrozen(host, data);
  // The plugin answers meanwhile.
  expect(await statusOf(host, 'db')).toMatchObject({ state: 'ready', error: '' });
  disarm(host);
  expect((await command).code).toBe(0);
});

describe('the freeze of another program', () => {
  const REFUSAL = 'another program has frozen it';

  test('refuses the snapshot, and stays', async () => {
    await startApp();
    await host.shellOk(`fsfreeze -f ${data}`);
    expect((await openebs(host, 'snapshot create db')).stderr).toContain(REFUSAL);
    await expectFrozen(host, data);
    expect(await snapshotsOf(host, 'db')).toEqual([]);
  });

  test.each(['ends', 'is killed'])(
    "stays if it has replaced the plugin's, whose process then %s",
    async (how) => {
      await startApp();
      const { command } = await stopInFreeze(host, 'wait', 'db first');
      const [holder, witness] = await freezeProcesses(host);
      await waitFor(
        'the witness waits',
        async () => (await host.shellOk(`cut -d' ' -f3 /proc/${witness}/stat`)) === 'D',
      );
      await host.shellOk(`fsfreeze -u ${data}; fsfreeze -f ${data}`);
      await waitFor(
        'the witness has ended',
        async () => (await host.shellOk(`cut -d' ' -f3 /proc/${witness}/stat`)) === 'Z',
      );
      if (how === 'is killed') await host.shellOk(`kill -9 ${holder}`);
      disarm(host);
      expect((await command).stderr).toContain(REFUSAL);
      await expectFrozen(host, data);
      expect(await snapshotsOf(host, 'db')).toEqual([]);
    },
  );
});

test('a container starts during a long freeze, and the snapshot is taken again', async () => {
  await startApp();
  const { command } = await stopInFreeze(host, 'wait', 'db first');
  await runOn(host, 'db', 'date >> /data/log');
  disarm(host);
  await expectRetaken(command);
});

test('a container that writes when it stops ends cleanly during a long freeze', async () => {
  await createVolume(host, 'db', { pool: 'instant' });
  const script = `trap 'echo clean > /data/log; exit 0' TERM; touch /tmp/ready; sleep 1000 & wait`;
  await host.ok(
    'run',
    '-d',
    '--name',
    'app',
    '--network',
    'none',
    '-v',
    'db:/data',
    'lab',
    'sh',
    '-c',
    script,
  );
  await inside(host, 'app', 'until [ -e /tmp/ready ]; do sleep 0.1; done');
  const { command } = await stopInFreeze(host, 'wait', 'db first');
  await host.ok('stop', '--time', '60', 'app');
  expect(await host.ok('wait', 'app')).toBe('0');
  disarm(host);
  expect((await command).code).toBe(0);
  expect(await inSnapshot(host, 'db@first', 'cat log')).toBe('clean');
});

test('a plugin that is killed at each step leaves one clean snapshot, and the writer sees no error', async () => {
  await createVolume(host, 'db');
  const writer = await startWriter(host, 'app', 'db');
  data = await dataOf(host, 'app');
  const passed = await recordFailPoints(host, () => snapshotOk(host, 'create db --yes'));
  const points = [...new Set(passed)].filter((point) => /snapshot|operation/.test(point));
  expect(points.length).toBeGreaterThan(8);
  for (const [index, point] of points.entries()) {
    const name = `s${String(index)}`;
    await killAt(host, point, () => openebs(host, `snapshot create db ${name} --yes`));
    await waitFor(
      'no operation runs',
      async () => !(await openebs(host, 'operation ls')).stdout.includes('running'),
    );
    expect(point).toEqual(point);
    expect((await snapshotsOf(host, 'db')).length).toEqual(index + 2);
    await expectCleanExt4(host, `db@${name}`);
  }
  await writer.finish();
  expect(await statusOf(host, 'db')).toMatchObject({ snapshots: points.length + 1 });
  await waitFor(
    'nothing unfinished is left',
    async () => (await host.shell(`ls -d ${POOLS}/*/unfinished-*`)).code !== 0,
  );
}, 900_000);
