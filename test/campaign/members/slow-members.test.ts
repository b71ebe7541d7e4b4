/**
 * Members that run but are too slow: a leader that is suspended or has a slow disk, and a new member with a
 * slow connection.
 */
import { join } from 'node:path';
import { afterAll, beforeAll, expect, test } from 'vitest';
import type { MemberReport } from '../../../src/cluster/members/formation-view.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import {
  admin,
  askEtcd,
  closeAll,
  clusterOf,
  formationOf,
  initCluster,
  joinCluster,
  startHosts,
  waitForFormation,
  waitForVoters,
} from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';
import type { LockLine } from '../../support/lock-client.js';
import {
  cutBothWays,
  etcdPid,
  leaderAmong,
  testFaultOnLeader,
  paused,
  runsOneOf,
  slowDisk,
} from '../../support/member-faults.js';
import { createVolume } from '../../support/product.js';
import { createRegister, type Register } from '../../support/register.js';

/** Longer than each of the temporary faults, even on a busy machine. */
const GRACE = { MEMBER_GRACE: '60s' };
/** The limit in src/cluster/own-cluster.ts after which a new member that does not catch up is removed. */
const STALL_MS = 5 * 60_000;
const CERTIFICATES = '/var/lib/openebs/certificates';
const LOCK_CLIENT = join(import.meta.dirname, '../../support/lock-client.ts');

let hosts: LabHost[] = [];
let voters: LabHost[];
/** `slow` is a spare, and `other` joins later. */
let slow: LabHost;
let other: LabHost;
let token: string;
let register: Register;

beforeAll(async () => {
  hosts = await startHosts(['slow-a', 'slow-b', 'slow-c', 'slow-d', 'slow-e'], GRACE);
  voters = hosts.slice(0, 3);
  [slow, other] = hosts.slice(3) as [LabHost, LabHost];
  token = await initCluster(hosts[0]!);
  for (const host of voters.slice(1)) await joinCluster(host, token);
  await waitForVoters(hosts[0]!, 3);
  await joinCluster(slow, token);
  register = createRegister('/slow-test/', endpoints());
  for (const host of voters) register.start(host);
  await register.waitForWrites(voters);
}, 600_000);

afterAll(async () => {
  await closeAll(hosts);
  hosts = [];
});

const endpoints = () => voters.map(({ address }) => `https://${address}:23790`);
const voterIds = (members: readonly MemberReport[]) =>
  members
    .filter(({ role }) => role === 'voter')
    .map(({ id }) => id)
    .toSorted();

test.each([cutBothWays, paused, slowDisk])(
  'case 21: the leader is not replaced after a fault of ten seconds: $name',
  async (fault) => {
    const before = voterIds((await waitForVoters(slow, 3)).members);
    await testFaultOnLeader(fault, { voters, watcher: slow, register, leastMs: 10_000 });
    expect(voterIds((await formationOf(slow)).members)).toEqual(before);
  },
);

test('case 21: writes of a suspended host are rejected after another host has taken its leadership and its lock', async () => {
  const before = voterIds((await waitForVoters(slow, 3)).members);
  const start = (host: LabHost) => {
    const args = ['--import', import.meta.resolve('tsx'), LOCK_CLIENT, host.name, '/lock-test'];
    const client = host.spawn(process.execPath, [...args, CERTIFICATES, ...endpoints()]);
    const lines = () =>
      client
        .output()
        .split('\n')
        .slice(0, -1)
        .map((line) => JSON.parse(line) as LockLine);
    return {
      lines,
      stop: () => client.stop(),
      written: () => lines().filter(({ written }) => written === true),
    };
  };
  const leader = await leaderAmong(voters);
  const next = voters.find((host) => host !== leader)!;
  const stale = start(leader);
  // On a busy machine the program needs a minute to start.
  await waitFor('the first client holds the lock', () => stale.written().length > 5, {
    timeoutMs: LONG_WAIT_MS,
  });
  const successor = start(next);

  const suspended = [await etcdPid(leader), await leader.pluginPid(), stale.lines()[0]!.pid].join(' ');
  await leader.shellOk(`kill -STOP ${suspended}`);
  await waitFor('the second client holds the lock', () => successor.written().length > 5);
  const others = voters.filter((host) => host !== leader);
  const newLeader = await leaderAmong(others);
  expect(newLeader).not.toBe(leader);
  await leader.shellOk(`kill -CONT ${suspended}`);
  await waitFor('a write of the first client is rejected', () =>
    stale.lines().some(({ written }) => written === false),
  );
  const held = successor.written().length;
  await waitFor('the second client continues to write', () => successor.written().length > held + 5);

  await Promise.all([stale.stop(), successor.stop()]);
  const [taken] = successor.written();
  expect(stale.written().filter(({ begin }) => begin > taken!.begin)).toEqual([]);
  expect(successor.lines().filter(({ written }) => written === false)).toEqual([]);
  await register.waitForWrites(voters);
  expect(voterIds((await waitForVoters(slow, 3)).members)).toEqual(before);
});

