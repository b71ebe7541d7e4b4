import { describe, expect, it } from 'vitest';
import type { HealthMessage } from '../../../src/admin/messages.js';
import { adminClientOf } from '../../../src/admin/client.js';
import { Failure } from '../../../src/cli/command.js';
import type { NeighbourReport } from '../../../src/cluster/neighbours.js';
import { type Check, fail, ok, skip, warn } from '../../../src/dataplane/host-checks/check.js';
import { judgeLatency, judgeSpace } from '../../../src/cli/doctor/disk.js';
import { textOf } from '../../../src/cli/doctor/doctor.js';
import { judgeEngine, checkEngine } from '../../../src/cli/doctor/engine.js';
import { checkKernel, judgeDevice, judgeLoop } from '../../../src/dataplane/host-checks/kernel.js';
import {
  checkAdminSocket,
  checkMember,
  checkOtherHosts,
  checkPlugin,
  judgeHealth,
  judgeNeighbours,
} from '../../../src/cli/doctor/plugin.js';
import {
  checkPorts,
  isInContainer,
  judgePorts,
  parseSockets,
  wantedPorts,
} from '../../../src/cli/doctor/ports.js';

const states = (checks: readonly Check[]) => checks.map(({ name, state }) => `${name} ${state}`);

describe('the check of the engine', () => {
  const good = {
    ServerVersion: '28.2.2',
    SecurityOptions: ['name=seccomp,profile=builtin'],
    CgroupDriver: 'cgroupfs',
  };

  it.each([
    [good, 'engine ok', 'kind of engine ok'],
    [{ ...good, ServerVersion: '20.10.24+dfsg1' }, 'engine ok', 'kind of engine ok'],
    [{ ...good, ServerVersion: '20.9.0' }, 'engine fail', 'kind of engine ok'],
    [{ ...good, ServerVersion: '19.03.15' }, 'engine fail', 'kind of engine ok'],
    [{ ...good, ServerVersion: 'dev' }, 'engine ok', 'kind of engine ok'],
    [{ ...good, SecurityOptions: ['name=rootless'] }, 'engine ok', 'kind of engine fail'],
    [{ ...good, CgroupDriver: 'none' }, 'engine ok', 'kind of engine fail'],
    [{ ...good, Architecture: 'aarch64' }, 'engine ok', 'kind of engine ok'],
    [{ ...good, Architecture: 'riscv64' }, 'engine ok', 'kind of engine fail'],
    [{ ...good, SecurityOptions: null }, 'engine ok', 'kind of engine ok'],
  ])('rejects only unsupported engines: %j', (info, ...expected) => {
    expect(states(judgeEngine('unix:///x', info))).toEqual(expected);
  });

  it.each([
    ['ENOENT', 'fail', /no Docker engine listens.*start Docker/s],
    ['EACCES', 'fail', /no permission to open.*root/s],
    ['ETIMEDOUT', 'fail', /no answer.*log/s],
  ])('explains why the engine does not answer (%s)', async (code, state, text) => {
    const reason = Object.assign(new Error('no answer'), { code });
    const engine = { endpoint: 'unix:///x', socketPath: '/x', ask: () => Promise.reject(reason) };
    const [check] = await checkEngine(engine);
    expect(check?.state).toBe(state);
    expect(JSON.stringify(check)).toMatch(text);
  });

  it('warns if docker uses the engine of another host', async () => {
    const engine = { endpoint: 'ssh://far', socketPath: null, ask: () => Promise.reject(new Error('x')) };
    const [check] = await checkEngine(engine);
    expect(check).toMatchObject({ state: 'warn', found: 'docker uses the engine at ssh://far' });
  });
});

describe('the checks of the kernel', () => {
  it.each([
    ['6.18.44-amd64', 'ok'],
    ['5.10.0-30-amd64', 'ok'],
    ['5.9.16', 'warn'],
    ['4.19', 'warn'],
  ])('judge the kernel version %s: %s', (version, state) => {
    expect(checkKernel(version).state).toBe(state);
  });

  it.each([
    ['', 'ok'],
    ['ENOENT', 'fail'],
    ['ENODEV', 'fail'],
    ['EACCES', 'skip'],
  ])('judge a device that returns the error %j: %s', (code, state) => {
    expect(judgeDevice('FUSE', '/dev/fuse', 'fuse', code).state).toBe(state);
  });

  it('warn if no loop device is free for another volume', () => {
    expect(judgeLoop({ nodes: 8, free: 0, used: 8, grows: true }).state).toBe('ok');
    expect(judgeLoop({ nodes: 8, free: 1, used: 7, grows: false }).state).toBe('ok');
    expect(judgeLoop({ nodes: 8, free: 0, used: 8, grows: false })).toMatchObject({
      state: 'warn',
      finding: { todo: expect.stringContaining('mknod /dev/loop8 b 7 8') as unknown },
    });
  });
});

