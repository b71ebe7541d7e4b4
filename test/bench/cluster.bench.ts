/**
 * Measures a cluster of four hosts that loses an etcd member, then a host, and then the power of all hosts.
 */
import { readdirSync, readFileSync } from 'node:fs';
import { resolve } from 'node:path';
import { afterAll, beforeAll, test } from 'vitest';
import { LONG_WAIT_MS, waitFor } from '../support/exec.js';
import {
  closeAll,
  GRACE,
  initCluster,
  joinCluster,
  startHosts,
  waitForFormation,
  waitForVoters,
} from '../support/forming.js';
import type { LabHost, LabProcess } from '../support/lab.js';
import { moveVolume } from '../support/moves.js';
import { createVolume, inside, runOn, startIdle, tryOn } from '../support/product.js';
import type { WriteOutcome } from './cluster-writer.js';
import { atMost, hasLongFigures, report, sized } from './table.js';

const certificates = '/var/lib/openebs/certificates';
const graceMs = Number.parseInt(GRACE.MEMBER_GRACE) * 1000;
const KILLS = sized(3, 1);
const POWER_CUTS = sized(2, 1);
/**
 * The number of acknowledged writes that the bench waits for before each fault. After the fault it waits for
 * twice as many.
 */
const WRITES = sized(100, 20);
let hosts: LabHost[];

beforeAll(async () => {
  hosts = await startHosts(['cb-a', 'cb-b', 'cb-c', 'cb-d']);
});

afterAll(async () => {
  await closeAll(hosts);
  report('cluster');
});

const nowMs = () => Number(process.hrtime.bigint()) / 1e6;
const seconds = (ms: number) => `${(ms / 1000).toFixed(2)} s`;
const clientUrl = ({ address }: LabHost) => `https://${address}:23790`;

function row(name: string, tookMs: number, goalSeconds: number, yardstick = ''): void {
  atMost(name, tookMs / 1000, {
    goal: goalSeconds,
    unit: 's',
    yardstick: yardstick === '' ? 'fixed' : `fixed; ${yardstick}`,
  });
}

/** The hosts of the voters and of the leader, as the running host `seenBy` reports them. */
async function votersOf(seenBy: LabHost): Promise<{ voters: LabHost[]; leader: LabHost }> {
  const members = (await waitForVoters(seenBy, 3)).members;
  const at = (url: string) => hosts.find(({ address }) => url.includes(`//${address}:`));
  const voters = members.map(({ peerUrl }) => at(peerUrl)).filter((host) => host !== undefined);
  const leader = at(members.find((member) => member.leader)?.peerUrl ?? '');
  if (!leader || voters.length !== 3)
    throw new Error(`cannot find the hosts of three voters and their leader: ${JSON.stringify(members)}`);
  return { voters, leader };
}

function startWriter(
  host: LabHost,
  kind: 'product' | 'plain',
  prefix: string,
  at: readonly LabHost[],
): LabProcess {
  const program = resolve('test/bench/cluster-writer.ts');
  const dist = resolve('build/plugin/rootfs/app/dist');
  const node = ['--import', import.meta.resolve('tsx'), program];
  return host.spawn(process.execPath, [...node, kind, dist, certificates, prefix, ...at.map(clientUrl)]);
}

/** The outcomes so far. Lines without JSON are output of libraries. */
function outcomesOf(writer: LabProcess): WriteOutcome[] {
  const lines = writer.output().split('\n').slice(0, -1);
  return lines.filter((line) => line.startsWith('{')).map((line) => JSON.parse(line) as WriteOutcome);
}

/** Waits until `isEnough` is true for each writer. @throws if one ends before, with its output */
async function waitForOutcomes(
  what: string,
  writers: readonly LabProcess[],
  isEnough: (outcomes: WriteOutcome[]) => boolean,
): Promise<void> {
  const failIfEnded = async (writer: LabProcess): Promise<never> => {
    const code = await writer.ended;
    const errorLines = writer
      .output()
      .split('\n')
      .filter((line) => !line.startsWith('{'));
    throw new Error(`a writer ended with code ${String(code)}: ${errorLines.join('\n').slice(0, 4000)}`);
  };
  const enough = () => writers.every((writer) => isEnough(outcomesOf(writer)));
  await Promise.race([waitFor(what, enough, { timeoutMs: LONG_WAIT_MS }), ...writers.map(failIfEnded)]);
}

