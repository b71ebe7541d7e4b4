import { mkdtemp, rm } from 'node:fs/promises';
import { createServer, type Server } from 'node:http';
import { hostname, tmpdir } from 'node:os';
import path from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import type { EventsQuery } from '../../src/admin/events-query.js';
import type { ClusterMessage, HealthMessage, NodeMessage } from '../../src/admin/messages.js';
import { type ReportRouteDeps, reportRoutes } from '../../src/admin/routes/reports.js';
import { type AdminServer, createAdminServer } from '../../src/admin/server.js';
import { runProgram } from '../../src/cli/run.js';
import { AppError } from '../../src/errors.js';
import { createLog } from '../../src/log.js';
import type { VolumeView } from '../../src/volumes/requests/volume-service.js';
import { UP_TO_DISK } from '../../src/lib/size.js';
import { rowsIn } from '../support/cli.js';
import { eventually } from '../support/eventually.js';

let folder: string;
let socketPath: string;
let server: AdminServer;
let stopping: AbortController;
let queries: EventsQuery[];

const health: HealthMessage = {
  version: '0.1.0',
  commit: '0a1b2c3d',
  node: 'ID-A',
  cluster: 'born',
  healthy: true,
  problems: {},
  recordsComplete: true,
  cache: { state: 'ok', reason: '' },
  orphanedItems: [],
};
const cluster: ClusterMessage = {
  id: 'c1',
  createdAt: '2026-01-01T00:00:00Z',
  node: 'ID-A',
  etcd: { own: true, endpoints: ['https://127.0.0.1:23790'], usable: true, problem: null, answerMs: 3 },
};

function node(id: string, hostname: string, state: NodeMessage['state']): NodeMessage {
  return {
    id,
    self: id === 'ID-A',
    hostname,
    state,
    since: state === 'alive' ? '2026-01-02T03:04:05Z' : null,
    unavailableSeconds: state === 'unavailable' ? 70 : null,
    address: '10.0.0.1',
    engineVersion: '28.2.2',
    pluginVersion: '0.1.0',
    pools: { default: { sizeBytes: 20 * 2 ** 30, freeBytes: 10 * 2 ** 30 } },
    labels: { rack: '7', disk: 'ssd' },
    drained: false,
    error: '',
  };
}

function volume(name: string, more: VolumeView['status'] = {}): VolumeView {
  const status = {
    id: `v-${name}`,
    state: 'ready' as const,
    size: '10 GiB',
    sizeBytes: 10 * 2 ** 30,
    fs: 'ext4' as const,
    pool: 'default',
    node: 'ID-A',
    host: 'a',
    target: '10.0.0.1:13260',
    iqn: 'iqn.x',
    attachedTo: '',
    attachedHost: '',
    mountsHere: 0,
    error: '',
    repaired: '',
  };
  return { name, mountpoint: '', createdAt: '2026-01-02T03:04:05Z', status: { ...status, ...more } };
}

const event = {
  node: 'ID-B',
  type: 'container',
  action: 'start',
  actor: 'c'.repeat(64),
  attributes: { name: 'web', image: 'nginx', 'com.docker.x': 'y', SECRET_TOKEN: '[redacted]' },
  scope: 'local',
  timeNano: '1767323045123456789',
};

function serve(more: Partial<ReportRouteDeps> = {}): void {
  const log = createLog('silent');
  const deps: ReportRouteDeps = {
    revision: () => Promise.resolve(1),
    health: () => health,
    cluster: () => Promise.resolve(cluster),
    nodes: () =>
      Promise.resolve({ nodes: [node('ID-A', 'a', 'alive'), node('ID-B', 'b', 'alive')], problem: null }),
    neighbours: () => Promise.resolve([]),
    volumes: () =>
      Promise.resolve({
        volumes: [
          volume('web', { attachedTo: 'ID-B', attachedHost: 'b', fs: 'xfs' }),
          volume('db', { error: 'its data is gone', usedBytes: 3 * 1024 ** 2 }),
        ],
      }),
    records: () => Promise.reject(new AppError('internal', 'the command must not ask for records')),
    events: (query) => {
      queries.push(query);
      return Promise.resolve({ events: [event], truncated: true, damaged: 1 });
    },
    registry: () => null,
    metrics: () => Promise.resolve({ contentType: 'text/plain', text: '' }),
    ...more,
  };
  server = createAdminServer({ routes: reportRoutes(deps), refusal: null, log }, 20);
  server.serve({ log, signal: stopping.signal, requestId: 'test' }, socketPath);
}

interface Ran {
  readonly code: number;
  readonly out: string;
  readonly err: string;
}

