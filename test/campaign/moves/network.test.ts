/** Moves on three hosts that all run etcd, while the network fails and etcd loses its leader. */
import { afterAll, afterEach, beforeAll, expect, test } from 'vitest';
import { openebs, openebsOk, withCli } from '../../support/cli.js';
import { arm, disarm, hasFired, startCrashHost } from '../../support/crash.js';
import { waitFor } from '../../support/exec.js';
import { closeAll, initCluster, joinCluster, waitForVoters } from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';
import { killed } from '../../support/member-faults.js';
import { createVolume, inside, startIdle, startProductHost, statusOf } from '../../support/product.js';
import { POOLS } from '../../support/snapshots.js';

const LINK_PORT = '23792';
const MOVE = 'volume move db two --restart';

const hosts: LabHost[] = [];
/** Runs the container, stores its volume at the start of each test, and has fail points. */
let one: LabHost;
let two: LabHost;
let three: LabHost;
let id: string;

beforeAll(async () => {
  hosts.push(await startCrashHost({ name: 'one', bootScript: withCli() }));
  for (const name of ['two', 'three']) hosts.push(await startProductHost({ name, bootScript: withCli() }));
  [one, two, three] = hosts as [LabHost, LabHost, LabHost];
  const token = await initCluster(one, 3);
  for (const host of [two, three]) await joinCluster(host, token);
  await waitForVoters(one, 3);
  await createVolume(one, 'db', { size: '128M' });
  ({ id } = await statusOf(one, 'db'));
  await startIdle(one, 'app', 'db', '--stop-timeout', '0');
  await inside(one, 'app', 'head -c 40M /dev/urandom > /data/big; sha256sum /data/big > /data/sum');
});

afterEach(async () => {
  disarm(one);
  await openebsOk(one, 'volume move db one --restart');
});

afterAll(() => closeAll(hosts));

/** Writes a note that nothing syncs, so only a clean stop keeps it. */
const note = (text: string) => inside(one, 'app', `echo ${text} > /data/note`);

/** Checks that the container has all its data, and waits until only one host has files of the volume. */
async function expectOnlyOn(host: LabHost, text: string): Promise<void> {
  expect(await inside(one, 'app', 'sha256sum --quiet -c /data/sum; cat /data/note')).toBe(text);
  const filesOn = (each: LabHost) => each.shellOk(`cd ${POOLS}; ls -d */*${id}* 2>/dev/null || true`);
  await waitFor(`only host ${host.name} has the volume`, async () => {
    expect(await Promise.all(hosts.map(filesOn))).toEqual(
      hosts.map((each) => (each === host ? `default/${id}` : '')),
    );
    return true;
  });
}

const untilListed = (text: RegExp) =>
  waitFor(
    `an operation shows ${text.source}`,
    async () => text.test((await openebs(one, 'operation ls')).stdout),
    {
      everyMs: 500,
    },
  );

test('a move shows its progress, and goes on after Ctrl-C and after a cut of the network', async () => {
  await note('cut');
  await one.shellOk('tc qdisc add dev eth0 root tbf rate 8mbit burst 32k latency 100ms');
  const first = one.spawn('sh', ['-c', `DOCKER_CONFIG=/run/docker-config exec docker openebs ${MOVE} 2>&1`]);
  await waitFor('the command shows progress', () => {
    expect(first.output()).toMatch(/copying the data: [\d.]+ MiB of [\d.]+ MiB/);
    return true;
  });
  await first.stop();
  await two.cut();
  const second = openebs(three, MOVE);
  await untilListed(/running +copying the data.*; .*host two/);
  await one.shellOk('tc qdisc del dev eth0 root');
  await two.mend();
  expect(await second).toMatchObject({
    code: 0,
    stderr: expect.stringMatching(/retrying: .*host two/) as string,
  });
  expect((await openebsOk(one, 'operation ls -q')).trim().split('\n')).toHaveLength(1);
  await expectOnlyOn(two, 'cut');
});

test.each(['one', 'two'])(
  'a move goes on after a kill of the container that copies on host %s',
  async (name) => {
    await note(name);
    await one.shellOk('tc qdisc add dev eth0 root tbf rate 8mbit burst 32k latency 100ms');
    const moving = openebs(three, MOVE);
    await untilListed(/running +copying the data: [\d.]+ MiB/);
    await hosts.find((host) => host.name === name)!.ok('kill', 'openebs-keeper');
    await one.shellOk('tc qdisc del dev eth0 root');
    expect(await moving).toMatchObject({ code: 0 });
    await expectOnlyOn(two, name);
  },
);

test('a move goes on after etcd has lost its leader before the last pass, and again at the switch', async () => {
  await note('leader');
  const points = ['before move: copying the changes', 'before move record'] as const;
  await waitForVoters(one, 3);
  arm(one, { action: 'wait', point: points[0] });
  const moving = openebs(three, MOVE);
  for (const [index, point] of points.entries()) {
    await waitFor(`the plugin waits ${point}`, () => hasFired(one));
    const { members } = await waitForVoters(one, 3);
    const leader = members.find((member) => member.leader);
    await killed.begin(hosts.find(({ address }) => leader?.peerUrl.includes(`//${address}:`))!);
    const next = points[index + 1];
    if (next === undefined) disarm(one);
    else arm(one, { action: 'wait', point: next });
  }
  const { code, stderr } = await moving;
  expect(code, stderr).toBe(0);
  await expectOnlyOn(two, 'leader');
});

test('the container runs again if a firewall comes between two hosts that both stay in the cluster', async () => {
  await note('firewall');
  const rule = `INPUT -s ${two.address} -p tcp --dport ${LINK_PORT} -j REJECT --reject-with tcp-reset`;
  arm(one, { action: 'wait', point: 'before move: copying the changes' });
  const moving = openebs(one, MOVE);
  await waitFor('the container is stopped', () => hasFired(one));
  await one.shellOk(`iptables -w -I ${rule}`);
  disarm(one);
  const { code, stderr } = await moving;
  await one.shellOk(`iptables -w -D ${rule}`);
  expect(code).toBe(1);
  expect(stderr).toEqual(expect.stringContaining('keeps failing, so volume db stays where it is'));
  await expectOnlyOn(one, 'firewall');
});

test('the old host takes the volume back if the new one is cut off at the switch, and then removed', async () => {
  await note('removed');
  await waitForVoters(one, 3);
  arm(one, { action: 'wait', point: 'before move record' });
  const moving = openebs(one, MOVE);
  await waitFor('the old data is marked', () => hasFired(one));
  await two.cut();
  disarm(one);
  await waitFor(
    'the host has no heartbeat',
    async () => /two +unavailable/.test((await openebs(one, 'host ls')).stdout),
    {
      everyMs: 1000,
    },
  );
  await openebsOk(one, 'host rm --force two');
  expect((await moving).code).toBe(1);
  await waitFor(
    'the container runs',
    async () => (await one.ok('inspect', '-f', '{{.State.Running}}', 'app')) === 'true',
  );
  expect(await inside(one, 'app', 'sha256sum --quiet -c /data/sum; cat /data/note')).toBe('removed');
  expect(await statusOf(one, 'db')).toMatchObject({ host: 'one' });
});
