/**
 * Rollbacks on two hosts: containers on either one, a resize in between, kills, a reboot and a cancellation.
 */
import { expect, test } from 'vitest';
import type { OperationsMessage } from '../../../src/admin/messages.js';
import type { FailPoint } from '../../../src/lib/fail-points.js';
import { openebs, openebsOk } from '../../support/cli.js';
import { arm, disarm, hasFired, killAt } from '../../support/crash.js';
import { waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { askAdmin, createVolume, inside, runOn, startIdle, statusOf } from '../../support/product.js';
import {
  expectResumed,
  PRUNE_ALL,
  PRUNE_NETWORKS,
  startPrunable,
  whileSuspended,
} from '../../support/prunes.js';
import { checkedMib, resize, seed } from '../../support/resize.js';
import { POOLS } from '../../support/snapshots.js';
import { useTwoHosts } from './two-hosts.js';

let storing: LabHost;
let other: LabHost;
useTwoHosts('rollback', (hosts) => ({ storing, other } = hosts));

/** Creates a volume whose file `v` says `new`, and `old` in its snapshot `first`. */
async function createChanged(name: string): Promise<void> {
  await createVolume(storing, name, { size: '100M' });
  await runOn(storing, name, 'echo old > /data/v');
  await openebsOk(other, `snapshot create ${name} first`);
  await runOn(storing, name, 'echo new > /data/v');
}

const startApp = (host: LabHost, name: string, volume: string, ...more: string[]) =>
  startIdle(host, name, volume, '--stop-timeout', '1', ...more);

const stateOf = (host: LabHost, container: string) =>
  host.ok('inspect', '--format', '{{.State.Status}} {{.State.StartedAt}}', container);

async function untilRunning(host: LabHost, container: string): Promise<void> {
  const runs = async () => (await stateOf(host, container)).startsWith('running');
  await waitFor(`${container} runs`, runs);
}

async function lastOperation() {
  return (JSON.parse(await askAdmin(other, '/v1/operations')) as OperationsMessage).operations.at(-1)!;
}

async function untilEnded(): Promise<string> {
  await waitFor('the operation has ended', async () => (await lastOperation()).state !== 'running');
  return (await lastOperation()).state;
}

test('names the containers on another host, restarts only those that ran, and can itself be undone', async () => {
  await createChanged('db');
  await createVolume(other, 'db2', { size: '100M' });
  await startApp(other, 'app', 'db');
  await startApp(other, 'stopped', 'db', '--restart', 'always');
  await startApp(other, 'neighbour', 'db2');
  await other.ok('stop', 'stopped');
  const untouched = () => Promise.all([stateOf(other, 'stopped'), stateOf(other, 'neighbour')]);
  const before = await untouched();

  const refused = await openebs(storing, 'snapshot rollback db@first --yes');
  expect(refused.stderr).toContain('volume db is in use by app on host rollback-other');
  expect(refused.code).toBe(1);
  expect(await inside(other, 'app', 'cat /data/v')).toBe('new');

  await inside(other, 'app', 'echo newest > /data/v');
  const printed = await openebsOk(storing, 'snapshot rollback db@first --restart --yes');
  expect(await inside(other, 'app', 'cat /data/v')).toBe('old');
  expect(await untouched()).toEqual(before);
  expect(await statusOf(other, 'db')).toMatchObject({ state: 'ready', error: '', mountsHere: 1 });

  const [kept = ''] = /db@before-rollback-[\d-]+/.exec(printed) ?? [];
  await openebsOk(other, `snapshot rollback ${kept} --restart --yes`);
  expect(await inside(other, 'app', 'cat /data/v')).toBe('newest');
  await other.ok('stop', 'app');
  expect(await runOn(storing, 'db', 'cat /data/v')).toBe('newest');
});

test('stops nothing if a container would vanish, and restarts one that keeps crashing', async () => {
  await createChanged('crash');
  const script = 'grep -q old /data/v && exec sleep 1000';
  const run = [
    'run',
    '-d',
    '--name',
    'app',
    '--network',
    'none',
    '--restart',
    'always',
    '--stop-timeout',
    '1',
  ];
  await storing.ok(...run, '-v', 'crash:/data', 'lab', 'sh', '-c', script);
  await startApp(storing, 'once', 'crash', '--rm');
  const before = await stateOf(storing, 'once');
  const refused = await openebs(other, 'snapshot rollback crash@first --restart --yes');
  expect(refused.stderr).toContain('container once on host rollback-storing was started with --rm');
  expect(await stateOf(storing, 'once')).toBe(before);
  await storing.ok('rm', '-f', 'once');
  await openebsOk(other, 'snapshot rollback crash@first --restart --yes');
  expect(await inside(storing, 'app', 'cat /data/v')).toBe('old');
});

test('a container that starts while the data is replaced gets an error, and starts afterwards', async () => {
  await createChanged('late');
  arm(storing, { action: 'wait', point: 'before rollback: replacing the data' });
  const command = openebsOk(other, 'snapshot rollback late@first --yes');
  await waitFor('the rollback has the volume', () => hasFired(storing));
  const starting = startApp(other, 'app', 'late', '--restart', 'always');
  await expect(starting).rejects.toThrow('volume late is busy with a rollback on host rollback-storing');
  disarm(storing);
  await command;
  await untilRunning(other, 'app');
  expect(await inside(other, 'app', 'cat /data/v')).toBe('old');
});

test('a volume without its backing file is refused with a way to the data of its snapshot', async () => {
  await createChanged('lost');
  await storing.shellOk(`rm ${POOLS}/default/${(await statusOf(storing, 'lost')).id}/*.img`);
  expect((await openebs(other, 'snapshot rollback lost@first --yes')).stderr).toContain(
    '-o from=NAME@first NEW',
  );
  await other.ok('volume', 'create', '-d', 'openebs', '-o', 'from=lost@first', 'found');
  expect(await runOn(storing, 'found', 'cat /data/v')).toBe('old');
});

test.each(['ext4', 'xfs'])('an %s keeps its size in a rollback across a resize', async (fs) => {
  await createVolume(storing, fs, { size: '300M', fs });
  await seed(storing, fs);
  await openebsOk(other, `snapshot create ${fs} small`);
  await resize(other, fs, '900M');
  await runOn(storing, fs, 'rm /data/seed');
  await openebsOk(other, `snapshot rollback ${fs}@small --yes`);
  await startApp(other, 'app', fs);
  await waitFor('the file system has grown', async () => (await checkedMib(other, fs)) > 700);
  expect(await statusOf(other, fs)).toMatchObject({ state: 'ready', error: '', sizeBytes: 900 * 2 ** 20 });
});

test.each<FailPoint>([
  'before containers stop',
  'before rollback: replacing the data',
  'before rollback record',
  'before container start',
])('finishes and starts the container after the plugin was killed %s', async (point) => {
  await createChanged('killed');
  await startApp(storing, 'app', 'killed');
  await killAt(storing, point, () => openebs(other, 'snapshot rollback killed@first --restart --yes'));
  expect(await untilEnded()).toBe('succeeded');
  expect(await inside(storing, 'app', 'cat /data/v')).toBe('old');
  expect((await openebsOk(other, 'snapshot ls -q killed')).trim().split('\n')).toHaveLength(2);
});

test.each([
  ['after rollback: freeing the volumes', 'canceled', 'new'],
  ['before rollback record', 'succeeded', 'old'],
] as const)('starts the container after a power failure %s, when it is %s', async (point, state, content) => {
  await createChanged('power');
  await startApp(storing, 'app', 'power');
  arm(storing, { action: 'kill', point });
  const command = openebs(other, 'snapshot rollback power@first --restart --yes');
  await waitFor(`the plugin stops ${point}`, () => hasFired(storing));
  const cancel = await openebs(other, `operation cancel ${(await lastOperation()).id}`);
  expect(cancel.code).toBe(state === 'canceled' ? 0 : 1);
  await storing.reboot();
  await command;
  expect(await untilEnded()).toBe(state);
  await untilRunning(storing, 'app');
  expect(await inside(storing, 'app', 'cat /data/v')).toBe(content);
});

test.each([
  ['everything', PRUNE_ALL],
  ['its network', PRUNE_NETWORKS],
])('starts the container of another host after a prune of %s', async (_what, prune) => {
  await createChanged('pruned');
  await startPrunable(other, 'pruned');
  await whileSuspended(other, openebsOk(storing, 'snapshot rollback pruned@first --restart --yes'), prune);
  await expectResumed(other);
  expect(await inside(other, 'app', 'cat /data/v')).toBe('old');
});

test('exits with 1, and keeps a problem in the status, if a prune takes a container and its image', async () => {
  await createChanged('gone');
  await startPrunable(storing, 'gone');
  const removePins = 'docker ps -q --filter label=openebs.role=pin | xargs docker rm -f';
  const command = openebs(storing, 'snapshot rollback gone@first --restart --yes');
  const { code, stderr } = await whileSuspended(storing, command, `${removePins}; ${PRUNE_ALL}`);
  const problem = 'container app does not run: it was removed, and so was its image prunable';
  expect(code).toBe(1);
  expect(stderr).toEqual(expect.stringContaining(problem));
  const status = async () => (await openebs(storing, 'status')).stdout.replaceAll(/\s+/g, ' ');
  expect(await status()).toContain(problem);
  await storing.shellOk('rm /var/lib/openebs/suspensions/*.json');
  await waitFor('the problem is dismissed', async () => !(await status()).includes(problem));
});
