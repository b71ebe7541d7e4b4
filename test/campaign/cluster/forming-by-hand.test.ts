/** Forms, checks and changes a cluster with the commands of docs/cluster.md, as a new user does. */
import { afterAll, beforeAll, expect, test } from 'vitest';
import type { NodeMessage } from '../../../src/admin/messages/nodes.js';
import { openebs, rowsIn, tokenIn, withCli } from '../../support/cli.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import type { Check } from '../../../src/dataplane/host-checks/check.js';
import { closeAll, clusterOf, GRACE, waitForFormation, waitForVoters } from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';
import {
  createVolume,
  runOn,
  runOnceReleased,
  startIdle,
  startProductHost,
  statusOf,
  tryOn,
} from '../../support/product.js';

let hosts: LabHost[] = [];
let a: LabHost;
let b: LabHost;
let c: LabHost;

beforeAll(async () => {
  hosts = [];
  for (const name of ['one', 'two', 'three'])
    hosts.push(await startProductHost({ name, bootScript: withCli() }, GRACE));
  [a, b, c] = hosts as [LabHost, LabHost, LabHost];
}, 300_000);

afterAll(() => closeAll(hosts));

async function runOk(host: LabHost, words: string): Promise<string> {
  const { code, stdout, stderr } = await openebs(host, words);
  expect(code, `docker openebs ${words}\n${stdout}\n${stderr}`).toBe(0);
  return stdout.trim();
}

let joinCommand = '';

test('"cluster init" prints the command with which other hosts join', async () => {
  await createVolume(a, 'db', { size: '200M' });
  joinCommand = `cluster join ${tokenIn(await runOk(a, `cluster init --advertise ${a.address} --hosts 9`))}`;
  await runOk(b, joinCommand);
  await runOk(c, joinCommand);
  // Each host checks the members every two seconds.
  for (const host of hosts) await waitForVoters(host, 3);
  expect(await runOk(b, 'status -v')).toMatch(/^All is well\.[^]*healthy, runs on 3 hosts/);
  expect(await runOk(c, 'host ls -q')).toMatch(/^.+\n.+\n.+$/);
  await runOn(c, 'db', 'echo word > /data/word');
  expect(await runOn(b, 'db', 'cat /data/word')).toBe('word');
});

test('repeated commands change nothing, and wrong commands fail with the reason', async () => {
  await runOk(a, `cluster init --advertise ${a.address}`);
  await runOk(b, joinCommand);
  for (const [words, reason] of [
    ['cluster init --advertise 127.0.0.2', 'cannot be advertised'],
    ['cluster join openebs-join-1-nonsense', 'invalid join token'],
    ['cluster leave --yes', 'still needed: it stores the data of 1 volume(s): db'],
    ['cluster recover --confirm x', 'is not the cluster ID'],
    ['cluster state-backup restore /etc/passwd --confirm x', 'only read files below /var/lib'],
    ['host drain nobody', 'nobody'],
  ] as const) {
    const { code, stderr } = await openebs(a, words);
    expect(stderr, words).toContain(reason);
    expect(code, words).not.toBe(0);
  }
});

test('join tokens can be created, listed and revoked', async () => {
  const [id = ''] = (await runOk(a, 'cluster token ls -q')).split('\n').slice(-1);
  const token = await runOk(b, 'cluster token create -q --ttl 2m');
  expect(token).toMatch(/^openebs-join-1-/);
  await runOk(c, `cluster token rm ${id}`);
  expect((await runOk(a, 'cluster token ls -q')).split('\n')).not.toContain(id);
});