describe('the check of the ports', () => {
  const wanted = { etcd: 23_790, first: 13_260, last: 13_262 };
  const by = (port: number, isOurs: boolean, pid = 7) => ({ port, pid, command: 'nginx', isOurs });

  it('reads the ports from the settings of the plugin', () => {
    expect(wantedPorts(new Map())).toEqual({ etcd: 23_790, first: 13_260, last: 14_259 });
    const settings = new Map([
      ['ETCD_PORT', '2400'],
      ['TARGET_PORTS', '3000-3009'],
    ]);
    expect(wantedPorts(settings)).toEqual({ etcd: 2400, first: 3000, last: 3009 });
    expect(wantedPorts(new Map([['ETCD_ENDPOINTS', 'http://10.0.0.1:2379']])).etcd).toBeNull();
    expect(wantedPorts(new Map([['CLUSTER', 'none']])).etcd).toBeNull();
    expect(wantedPorts(new Map([['CLUSTER', 'etcd']])).etcd).toBe(23_790);
  });

  it.each([
    ['all free', [], ['ports of etcd ok', 'ports of volumes ok']],
    [
      'used by the plugin',
      [by(23_790, true), by(23_791, true), by(13_260, true)],
      ['ports of etcd ok', 'ports of volumes ok'],
    ],
    [
      'a port of etcd used by another program',
      [by(23_791, false)],
      ['ports of etcd fail', 'ports of volumes ok'],
    ],
    [
      'a port of etcd used by an unknown process',
      [by(23_791, false, 0)],
      ['ports of etcd warn', 'ports of volumes ok'],
    ],
    [
      'a port of volumes used by another program',
      [by(13_261, false)],
      ['ports of etcd ok', 'ports of volumes warn'],
    ],
    [
      'no port of volumes free',
      [by(13_260, true), by(13_261, true), by(13_262, false)],
      ['ports of etcd ok', 'ports of volumes fail'],
    ],
  ])('%s', (_, listeners, expected) => {
    expect(states(judgePorts(wanted, listeners))).toEqual(expected);
  });

  it.each([
    ['all free', [], ['ok', 'ok']],
    ['used by processes of root', [by(23_790, false, 0), by(13_260, false, 0)], ['skip', 'skip']],
    ["used by the user's own program", [by(23_791, false), by(13_260, false)], ['fail', 'warn']],
    ['none free', [13_260, 13_261, 13_262].map((port) => by(port, false, 0)), ['ok', 'fail']],
  ])('reports only certain problems without root: %s', (_, listeners, expected) => {
    expect(judgePorts(wanted, listeners, false).map(({ state }) => state)).toEqual(expected);
  });

  it('skips the ports of etcd if the user runs his own etcd', () => {
    expect(states(judgePorts({ ...wanted, etcd: null }, [by(23_790, false)]))).toEqual([
      'ports of volumes ok',
    ]);
  });

  it('is skipped while Docker does not answer, because it could mistake the plugin for another program', async () => {
    const ask = () => Promise.reject(new Failure(3, 'no answer'));
    const engine = { endpoint: '', socketPath: '', ask };
    const checks = await checkPorts(engine, new Map());
    expect(checks).toMatchObject([{ state: 'warn', found: 'not checked, because Docker does not answer' }]);
  });

  it('names the program that uses a port', () => {
    const [etcd] = judgePorts(wanted, [by(23_790, false)]);
    expect(etcd?.found).toBe('23790 and 23791; in use: 23790 (nginx, process 7)');
  });

  it('reads the listening sockets from /proc/net/tcp and tcp6', () => {
    const text = `  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
   0: 0100007F:5CEE 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 4711 1 0000 100 0 0 10 0
   1: 0100007F:33CC 0100007F:AB12 01 00000000:00000000 00:00000000 00000000     0        0 4712 1 0000 100 0 0 10 0
`;
    expect(parseSockets(text)).toEqual([{ port: 23_790, inode: '4711' }]);
    const v6 =
      '   0: 00000000000000000000000001000000:33CC 00000000000000000000000000000000:0000 0A 0:0 0:0 0 0 0 9 1';
    expect(parseSockets(v6)).toMatchObject([{ port: 13_260 }]);
    expect(parseSockets('')).toEqual([]);
  });

  it('finds the container of a process by its cgroup', () => {
    const id = 'ab'.repeat(32);
    expect(isInContainer(`0::/system.slice/docker-${id}.scope\n`, new Set([id]))).toBe(true);
    expect(isInContainer(`0::/docker/${'cd'.repeat(32)}\n`, new Set([id]))).toBe(false);
    expect(isInContainer('', new Set([id]))).toBe(false);
  });
});

