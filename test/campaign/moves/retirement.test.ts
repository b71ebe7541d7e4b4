/** `cluster leave --to` with real engines and volumes, and a command that is killed. */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { openebs, openebsOk, withCli } from '../../support/cli.js';
import { arm, disarm, hasFired, startCrashHost } from '../../support/crash.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import { closeAll, initCluster, joinCluster } from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';
import { createVolume, inside, runOn, startIdle, startProductHost, statusOf } from '../../support/product.js';
import { followRemedy } from '../../support/remedies.js';

const SETTINGS = { CLUSTER_API: 'on' };
const PROJECTS = ['blog', 'shop'];
const LEAVE = 'cluster leave --to stays --yes';

let old: LabHost;
let stays: LabHost;

beforeAll(async () => {
  stays = await startProductHost({ name: 'stays', bootScript: withCli() }, SETTINGS);
  old = await startCrashHost({ name: 'old', bootScript: withCli() }, SETTINGS);
  await joinCluster(old, await initCluster(stays));
});

afterAll(() => closeAll([old, stays]));

test('it checks all projects first, and empties the host without its command', async () => {
  for (const name of [...PROJECTS, 'spare']) {
    await createVolume(old, name, { size: '64M' });
    await runOn(old, name, `echo ${name} > /data/note`);
  }
  await old.shellOk('echo setting > /var/lib/conf');
  await old.ok(
    'network',
    'create',
    '--subnet=10.88.0.0/24',
    '--label=com.docker.compose.project=shop',
    'fixed',
  );
  await stays.ok('network', 'create', '--subnet=10.88.0.0/16', 'wide');
  const labelsOf = (name: string) => ['--stop-timeout=0', `--label=com.docker.compose.project=${name}`];
  await startIdle(old, 'blog', 'blog', ...labelsOf('blog'), '--volume=/var/lib/conf:/conf:ro');
  await old.ok(
    'run',
    '-d',
    '--name=shop',
    ...labelsOf('shop'),
    '--volume=shop:/data',
    '--network=fixed',
    '--ip=10.88.0.5',
    'lab',
    'sleep',
    '10000',
  );
  for (const name of PROJECTS) await openebsOk(old, `project inspect ${name}`);

  expect((await openebs(old, LEAVE)).stderr).toContain('uses the fixed addresses of network fixed');
  expect(await statusOf(old, 'blog')).toMatchObject({ host: 'old' });
  await stays.ok('network', 'rm', 'wide');

  arm(old, { action: 'wait', point: 'before retirement: moving the projects' });
  const group = await old.shellOk(`setsid docker openebs ${LEAVE} </dev/null >/run/leave.log 2>&1 & echo $!`);
  await waitFor('the retirement has begun', () => hasFired(old));
  await old.shellOk(`kill -9 -${group}`);
  disarm(old);
  const hasEnded = async () => !(await openebsOk(stays, 'operation ls')).includes('running');
  await waitFor('the retirement has ended', hasEnded, { timeoutMs: LONG_WAIT_MS });
  expect(await openebsOk(stays, 'operation ls')).toMatch(/retirement +old +old +succeeded/);
  expect(await statusOf(stays, 'spare')).toMatchObject({ host: 'stays' });
  expect((await openebs(stays, 'status')).stdout).toMatch(/host old: was emptied .* still in the cluster/);

  expect(await followRemedy([stays, old], 'retirement-unfinished')).toContain('has left');
  await old.powerOff();
  for (const name of PROJECTS) expect(await inside(stays, name, 'cat /data/note')).toBe(name);
  expect(await inside(stays, 'blog', 'cat /conf')).toBe('setting');
  expect(await runOn(stays, 'spare', 'cat /data/note')).toBe('spare');
}, 900_000);