test('the certificate authority is rotated while a container uses a volume', async () => {
  await startIdle(b, 'reader', 'db');
  const before = await runOk(a, 'cluster ca');
  const began = performance.now();
  const { id } = await clusterOf(c);
  const after = await runOk(c, `cluster ca --rotate --confirm ${String(id)}`);
  console.log(
    `rotated the certificate authority within ${String(Math.round((performance.now() - began) / 1000))} s`,
  );
  expect(after).not.toBe(before);
  expect(await runOk(a, 'cluster ca')).toBe(after);
  expect(await b.ok('exec', 'reader', 'cat', '/data/word')).toBe('word');
  // Until its next mount, the volume keeps its iSCSI password, which removed hosts may know.
  const warning = /volume db: hosts that were removed from the cluster may know its iSCSI password/;
  expect((await openebs(a, 'cluster status')).stdout).toMatch(warning);
  await b.ok('rm', '-f', 'reader');
  expect(await runOn(b, 'db', 'cat /data/word')).toBe('word');
  expect((await openebs(a, 'cluster status')).stdout).not.toMatch(warning);
});

test('"doctor" names the port that a firewall blocks on another host', async () => {
  const checks = async (): Promise<readonly Check[]> => {
    const { stdout } = await openebs(a, 'doctor --format json');
    return (JSON.parse(stdout) as { checks: Check[] }).checks;
  };
  const of = (name: string, found: readonly Check[]) =>
    found.filter((check) => check.name === name).map(({ state, found: what }) => `${state} ${what}`);
  const open = await checks();
  expect(of('other hosts', open)).toEqual(['ok 2 hosts answer on the ports for etcd and for joining']);
  expect(of('clocks', open)).toEqual([expect.stringMatching(/^ok 2 other hosts within /)]);
  await b.shellOk('iptables -I INPUT -i eth0 -p tcp --dport 23791 -j DROP');
  try {
    const closed = (await checks()).filter(({ name }) => name === 'other hosts');
    expect(closed).toEqual([
      expect.objectContaining({
        state: 'fail',
        found: `two, ${b.address}: port 23791 (members of etcd): no answer within 3 s`,
        todo: expect.stringContaining('firewall') as unknown,
      }),
    ]);
  } finally {
    await b.shellOk('iptables -D INPUT -i eth0 -p tcp --dport 23791 -j DROP');
  }
  await waitForVoters(a, 3);
});

/** Lists the plugin, with its state, and the containers that the plugin has created. */
async function listRunning(host: LabHost): Promise<string> {
  const plugin = await host.ok('plugin', 'ls', '--format', '{{.Name}} {{.Enabled}}');
  return `${plugin}; ${await host.ok('ps', '-aq', '--filter', 'label=openebs.role')}`;
}

test('"cluster down" stops everything on all hosts and keeps the data', async () => {
  await startIdle(b, 'user', 'db');
  const refused = await openebs(c, 'cluster down');
  expect(refused.stderr).toContain('containers use 1 volume(s): db (on host');
  expect((await statusOf(a, 'db')).attachedTo).not.toBe('');
  await b.ok('rm', '-f', 'user');
  expect(await runOk(c, 'cluster down')).toContain('All data is kept');
  for (const host of hosts)
    await waitFor(
      `nothing of the plugin runs on ${host.name}`,
      async () => (await listRunning(host)) === 'openebs:latest false; ',
      { ignoreErrors: true },
    );
  expect(await runOk(c, 'cluster down')).toContain('there is nothing to take down');
  for (const host of hosts) await host.ok('plugin', 'enable', 'openebs');
  for (const host of hosts) await waitForVoters(host, 3);
  expect(await runOnceReleased(b, 'db', 'cat /data/word')).toBe('word');
});