/**
 * Lets only ten packets per second through to the member, a few kB. It uses iptables, because few kernels
 * support traffic shaping for incoming packets.
 */
const limitPackets = `
  iptables -w -I INPUT -i eth0 -p tcp -m multiport --ports 23791 -j DROP
  iptables -w -I INPUT -i eth0 -p tcp -m multiport --ports 23791 -m length --length 0:1500 \
    -m limit --limit 10/second --limit-burst 10 -j ACCEPT`;

const base64 = (text: string) => Buffer.from(text).toString('base64');

test('case 23: a host lists the right volumes after it was disconnected while volumes changed and etcd compacted its history', async () => {
  const [a] = voters as [LabHost];
  const volumesOf = async (host: LabHost) => (await host.ok('volume', 'ls', '-q')).split('\n').toSorted();
  const knows = (...names: string[]) =>
    waitFor(
      `the host lists the volumes ${names.join()}`,
      async () => (await volumesOf(slow)).join() === names.join(),
    );
  for (const name of ['goes', 'stays']) await createVolume(a, name, { size: '100M' });
  await knows('goes', 'stays');
  await slow.cut();
  // "docker volume rm" would wait for the host, which may have containers with the volume.
  await askEtcd(a, 'kv/deleterange', { key: base64('/openebs/volumes/goes') });
  await createVolume(a, 'comes', { size: '100M' });
  const { header } = JSON.parse(await askEtcd(a, 'kv/range', { key: base64('/') })) as {
    header: { revision: string };
  };
  await askEtcd(a, 'kv/compaction', { revision: header.revision, physical: true });
  await slow.mend();
  await knows('comes', 'stays');
});

test('case 11: a new member that never catches up is replaced by one on another host, and the voters stay the same meanwhile', async () => {
  const leaving = voters.find((host) => host !== hosts[0])!;
  const before = voterIds((await waitForVoters(slow, 3)).members);
  // The slow connection cannot transfer so many entries of etcd's log within the time limit.
  const filler = { key: base64('/slow-test/filler'), value: base64('x'.repeat(40_000)) };
  await askEtcd(hosts[0]!, 'kv/put?[1-400]', filler, 300_000);
  await slow.shellOk(limitPackets);
  const drain = async (drained: boolean) =>
    admin(hosts[0]!, 'POST', `/v1/nodes/${(await clusterOf(leaving)).node}/settings`, { drained });
  await drain(true);
  await waitForFormation(
    hosts[0]!,
    'the cluster waits for the new member',
    ({ members, doing }) =>
      members.some(({ role }) => role === 'learner') &&
      /new member on .* is (starting|catching up)/.test(doing ?? ''),
  );
  await joinCluster(other, token);
  const seen = new Set<string>();
  await waitForFormation(
    hosts[0]!,
    'the new member is removed',
    ({ members }) => {
      if (members.length === 0) return false;
      seen.add(voterIds(members).join());
      return !members.some((member) => runsOneOf(slow, [member]));
    },
    STALL_MS + LONG_WAIT_MS,
  );
  expect([...seen]).toEqual([before.join()]);
  await register.waitForWrites(voters);
  await waitForFormation(other, 'the other host is a voter', ({ role }) => role === 'voter');
  await waitForFormation(leaving, 'the drained host is a spare', ({ role }) => role === 'spare');
  await slow.shellOk('iptables -w -F INPUT');
  await waitForFormation(
    slow,
    'the slow host is a spare without a problem',
    ({ role, problem }) => role === 'spare' && problem === null,
  );
  await drain(false);
  await waitForVoters(hosts[0]!, 3);
}, 1_500_000);