const acknowledged = (outcomes: readonly WriteOutcome[]) => outcomes.filter(({ error }) => error === '');

/** The keys and values below the prefix, read directly from etcd. */
async function storedBelow(prefix: string, host: LabHost): Promise<Map<string, string>> {
  const base64 = (text: string) => Buffer.from(text).toString('base64');
  const text = (encoded: string) => Buffer.from(encoded, 'base64').toString();
  const range = { key: base64(prefix), range_end: base64(`${prefix.slice(0, -1)}0`) };
  const { kvs = [] } = JSON.parse(
    await host.shellOk(
      `curl -sS --fail --max-time 20 --cacert ${certificates}/ca.crt --cert ${certificates}/client.crt ` +
        `--key ${certificates}/client.key ${clientUrl(host)}/v3/kv/range -d '${JSON.stringify(range)}'`,
    ),
  ) as { kvs?: { key: string; value: string }[] };
  return new Map(kvs.map(({ key, value }) => [text(key), text(value)]));
}

/** Counts the writes during all faults of this run. */
const totals = { acknowledged: 0, lost: 0, refused: 0, uncertain: 0, resent: 0, carriedOut: 0, open: 0 };

/** Error -> number of writes that failed with it and whose outcome stays unknown. */
const unresolved = new Map<string, number>();

async function countOutcomes(
  outcomes: readonly WriteOutcome[],
  prefix: string,
  host: LabHost,
): Promise<void> {
  const stored = await storedBelow(prefix, host);
  for (const { key, nonce, error, sent, readBack } of outcomes) {
    const isThere = stored.get(key) === nonce;
    if (readBack > 0) totals.uncertain += 1;
    if (error === '') {
      totals.acknowledged += 1;
      if (!isThere) totals.lost += 1;
      if (readBack > 0) totals[sent > 1 ? 'resent' : 'carriedOut'] += 1;
    } else if (error.includes('it is unknown whether etcd has saved this write')) {
      totals.open += 1;
      const [round = ''] = prefix.split('/').slice(-2);
      const reason = `${round}: ${error.replaceAll(key, 'KEY')} (sent ${String(sent)}, read ${String(readBack)})`;
      unresolved.set(reason, (unresolved.get(reason) ?? 0) + 1);
    } else totals.refused += 1;
  }
}

interface Loss {
  /** When the fault began, and when the lost member could no longer answer. */
  readonly beganMs: number;
  readonly lostMs: number;
}

/** Time from the start of the fault until the first write that started after it is acknowledged. */
function firstWriteMs({ beganMs, lostMs }: Loss, outcomes: readonly WriteOutcome[]): number {
  const answered = acknowledged(outcomes).filter(({ began }) => began >= lostMs);
  return Math.min(...answered.map(({ ended }) => ended)) - beganMs;
}

/** Causes the loss while both writers run, and measures how long each of them is interrupted. */
async function measureLoss(
  round: string,
  from: LabHost,
  lose: (leader: LabHost) => Promise<Loss>,
): Promise<Measured> {
  const { voters, leader } = await votersOf(from);
  const others = voters.filter((host) => host !== leader);
  const [host = leader] = hosts.filter((one) => one !== leader && !others.includes(one));
  const prefix = `/bench/${round}/`;
  const product = startWriter(host, 'product', prefix, voters);
  const plain = startWriter(host, 'plain', `/bench/plain-${round}/`, others);
  const both = [product, plain];
  await waitForOutcomes(
    'both writers have written enough',
    both,
    (outcomes) => acknowledged(outcomes).length > WRITES,
  );
  const loss = await lose(leader);
  const isLater = ({ began }: WriteOutcome) => began > loss.lostMs;
  await waitForOutcomes(
    'both writers have written enough after the loss',
    both,
    (outcomes) => acknowledged(outcomes).filter(isLater).length > 2 * WRITES,
  );
  await Promise.all(both.map((writer) => writer.stop()));
  const outcomes = outcomesOf(product);
  await countOutcomes(outcomes, prefix, others[0] ?? host);
  const duringLoss = outcomes.filter(({ ended }) => ended > loss.beganMs);
  return {
    leader,
    loss,
    firstMs: firstWriteMs(loss, outcomes),
    plainMs: firstWriteMs(loss, outcomesOf(plain)),
    slowestMs: Math.max(...duringLoss.map(({ began, ended }) => ended - began)),
  };
}