test('backups are listed, a host can leave, and a lost host can be removed', async () => {
  const { file } = JSON.parse(await runOk(a, 'cluster state-backup --format json')) as { file: string };
  expect(await runOk(a, 'cluster state-backup ls -q')).toContain(file);
  const id = (await runOk(c, 'host ls -q --format table')).split('\n');
  expect(id).toHaveLength(3);
  expect((await openebs(a, 'host drain three')).stderr).toContain(
    'etcd will run on 1 host instead of 3: it stops if that host fails\n',
  );
  await runOk(c, 'cluster leave --yes');
  await waitForVoters(a, 1);
  expect(await runOk(a, 'host ls -q')).toMatch(/^.+\n.+$/);
  for (const name of ['held', 'used', 'unused']) await createVolume(b, name, { size: '100M' });
  await startIdle(b, 'user', 'used');
  await startIdle(a, 'writer', 'held');
  await a.ok('exec', '-d', 'writer', 'sh', '-c', 'while date > /data/now; do sync /data/now; done');
  // The only voter may run on the host that is powered off next. Without a voter no host can be removed, so
  // move the voter first.
  const nodes = rowsIn<NodeMessage>(await runOk(b, 'host ls --format json'));
  const { id: gone } = nodes.find(({ self }) => self)!;
  await runOk(a, `host drain ${gone}`);
  await waitForFormation(
    a,
    'the only voter runs on the host that stays',
    ({ members, doing }) => members.length === 1 && members[0]!.node !== gone && doing === null,
  );
  const refusal = async () => (await openebs(a, `host rm ${gone}`)).stderr;
  expect(await refusal()).toContain('is alive');
  await b.powerOff();
  await waitFor('the host has no heartbeat', async () => !(await refusal()).includes('is alive'), {
    everyMs: 1000,
  });
  // Nobody knows which containers the host got after its last connection.
  expect((await a.docker('volume', 'rm', 'unused')).stderr).toMatch(
    /a container on host two may have it.* If it is lost, run "docker openebs host rm/,
  );
  const reason = /belongs to user on host two: .* If it is lost, run "docker openebs host rm/;
  await waitFor(
    'the error names the lost host as the reason',
    async () => reason.test((await a.docker('volume', 'rm', 'used')).stderr),
    { timeoutMs: LONG_WAIT_MS, everyMs: 1000 },
  );
  expect(await refusal()).toContain(
    'still needed: it stores the data of 3 volume(s): held, unused, used. The host is unavailable',
  );
  await runOk(a, `host rm --force ${gone}`);
  expect(await runOk(a, 'host ls -q')).toMatch(/^.+$/);
  expect((await tryOn(a, 'used', 'true')).stderr).toContain('was removed from the cluster');
  await a.ok('volume', 'rm', 'used', 'unused');
  // The writer waits for the lost host and cannot be killed until the initiator is removed.
  await a.ok('rm', '-f', `openebs-initiator-${(await statusOf(a, 'held')).id}`);
  await waitFor('the writer can be removed', async () => (await a.docker('rm', '-f', 'writer')).code === 0);
  await a.ok('volume', 'rm', 'held');
  for (const name of ['held', 'used', 'unused']) {
    await createVolume(a, name, { size: '100M' });
    await runOn(a, name, 'echo new > /data/word');
  }
  expect(await runOn(a, 'db', 'cat /data/word')).toBe('word');
});

test('"cluster down --purge" removes all data of the last host after a confirmation', async () => {
  const unconfirmed = await openebs(a, 'cluster down --purge');
  expect(unconfirmed.stderr).toMatch(/Confirm this: .*--confirm/);
  expect(await runOn(a, 'db', 'cat /data/word')).toBe('word');
  const { id } = await clusterOf(a);
  expect(await runOk(a, `cluster down --purge --confirm ${String(id)}`)).toContain(
    'All volumes and their data are removed',
  );
  await waitFor(
    'nothing of the plugin runs',
    async () => (await listRunning(a)) === 'openebs:latest false; ',
    { ignoreErrors: true },
  );
  expect(await a.shellOk('ls -A /var/lib/openebs')).toBe('');
  await a.ok('plugin', 'enable', 'openebs');
  await waitFor('the plugin has started a new etcd', async () => (await clusterOf(a)).etcd.usable, {
    ignoreErrors: true,
  });
  expect((await clusterOf(a)).id).not.toBe(id);
  expect(await a.ok('volume', 'ls', '-q')).toBe('');
});