async function runRaw(...args: string[]): Promise<Ran> {
  let [out, err] = ['', ''];
  const code = await runProgram({
    args,
    // Does not use the engine of this machine.
    env: { HOME: folder, DOCKER_HOST: `unix://${folder}/no-engine.sock` },
    version: '0.1.0',
    extensions: [],
    isRoot: true,
    input: { isTerminal: false, readLine: () => Promise.resolve(null) },
    print(text) {
      out += text;
    },
    printError: (text) => (err += text),
  });
  return { code, out, err };
}

const run = (...args: string[]): Promise<Ran> => runRaw('openebs', ...args, '--socket', socketPath);

async function json(...args: string[]): Promise<unknown> {
  return JSON.parse((await run(...args, '--format', 'json')).out) as unknown;
}

async function restartWith(more: Partial<ReportRouteDeps>): Promise<void> {
  await close();
  stopping = new AbortController();
  serve(more);
  await waitUntilReady();
}

async function waitUntilReady(): Promise<void> {
  // The first run also loads the program, which takes longer.
  await eventually(async () => {
    expect((await run('version')).code).toBe(0);
  });
}

async function close(): Promise<void> {
  stopping.abort();
  await server.close();
}

beforeEach(async () => {
  queries = [];
  folder = await mkdtemp(path.join(tmpdir(), 'cli-'));
  socketPath = path.join(folder, 'run/admin.sock');
  stopping = new AbortController();
  serve();
  await waitUntilReady();
});

afterEach(async () => {
  await close();
  await rm(folder, { recursive: true, force: true });
});

describe('docker openebs volume', () => {
  it('ls lists volumes by name, with the names of nodes', async () => {
    expect(await run('volume', 'ls')).toEqual({
      code: 0,
      out:
        'NAME   STATE   SIZE     USED    FS     DATA ON   ATTACHED TO   PROBLEM\n' +
        'db     ready   10 GiB   3 MiB   ext4   a                       its data is gone\n' +
        'web    ready   10 GiB           xfs    a         b\n',
      err: '',
    });
    expect(rowsIn((await run('volume', 'ls', '--format', 'json')).out)).toMatchObject([
      { name: 'db', state: 'ready', dataOn: 'a' },
      { name: 'web', attachedTo: 'b' },
    ]);
    expect((await run('volume', 'ls', '-q')).out).toBe('db\nweb\n');
    expect((await run('volume', 'ls', '--format', '{{.Name}} {{.Status.FS}}')).out).toBe(
      'db ext4\nweb xfs\n',
    );
  });

  it.each([
    [['name=b'], 'db\nweb\n'],
    [['name=we'], 'web\n'],
    [['attached=b'], 'web\n'],
    [['attached=ID-B', 'fs=ext4'], ''],
    [['fs=ext4', 'fs=xfs'], 'db\nweb\n'],
    [['host=a', 'state=ready', 'pool=default'], 'db\nweb\n'],
    [['host=unknown'], ''],
    [['unhealthy=true'], 'db\n'],
    [['unhealthy=false'], 'web\n'],
  ])('ls --filter %j lists the matching volumes', async (filters, out) => {
    expect(await run('volume', 'ls', '-q', ...filters.flatMap((text) => ['-f', text]))).toEqual({
      code: 0,
      out,
      err: '',
    });
  });

  it.each(['colour=red', 'name', 'toString=x', 'unhealthy=yes'])(
    'ls rejects the filter %s',
    async (filter) => {
      const { code, out, err } = await run('volume', 'ls', '--filter', filter);
      expect(code).toBe(2);
      expect(out).toBe('');
      expect(err).toMatch(/^invalid --filter .*use /);
    },
  );

  it('ls and status show no size of a volume that grows with its disk', async () => {
    const grows = {
      sizeBytes: 64 * 2 ** 30,
      usedBytes: 12_288,
      autogrowBytes: UP_TO_DISK,
      provision: 'thin',
    } as const;
    await restartWith({ volumes: () => Promise.resolve({ volumes: [volume('db', grows)] }) });
    expect((await run('volume', 'ls')).out).toMatch(/^db +ready +no limit +12 KiB/m);
    expect((await run('status')).out).toMatch(/ default .* 1 +12 KiB$/m);
  });

  it('ls and status name a removed host, and report its volumes once', async () => {
    const lost = volume('db', { node: 'ID-C', host: 'c', state: 'lost', error: 'its host was removed' });
    await restartWith({ volumes: () => Promise.resolve({ volumes: [lost] }) });
    expect((await run('volume', 'ls', '-f', 'host=c', '-f', 'state=lost')).out).toMatch(
      /^db +lost .* c +its host/m,
    );
    const { out } = await run('status');
    expect(out).toMatch(/^1 problem:\n {2}host c: /);
    expect(out).not.toContain('ID-');
  });

  it('inspect shows the volumes that exist, and reports the others', async () => {
    const { code, out, err } = await run('volume', 'inspect', '--pretty', 'web', 'dbb', 'zzzzz');
    expect(code).toBe(1);
    expect(out).toMatch(/^name {10}web\n/);
    expect(out).toContain('attached to   b\n');
    expect(err).toBe(
      'there is no volume "dbb"; did you mean db?\nthere is no volume "zzzzz"; existing volumes: web, db\n',
    );
    expect(JSON.parse((await run('volume', 'inspect', 'web')).out)).toMatchObject([
      { name: 'web', status: { id: 'v-web' } },
    ]);
  });
});

