/**
 * Kills the plugin on real hosts at each fail point of init, join and leave, and of a member's move to
 * another host. The other hosts and the restarted plugin must complete the operation.
 */
import { existsSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, test } from 'vitest';
import type { FormationMessage } from '../../../src/admin/messages/cluster.js';
import type { FailPoint } from '../../../src/lib/fail-points.js';
import { arm, disarm, hasFired, startCrashHost } from '../../support/crash.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import {
  admin,
  closeAll,
  clusterOf,
  formationOf,
  GRACE,
  initCluster,
  joinCluster,
  waitForFormation,
  waitForVoters,
} from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';
import { runsOneOf } from '../../support/member-faults.js';
import { createVolume, recordsOf, runOn } from '../../support/product.js';

/** A fail point, and the hosts that can reach it. The first host that reaches it is killed. */
type Kill = readonly [point: FailPoint, who: readonly LabHost[]];

let hosts: LabHost[] = [];
let a: LabHost;
let b: LabHost;
let c: LabHost;
let d: LabHost;
let token: string;

beforeAll(async () => {
  for (const name of ['die-a', 'die-b', 'die-c', 'die-d'])
    hosts.push(await startCrashHost({ name }, { ...GRACE, MEMBER_GRACE: '60s' }));
  [a, b, c, d] = hosts as [LabHost, LabHost, LabHost, LabHost];
}, 600_000);

afterAll(async () => {
  await closeAll(hosts);
  hosts = [];
});

/**
 * Runs the operation and kills plugins at the fail points, in this order. Resolves when the operation has
 * ended, all fail points were reached and all killed plugins run again.
 */
async function runWithKills(kills: readonly Kill[], operation: () => Promise<unknown>): Promise<void> {
  const restarts: Promise<void>[] = [];
  const killing = (async () => {
    for (const [point, who] of kills) restarts.push(waitForRestart(...(await killAt(point, who))));
  })();
  // Wait for both even if one fails, so that no fail point stays armed.
  const [died, done] = await Promise.allSettled([killing, operation()]);
  for (const host of hosts) disarm(host);
  if (died.status === 'rejected') throw died.reason;
  if (done.status === 'rejected') throw done.reason;
  await Promise.all(restarts);
}

async function killAt(point: FailPoint, who: readonly LabHost[]): Promise<[LabHost, number]> {
  for (const host of who) arm(host, { action: 'kill', point });
  const host = await waitFor(`the plugin of one host is ${point}`, () => who.find(hasFired), {
    everyMs: 20,
    timeoutMs: LONG_WAIT_MS,
  });
  for (const other of who) disarm(other);
  console.log(`${host.name}: killed ${point}`);
  return [host, await host.killPlugin()];
}

/**
 * Waits until the engine has restarted the plugin. If the plugin died too early, the engine disables it, and
 * this function enables it again.
 */
async function waitForRestart(host: LabHost, killed: number): Promise<void> {
  await waitFor(
    `the plugin of ${host.name} has a new process`,
    async () => {
      const enabled = await host.ok('plugin', 'inspect', 'openebs', '--format', '{{.Enabled}}');
      if (enabled === 'false') await host.ok('plugin', 'enable', 'openebs');
      return (await host.pluginPid()) !== killed && (await clusterOf(host)).node !== '';
    },
    { timeoutMs: LONG_WAIT_MS, ignoreErrors: true },
  );
}

const transitionFile = (host: LabHost) => join(host.lib, 'openebs/transition.json');

/** Checks that each host has the role that the list of members shows, and no remains of an earlier role. */
async function expectNothingLeft(): Promise<void> {
  const { members } = await waitForVoters(a, 3);
  const cluster = (await clusterOf(a)).id;
  for (const host of hosts) {
    const isMember = runsOneOf(host, members);
    await waitForFormation(
      host,
      `the host is ${isMember ? 'a voter' : 'a spare'} without a problem`,
      ({ role, problem }: FormationMessage, { id, etcd }) =>
        role === (isMember ? 'voter' : 'spare') && problem === null && id === cluster && etcd.usable,
    );
    const containers = await host.ok('ps', '-aq', '-f', 'label=openebs.role=etcd');
    expect(containers.split('\n').filter((line) => line !== '')).toHaveLength(isMember ? 1 : 0);
    const data = join(host.lib, 'openebs/etcd');
    expect(existsSync(join(data, 'member'))).toBe(isMember);
    expect(existsSync(transitionFile(host))).toBe(false);
    const former = join(data, 'former');
    if (existsSync(former)) expect(readdirSync(former).length).toBeLessThanOrEqual(3);
  }
  expect(await recordsOf(a, '/openebs/peers/')).toHaveLength(4);
  expect(await runOn(b, 'kept', 'cat /data/word')).toBe('alone');
}

