/**
 * Numbered failure cases (test/README.md) in a cluster of five hosts. Only those without another test on real
 * hosts: for killed leaders, pauses and short faults see register.test.ts, and for the return of a replaced
 * host ../cluster/forming.test.ts.
 */
import { cpSync, existsSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, test } from 'vitest';
import type { FormationMessage } from '../../../src/admin/messages/cluster.js';
import type { NewToken } from '../../../src/cluster/requests/tokens.js';
import { LONG_WAIT_MS, sleep, waitFor } from '../../support/exec.js';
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
import type { LabHost } from '../../support/lab.js';
import { leaderAmong, runsOneOf } from '../../support/member-faults.js';
import {
  createVolume,
  disablePlugin,
  driverCall,
  recordsOf,
  runOn,
  startIdle,
  startWriter,
  verifyWritten,
} from '../../support/product.js';
import { createRegister } from '../../support/register.js';
import { unexplained } from '../../support/register-history.js';

/** Longer than a member can be silent on a busy machine. */
const GRACE_MS = 30_000;

let hosts: LabHost[];
let token: string;

beforeAll(async () => {
  const settings = { MEMBER_GRACE: `${String(GRACE_MS / 1000)}s` };
  hosts = await startHosts(['case-a', 'case-b', 'case-c', 'case-d', 'case-e'], settings);
  token = await initCluster(hosts[0]!);
  for (const host of hosts.slice(1)) await joinCluster(host, token);
  await waitForVoters(hosts[0]!, 3);
}, 600_000);

afterAll(() => closeAll(hosts));

/** Waits until all voters are healthy, and returns which hosts are voters and spares. */
async function currentRoles(): Promise<{ voters: LabHost[]; spares: LabHost[]; ids: string[] }> {
  const { members } = await waitForVoters(hosts[0]!, 3);
  const has = (host: LabHost) => runsOneOf(host, members);
  return {
    voters: hosts.filter(has),
    spares: hosts.filter((host) => !has(host)),
    ids: members.map(({ id, peerUrl }) => `${id} ${peerUrl}`).toSorted(),
  };
}

test('case 5: members keep their IDs when their containers restart with their data', async () => {
  const { voters, ids } = await currentRoles();
  for (const host of voters) {
    await host.ok('restart', '-t', '5', 'openebs-etcd');
    await waitForVoters(host, 3);
  }
  await voters[0]!.ok('kill', 'openebs-etcd');
  expect((await currentRoles()).ids).toEqual(ids);
});

test('case 15: while two of three voters are unavailable for longer than MEMBER_GRACE, no member is replaced and volumes in use keep working', async () => {
  const { voters, spares, ids } = await currentRoles();
  const [stays, ...gone] = voters as [LabHost, LabHost, LabHost];
  await createVolume(stays, 'in-use', { size: '200M' });
  const writer = await startWriter(stays, 'writer', 'in-use');
  await writer.waitForPasses();
  await Promise.all(gone.map((host) => host.powerOff()));
  await waitForFormation(stays, 'etcd has no majority', (_, { etcd }) => !etcd.usable);
  const until = sleep(3 * GRACE_MS);
  for (const host of [stays, spares[0]!]) {
    const began = performance.now();
    expect(await driverCall(host, 'Get', { Name: 'in-use' })).toMatchObject({ Volume: { Name: 'in-use' } });
    console.log(
      `${host.name} describes the volume within ${String(Math.round(performance.now() - began))} ms`,
    );
  }
  await until;
  await writer.waitForPasses();
  expect((await stays.docker('volume', 'create', '-d', 'openebs', 'refused')).code).not.toBe(0);
  const began = performance.now();
  await Promise.all(gone.map((host) => host.powerOn()));
  expect((await currentRoles()).ids).toEqual(ids);
  console.log(
    `all voters are healthy ${String(Math.round((performance.now() - began) / 1000))} s after the power returned`,
  );
  await writer.waitForPasses();
  await writer.finish();
  await stays.ok('rm', '-f', 'writer');
  await verifyWritten(stays, 'in-use');
  await createVolume(gone[0], 'later', { size: '200M' });
});