interface Measured {
  readonly leader: LabHost;
  readonly loss: Loss;
  readonly firstMs: number;
  readonly plainMs: number;
  readonly slowestMs: number;
}

function addRows(name: string, rounds: readonly Measured[]): void {
  const worst = (of: (round: Measured) => number) => Math.max(...rounds.map(of));
  const each = (of: (round: Measured) => number) => rounds.map((round) => seconds(of(round))).join(', ');
  row(
    `${name} -> first write, the worst`,
    worst(({ firstMs }) => firstMs),
    3,
    `each ${each(({ firstMs }) => firstMs)}; plain HTTP to the two other members ${each(({ plainMs }) => plainMs)}; ` +
      `the slowest write took ${seconds(worst(({ slowestMs }) => slowestMs))}`,
  );
}

/** The PIDs of a container's processes, as this process sees them. */
function processesOf(container: string): number[] {
  return readdirSync('/proc')
    .map(Number)
    .filter((pid) => pid > 0 && textOf(`/proc/${String(pid)}/cgroup`).includes(container));
}

function isGone(pid: number): boolean {
  const state = textOf(`/proc/${String(pid)}/stat`);
  return state === '' || state.includes(') Z ');
}

function kill(pid: number): void {
  try {
    process.kill(pid, 'SIGKILL');
  } catch {
    // The process has ended together with another one.
  }
}

function textOf(file: string): string {
  try {
    return readFileSync(file, 'utf8');
  } catch {
    return '';
  }
}

/** Kills all processes of the etcd container. The engine restarts it. */
async function killMember(host: LabHost): Promise<Loss> {
  const pids = processesOf(await host.ok('inspect', '--format', '{{.Id}}', 'openebs-etcd'));
  if (pids.length < 2) throw new Error(`the etcd container does not run on ${host.name}`);
  const beganMs = nowMs();
  for (const pid of pids.toReversed()) kill(pid);
  await waitFor('all its processes have ended', () => pids.every(isGone), { everyMs: 1 });
  return { beganMs, lostMs: nowMs() };
}

/**
 * Cuts the network first: killed processes close their connections, but a host that loses its power does not.
 */
async function cutPower(host: LabHost): Promise<Loss> {
  const beganMs = nowMs();
  await host.cut();
  const lostMs = nowMs();
  await host.powerOff();
  return { beganMs, lostMs };
}

test.runIf(hasLongFigures)('measures how fast a cluster forms', async () => {
  const [a, b, c, d] = hosts as [LabHost, LabHost, LabHost, LabHost];
  await createVolume(a, 'kept', { size: '200M' });
  await runOn(a, 'kept', 'echo kept > /data/word');
  const token = await initCluster(a);
  await joinCluster(b, token);
  await joinCluster(c, token);
  const began = nowMs();
  await waitForVoters(a, 3);
  row('end of the second join -> three healthy voters', nowMs() - began, 30);
  await joinCluster(d, token);
  await waitForFormation(d, 'the host is a spare', ({ role }) => role === 'spare');
});

test.runIf(hasLongFigures)('measures how long a move stops a container', async () => {
  const [a, b] = hosts as [LabHost, LabHost];
  await createVolume(a, 'moving', { size: '3G' });
  await startIdle(a, 'moving', 'moving', '--stop-timeout', '0');
  await inside(
    a,
    'moving',
    `dd if=/dev/urandom of=/data/file bs=1M count=${String(sized(2048, 8))} conv=fsync`,
  );
  await moveVolume(b, { volume: 'moving', node: b.name, restart: true });
  const times = await a.ok('inspect', '--format', '{{.State.FinishedAt}} {{.State.StartedAt}}', 'moving');
  const [stoppedAt = 0, startedAt = 0] = times.split(' ').map((time) => Date.parse(time));
  row('move of a quiet 2 GiB volume: its container is stopped', startedAt - stoppedAt, 10);
  await a.ok('rm', '-f', 'moving');
  await b.ok('volume', 'rm', 'moving');
});

