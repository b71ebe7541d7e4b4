/**
 * The Docker API of the cluster while a host is cut off, loses its power, or restarts its engine or plugin.
 * Clients run on host one, and the faults are on host two.
 */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { untilStatus } from '../../support/cli.js';
import { clusterSocket, onCluster, onClusterOk, startApiHosts } from '../../support/cluster-api.js';
import { sleep, waitFor } from '../../support/exec.js';
import { closeAll } from '../../support/forming.js';
import type { LabHost, LabProcess } from '../../support/lab.js';

const SYSLOG_PORT = 5514;
/**
 * For `run --rm` of a container that ends at once: the engine can fail to remove it while its log is opened
 * (docs/docker-api.md).
 */
const NO_SYSLOG = 'openebs.syslog=off';
const names = ['one', 'two', 'three'];
let hosts: LabHost[];
let one: LabHost;
let two: LabHost;
/** Prints what the hosts send to it. It runs on host one. */
let receiver: LabProcess;

/** Prints each message as a line. The length of a message is in front of it. */
const receiverProgram = `
  require('net').createServer((client) => {
    let rest = '';
    client.on('error', () => {}).on('data', (data) => {
      rest += data;
      for (;;) {
        const [prefix = '', length] = /^(\\d+) /.exec(rest) ?? [];
        const end = prefix.length + Number(length);
        if (!(rest.length >= end)) return;
        console.log(rest.slice(prefix.length, end));
        rest = rest.slice(end);
      }
    });
  }).listen(${String(SYSLOG_PORT)})`;

beforeAll(async () => {
  hosts = await startApiHosts({ SYSLOG: `tcp://10.99.0.1:${String(SYSLOG_PORT)}` });
  [one, two] = hosts as [LabHost, LabHost];
  expect(one.address).toBe('10.99.0.1');
  receiver = one.spawn(process.execPath, ['-e', receiverProgram]);
  // Each counts from 1 after a start.
  const count = 'n=0; while :; do n=$((n + 1)); echo "n $n"; sleep 0.2; done';
  for (const host of hosts)
    await host.ok(
      'run',
      '-d',
      '--restart',
      'always',
      '--name',
      `count-${host.name}`,
      'lab',
      'sh',
      '-c',
      count,
    );
});

afterAll(() => closeAll(hosts));

const start = (...args: string[]) => one.spawn('docker', ['--host', clusterSocket, ...args]);

/** Numbers that a container has said, as `docker openebs logs` shows them. */
const shownOf = (output: string, host: string) => numbersIn(output, `count-${host}@${host} \\|`);
/** What the receiver of syslog got, with times. */
const receivedOf = (host: string) =>
  [...receiver.output().matchAll(new RegExp(`(\\S+) ${host} count-${host} \\w+ - - (n \\d+)$`, 'gm'))].map(
    ([, time, line]) => `${time!} ${line!}`,
  );
const numbersIn = (output: string, before: string) =>
  [...output.matchAll(new RegExp(`^${before} ?n (\\d+)$`, 'gm'))].map(([, number]) => number!);

interface Fault {
  readonly what: string;
  readonly begin: () => Promise<unknown>;
  readonly end: () => Promise<unknown>;
  /** The connections to the host break. Otherwise its containers end, and with them their clients. */
  readonly isLost: boolean;
  /** The plugin cannot save which lines it has sent to syslog, so it sends the last ones again. */
  readonly isSudden: boolean;
}

/**
 * `powerOff` cuts the network first, and can then take many seconds. A plugin that runs meanwhile counts its
 * lines for syslog as sent, as in a failure of the network. So it stops here, when one second of lines is
 * still in the kernel.
 */
async function losePower(): Promise<void> {
  const plugin = await two.pluginPid();
  await two.cut();
  await two.shellOk(`sleep 1; kill -s STOP ${String(plugin)}`);
  await two.powerOff();
}

const nothing = () => Promise.resolve();
const faults: readonly Fault[] = [
  { what: 'is cut off', begin: () => two.cut(), end: () => two.mend(), isLost: true, isSudden: false },
  {
    what: 'restarts its engine',
    begin: () => two.stopEngine(),
    end: () => two.startEngine(),
    isLost: false,
    isSudden: false,
  },
  {
    what: 'loses its power',
    begin: losePower,
    end: () => two.powerOn(),
    isLost: true,
    isSudden: true,
  },
  { what: 'loses its plugin', begin: () => two.killPlugin(), end: nothing, isLost: true, isSudden: true },
];

