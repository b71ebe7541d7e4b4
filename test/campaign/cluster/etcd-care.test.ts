import { afterAll, beforeAll, expect, test } from 'vitest';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import {
  askEtcd,
  closeAll,
  clusterOf,
  formationOf,
  initCluster,
  joinCluster,
  startHosts,
  waitForVoters,
} from '../../support/forming.js';
import { createVolume } from '../../support/product.js';

let hosts: LabHost[];
let a: LabHost;
let b: LabHost;
let c: LabHost;

beforeAll(async () => {
  hosts = await startHosts(['care-a', 'care-b', 'care-c']);
  [a, b, c] = hosts as [LabHost, LabHost, LabHost];
}, 300_000);

afterAll(() => closeAll(hosts));

/**
 * Raises the alarm that etcd raises when its space quota is used up. The database is not really full, so the
 * alarm can be cleared.
 */
async function armNoSpace(host: LabHost): Promise<void> {
  const status = JSON.parse(await askEtcd(host, 'maintenance/status', {})) as {
    header: { member_id: string };
  };
  const alarm = { action: 'ACTIVATE', memberID: status.header.member_id, alarm: 'NOSPACE' };
  expect(await askEtcd(host, 'maintenance/alarm', alarm)).toContain('NOSPACE');
}

const isDisarmed = (host: LabHost) => async () =>
  !(await askEtcd(host, 'maintenance/alarm', { action: 'GET' })).includes('NOSPACE');

/** Lists the steps that the hosts have logged. */
const steps = (some: readonly LabHost[]): string[] =>
  some.flatMap((host) =>
    [...host.log().matchAll(/\\"step\\":\\"(compact|defragment|disarm)\\"/g)].map(([, step = '']) => step),
  );

const count = (all: readonly string[], kind: string): number => all.filter((step) => step === kind).length;

test('a single host makes its etcd accept writes again after the space quota was used up', async () => {
  await waitFor('etcd serves', async () => (await clusterOf(a)).etcd.usable);
  let times = 0;
  // The plugin can clear the alarm before the create, so this is repeated.
  await waitFor(
    'a create fails because of the space quota',
    async () => {
      times += 1;
      await armNoSpace(a);
      const create = ['volume', 'create', '-d', 'openebs', '-o', 'size=200M', `refused${String(times)}`];
      return (await a.docker(...create)).stderr.includes('space quota');
    },
    { ignoreErrors: true },
  );
  await waitFor('the alarm is cleared', isDisarmed(a));
  expect(steps([a])).toEqual(Array.from({ length: times }, () => ['compact', 'disarm']).flat());
  await createVolume(a, 'taken', { size: '200M' });
});

test('case 20: in a cluster of three, exactly one host makes etcd accept writes again after the space quota was used up', async () => {
  const token = await initCluster(a);
  await joinCluster(b, token);
  await joinCluster(c, token);
  await waitForVoters(a, 3);
  const before = steps(hosts);
  await armNoSpace(b);
  await waitFor('the alarm is cleared', isDisarmed(c));
  for (const step of ['compact', 'disarm']) expect(count(steps(hosts), step)).toBe(count(before, step) + 1);
  await createVolume(c, 'of-c', { size: '200M' });
  for (const host of hosts)
    await waitFor(`${host.name} reports no alarm, no change and no problem`, async () => {
      const { alarms, doing, problem } = await formationOf(host);
      return alarms.length === 0 && doing === null && problem === null;
    });
});

test('etcd accepts writes again even if the manager is powered off while the space quota is used up', async () => {
  const holder = (await formationOf(a)).manager;
  const nodes = await Promise.all(hosts.map(async (host) => ({ host, node: (await clusterOf(host)).node })));
  const { host: gone } = nodes.find(({ node }) => node === holder)!;
  const others = hosts.filter((host) => host !== gone);
  const [first] = others as [LabHost];
  const before = steps(others);
  // Suspend the manager's plugin, so that it cannot clear the alarm before the host is powered off. Its lock
  // expires after 10 s.
  await gone.shellOk(`kill -STOP ${String(await gone.pluginPid())}`);
  await armNoSpace(first);
  await gone.powerOff();
  await waitFor('the alarm is cleared', isDisarmed(first), { timeoutMs: LONG_WAIT_MS, ignoreErrors: true });
  // A repair that finds the member gone only after its compaction stops, and begins again later.
  expect(count(steps(others), 'compact')).toBeGreaterThan(count(before, 'compact'));
  expect(count(steps(others), 'disarm')).toBe(count(before, 'disarm') + 1);
  await createVolume(first, 'after', { size: '200M' });
  await gone.powerOn();
  await waitForVoters(first, 3);
});