test.runIf(hasLongFigures)(
  'measures how soon the cluster recovers after the loss of the leader',
  async () => {
    const kills: Measured[] = [];
    for (let round = 0; round < KILLS; round += 1)
      kills.push(await measureLoss(`kill-${String(round)}`, hosts[0]!, killMember));
    addRows("leader's etcd killed", kills);
    const cuts: Measured[] = [];
    const replacedMs: number[] = [];
    for (let round = 0; round < POWER_CUTS; round += 1) {
      const cut = await measureLoss(`power-${String(round)}`, hosts[0]!, cutPower);
      cuts.push(cut);
      const { leader, loss } = cut;
      const rest = hosts.filter((host) => host !== leader);
      await waitForFormation(
        rest[0]!,
        'a spare has replaced the lost voter',
        ({ members }) =>
          rest.every(({ address }) =>
            members.some(
              ({ peerUrl, role, healthy }) =>
                role === 'voter' && healthy && peerUrl.includes(`//${address}:`),
            ),
          ) && members.length === 3,
      );
      replacedMs.push(nowMs() - loss.beganMs - graceMs);
      await leader.powerOn();
      await waitForFormation(leader, 'the host is a spare', ({ role }) => role === 'spare');
    }
    addRows("leader's host without power", cuts);
    row(
      'end of the grace time -> a spare votes, three healthy',
      Math.max(...replacedMs),
      60,
      `each ${replacedMs.map(seconds).join(', ')}`,
    );
  },
);

test.runIf(hasLongFigures)('measures the start after a power failure of all hosts', async () => {
  const [a, b] = hosts as [LabHost, LabHost];
  const { voters } = await votersOf(a);
  const writer = startWriter(b, 'product', '/bench/all/', voters);
  await waitForOutcomes(
    'the writer has written enough',
    [writer],
    (outcomes) => acknowledged(outcomes).length > WRITES,
  );
  await Promise.all(hosts.map((host) => host.powerOff()));
  const began = nowMs();
  const mounts = await Promise.all(
    hosts.map(async (host) => {
      await host.powerOn();
      const engineMs = nowMs() - began;
      await waitFor(
        `${host.name} can mount the volume`,
        async () => (await tryOn(host, 'kept', 'grep -q kept /data/word')).code === 0,
        { timeoutMs: LONG_WAIT_MS },
      );
      return { engineMs, mountMs: nowMs() - began };
    }),
  );
  const first = Math.min(...mounts.map(({ mountMs }) => mountMs));
  const last = Math.max(...mounts.map(({ mountMs }) => mountMs));
  const engines = mounts.map(({ engineMs }) => seconds(engineMs)).join(', ');
  row(
    'power for all four hosts -> first mount by a container',
    first,
    60,
    `the last of four ${seconds(last)}; their engines answered after ${engines}`,
  );
  const [voter = a] = (await votersOf(a)).voters;
  await countOutcomes(outcomesOf(writer), '/bench/all/', voter);
});

test.runIf(hasLongFigures)('counts the writes that were lost, uncertain or refused during the faults', () => {
  const { carriedOut, uncertain, lost, open, refused, resent } = totals;
  const faults = `${String(KILLS)} kills, ${String(POWER_CUTS)} hosts and then all hosts without power`;
  const written = totals.acknowledged + open + refused;
  atMost('acknowledged writes that are lost', lost, {
    of: totals.acknowledged,
    goal: 0,
    unit: '',
    yardstick: `fixed; ${String(totals.acknowledged)} acknowledged, one every 10 ms over ${faults}`,
  });
  atMost('writes whose outcome stayed unknown', open, {
    of: written,
    goal: 0,
    unit: '',
    yardstick: `fixed; ${String(uncertain)} uncertain: ${String(carriedOut)} had been carried out, ${String(resent)} were sent again`,
  });
  for (const [reason, times] of unresolved) console.log(`  ${String(times)} x ${reason}`);
  atMost('writes refused', refused, {
    of: written,
    goal: 0,
    unit: '',
    yardstick: 'fixed; a call has 5 s',
  });
});
