/**
 * A container floods all ports of another host, from the address of its own host. A machine with many
 * addresses does the same. The test prints what that costs: see the table in src/GUARDS.md. Then an image
 * with the labels of the plugin and of Compose runs.
 */
import { join } from 'node:path';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { sleep, waitFor } from '../../support/exec.js';
import {
  closeAll,
  GRACE,
  initCluster,
  joinCluster,
  startHosts,
  waitForVoters,
} from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';
import { createVolume, runOn, statusOf } from '../../support/product.js';

const FLOOD = join(import.meta.dirname, '../../support/flood.ts');
const FLOOD_SECONDS = '240';
const MEASURED_MS = 20_000;
let hosts: LabHost[] = [];

beforeAll(async () => {
  hosts = await startHosts(['victim', 'peer', 'late'], { ...GRACE, CLUSTER_API: 'on', VSM_IDLE: 'never' });
});

afterAll(() => closeAll(hosts));

interface Cost {
  /** Hundredths of a second. */
  readonly ticks: number;
  readonly mebibytes: number;
  readonly files: number;
}

async function costOf(host: LabHost, pattern: string): Promise<Cost> {
  const answer = await host.shellOk(`for pid in $(pgrep -f '${pattern}'); do
    echo $(awk '{ print $14 + $15, $24 / 256 }' /proc/$pid/stat) $(ls /proc/$pid/fd | wc -l); done`);
  const rows = answer.split('\n').map((line) => line.split(' ').map(Number));
  const sum = (column: number) => Math.round(rows.reduce((all, row) => all + (row[column] ?? 0), 0));
  return { ticks: sum(0), mebibytes: sum(1), files: sum(2) };
}

async function measure(host: LabHost, target: string) {
  const linesOf = async (container: string) =>
    Number(await host.shellOk(`docker logs ${container} 2>&1 | wc -l`));
  return {
    plugin: { ...(await costOf(host, '^[^ ]*node .*main.js')), lines: host.log().split('\n').length },
    etcd: { ...(await costOf(host, '^(etcd|[^ ]*/openebs-gate) ')), lines: await linesOf('openebs-etcd') },
    target: { ...(await costOf(host, '^tgtd ')), lines: await linesOf(target) },
  };
}

/** Returns the number of connections that wait for the plugin to accept them. */
async function backlogOf(host: LabHost): Promise<number> {
  return Number(await host.shellOk("ss -Hltn sport = :23792 | awk '{ print $2 }'"));
}

test('unauthenticated callers cost little, and hosts still join, mount and use the engine', async () => {
  const [victim, peer, late] = hosts as [LabHost, LabHost, LabHost];
  const token = await initCluster(victim);
  await joinCluster(peer, token);
  await createVolume(victim, 'db', { size: '64M' });
  await runOn(peer, 'db', 'echo kept >/data/file');
  const { id, target: portal } = await statusOf(victim, 'db');
  const target = `openebs-target-${id}`;
  await peer.ok('run', '-d', '--name', 'attacker', 'lab');
  const pid = await peer.ok('inspect', '--format', '{{.State.Pid}}', 'attacker');
  const sources = Array.from({ length: 100 }, (_, index) => `172.31.9.${String(index + 1)}`);
  await late.shellOk(sources.map((source) => `ip address add ${source}/32 dev lo`).join('\n'));
  await victim.shellOk(`ip route add 172.31.9.0/24 via ${late.address}`);

  const before = await measure(victim, target);
  const args = [FLOOD, FLOOD_SECONDS, victim.address, '23790,23791,23792', portal.replace(/.*:/, '')];
  const floods = [
    peer.spawn('nsenter', ['--net', '--target', pid, process.execPath, ...args]),
    late.spawn(process.execPath, [...args, ...sources]),
  ];
  const stopFloods = async () => {
    await Promise.all(floods.map((one) => one.stop()));
  };
  onTestFinished(stopFloods);
  await sleep(MEASURED_MS);
  const during = await measure(victim, target);
  console.log(JSON.stringify({ before, during }), ...floods.map((one) => one.output()));
  for (const name of ['plugin', 'etcd', 'target'] as const) {
    // The flood has arrived, and has more connections than these.
    expect.soft(during[name].files, name).toBeGreaterThan(before[name].files + 100);
    expect.soft(during[name].files, name).toBeLessThan(before[name].files + 1400);
  }
  expect.soft(during.plugin.lines - before.plugin.lines).toBeLessThan(20);
  expect.soft(during.target.lines - before.target.lines).toBeLessThan(200);
  expect(during.etcd.lines - before.etcd.lines).toBeLessThan(50);

  for (let left = 10; left > 0; left--)
    expect(await peer.shellOk('docker -H unix:///run/openebs/hosts/victim.sock ps')).toContain(target);
  // The target starts, and the initiator logs in, in the middle of the flood.
  await victim.ok('restart', '--time', '0', target);
  expect(await runOn(peer, 'db', 'cat /data/file')).toBe('kept');
  expect(await statusOf(victim, 'db')).toMatchObject({ target: portal });
  await joinCluster(late, token);
  await waitForVoters(victim, 3);
  await victim.ok('restart', '--time', '0', 'openebs-etcd');
  await waitForVoters(peer, 3);
  await createVolume(late, 'new', { size: '64M' });

  await stopFloods();
  await waitFor(
    'the connections of the unauthenticated callers are gone',
    async () => {
      return (await costOf(victim, '^tgtd ')).files < before.target.files + 10;
    },
    { ignoreErrors: true },
  );
});