describe('the check of the plugin', () => {
  const plugin = (Enabled: boolean) => ({ Name: 'openebs:latest', Enabled });
  const health: HealthMessage = { version: '0.1.0', node: 'n', cluster: 'c', healthy: true, problems: {} };

  it('distinguishes enabled, disabled, missing and unknown', () => {
    expect(checkPlugin(plugin(true)).state).toBe('ok');
    expect(checkPlugin(plugin(false))).toMatchObject({
      state: 'warn',
      finding: {
        code: 'plugin-stopped',
        remedies: [{ command: ['docker', 'plugin', 'enable', 'openebs'] }],
        todo: expect.stringMatching(/^docker plugin enable openebs .*already in use/) as unknown,
      },
    });
    expect(checkPlugin(null)).toMatchObject({ state: 'warn', found: 'not installed' });
    expect(checkPlugin(undefined).state).toBe('warn');
  });

  it('warns about problems, and fails if the plugin does not answer', async () => {
    expect(judgeHealth(health).state).toBe('ok');
    expect(judgeHealth({ ...health, problems: { etcd: 'x' } })).toMatchObject({
      state: 'warn',
      finding: { code: 'task-failed', meanwhile: expect.stringContaining('etcd') as unknown },
    });
    const failing = { get: () => Promise.reject(new Failure(3, 'it is disabled')) };
    expect(await checkAdminSocket(failing)).toMatchObject({
      state: 'fail',
      finding: { meanwhile: 'it is disabled' },
    });
  });
});

describe('the checks of the disk', () => {
  const gib = 2 ** 30;

  it.each([
    [{ exists: true, freeBytes: 20 * gib, isMemory: false }, 'ok'],
    [{ exists: false, freeBytes: 20 * gib, isMemory: false }, 'ok'],
    [{ exists: true, freeBytes: gib / 2, isMemory: false }, 'warn'],
    [{ exists: true, freeBytes: 2 ** 20, isMemory: false }, 'fail'],
    [{ exists: true, freeBytes: 20 * gib, isMemory: true }, 'fail'],
  ])('judge a disk with %j: %s', (facts, state) => {
    expect(judgeSpace(facts).state).toBe(state);
  });

  it('accept a disk if 99 of 100 flushes take less than 10 ms', () => {
    const fast: number[] = Array.from({ length: 100 }, () => 1);
    expect(judgeLatency(fast, '/x')).toMatchObject({
      state: 'ok',
      found:
        'a write with a flush to the disk at /x takes 1.0 ms; the slowest 1 % of these writes take 1.0 ms or more',
    });
    expect(judgeLatency([...fast, 12], '/x').state).toBe('ok');
    expect(judgeLatency([...fast, 12, 12], '/x')).toMatchObject({
      state: 'warn',
      found:
        'a write with a flush to the disk at /x takes 1.0 ms; the slowest 1 % of these writes take 12.0 ms or more',
    });
  });
});

it('the report explains each problem and ends with a verdict', () => {
  const fine = ok('user', 'root');
  const slow = warn('disk-slow', 'disk', 'slow', 'creates are slow', 'another disk');
  const bad = fail('kernel-unsuitable', 'FUSE', 'missing', 'no volumes', 'modprobe fuse');
  expect(textOf([fine])).toBe('OK     user   root\n\nThis host can run volumes.\n');
  expect(textOf([fine, slow])).toContain('This host can run volumes (1 warning).\n');
  const text = textOf([fine, slow, bad]);
  expect(text).toContain('FAIL   FUSE   missing\n');
  expect(text).toContain('FAIL FUSE: missing\n    means: no volumes\n    to do: modprobe fuse\n');
  expect(text).toContain('1 check failed: volumes do not work on this host until this is fixed.\n');
});