test('case 15: the time without a majority does not count against a voter that was silent just before and after it', async () => {
  const { voters, ids } = await currentRoles();
  const [stays, early, late] = voters as [LabHost, LabHost, LabHost];
  const signal = (host: LabHost, name: string) => host.shellOk(`pkill -${name} -x etcd`);
  const lateIn = ({ members }: FormationMessage) => members.find((member) => runsOneOf(late, [member]));
  const untilSilent = () =>
    waitForFormation(stays, 'a majority misses the voter', (seen) => lateIn(seen)?.healthy === false);
  try {
    await signal(late, 'STOP');
    await untilSilent();
    await signal(early, 'STOP');
    await waitForFormation(stays, 'etcd has no majority', ({ members }) => members.length === 0);
    await sleep(GRACE_MS);
    await signal(early, 'CONT');
    expect(lateIn(await untilSilent())?.unreachableSeconds).toBeLessThan(GRACE_MS / 1000);
  } finally {
    await Promise.all([signal(early, 'CONT'), signal(late, 'CONT')]);
  }
  expect((await currentRoles()).ids).toEqual(ids);
});

test('case 4: a host does not start etcd with data that was copied from another host, and cannot join with the address of another host', async () => {
  const { voters, spares, ids } = await currentRoles();
  const [original] = voters as [LabHost];
  const [copy] = spares as [LabHost];
  await disablePlugin(copy);
  for (const name of ['etcd', 'etcd-incarnation.json'])
    cpSync(join(original.lib, 'openebs', name), join(copy.lib, 'openebs', name), { recursive: true });
  await copy.ok('plugin', 'enable', 'openebs');
  await waitForFormation(
    copy,
    'the host reports the copy',
    ({ problem }) => problem?.includes('is a copy') === true,
  );
  // Wait until all hosts have checked the members several times.
  await sleep(GRACE_MS);
  expect((await currentRoles()).ids).toEqual(ids);
  expect(await copy.ok('ps', '-aq', '-f', 'label=openebs.role=etcd')).toBe('');
  // Delete the copy, as the message says.
  for (const name of ['etcd/member', 'etcd-incarnation.json'])
    rmSync(join(copy.lib, 'openebs', name), { recursive: true });
  await waitForFormation(
    copy,
    'the host is a spare',
    ({ role, problem }) => role === 'spare' && problem === null,
  );

  await startIdle(copy, 'bystander', 'bystander-local');
  await admin(copy, 'POST', '/v1/cluster/leave', {});
  const isAlone = () =>
    waitForFormation(
      copy,
      'the host has a cluster of its own',
      ({ role }, { etcd }) => role === 'alone' && etcd.usable,
    );
  await isAlone();
  // case 25: a host that leaves twice.
  await expect(admin(copy, 'POST', '/v1/cluster/leave', {})).rejects.toThrow(/there is nothing to leave/);
  expect(await copy.ok('inspect', '--format', '{{.State.Running}}', 'bystander')).toBe('true');
  // A host that uses the address of another host cannot reach that host. So the token names a third host.
  const other = await admin<NewToken>(voters[1]!, 'POST', '/v1/cluster/tokens', { hosts: 5 });
  const joinAsOriginal = () =>
    admin(copy, 'POST', '/v1/cluster/join', { token: other.token, advertise: original.address });
  await expect(joinAsOriginal()).rejects.toThrow(/is not an address of this host/);
  await copy.shellOk(`ip address add ${original.address}/32 dev lo`);
  await expect(joinAsOriginal()).rejects.toThrow(/host case-.* of the cluster already uses the address/);
  await copy.shellOk(`ip address del ${original.address}/32 dev lo`);
  await joinCluster(copy, token);
  expect((await currentRoles()).ids).toEqual(ids);
});

test('case 4: a member is replaced if its host has the data of another member', async () => {
  const { voters, ids } = await currentRoles();
  const [victim, other] = voters as [LabHost, LabHost];
  const member = join(victim.lib, 'openebs/etcd/member');
  await disablePlugin(victim);
  await victim.ok('rm', '-f', 'openebs-etcd');
  rmSync(member, { recursive: true });
  cpSync(join(other.lib, 'openebs/etcd/member'), member, { recursive: true });
  await victim.ok('plugin', 'enable', 'openebs');
  await waitFor(
    'the plugin has moved the data aside',
    () => existsSync(join(victim.lib, 'openebs/etcd/former')),
    { timeoutMs: LONG_WAIT_MS },
  );
  const { members } = await waitForVoters(other, 3);
  const kept = members.filter(({ id, peerUrl }) => ids.includes(`${id} ${peerUrl}`));
  expect(voters.filter((host) => !runsOneOf(host, kept)).map(({ name }) => name)).toEqual([victim.name]);
});

