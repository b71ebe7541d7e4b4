/**
 * "Retire a host" of docs/cluster.md, on two hosts. The one that goes is the only one that runs etcd at
 * first.
 */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { openebs, openebsOk, withCli } from '../../support/cli.js';
import { arm, hasFired, killAtFailPoint, startCrashHost } from '../../support/crash.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import { closeAll, GRACE, initCluster, joinCluster } from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';
import { repository } from '../../support/lab-seed.js';
import { createVolume, inside, runOn, startIdle, startProductHost, statusOf } from '../../support/product.js';
import { expectResumed, PRUNE_ALL, startPrunable, whileSuspended } from '../../support/prunes.js';
import { checkedMib, seed } from '../../support/resize.js';
import { POOLS, snapshotsOf } from '../../support/snapshots.js';

let old: LabHost;
let stays: LabHost;

beforeAll(async () => {
  old = await startCrashHost({ name: 'old', bootScript: withCli() }, GRACE);
  stays = await startProductHost({ name: 'stays', bootScript: withCli() }, GRACE);
  await joinCluster(stays, await initCluster(old));
});

afterAll(() => closeAll([old, stays]));

test('a drain starts a container again that a prune takes during the move of its volume', async () => {
  await createVolume(old, 'pruned', { size: '64M' });
  await startPrunable(old, 'pruned');
  await inside(old, 'app', 'echo order > /data/note');
  await whileSuspended(old, openebsOk(stays, 'host drain old --move --restart'), PRUNE_ALL);
  await expectResumed(old);
  expect(await inside(old, 'app', 'cat /data/note')).toBe('order');
  await old.shellOk('docker rm -fv app slow');
  await openebsOk(stays, 'host drain old --undo');
});

test('a drain moves what is free, says what is left, goes on after a kill and a reboot, and lets the host leave', async () => {
  for (const name of ['db', 'wiki']) {
    await createVolume(old, name, { size: '100M' });
    await runOn(old, name, `echo ${name} > /data/file`);
  }
  await openebsOk(old, 'snapshot create wiki monday');
  await startIdle(old, 'app', 'db', '--stop-timeout', '0');

  const first = await openebs(stays, 'host drain old --move');
  expect(first.code).toBe(1);
  expect(first.stderr).toEqual(expect.stringMatching(/still stores .*\n {2}db: .*app.*--restart/));
  expect(await statusOf(stays, 'wiki')).toMatchObject({ host: 'stays' });
  expect(await snapshotsOf(stays, 'wiki')).toMatchObject([{ name: 'monday' }]);

  await inside(old, 'app', 'echo more >> /data/file');
  arm(old, { action: 'kill', point: 'before move: freeing the volume' });
  const second = openebs(stays, 'host drain old --move --restart');
  expect(await killAtFailPoint(old, second)).toBe(true);
  expect(await second).toMatchObject({ code: 0, stdout: 'host old is drained, and stores no volumes\n' });
  expect((await second).stderr).toContain('host old: its containers still use db');
  expect(await inside(old, 'app', 'cat /data/file')).toBe('db\nmore');

  await old.ok('rm', '-f', 'app');
  await openebsOk(stays, 'host drain old --undo');
  for (const name of ['mail', 'photos']) {
    await createVolume(old, name, { size: '64M' });
    await seed(old, name);
  }
  arm(old, { action: 'wait', point: 'after move mark' });
  const third = openebs(stays, 'host drain old --move --restart');
  await waitFor('the first volume is marked', () => hasFired(old));
  await old.reboot();
  expect(await third).toMatchObject({ code: 0, stdout: 'host old is drained, and stores no volumes\n' });

  await openebsOk(old, 'cluster leave --yes');
  await old.shellOk(`${repository}/plugin/release/uninstall.sh`, {
    timeoutMs: LONG_WAIT_MS,
  });
  expect(await old.shellOk(`find ${POOLS} -name disk.img 2>/dev/null || true`)).toBe('');
  await old.powerOff();
  for (const name of ['mail', 'photos']) await checkedMib(stays, name);
  expect(await runOn(stays, 'db', 'cat /data/file')).toBe('db\nmore');
  expect(await runOn(stays, 'wiki', 'cat /data/file')).toBe('wiki');
}, 600_000);