describe('docker openebs node', () => {
  it('ls marks this host, and shows which node is unavailable', async () => {
    await restartWith({
      nodes: () =>
        Promise.resolve({
          nodes: [node('ID-A', 'a', 'alive'), node('ID-B', 'b', 'unavailable')],
          problem: null,
        }),
    });
    expect(await run('node', 'ls')).toEqual({
      code: 0,
      out:
        'HOST   STATE              ADDRESS    ENGINE   PLUGIN   FREE\n' +
        'a *    alive              10.0.0.1   28.2.2   0.1.0    10 GiB\n' +
        'b      unavailable 70 s   10.0.0.1   28.2.2   0.1.0    10 GiB\n',
      err: '',
    });
    expect((await run('node', 'ls', '-q')).out).toBe('ID-A\nID-B\n');
  });

  it('ls counts a disk once that has two pools and the image of a third', async () => {
    const pool = (freeGib: number, disk: string) => ({
      sizeBytes: 2 ** 40,
      freeBytes: freeGib * 2 ** 30,
      disk,
    });
    const instant = { ...pool(12, 'loop0'), growth: { bytes: 9 * 2 ** 30, disk: 'sda' } };
    const pools = { default: pool(10, 'sda'), second: pool(10, 'sda'), instant, fast: pool(100, 'sdb') };
    await restartWith({
      nodes: () => Promise.resolve({ nodes: [{ ...node('ID-A', 'a', 'alive'), pools }], problem: null }),
    });
    expect((await run('host', 'ls', '--format', '{{.Free}}')).out).toBe('113 GiB\n');
  });

  it('ls says why the state of the nodes is unknown', async () => {
    await restartWith({
      nodes: () =>
        Promise.resolve({ nodes: [node('ID-A', 'a', 'unknown')], problem: 'etcd does not answer' }),
    });
    const { code, out, err } = await run('node', 'ls');
    expect(code).toBe(0);
    expect(err).toBe('the state of the hosts is unknown: etcd does not answer\n');
    expect(out).toContain('unknown');
    expect(await json('node', 'ls')).toMatchObject({ host: 'a', state: 'unknown' });
  });

  it('inspect finds a node by host name, ID, or the start of an ID', async () => {
    expect(await json('node', 'inspect', 'b', 'ID-A')).toMatchObject([{ id: 'ID-B' }, { id: 'ID-A' }]);
    const { code, out, err } = await run('node', 'inspect', 'b', 'ID', 'c', '--pretty');
    expect(code).toBe(1);
    expect(out).toContain('labels    rack=7 disk=ssd\n');
    expect(err).toMatch(/^"ID" matches more than one host: use one of a, b\nthere is no host "c"; /);
  });
});

describe('docker openebs events', () => {
  it('shows events with host names, and reports what it omits', async () => {
    const { code, out, err } = await run('events');
    expect(code).toBe(0);
    expect(out).toBe(
      'TIME                       HOST   TYPE        ACTION   OBJECT   ATTRIBUTES\n' +
        '2026-01-02T03:04:05.123Z   b      container   start    web      image=nginx SECRET_TOKEN=[redacted]\n',
    );
    expect(err).toMatch(/^showing only the newest 1 event: .*\nskipped 1 event record that cannot be read/);
  });

  it('sends its options to the plugin', async () => {
    const options = ['--since', '1767323045', '--type', 'container', '--type', 'volume', '--action', 'die'];
    await run('events', ...options, '--actor', 'web', '--host', 'b', '-n', '5');
    const types = ['container', 'volume'];
    const sinceNano = 1_767_323_045_000_000_000n;
    expect(queries).toEqual([{ sinceNano, types, actions: ['die'], actor: 'web', node: 'ID-B', limit: 5 }]);
  });

  it('prints one event per line as JSON', async () => {
    const { out } = await run('events', '--format', 'json');
    const attributes = { ...event.attributes, SECRET_TOKEN: '[redacted]' };
    expect(
      out
        .split('\n')
        .filter((line) => line !== '')
        .map((line) => JSON.parse(line) as unknown),
    ).toEqual([{ ...event, attributes }]);
  });

  it('reports an invalid time and an unknown node', async () => {
    const wrong = await run('events', '--since', 'tomorrow');
    expect(wrong.code).toBe(2);
    expect(wrong.err).toMatch(/^since is "tomorrow": give a time like /);
    const unknown = await run('events', '--host', 'x');
    expect(unknown.code).toBe(1);
    expect(unknown.err).toEqual(expect.stringMatching(/^there is no host "x"/));
    expect(queries).toEqual([]);
  });
});