it.each(faults)(
  'while host two $what, only its own clients end, and no line is lost or repeated',
  async (fault) => {
    const all = one.spawn('docker', ['openebs', 'logs', '-f', '--tail', '0']);
    const events = start('events', '--filter', 'event=exec_create');
    const waits = ['sh', '-c', 'echo begun; exec sleep 1000'];
    const exec = start('exec', '-t', 'count-two', ...waits);
    const talking = [
      exec,
      start('attach', '--no-stdin', 'count-two'),
      start('logs', '-f', 'count-two'),
      start('run', '--rm', '--label', 'openebs.node=two', 'lab', ...waits),
    ];
    const lost = [...talking, start('wait', 'count-two')];
    const kept = start('logs', '-f', '--tail', '0', 'count-three');
    await waitFor('all hosts are shown', () => names.every((name) => shownOf(all.output(), name).length > 3));
    await waitFor('all clients are connected', () =>
      [...talking, kept].every((command) => /^(n \d|begun)/m.test(command.output())),
    ).catch((cause: unknown) => {
      const outputs = [...talking, kept].map((command) => command.output().slice(0, 300));
      throw new Error(`a client is not connected: ${JSON.stringify(outputs)}`, { cause });
    });
    await fault.begin();
    for (const command of lost) {
      await command.ended;
      // `docker run` and `attach` also wait for the container, and may fail with the error of that wait.
      const error = command === exec ? /host two/ : /host two|unexpected EOF/;
      // Soft, so that the fault ends, and the next tests can run.
      if (fault.isLost) expect.soft(command.output()).toMatch(error);
    }
    expect(await onClusterOk(one, 'docker exec count-three echo hello')).toBe('hello');
    const before = kept.output().length;
    await waitFor('the log of host three continues', () => kept.output().length > before + 20);
    await fault.end();
    // The heartbeat of a host can still expire after its network is back. The next test needs all hosts.
    for (const host of [two, one])
      await untilStatus(
        host,
        'all is well, and nothing is restarting',
        ({ findings, healthy }) => healthy && !JSON.stringify(findings).includes(' restarting'),
      );
    await waitFor('the log of host two continues', () => {
      const [last] = shownOf(all.output().slice(-1000), 'two').slice(-1);
      return last !== undefined;
    });
    await waitFor('the events of host two continue', async () => {
      await onCluster(one, 'docker exec count-two true');
      return /exec_create.*name=count-two, openebs.host=two/.test(events.output());
    });
    for (const host of hosts) await checkLines(host, all.output(), fault);
    for (const command of [all, events, kept]) await command.stop();
  },
);

/** Compares what was shown and sent to syslog with the log of the engine. */
async function checkLines(host: LabHost, output: string, { isSudden }: Fault): Promise<void> {
  const said = numbersIn(await host.ok('logs', `count-${host.name}`), '');
  expect(` ${said.join(' ')} `).toContain(` ${shownOf(output, host.name).join(' ')} `);
  await waitFor('the receiver has all lines', () => new Set(receivedOf(host.name)).size >= said.length);
  const received = isSudden ? [...new Set(receivedOf(host.name))] : receivedOf(host.name);
  expect(received.slice(0, said.length).map((line) => line.split(' n ')[1])).toEqual(said);
}

it('events that a host has while it is cut off arrive afterwards, once', async () => {
  const events = start('events', '--since', '1s', '--filter', 'event=create', '--filter', 'type=network');
  const count = (name: string) => events.output().split(`name=${name}`).length - 1;
  await two.ok('network', 'create', 'before');
  await waitFor('the first event', () => count('before') > 0);
  const waiting = start('logs', '-f', 'count-two');
  await waitFor('the log is open', () => waiting.output() !== '');
  await two.cut();
  await waiting.ended;
  await two.ok('network', 'create', 'during');
  await two.mend();
  await waitFor('the second event', () => count('during') > 0);
  expect(count('before')).toBe(1);
  expect(count('during')).toBe(1);
  await events.stop();
});

it('all lines are shown once while a log file is rotated, and after the plugin of this host was lost', async () => {
  const all = one.spawn('docker', ['openebs', 'logs', '-f', '--tail', '0']);
  await waitFor('the first line', () => shownOf(all.output(), 'two').length > 0);
  await one.killPlugin();
  const says = 'for n in $(seq 1000); do echo "n $n"; sleep 0.01; done';
  const rotated = ['--log-opt', 'max-size=10k', '--log-opt', 'max-file=20'];
  await waitFor('the plugin', async () => (await onCluster(one, 'docker exec count-two true')).code === 0);
  await one.ok('volume', 'create', '-d', 'openebs', '-o', 'size=200M', 'starts-a-target');
  await two.ok('run', '--name', 'count-rotated', ...rotated, 'lab', 'sh', '-c', says);
  const shown = () => numbersIn(all.output(), 'count-rotated@two \\|');
  await waitFor('the last line', () => shown().includes('1000'));
  expect(shown()).toEqual(Array.from({ length: 1000 }, (_, index) => String(index + 1)));
  expect(all.output()).not.toContain('openebs-target');
  await all.stop();
});