test('a host uses the engine of another one, although an unauthenticated caller keeps its backlog long', async () => {
  const [victim, peer] = hosts as [LabHost, LabHost];
  // Each connection ends when it is accepted, and is replaced at once. So about 3,000 wait at all times.
  const program = `const { flood, silent } = require(${JSON.stringify(FLOOD)});
    flood(() => silent({ host: '${victim.address}', port: 23792 }).end(), 3000, AbortSignal.timeout(90_000));`;
  const attacker = peer.spawn(process.execPath, ['--eval', program]);
  onTestFinished(async () => {
    await attacker.stop();
    await waitFor('the backlog is empty', async () => (await backlogOf(victim)) === 0);
  });
  await waitFor('the backlog is long', async () => (await backlogOf(victim)) > 2500);

  const docker = 'docker -H unix:///run/openebs/hosts/victim.sock';
  expect(await peer.shellOk(`${docker} ps`)).toContain('openebs-etcd');
  expect(await peer.shellOk(`${docker} run --rm lab echo through`)).toBe('through');
});

test('the labels of an image decide nothing and hide nothing', async () => {
  const [victim, peer] = hosts as [LabHost, LabHost];
  const labels = [
    'openebs.role=target openebs.container=openebs-etcd openebs.host=victim openebs.node=victim',
    'com.docker.compose.project=shop com.docker.compose.service=web com.docker.compose.config-hash=1',
  ];
  await peer.ok('create', '--name', 'base', 'lab');
  await peer.ok(
    'commit',
    '--change',
    `LABEL ${labels.join(' ')}`,
    '--change',
    'VOLUME /spec',
    'base',
    'forged',
  );
  const cluster = 'docker -H unix:///run/openebs/docker.sock';
  await peer.shellOk(`${cluster} run -d --name forged forged`);
  const listed = await victim.shellOk(`${cluster} ps -a --format '{{.Names}} {{.Label "openebs.host"}}'`);
  expect(listed).toContain('forged peer');
  expect(listed).not.toContain('openebs-');
  await victim.shellOk(`${cluster} create --name member -l com.docker.compose.project=shop lab`);
  expect(await victim.ok('ps', '-a', '--format', '{{.Names}}')).toContain('member');

  const uninstall = join(import.meta.dirname, '../../../plugin/release/uninstall.sh');
  await peer.shellOk(`sh ${uninstall} --force`, { timeoutMs: 240_000 });
  expect((await peer.ok('ps', '--format', '{{.Names}}')).split('\n').toSorted()).toEqual([
    'forged',
    'attacker',
  ]);
});