test('case 19: the number of voters changes from three to five and back, one member at a time, while the leader stays and writes continue', async () => {
  const [a] = hosts as [LabHost];
  // A host reports the members as of its last check, so this one may still show the learner of the previous
  // test.
  await waitForVoters(a, 3);
  const register = createRegister(
    '/cases-test/',
    hosts.map(({ address }) => `https://${address}:23790`),
  );
  for (const host of hosts.slice(0, 2)) register.start(host);
  await register.waitForWrites(hosts.slice(0, 2));
  for (const even of [2, 4])
    await expect(admin(a, 'POST', '/v1/cluster/voters', { voters: even })).rejects.toThrow(
      /must be 1, 3 or 5/,
    );
  const counts: string[] = [];
  const watching = { on: true };
  const watch = (async () => {
    while (watching.on) {
      const members = await formationOf(a).then(
        (formation) => formation.members,
        () => [],
      );
      const learners = members.filter(({ role }) => role === 'learner').length;
      const now = `${String(members.length - learners)}+${String(learners)}`;
      if (members.length > 0 && counts.at(-1) !== now) counts.push(now);
      await sleep(200);
    }
  })();
  await admin(a, 'POST', '/v1/cluster/voters', { voters: 5 });
  await waitForVoters(a, 5);
  const leader = await leaderAmong(hosts);
  await admin(a, 'POST', '/v1/cluster/voters', { voters: 3 });
  await waitForVoters(a, 3);
  watching.on = false;
  await watch;
  console.log(`voters+learners: ${counts.join(' ')}`);
  expect(counts.filter((count) => !/^[3-5]\+[01]$/.test(count))).toEqual([]);
  expect(counts.indexOf('5+0')).toBeGreaterThan(0);
  expect(await leaderAmong(hosts)).toBe(leader);
  await register.waitForWrites(hosts.slice(0, 2));
  await register.stop();
  const { calls, failed } = register.history();
  expect(failed).toEqual([]);
  expect(unexplained(calls)).toBeNull();
});

test('case 25: after a restart of the engine, the plugin answers calls at once even if all other voters are unavailable', async () => {
  const { voters, ids } = await currentRoles();
  const [stays, ...gone] = voters as [LabHost, LabHost, LabHost];
  // The volume must be stored on this host, because the other hosts lose their power.
  await createVolume(stays, 'of-its-own', { size: '200M' });
  await startIdle(stays, 'user', 'of-its-own');
  await Promise.all(gone.map((host) => host.powerOff()));
  await stays.stopEngine();
  await stays.startEngine();
  const began = performance.now();
  await waitFor(
    'the plugin answers on its socket',
    async () => 'Capabilities' in (await driverCall(stays, 'Capabilities', {})),
    { ignoreErrors: true },
  );
  const listened = performance.now();
  const answer = await driverCall(stays, 'Get', { Name: 'of-its-own' });
  console.log(
    `the plugin listened ${String(Math.round(listened - began))} ms after the engine's start and answered within ` +
      `${String(Math.round(performance.now() - listened))} ms: ${JSON.stringify(answer).slice(0, 200)}`,
  );
  expect(answer).toMatchObject({ Volume: { Name: 'of-its-own' } });
  await Promise.all(gone.map((host) => host.powerOn()));
  expect((await currentRoles()).ids).toEqual(ids);
  await createVolume(gone[0], 'after', { size: '200M' });
  await runOn(stays, 'after', 'true');
  expect(existsSync(join(stays.lib, 'openebs/transition.json'))).toBe(false);
  expect(await recordsOf(stays, '/openebs/peers/')).toHaveLength(5);
  expect((await clusterOf(stays)).etcd.usable).toBe(true);
});