async function drain(host: LabHost, drained: boolean): Promise<void> {
  const { node } = await clusterOf(host);
  await waitFor(
    `the drained state of ${host.name} is changed`,
    () => admin<unknown>(a, 'POST', `/v1/nodes/${node}/settings`, { drained }).then(() => true),
    { ignoreErrors: true },
  );
}

/** Moves an etcd member to another host by draining its host. */
async function moveMember(from: LabHost, to: LabHost): Promise<void> {
  await drain(from, true);
  await waitForFormation(to, 'the host is a voter', ({ role }) => role === 'voter');
  await waitForFormation(from, 'the host is a spare', ({ role }) => role === 'spare');
  await drain(from, false);
}

test('a host with a volume can run init again after its plugin was killed during init', async () => {
  await createVolume(a, 'kept', { size: '200M' });
  await runOn(a, 'kept', 'echo alone > /data/word');
  const born = (await clusterOf(a)).id;
  await runWithKills(
    [
      ['before etcd run', [a]],
      ['after etcd run', [a]],
    ],
    // This call fails, because the plugin that handles it is killed.
    () => initCluster(a).catch(() => undefined),
  );
  token = await initCluster(a);
  expect((await clusterOf(a)).id).toBe(born);
  expect(await runOn(a, 'kept', 'cat /data/word')).toBe('alone');
  for (const host of [b, c, d]) await joinCluster(host, token);
  await expectNothingLeft();
});

const moving: readonly (readonly [string, (from: LabHost, to: LabHost) => Kill[]])[] = [
  [
    'before each step',
    (from, to) => [
      ['before member add', hosts],
      ['before member join', [to]],
      ['before member promote', hosts],
      ['before member remove', hosts],
      ['before member aside', [from]],
    ],
  ],
  [
    'after each step',
    (_, to) => [
      ['after member add', hosts],
      ['after member join', [to]],
      ['after member promote', hosts],
      ['after member remove', hosts],
    ],
  ],
  // Separate from the other points: the host could reach this one right after the removal, before the test
  // has armed it.
  ['after the old data was moved away', (from) => [['after member aside', [from]]]],
  [
    'while the container of the old member is removed',
    (from) => [
      ['before container remove', [from]],
      ['after container remove', [from]],
    ],
  ],
  ['before the new etcd starts', (_, to) => [['before etcd run', [to]]]],
  ['after the new etcd has started', (_, to) => [['after etcd run', [to]]]],
];

test.each(moving)(
  'case 10: a member moves to another host although plugins are killed %s',
  async (_, kills) => {
    const { members } = await waitForVoters(a, 3);
    const has = (host: LabHost) => runsOneOf(host, members);
    const to = hosts.find((host) => !has(host))!;
    const from = [c, d, b].find(has)!;
    await runWithKills(kills(from, to), () => moveMember(from, to));
    await expectNothingLeft();
    const { members: now } = await formationOf(a);
    expect(runsOneOf(to, now)).toBe(true);
    expect(runsOneOf(from, now)).toBe(false);
  },
);

test('case 10: a member that lost its container and data is replaced even if the plugin that removes it is killed', async () => {
  const { members } = await waitForVoters(a, 3);
  const victim = [c, d, b].find((host) => runsOneOf(host, members))!;
  const gone = members.find((member) => runsOneOf(victim, [member]))!;
  const kills: Kill[] = [
    ['before member remove', hosts],
    ['after member remove', hosts],
  ];
  await runWithKills(kills, async () => {
    await victim.ok('rm', '-f', 'openebs-etcd');
    await victim.shellOk('rm -rf /var/lib/openebs/etcd/member');
    await waitForFormation(
      a,
      'the lost member is removed',
      ({ members: now }) => now.length > 0 && !now.some(({ id }) => id === gone.id),
    );
  });
  await expectNothingLeft();
});

const points = ['before transition', 'after transition engine', 'after transition files'] as const;

test.each(points)(
  'a spare can leave and join again although its plugin is killed each time at the fail point "%s"',
  async (point) => {
    const { members } = await waitForVoters(a, 3);
    const spare = hosts.find((host) => !runsOneOf(host, members))!;
    const node = (await clusterOf(spare)).node;
    await runWithKills([[point, [spare]]], () => admin(spare, 'POST', '/v1/cluster/leave', {}));
    await waitForFormation(
      spare,
      'the host has a cluster of its own',
      ({ role, advertise }, { etcd }) => role === 'alone' && advertise === null && etcd.usable,
    );
    expect(existsSync(transitionFile(spare))).toBe(false);
    expect((await recordsOf(a, '/openebs/peers/')).map(({ key }) => key)).not.toContain(
      `/openebs/peers/${node}`,
    );
    await runWithKills([[point, [spare]]], () => joinCluster(spare, token));
    await expectNothingLeft();
  },
);