describe('docker openebs status', () => {
  it('exits with 0 without problems, and with 1 otherwise', async () => {
    const withProblem = await run('cluster', 'status');
    expect(withProblem.code).toBe(1);
    expect(withProblem.out).toContain(
      '1 problem:\n  volume db: ready, its data on a (this host): its data is gone\n',
    );
    expect(await json('cluster', 'status')).toMatchObject({
      healthy: false,
      findings: [
        { level: 'wrong', object: 'volume db' },
        { level: 'note', object: 'distance' },
      ],
      volumes: { total: 2, byState: { ready: 2 }, attached: 1 },
    });
    await restartWith({ volumes: () => Promise.resolve({ volumes: [volume('web')] }) });
    const healthy = await run('cluster', 'status');
    expect(healthy.code).toBe(0);
    expect(healthy.out).toContain('All is well.\n');
  });
});

describe('docker openebs', () => {
  it('version shows the versions of the command and the plugin, or only that of the command if the plugin does not answer', async () => {
    expect(await run('version')).toEqual({
      code: 0,
      out: `docker openebs   0.1.0 (commit unknown)\nplugin           0.1.0 (commit 0a1b2c3d) on host ${hostname()}\n`,
      err: '',
    });
    expect(await json('version')).toMatchObject({ client: { commit: null }, plugin: { commit: '0a1b2c3d' } });
    await close();
    const alone = await run('version');
    expect(alone.code).toBe(3);
    expect(alone.out).toBe('docker openebs   0.1.0 (commit unknown)\n');
    expect(alone.err).toMatch(/^no plugin listens at .*: correct --socket, or start the plugin\n$/);
    expect(await json('version')).toMatchObject({ client: { version: '0.1.0' }, plugin: null });
  });

  it('completes the names of volumes', async () => {
    const { out } = await runRaw('__complete', 'openebs', '--socket', socketPath, 'volume', 'inspect', 'd');
    expect(out).toBe('db\n:4\n');
  });

  it('refuses to manage this host while docker uses a remote engine', async () => {
    const { code, err } = await runRaw('-H', 'ssh://far', 'openebs', 'volume', 'ls');
    expect(code).toBe(3);
    expect(err).toMatch(
      /^docker uses the engine at ssh:\/\/far, .*: run the command on the host of that engine/,
    );
    expect((await runRaw('-H', 'ssh://far', 'openebs', 'volume', 'ls', '--socket', socketPath)).code).toBe(0);
  });

  it.each(['cluster leave --force', 'pool create fast --size 1G', 'doctor', 'version', 'logs', 'install .'])(
    'refuses "%s" with the socket of another host',
    async (words) => {
      const ran = await runRaw('-H', 'unix:///run/openebs/hosts/far.sock', 'openebs', ...words.split(' '));
      expect(ran).toMatchObject({ code: 3, out: '' });
      expect(ran.err).toMatch(/^docker uses the engine of host far, .*: run the command on far, or run/);
    },
  );

  it('prints the script for completion with any engine', async () => {
    expect((await runRaw('-H', 'ssh://far', 'openebs', 'completion', 'bash')).code).toBe(0);
  });

  it('prints the error of the plugin', async () => {
    await restartWith({ nodes: () => Promise.reject(new AppError('unavailable', 'etcd is unavailable')) });
    expect(await run('node', 'ls')).toEqual({ code: 1, out: '', err: 'etcd is unavailable\n' });
  });

  it.each([
    [
      404,
      '{"error":{"code":"unknown_route","message":"there is no GET /v1/nodes"}}',
      1,
      /is older than docker openebs/,
    ],
    [200, '<html>', 3, /the program that answers at .* is not the openebs plugin/],
    [500, '{}', 3, /the program that answers at .* is not the openebs plugin/],
    [500, 'null', 3, /the program that answers at .* is not the openebs plugin/],
  ])('rejects an invalid answer: %d %s', async (status, body, code, message) => {
    const other: Server = createServer((_request, response) => response.writeHead(status).end(body));
    const place = path.join(folder, 'other.sock');
    await new Promise<void>((resolve) => other.listen(place, resolve));
    const ran = await runRaw('openebs', 'node', 'ls', '--socket', place);
    expect(ran).toEqual({ code, out: '', err: expect.stringMatching(message) as unknown });
    other.close();
  });
});