it('a project whose host is lost while it starts is completed there', async () => {
  const folder = mkdtempSync(join(tmpdir(), 'shop-'));
  const service = { image: 'lab', command: 'sleep 1000', labels: { 'openebs.node': 'two' } };
  const services = Object.fromEntries(['a', 'b', 'c', 'd', 'e', 'f'].map((name) => [name, service]));
  writeFileSync(join(folder, 'docker-compose.yml'), JSON.stringify({ version: '3.7', services }));
  const compose = (words: string) => onCluster(one, `cd ${folder}; compose -p shop ${words}`);
  const containersOn = (host: LabHost) =>
    host.ok('ps', '-aq', '--filter', 'label=com.docker.compose.project=shop');
  for (const afterMs of [1000, 2000, 4000]) {
    const starting = compose('up -d');
    await sleep(afterMs);
    await two.cut();
    await starting;
    // Also while the host counts as lost.
    await compose('up -d');
    await two.mend();
    await waitFor(
      'the project is complete',
      () => onClusterOk(one, `cd ${folder}; compose -p shop up -d`).then(() => true),
      { ignoreErrors: true },
    );
    const counts = await Promise.all(
      hosts.map(async (host) => (await containersOn(host)).split('\n').filter(Boolean).length),
    );
    expect(counts).toEqual([0, 6, 0]);
    expect(await compose('down -t 0')).toMatchObject({ code: 0 });
  }
  rmSync(folder, { recursive: true });
});

it.each(['engine', 'plugin'] as const)(
  'a new project and a new local volume wait while the %s of their host is busy',
  async (busy) => {
    const folder = mkdtempSync(join(tmpdir(), 'busy-'));
    const web = { image: 'lab', labels: { 'openebs.node': 'two' }, volumes: ['data:/data'] };
    const file = { version: '3.7', services: { web }, volumes: { data: {} } };
    writeFileSync(join(folder, 'docker-compose.yml'), JSON.stringify(file));
    const plugin = String(await two.pluginPid());
    const send = async (signal: 'SIGSTOP' | 'SIGCONT') => {
      if (busy === 'engine') two.signalEngine(signal);
      else await two.shellOk(`kill -s ${signal.slice('SIG'.length)} ${plugin}`);
    };
    for (const script of [
      `cd ${folder}; compose -p ${busy} up -d`,
      `docker run --rm --label ${NO_SYSLOG} --label openebs.node=two -v ${busy}_notes:/notes lab true`,
    ]) {
      // Longer than a list waits for a host, and shorter than a heartbeat lasts.
      await send('SIGSTOP');
      const continued = sleep(6000).then(() => send('SIGCONT'));
      const [{ code, stderr }] = await Promise.all([onCluster(one, script), continued]);
      expect.soft(code, stderr).toBe(0);
    }
    const volumesOn = (host: LabHost) => host.ok('volume', 'ls', '-q', '--filter', `name=${busy}_`);
    expect(await Promise.all(hosts.map(volumesOn))).toEqual(['', `${busy}_data\n${busy}_notes`, '']);
    await onClusterOk(one, `cd ${folder}; compose -p ${busy} down -v -t 0`);
    rmSync(folder, { recursive: true });
  },
);

it('a new project whose host hangs while it gets the volumes takes no data of this host with it', async () => {
  const folder = mkdtempSync(join(tmpdir(), 'hangs-'));
  const volumes = Array.from({ length: 30 }, (_, index) => `v${String(index + 10)}`);
  const web = { image: 'lab', labels: { 'openebs.node': 'two' }, volumes: volumes.map((v) => `${v}:/${v}`) };
  const file = {
    version: '3.7',
    services: { web },
    volumes: Object.fromEntries(volumes.map((v) => [v, {}])),
  };
  writeFileSync(join(folder, 'docker-compose.yml'), JSON.stringify(file));
  const events = two.spawn('docker', ['events', '--filter', 'type=volume']);
  const starting = onCluster(one, `cd ${folder}; compose -p hangs up -d`);
  const arrived = waitFor('the first volume on host two', () => events.output().includes('hangs_'), {
    everyMs: 5,
  });
  expect(await Promise.race([arrived, starting])).toBe(true);
  two.signalEngine('SIGSTOP');
  const inLast = (script: string) =>
    one.ok('run', '--rm', '--label', NO_SYSLOG, '-v', 'hangs_v39:/data', 'lab', 'sh', '-c', script);
  await inLast('echo precious > /data/f');
  await two.cut();
  expect((await starting).code).not.toBe(0);
  two.signalEngine('SIGCONT');
  await two.mend();
  await events.stop();
  expect(await inLast('cat /data/f')).toBe('precious');
  expect(await one.ok('volume', 'ls', '-q', '--filter', 'name=hangs_')).toBe('hangs_v39');
  rmSync(folder, { recursive: true });
});