describe('the checks of the other hosts', () => {
  const answering = [
    { port: 23_790, purpose: 'etcd', problem: null },
    { port: 23_791, purpose: 'members of etcd', problem: null },
    { port: 23_792, purpose: 'joining', problem: null },
  ] as const;
  const clock = { aheadMs: 12, withinMs: 3 };
  const good = {
    node: 'ID-b',
    hostname: 'b',
    address: '10.0.0.2',
    alive: true,
    ports: answering,
    clock,
  } satisfies NeighbourReport;
  const silent = 'no answer within 3 s';
  const closed = (...ports: number[]) => ({
    ports: answering.map((one) => (ports.includes(one.port) ? { ...one, problem: silent } : one)),
  });

  it('are skipped without other hosts', () => {
    expect(judgeNeighbours([])).toEqual([]);
  });

  it('succeed if all hosts answer and their clocks agree', () => {
    expect(judgeNeighbours([good, { ...good, hostname: 'c' }])).toEqual([
      {
        name: 'other hosts',
        state: 'ok',
        found: '2 hosts answer on the ports for etcd and for joining',
      },
      { name: 'clocks', state: 'ok', found: '2 other hosts within 0.0 s of this one' },
    ]);
  });

  it('name the port that does not answer, and its host', () => {
    const [check] = judgeNeighbours([good, { ...good, hostname: 'c', ...closed(23_791) }]);
    expect(check).toMatchObject({
      name: 'other hosts',
      state: 'fail',
      found: `c, 10.0.0.2: port 23791 (members of etcd): ${silent}`,
      finding: { todo: expect.stringContaining('allow TCP 23791 from this host to 10.0.0.2') as unknown },
    });
  });

  it('name a dead disk, and do not blame the firewall for the ports of that host', async () => {
    const neighbours = [{ ...good, ...closed(23_790, 23_791) }];
    const nodes = [{ id: good.node, diskProblem: 'the disk of /var/lib/openebs does not answer' }];
    const [check] = await checkOtherHosts({ get: () => Promise.resolve({ neighbours, nodes } as never) });
    expect(check).toMatchObject({ state: 'fail', found: 'b: the disk of /var/lib/openebs does not answer' });
    expect(check?.finding?.todo).not.toContain('TCP');
  });

  it('only warn about a host that is unavailable, but fail for a live host that cannot be reached', () => {
    const all = closed(23_790, 23_791, 23_792);
    expect(states(judgeNeighbours([{ ...good, ...all, alive: false, clock: null }]))).toEqual([
      'other hosts warn',
    ]);
    expect(states(judgeNeighbours([{ ...good, ...all, clock: null }]))).toEqual(['other hosts fail']);
  });

  it.each([
    [1500, 'b is 1.5 s ahead'],
    [-90_000, 'b is 90.0 s behind'],
  ])('warn about a clock that differs by %s ms', (aheadMs, found) => {
    const [, check] = judgeNeighbours([{ ...good, clock: { aheadMs, withinMs: 4 } }]);
    expect(check).toMatchObject({ name: 'clocks', state: 'warn', found });
    expect(check?.finding?.todo).toContain('NTP');
  });

  it('ignore a clock difference that the duration of the request can explain', () => {
    const [, check] = judgeNeighbours([{ ...good, clock: { aheadMs: 1500, withinMs: 600 } }]);
    expect(check?.state).toBe('ok');
  });

  it('are skipped if the plugin is too old to support them', async () => {
    const admin = { get: () => Promise.reject(new Failure(1, 'the plugin is too old')) };
    expect(await checkOtherHosts(admin)).toEqual([]);
  });
});

it('the check of the etcd member names the cause, and fails if etcd has stopped with it', async () => {
  const check = (usable: boolean, failure: object | null) => {
    const cluster = { etcd: { usable, endpoints: [] }, formation: { advertise: null, failure } };
    return checkMember(adminClientOf(() => Promise.resolve(cluster)));
  };
  const damaged = { cause: 'its data is damaged', isDamaged: true };
  expect(await check(true, null)).toEqual([]);
  expect(await check(true, damaged)).toMatchObject([{ state: 'warn', found: damaged.cause }]);
  expect(await check(false, damaged)).toMatchObject([
    {
      state: 'fail',
      finding: { todo: expect.stringContaining('cluster state-backup restore FILE') as unknown },
    },
  ]);
});

it('counts a check that needs root neither as a fault nor as passed', () => {
  expect(textOf([skip('disk', 'write to /x')])).toBe(
    'SKIP   disk   not checked: only root can write to /x\n\nNo check failed. 1 check needs root: sudo docker openebs doctor\n',
  );
});
