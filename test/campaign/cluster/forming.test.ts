import { afterAll, beforeAll, expect, test } from 'vitest';
import type { AnswerOf } from '../../../src/admin/contract.js';
import { waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import {
  admin,
  closeAll,
  clusterOf,
  formationOf,
  initCluster,
  joinCluster,
  startHosts,
  waitForFormation,
  waitForVoters,
} from '../../support/forming.js';
import { runsOneOf } from '../../support/member-faults.js';
import { createVolume, recordsOf, runOn, runOnceReleased } from '../../support/product.js';

let hosts: LabHost[];
let a: LabHost;
let b: LabHost;
let c: LabHost;
let d: LabHost;
let token: string;

beforeAll(async () => {
  // Longer than the differences between the boot times of four hosts that are powered on together.
  hosts = await startHosts(['a', 'b', 'c', 'd'], { MEMBER_GRACE: '20s' });
  [a, b, c, d] = hosts as [LabHost, LabHost, LabHost, LabHost];
}, 300_000);

afterAll(async () => {
  await closeAll(hosts);
});

test('two hosts join a host with a volume, and all three become voters', async () => {
  await createVolume(a, 'kept', { size: '200M' });
  await runOn(a, 'kept', 'echo alone > /data/word');
  const born = (await clusterOf(a)).id;
  token = await initCluster(a);
  await joinCluster(b, token);
  const began = performance.now();
  await joinCluster(c, token);
  await waitForVoters(a, 3);
  console.log(
    `three voters run ${String(Math.round((performance.now() - began) / 1000))} s after the second join began`,
  );
  for (const host of [a, b, c]) {
    expect((await clusterOf(host)).id).toBe(born);
    expect(await runOn(host, 'kept', 'cat /data/word')).toBe('alone');
  }
});

test('case 7, case 8: a spare host replaces a voter that is powered off, and the former voter becomes a spare when it returns', async () => {
  await joinCluster(d, token);
  await waitForFormation(d, 'the host is a spare', ({ role }) => role === 'spare');
  expect((await formationOf(a)).members).toHaveLength(3);
  await createVolume(b, 'after', { size: '200M' });
  await runOn(b, 'after', 'echo before > /data/word');
  const began = performance.now();
  await c.powerOff();
  await waitForFormation(d, 'the spare has replaced host c as a voter', ({ role }) => role === 'voter');
  const { members } = await waitForVoters(a, 3);
  console.log(
    `replaced ${String(Math.round((performance.now() - began) / 1000))} s after the power failed (MEMBER_GRACE is 20 s)`,
  );
  expect(members.map(({ peerUrl }) => peerUrl).join()).not.toContain(c.address);
  expect(await runOn(b, 'after', 'cat /data/word')).toBe('before');
  await c.powerOn();
  await waitForFormation(c, 'the host is a spare', ({ role }) => role === 'spare');
  // The old data of etcd is moved to this folder, not deleted.
  expect(await c.shellOk('ls /var/lib/openebs/etcd/former')).toMatch(/^\d{4}-/);
  expect(await c.ok('ps', '-aq', '-f', 'label=openebs.role=etcd')).toBe('');
  expect(await runOn(c, 'after', 'cat /data/word')).toBe('before');
  expect((await formationOf(a)).members).toHaveLength(3);
});

test('case 17: the cluster recovers automatically after all hosts lose their power at once', async () => {
  await Promise.all(hosts.map((host) => host.powerOff()));
  const began = performance.now();
  await Promise.all(hosts.map((host) => host.powerOn()));
  await waitForVoters(a, 3);
  console.log(
    `all voters are healthy ${String(Math.round((performance.now() - began) / 1000))} s after the power returned`,
  );
  for (const host of hosts) expect(await runOn(host, 'after', 'cat /data/word')).toBe('before');
});

test.each([
  ['was lost', 'docker rm -f openebs-etcd && rm -rf /var/lib/openebs/etcd/member'],
  [
    'is damaged and was moved away',
    `cd /var/lib/openebs/etcd
     docker kill openebs-etcd
     dd if=/dev/urandom of=member/snap/db bs=64k count=4 conv=notrunc
     docker start openebs-etcd
     until docker logs openebs-etcd 2>&1 | grep -q panic; do sleep 0.2; done
     mv member ../etcd-damaged`,
  ],
])('a host whose etcd data %s gets a new member', async (_what, damage) => {
  const { members } = await formationOf(a);
  const host = [b, c, d].find((one) => runsOneOf(one, members))!;
  const lost = members.find(({ peerUrl }) => peerUrl.includes(host.address))!;
  await host.shellOk(damage);
  await waitFor(
    'the lost member is removed',
    async () => !(await formationOf(a)).members.some(({ id }) => id === lost.id),
    { ignoreErrors: true },
  );
  await waitForVoters(a, 3);
  expect(await runOn(host, 'after', 'cat /data/word')).toBe('before');
});

test('a host can leave and join again, but not while it stores the data of a volume', async () => {
  await expect(admin(b, 'POST', '/v1/cluster/leave', {})).rejects.toThrow(
    /409.*still needed: it stores the data of 1 volume\(s\): after/,
  );
  await admin(d, 'POST', '/v1/cluster/leave', {});
  await waitForFormation(
    d,
    'the host has a cluster of its own',
    ({ role, advertise }, { etcd }) => role === 'alone' && advertise === null && etcd.usable,
  );
  expect((await clusterOf(d)).id).not.toBe((await clusterOf(a)).id);
  await waitForVoters(a, 3);
  expect(await recordsOf(a, '/openebs/peers/')).toHaveLength(3);
  await joinCluster(d, token);
  await waitForFormation(d, 'the host is a spare again', ({ role }) => role === 'spare');
  expect(await runOn(d, 'after', 'cat /data/word')).toBe('before');
});

test('case 16: after the majority is lost, a user recovers the cluster from one host, and the other hosts join it when they return', async () => {
  const { members } = await waitForVoters(a, 3);
  const voters = [a, b, c, d].filter((host) => members.some(({ peerUrl }) => peerUrl.includes(host.address)));
  const others = voters.filter((host) => host !== a);
  const id = (await clusterOf(a)).id!;
  await runOn(a, 'kept', 'echo last > /data/word');
  await Promise.all(others.map((host) => host.powerOff()));
  await waitForFormation(
    a,
    'etcd has no majority, and the plugin reports no members',
    ({ members: seen }, { etcd }) => !etcd.usable && seen.length === 0,
  );
  await expect(admin(a, 'POST', '/v1/cluster/recover', { confirm: 'yes' })).rejects.toThrow(
    `a recovery replaces the etcd of cluster ${id}`,
  );
  const began = performance.now();
  await admin(a, 'POST', '/v1/cluster/recover', { confirm: id });
  await waitForFormation(a, 'etcd is usable again', ({ change }, { etcd }) => change != null && etcd.usable);
  console.log(`recovered ${String(Math.round((performance.now() - began) / 1000))} s after it was confirmed`);
  expect((await clusterOf(a)).id).toBe(id);
  expect(await runOn(a, 'kept', 'cat /data/word')).toBe('last');
  // These two hosts still have a majority of the old cluster.
  await Promise.all(others.map((host) => host.powerOn()));
  await waitForVoters(a, 3);
  const { members: now } = await formationOf(a);
  expect(now.filter((member) => members.some((former) => former.id === member.id))).toEqual([]);
  for (const host of hosts) {
    expect((await clusterOf(host)).id).toBe(id);
    expect(await runOn(host, 'kept', 'cat /data/word')).toBe('last');
  }
});

test('after a spare host restores a backup, the hosts that were powered off join the restored etcd when they return', async () => {
  const { members } = await waitForVoters(a, 3);
  const isVoter = (host: LabHost) => runsOneOf(host, members);
  const spare = hosts.find((host) => !isVoter(host))!;
  const voters = hosts.filter(isVoter);
  const { backups } = await admin<AnswerOf<'GET', '/v1/cluster/state-backups'>>(
    spare,
    'POST',
    '/v1/cluster/state-backups',
  );
  const id = (await clusterOf(spare)).id!;
  await Promise.all(voters.map((host) => host.powerOff()));
  await waitForFormation(spare, 'etcd does not answer', (_seen, { etcd }) => !etcd.usable);
  await admin(spare, 'POST', '/v1/cluster/recover', { backup: backups[0]!.file, confirm: id });
  const isRestored = ({ change }: { change?: string | null }, { etcd }: { etcd: { usable: boolean } }) =>
    change != null && etcd.usable;
  await waitForFormation(spare, 'etcd is usable again', isRestored);
  await Promise.all(voters.map((host) => host.powerOn()));
  await waitForVoters(spare, 3);
  await createVolume(spare, 'united', { size: '100M' });
  for (const host of hosts)
    await waitFor(`${host.name} is in the same cluster`, async () =>
      (await host.ok('volume', 'ls', '-q')).split('\n').includes('united'),
    );
  await spare.ok('volume', 'rm', 'united');
});

test('restoring a backup restores the volumes that were recorded in it, and their hosts adopt the newer ones', async () => {
  const { members } = await waitForVoters(a, 3);
  const voter = hosts.find((host) => runsOneOf(host, members))!;
  const { backups } = await admin<AnswerOf<'GET', '/v1/cluster/state-backups'>>(
    voter,
    'POST',
    '/v1/cluster/state-backups',
  );
  const { file } = backups[0]!;
  await createVolume(voter, 'later', { size: '200M' });
  await runOn(voter, 'later', 'echo newer > /data/word');
  const id = (await clusterOf(voter)).id!;
  const before = (await formationOf(voter)).change;
  await admin(voter, 'POST', '/v1/cluster/recover', { backup: file, confirm: id });
  await waitForFormation(
    voter,
    'etcd is usable again',
    ({ change }, { etcd }) => change != null && change !== before && etcd.usable,
  );
  await waitForVoters(voter, 3);
  for (const host of hosts) {
    await waitFor(`${host.name} lists all volumes`, async () => {
      const names = (await host.ok('volume', 'ls', '-q')).split('\n');
      return names.includes('kept') && names.includes('after') && names.includes('later');
    });
    expect(await runOnceReleased(host, 'kept', 'cat /data/word')).toBe('last');
  }
  expect(await runOnceReleased(voter, 'later', 'cat /data/word')).toBe('newer');
});
