/**
 * Mistakes and faults while a cluster is formed: two hosts create a cluster at once, a host creates one while
 * it joins another, and a host joins late. Uses the CLI, because users follow its messages to correct the
 * situation.
 */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { openebs, tokenIn, withCli } from '../../support/cli.js';
import { closeAll, clusterOf, GRACE, waitForFormation, waitForVoters } from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';
import { createVolume, runOn, startProductHost } from '../../support/product.js';

let hosts: LabHost[] = [];
let a: LabHost;
let b: LabHost;
let late: LabHost;
/** The join command that host a has printed. */
let joinCommand: string;

beforeAll(async () => {
  for (const name of ['begin-a', 'begin-b', 'begin-late'])
    hosts.push(await startProductHost({ name, bootScript: withCli() }, GRACE));
  [a, b, late] = hosts as [LabHost, LabHost, LabHost];
}, 600_000);

afterAll(async () => {
  await closeAll(hosts);
  hosts = [];
});

/** Creates a cluster on the host, and returns the join command. */
async function initOn(host: LabHost): Promise<string> {
  const { code, stdout, stderr } = await openebs(host, `cluster init --advertise ${host.address} --hosts 9`);
  expect(code, stderr).toBe(0);
  return `cluster join ${tokenIn(stdout)}`;
}

const idOf = async (host: LabHost) => (await clusterOf(host)).id;

test('case 1: two hosts that both created a cluster cannot join each other until one leaves its own, as the error message says', async () => {
  const [joinA, joinB] = await Promise.all([initOn(a), initOn(b)]);
  joinCommand = joinA;
  const ids = await Promise.all([idOf(a), idOf(b)]);
  expect(new Set(ids).size).toBe(2);
  const crossed = await Promise.all([openebs(a, joinB), openebs(b, joinA)]);
  for (const { code, stderr } of crossed) {
    expect(code).not.toBe(0);
    expect(stderr).toContain('"docker openebs cluster leave" first');
  }
  expect(await Promise.all([idOf(a), idOf(b)])).toEqual(ids);
  const lone = await openebs(b, 'cluster leave');
  expect(lone.stderr).toContain('--force');
  const left = await openebs(b, 'cluster leave --force');
  expect(left.code, left.stderr).toBe(0);
  const joined = await openebs(b, joinCommand);
  expect(joined.code, joined.stderr).toBe(0);
  expect(await Promise.all([idOf(a), idOf(b)])).toEqual([ids[0], ids[0]]);
});

test('case 1: a host that creates a cluster while it joins another ends up in one of them, and the exit codes show in which', async () => {
  const [joined, begun] = await Promise.all([
    openebs(late, joinCommand),
    openebs(late, `cluster init --advertise ${late.address}`),
  ]);
  const isIn = (await idOf(late)) === (await idOf(a));
  console.log(
    `join: ${String(joined.code)}, init: ${String(begun.code)}; the host has ${isIn ? '' : 'not '}joined`,
  );
  expect(joined.code === 0, joined.stderr).toBe(isIn);
  const formation = await waitForFormation(late, 'its etcd is usable', (_, { etcd }) => etcd.usable);
  expect(formation.advertise).toBe(late.address);
  // In both cases the host leaves, so that it is alone for the next test.
  const left = await openebs(late, 'cluster leave --force');
  expect(left.code, left.stderr).toBe(0);
  await waitForVoters(a, 1);
});

test('case 3: a cluster with fewer hosts than requested works, reports how many voters it has, and accepts a host that joins late', async () => {
  await late.cut();
  const early = await openebs(late, joinCommand);
  expect(early.code).not.toBe(0);
  expect(early.stderr).toMatch(
    /could not join through any host of the cluster.*check that one of them runs/s,
  );
  const status = await openebs(a, 'cluster status');
  expect(status.stdout).toMatch(/1 voter, 3 requested; it stops if host \S+ fails/);
  expect(status.stdout).toContain('let more hosts join');
  await createVolume(b, 'db', { size: '100M' });
  await runOn(a, 'db', 'echo word > /data/word');
  await late.mend();
  const joined = await openebs(late, joinCommand);
  expect(joined.code, joined.stderr).toBe(0);
  // The host loses its power before it can become a voter.
  await late.powerOff();
  expect(await runOn(a, 'db', 'cat /data/word')).toBe('word');
  await createVolume(a, 'meanwhile', { size: '100M' });
  const lacking = await openebs(a, 'cluster status');
  expect(lacking.stdout).toMatch(/[12] voters?, 3 requested|does not answer|is unavailable/);
  await late.powerOn();
  await waitForVoters(a, 3);
  expect(await runOn(late, 'db', 'cat /data/word')).toBe('word');
  expect((await openebs(late, 'cluster status')).stdout).toContain('All is well.');
});
