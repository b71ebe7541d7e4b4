/**
 * `docker openebs cluster ...` with a fake plugin that restarts, refuses, hangs and sends invalid answers.
 */
import { mkdtemp, rm } from 'node:fs/promises';
import { hostname, tmpdir } from 'node:os';
import path from 'node:path';
import { afterEach, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import type { ClusterMessage, FormationMessage } from '../../src/admin/messages.js';
import type { Input } from '../../src/cli/command.js';
import { runProgram } from '../../src/cli/run.js';
import { type AdminSocket, refusal, type Route, startAdminSocket } from '../fakes/admin-socket.js';
import { extensions } from '../support/commands.js';

let folder: string;
let plugin: AdminSocket;

const ADDRESS = '10.0.0.1';
const listed = {
  id: 't1',
  createdAt: '2026-01-02T03:04:05Z',
  expiresAt: '2026-01-02T04:04:05Z',
  joined: 0,
  hosts: 1,
};
const token = { ...listed, token: 'SECRET' };
const formation: FormationMessage = {
  advertise: ADDRESS,
  joinAt: `${ADDRESS}:23792`,
  role: 'voter',
  voters: 3,
  members: [],
  doing: null,
  manager: 'ID-A',
  problem: null,
  alarms: [],
  memberRestart: null,
  change: null,
  authorityDays: 3650,
  stateBackup: null,
};
const alone: FormationMessage = { ...formation, advertise: null, joinAt: null, role: 'alone', manager: null };

function clusterWith(more: Partial<ClusterMessage>, problem: string | null = null): ClusterMessage {
  const etcd = {
    own: true,
    endpoints: ['https://10.0.0.1:23790'],
    usable: problem === null,
    problem,
    answerMs: problem === null ? 3 : null,
  };
  return { id: 'c1', createdAt: '2026-01-01T00:00:00Z', node: 'ID-A', etcd, formation, ...more };
}

const answer =
  (body: unknown, status = 200): Route =>
  () => ({ status, body });

/** Sends these answers in turn, then repeats the last one. */
function inSequence(...bodies: readonly unknown[]): Route {
  let at = 0;
  return () => ({ body: bodies[Math.min(at++, bodies.length - 1)] });
}

const backupOfC1 = { 'GET /v1/cluster/state-backups/cluster': answer({ id: 'c1' }) };

/**
 * The fake plugin answers this request and one more poll, then restarts. After the restart it has the routes
 * `then`.
 */
function restarts(body: unknown, then: AdminSocket['routes'], unavailableMs = 600): Route {
  return () => {
    const before = plugin.routes['GET /v1/cluster'];
    const lastPoll: Route = (request) => {
      plugin.routes = { ...plugin.routes, 'GET /v1/cluster': before ?? answer({}) };
      setTimeout(() => {
        void plugin.goAway().then(() => {
          plugin.routes = { ...plugin.routes, ...then };
          setTimeout(() => void plugin.comeBack(), unavailableMs).unref();
        });
      }, 20);
      return before?.(request) ?? { body: {} };
    };
    plugin.routes = { ...plugin.routes, 'GET /v1/cluster': lastPoll };
    return { body };
  };
}

interface Ran {
  readonly code: number;
  readonly out: string;
  readonly err: string;
}

const like = (expression: RegExp): unknown => expect.stringMatching(expression);
const silent: Input = { isTerminal: false, readLine: () => Promise.resolve(null) };
const typing = (line: string | null, isTerminal = true): Input => ({
  isTerminal,
  readLine: () => Promise.resolve(line),
});

async function runWith(input: Input, ...args: string[]): Promise<Ran> {
  let [out, err] = ['', ''];
  const code = await runProgram({
    args: ['openebs', ...args, '--socket', plugin.path],
    // Does not use the engine of this machine.
    env: { HOME: folder, DOCKER_HOST: `unix://${folder}/no-engine.sock` },
    version: '0.1.0',
    extensions,
    isRoot: true,
    input,
    print(text) {
      out += text;
    },
    printError: (text) => (err += text),
  });
  return { code, out, err };
}

const run = (...args: string[]): Promise<Ran> => runWith(silent, ...args);

async function json(...args: string[]): Promise<unknown> {
  return JSON.parse((await run(...args, '--format', 'json')).out) as unknown;
}

/** The requests that change something. */
const changes = () => plugin.requests.filter(([call]) => !call.startsWith('GET '));
const polls = () => plugin.requests.filter(([call]) => call === 'GET /v1/cluster').length;

beforeEach(async () => {
  folder = await mkdtemp(path.join(tmpdir(), 'cluster-cli-'));
  plugin = await startAdminSocket(path.join(folder, 'admin.sock'));
});

afterEach(async () => {
  await plugin.close();
  await rm(folder, { recursive: true, force: true });
});

describe('docker openebs cluster init', () => {
  const tokens = { 'POST /v1/cluster/tokens': answer(token) };

  it('waits while the plugin restarts, and prints the command for other hosts', async () => {
    plugin.routes = {
      ...tokens,
      'GET /v1/cluster': answer(clusterWith({ formation: alone })),
      'POST /v1/cluster/init': restarts(
        { cluster: 'c1', advertise: ADDRESS },
        {
          'GET /v1/cluster': inSequence(
            clusterWith({}, 'etcd does not answer since 1 s'),
            clusterWith({}, 'etcd does not answer since 2 s'),
            clusterWith({}),
          ),
        },
      ),
    };
    const { code, out, err } = await run(
      ...['cluster', 'init', '--advertise', ADDRESS, '--voters', '5', '--hosts', '2'],
    );
    expect(code).toBe(0);
    expect(out).toBe('docker openebs cluster join -\nSECRET\n');
    expect(err.split('\n')).toEqual([
      `restarting the plugin with the address ${ADDRESS}`,
      'waiting for the plugin to start',
      'waiting for etcd to start',
      'One more host can join until 2026-01-02T04:04:05Z (token ID t1).',
      'On a new host, run the first line as root, then paste the second line, the secret token:',
      '',
      '',
    ]);
    expect(changes()).toEqual([
      ['POST /v1/cluster/init', { advertise: ADDRESS, voters: 5 }],
      ['POST /v1/cluster/tokens', { hosts: 2 }],
    ]);
  });

  it('creates another token when it runs again, and changes nothing else', async () => {
    plugin.routes = {
      ...tokens,
      'GET /v1/cluster': answer(clusterWith({})),
      'POST /v1/cluster/init': answer({ cluster: 'c1', advertise: ADDRESS }),
    };
    expect(await json('cluster', 'init', '--advertise', ADDRESS)).toEqual({
      cluster: 'c1',
      advertise: ADDRESS,
      token: 'SECRET',
      expiresAt: '2026-01-02T04:04:05Z',
    });
    expect(polls()).toBe(2);
  });

  it('creates no token when it changes the address, unless hosts are to join', async () => {
    const moves = (): void => {
      plugin.routes = {
        ...tokens,
        'GET /v1/cluster': inSequence(
          clusterWith({ formation: { ...formation, advertise: '10.0.0.9' } }),
          clusterWith({}),
        ),
        'POST /v1/cluster/init': answer({ cluster: 'c1', advertise: ADDRESS }),
      };
    };
    moves();
    const { code, out } = await run('cluster', 'init', '--advertise', ADDRESS);
    expect(code).toBe(0);
    expect(out).toBe(`The address of this host is now ${ADDRESS}.\n`);
    moves();
    expect((await run('cluster', 'init', '--advertise', ADDRESS, '--hosts', '1')).out).toContain('SECRET');
  });

  it('says that the plugin may have made the change if the answer is lost', async () => {
    plugin.routes = {
      'GET /v1/cluster': answer(clusterWith({ formation: alone })),
      'POST /v1/cluster/init': () => 'drop',
    };
    expect(await run('cluster', 'init', '--advertise', ADDRESS)).toEqual({
      code: 3,
      out: '',
      err: like(/may have made the change anyway: check before you try again\n$/),
    });
  });

  it('prints the last status of etcd when the timeout expires', async () => {
    plugin.routes = {
      'GET /v1/cluster': answer(clusterWith({}, 'port 23790 is taken')),
      'POST /v1/cluster/init': answer({ cluster: 'c1', advertise: ADDRESS }),
    };
    const { code, out, err } = await run('cluster', 'init', '--advertise', ADDRESS, '--timeout', '600ms');
    expect(code).toBe(1);
    expect(out).toBe('');
    expect(err).toBe(
      'waiting for etcd to start\n' +
        'not finished within 600ms. The plugin continues in the background: "docker openebs status" shows the progress. ' +
        'Last status: waiting for etcd to start: port 23790 is taken\n',
    );
  });

  it('explains why the plugin does not come back', async () => {
    plugin.routes = {
      'GET /v1/cluster': answer(clusterWith({ formation: alone })),
      'POST /v1/cluster/init': restarts({ cluster: 'c1' }, {}, 3_600_000),
    };
    const { code, err } = await run('cluster', 'init', '--advertise', ADDRESS, '--timeout', '600ms');
    expect(code).toBe(3);
    expect(err).toMatch(
      /not finished within 600ms\. The plugin continues .*\. no plugin listens at .*: correct --socket/,
    );
  });

  it('does not say that the plugin is silent if only one request takes too long', async () => {
    plugin.routes = {
      'GET /v1/cluster': () => (polls() > 1 ? 'hang' : { body: clusterWith({}) }),
      'GET /v1/health': answer({}),
      'POST /v1/cluster/init': answer({ cluster: 'c1' }),
    };
    const { code, err } = await run('cluster', 'init', '--advertise', ADDRESS, '--timeout', '500ms');
    expect(err).toContain('the plugin runs, but has not finished the request');
    expect(code).toBe(1);
  });

  it('stops waiting for a plugin that does not answer', async () => {
    plugin.routes = {
      'GET /v1/cluster': () => (polls() > 1 ? 'hang' : { body: clusterWith({}) }),
      'POST /v1/cluster/init': answer({ cluster: 'c1' }),
    };
    const { code, err } = await run('cluster', 'init', '--advertise', ADDRESS, '--timeout', '500ms');
    expect(code).toBe(3);
    expect(err).toMatch(/not finished within 500ms.* the plugin does not answer at /);
  });

  it('reports that the cluster is ready even if the plugin cannot create a token', async () => {
    plugin.routes = {
      'GET /v1/cluster': answer(clusterWith({})),
      'POST /v1/cluster/init': answer({ cluster: 'c1', advertise: ADDRESS }),
      'POST /v1/cluster/tokens': () => refusal('unavailable', 'etcd has no leader', 503),
    };
    const { code, err } = await run('cluster', 'init', '--advertise', ADDRESS);
    expect(code).toBe(1);
    expect(err).toMatch(
      /the cluster is ready, but the plugin could not create a join token: etcd has no leader.*cluster token create\n$/,
    );
  });

  it.each([
    [['--advertise', 'host'], 2, /^invalid --advertise "host": use the IP address/],
    [['--advertise', ADDRESS, '--voters', '2'], 2, /^invalid --voters "2": use 1 or 3 or 5/],
    [['--advertise', ADDRESS, '--timeout', '5'], 2, /^invalid --timeout "5": use a number with a unit/],
    [[], 2, /^cluster init needs --advertise ADDR /],
  ])('rejects %j without a request to the plugin', async (options, code, message) => {
    const ran = await run('cluster', 'init', ...options);
    expect(ran).toEqual({ code, out: '', err: like(message) });
    expect(plugin.requests).toEqual([]);
  });

  it.each([
    [
      refusal('invalid_argument', '10.0.0.1 is not an address of this host', 400),
      2,
      '10.0.0.1 is not an address of this host',
    ],
    [refusal('conflict', 'it has joined c2 already'), 1, 'it has joined c2 already'],
    [refusal('unknown_route', 'there is no POST /v1/cluster/init', 404), 1, 'is older than docker openebs'],
    [{ body: '<html>' }, 3, 'is not the openebs plugin'],
    [{ status: 500, body: 'null' }, 3, 'is not the openebs plugin'],
    [{ status: 500, body: '{"error":{"code":"internal"}}' }, 3, 'is not the openebs plugin'],
  ] as const)('ends with the error of the plugin: %j', async (scripted, code, message) => {
    plugin.routes = { 'GET /v1/cluster': answer(clusterWith({})), 'POST /v1/cluster/init': () => scripted };
    const ran = await run('cluster', 'init', '--advertise', ADDRESS);
    expect(ran).toEqual({ code, out: '', err: expect.stringContaining(message) as unknown });
  });
});

describe('docker openebs cluster join', () => {
  const joined = clusterWith({ id: 'c2', formation: { ...formation, role: 'learner' } });

  function joins(then: AdminSocket['routes']): void {
    plugin.routes = {
      'GET /v1/cluster': answer(clusterWith({ formation: alone })),
      'POST /v1/cluster/join': restarts({ cluster: 'c2', advertise: '10.0.0.2' }, then),
    };
  }

  it('waits until the host is in the cluster', async () => {
    joins({
      'GET /v1/cluster': inSequence(
        clusterWith({ id: null }),
        clusterWith({ id: 'c2' }, 'no leader'),
        joined,
      ),
    });
    const options = ['--advertise', '10.0.0.2', '--discovery', 'static:10.0.0.1'];
    const { code, out, err } = await run('cluster', 'join', 'SECRET', ...options);
    expect(code).toBe(0);
    expect(out).toEqual(like(/^host \S+ has joined the cluster\. /));
    expect(err).toBe(
      'joining the cluster\n' + 'waiting for the plugin to start\n' + 'waiting for etcd to start\n',
    );
    expect(changes()).toEqual([
      ['POST /v1/cluster/join', { token: 'SECRET', advertise: '10.0.0.2', discovery: 'static:10.0.0.1' }],
    ]);
  });

  it('waits for a plugin that has just been installed', async () => {
    joins({ 'GET /v1/cluster': answer(joined) });
    const health = inSequence({ isStarting: true }, { isStarting: false });
    plugin.routes = { ...plugin.routes, 'GET /v1/health': health };
    expect(await run('cluster', 'join', 'SECRET')).toMatchObject({
      code: 0,
      err: like(/^waiting for the plugin to start\n/),
    });
    expect(plugin.requests.slice(0, 2).map(([call]) => call)).toEqual(['GET /v1/health', 'GET /v1/health']);
  });

  it('reads the token from standard input', async () => {
    joins({ 'GET /v1/cluster': answer(joined) });
    const { code, out } = await runWith(typing('SECRET', false), 'cluster', 'join', '-', '--format', 'json');
    expect(code).toBe(0);
    expect(JSON.parse(out)).toEqual({ cluster: 'c2', node: 'ID-A', advertise: ADDRESS, role: 'learner' });
    expect(changes()).toEqual([['POST /v1/cluster/join', { token: 'SECRET' }]]);
    expect(await run('cluster', 'join', '-')).toMatchObject({
      code: 2,
      err: like(/standard input contains no token/),
    });
  });

  it('asks for the token in a terminal', async () => {
    joins({ 'GET /v1/cluster': answer(joined) });
    expect((await runWith(typing('SECRET'), 'cluster', 'join', '-')).err).toMatch(/^token: /);
  });

  it('says why the host cannot join', async () => {
    const problem = 'the token has expired';
    plugin.routes = {
      'GET /v1/cluster': answer(clusterWith({ formation: { ...alone, problem } })),
      'POST /v1/cluster/join': answer({ cluster: 'c2', advertise: null }),
    };
    const { code, err } = await run('cluster', 'join', 'SECRET', '--timeout', '300ms');
    expect(code).toBe(1);
    expect(err).toMatch(
      /not finished within 300ms.*Last status: joining the cluster: the token has expired\n$/,
    );
  });

  it('shows no error of an etcd that starts slowly, and does not call the host a spare', async () => {
    vi.useFakeTimers({ toFake: ['performance'] });
    onTestFinished(() => void vi.useRealTimers());
    const starting = clusterWith({ id: 'c2' }, 'etcd cannot be reached (connect ECONNREFUSED)');
    const next = inSequence(starting, starting, starting, {
      ...joined,
      formation: { ...formation, role: 'spare' },
    });
    plugin.routes = {
      'POST /v1/cluster/join': answer({ cluster: 'c2' }),
      'GET /v1/cluster': (request) => {
        vi.advanceTimersByTime(25_000);
        return next(request);
      },
    };
    expect(await run('cluster', 'join', 'SECRET')).toEqual({
      code: 0,
      out: `host ${hostname()} has joined the cluster. To see all hosts: docker openebs status\n`,
      err: 'waiting for etcd to start\nstill working; "docker openebs status" in another terminal shows the details\n',
    });
  });
});

describe('docker openebs cluster token', () => {
  it('create prints the command, only the token, or JSON', async () => {
    plugin.routes = { 'POST /v1/cluster/tokens': answer(token) };
    const line = await run('cluster', 'token', 'create', '--ttl', '90m', '--hosts', '9');
    expect(line.code).toBe(0);
    expect(line.out).toBe('docker openebs cluster join -\nSECRET\n');
    expect(await run('cluster', 'token', 'create', '-q')).toEqual({ code: 0, out: 'SECRET\n', err: '' });
    expect(await json('cluster', 'token', 'create')).toEqual(token);
    expect(changes().map(([, body]) => body)).toEqual([{ ttlMs: 5_400_000, hosts: 9 }, {}, {}]);
    expect(await run('cluster', 'token', 'create', '--ttl', 'soon')).toMatchObject({ code: 2 });
    for (const hosts of ['0', '1.5', 'all', ''])
      expect(await run('cluster', 'token', 'create', '--hosts', hosts)).toMatchObject({ code: 2 });
  });

  it('if the answer is lost, create warns that the plugin could have created a token', async () => {
    plugin.routes = { 'POST /v1/cluster/tokens': () => 'drop' };
    expect(await run('cluster', 'token', 'create')).toMatchObject({
      code: 3,
      out: '',
      err: like(
        /^the plugin does not answer at .*may have made the change anyway: check before you try again\n$/,
      ),
    });
    await plugin.goAway();
    expect((await run('cluster', 'token', 'create')).err).toMatch(
      /^no plugin listens at .*start the plugin\n$/,
    );
  });

  it('ls lists the tokens', async () => {
    plugin.routes = { 'GET /v1/cluster/tokens': answer({ tokens: [listed] }) };
    expect((await run('cluster', 'token', 'ls')).out).toBe(
      'TOKEN   CREATED                EXPIRES                JOINED\n' +
        't1      2026-01-02T03:04:05Z   2026-01-02T04:04:05Z   0 of 1\n',
    );
    expect((await run('cluster', 'token', 'ls', '-q')).out).toBe('t1\n');
    expect(await json('cluster', 'token', 'ls')).toMatchObject(listed);
  });

  it('revoke continues after a token that does not exist', async () => {
    plugin.routes = {
      'DELETE /v1/cluster/tokens/no': () => refusal('not_found', 'there is no token "no"', 404),
      'DELETE /v1/cluster/tokens/*': answer({}),
    };
    expect(await run('cluster', 'token', 'revoke', 't1', 'no', '../x')).toEqual({
      code: 1,
      out: 't1\n../x\n',
      err: 'there is no token "no"\n',
    });
    expect(changes().map(([call]) => call)).toContain('DELETE /v1/cluster/tokens/..%2Fx');
    expect(await json('cluster', 'token', 'revoke', 't1')).toEqual({ removed: ['t1'] });
  });
});

describe('docker openebs operation', () => {
  const ended = {
    id: 'a1',
    kind: 'resize',
    subject: 'db',
    host: 'web1',
    state: 'failed',
    step: 'growing',
    ending: null,
    progress: null,
    error: 'pool default is full',
    remarks: [],
    createdAt: new Date(Date.now() - 185 * 60_000).toISOString(),
    endedAt: new Date(Date.now() - 179.5 * 60_000).toISOString(),
  };
  const running = {
    ...ended,
    endedAt: null,
    id: 'b2',
    state: 'running',
    error: '',
    progress: { doneBytes: 2 ** 30, totalBytes: 2 ** 32 },
  };

  it('ls shows what each operation does, or why it has failed', async () => {
    plugin.routes = { 'GET /v1/operations': answer({ operations: [ended, running] }) };
    expect((await run('operation', 'ls')).out).toBe(
      'OPERATION   KIND     SUBJECT   HOST   STATE     STARTED   DURATION   DETAILS\n' +
        'a1          resize   db        web1   failed    3 h ago   5 min      pool default is full\n' +
        'b2          resize   db        web1   running   3 h ago   3 h        growing: 1 GiB of 4 GiB\n',
    );
  });

  it('a command that follows an operation ends if older records lack it', async () => {
    plugin.routes = {
      'POST /v1/resizes': answer({ id: 'c3' }),
      'GET /v1/operations': answer({ operations: [running] }),
    };
    const { code, err } = await run('volume', 'resize', 'db', '2G');
    expect(code).toBe(1);
    expect(err).toEqual(expect.stringContaining('operation c3 no longer exists'));
  });

  it('cancel names the operations that it has canceled', async () => {
    plugin.routes = { 'DELETE /v1/operations/b2': answer(running) };
    expect(await run('operation', 'cancel', 'b2')).toMatchObject({ code: 0, out: 'b2\n' });
  });
});

describe('docker openebs cluster down', () => {
  const nodes = answer({ nodes: [{ id: 'ID-B', hostname: 'b' }], problem: null });
  const teardown = (...waitingFor: string[]) => ({ cluster: 'c1', purge: false, waitingFor });
  const DOWN = 'POST /v1/cluster/down';

  /** Sends these answers in turn. After the last one, the fake plugin stops and does not start again. */
  function goesDown(...bodies: readonly unknown[]): Route {
    let at = 0;
    return () => {
      const body = bodies[Math.min(at++, bodies.length - 1)];
      if (at === bodies.length) setTimeout(() => void plugin.goAway(), 20);
      return { body };
    };
  }

  it('shows which hosts still serve volumes, and ends when the plugin has stopped', async () => {
    plugin.routes = {
      'GET /v1/cluster': answer(clusterWith({})),
      'GET /v1/nodes': nodes,
      [DOWN]: goesDown(teardown('ID-A', 'ID-B'), teardown('ID-B'), teardown()),
    };
    const { code, out, err } = await run('cluster', 'down');
    expect(code).toBe(0);
    expect(out).toEqual(like(/^cluster c1 is down: .* All data is kept\. .*"docker plugin enable/));
    expect(err).toBe(
      'waiting for b to stop serving volumes\n' +
        'all hosts have stopped serving volumes: stopping etcd and disabling the plugin\n',
    );
    expect(
      changes().every(
        ([call, body]) => call === DOWN && JSON.stringify(body) === '{"purge":false,"force":false}',
      ),
    ).toBe(true);
  });

  it('fails if the plugin stops before all hosts have stopped serving volumes', async () => {
    plugin.routes = {
      'GET /v1/cluster': answer(clusterWith({})),
      'GET /v1/nodes': nodes,
      [DOWN]: goesDown(teardown('ID-B'), teardown('ID-B')),
    };
    const { code, out, err } = await run('cluster', 'down', '--timeout', '2s');
    expect(code).toBe(3);
    expect(out).toBe('');
    expect(err).toMatch(/not finished within 2 ?s/);
  });

  it('prints at once why the plugin refuses', async () => {
    plugin.routes = {
      'GET /v1/cluster': answer(clusterWith({})),
      'GET /v1/nodes': nodes,
      [DOWN]: () => refusal('in_use', 'containers use 1 volume(s): db'),
    };
    expect(await run('cluster', 'down', '--force')).toMatchObject({ code: 1, err: like(/containers use 1/) });
    expect(changes()).toEqual([[DOWN, { purge: false, force: true }]]);
  });

  it.each([
    [typing('c2'), [], 2],
    [silent, [], 2],
    [silent, ['--confirm', 'c2'], 2],
  ] as const)('purges nothing without the cluster ID: %j %j', async (input, options, code) => {
    plugin.routes = { 'GET /v1/cluster': answer(clusterWith({})), 'GET /v1/nodes': nodes };
    expect(await runWith(input, 'cluster', 'down', '--purge', ...options)).toMatchObject({ code, out: '' });
    expect(changes()).toEqual([]);
  });

  it('purges with the cluster ID', async () => {
    plugin.routes = {
      'GET /v1/cluster': answer(clusterWith({})),
      'GET /v1/nodes': nodes,
      [DOWN]: goesDown({ ...teardown(), purge: true }),
    };
    const { code, out } = await runWith(typing('c1'), 'cluster', 'down', '--purge');
    expect(code).toBe(0);
    expect(out).toEqual(like(/All volumes and their data are removed/));
    expect(changes()[0]).toEqual([DOWN, { purge: true, force: false, confirm: 'c1' }]);
  });
});

describe('docker openebs cluster ca', () => {
  const CA = '/v1/cluster/ca';
  const authority = (fingerprint: string, rotation: object | null = null) => ({
    fingerprint,
    goodUntil: '2046-01-01T00:00:00.000Z',
    rotation,
  });
  const rotation = (step: string, ...hosts: readonly (readonly [string, boolean, string | null])[]) => ({
    fingerprint: 'new',
    step,
    startedAt: '2026-01-02T03:04:05Z',
    hosts: hosts.map(([hostname, done, problem]) => ({ node: `ID-${hostname}`, hostname, done, problem })),
  });

  it('shows the authority, and the progress of a rotation', async () => {
    plugin.routes = { [`GET ${CA}`]: answer(authority('old')) };
    const { code, out } = await run('cluster', 'ca');
    expect(code).toBe(0);
    expect(out).toBe('authority     SHA-256 old\nvalid until   2046-01-01T00:00:00.000Z\n');
    const now = authority('old', rotation('issue', ['a', true, null], ['b', false, 'is unavailable']));
    plugin.routes = { [`GET ${CA}`]: answer(now) };
    expect((await run('cluster', 'ca')).out).toMatch(
      /new authority +SHA-256 new[^]*step 2 of 3[^]*\na +done\nb +is unavailable\n$/,
    );
    expect(await json('cluster', 'ca')).toEqual(now);
  });

  it('rotates the authority after the cluster ID is typed, and shows which hosts have not finished', async () => {
    const begun = authority('old', rotation('trust', ['a', false, null], ['b', false, 'is unavailable']));
    plugin.routes = {
      'GET /v1/cluster': answer(clusterWith({})),
      [`POST ${CA}`]: answer(begun),
      [`GET ${CA}`]: inSequence(
        begun,
        authority('old', rotation('forget', ['a', true, null])),
        authority('new'),
      ),
    };
    const { code, out, err } = await runWith(typing('c1'), 'cluster', 'ca', '--rotate');
    expect(code).toBe(0);
    expect(out).toEqual(like(/^authority +SHA-256 new\n/));
    expect(err).toContain(
      'step 1 of 3, all hosts start to trust the new authority too: waiting for a, b (is unavailable)\n',
    );
    expect(err).toContain('step 3 of 3, all hosts stop trusting the old authority\n');
    expect(changes()).toEqual([[`POST ${CA}`, { confirm: 'c1' }]]);
  });

  it('does not rotate the authority without the cluster ID', async () => {
    plugin.routes = { 'GET /v1/cluster': answer(clusterWith({})) };
    expect(await runWith(typing('c2'), 'cluster', 'ca', '--rotate')).toMatchObject({ code: 2, out: '' });
    expect(await run('cluster', 'ca', '--rotate')).toMatchObject({ code: 2, out: '' });
    expect(changes()).toEqual([]);
  });
});

describe('docker openebs cluster recover, restore', () => {
  const backup = {
    file: '/var/lib/openebs/backups/1.json',
    createdAt: '2026-01-02T03:04:05Z',
    cluster: 'c1',
    keys: 7,
    bytes: 2048,
    revision: 12,
  };
  const backups = answer({ backups: [backup] });
  const ownRecords = { 'GET /v1/cluster/recover': answer({ file: null, currentAt: null }) };

  it('recover waits until the plugin has replaced etcd, even if the state already looks right', async () => {
    plugin.routes = {
      ...ownRecords,
      'GET /v1/cluster': answer(clusterWith({})),
      'POST /v1/cluster/recover': restarts(
        { cluster: 'c1', advertise: ADDRESS, change: 'x' },
        { 'GET /v1/cluster': answer(clusterWith({ formation: { ...formation, change: 'x' } })) },
      ),
    };
    const { code, out, err } = await run('cluster', 'recover', '--confirm', 'c1');
    expect(code).toBe(0);
    expect(out).toEqual(like(/^host \S+ runs the new etcd /));
    expect(err).toBe('replacing etcd\n' + 'waiting for the plugin to start\n');
    expect(changes()).toEqual([['POST /v1/cluster/recover', { confirm: 'c1' }]]);
  });

  it('recover names the age of its copy, and asks for the cluster ID', async () => {
    const currentAt = new Date(Date.now() - 3 * 3_600_000).toISOString();
    plugin.routes = {
      'GET /v1/cluster/recover': answer({ file: '/copy', currentAt }),
      'GET /v1/cluster': inSequence(
        clusterWith({}, 'no leader'),
        clusterWith({}, 'no leader'),
        clusterWith({ formation: { ...formation, change: 'x' } }),
      ),
      'POST /v1/cluster/recover': answer({ cluster: 'c1', advertise: ADDRESS, change: 'x' }),
    };
    const { code, err } = await runWith(typing('c1'), 'cluster', 'recover');
    expect(code).toBe(0);
    expect(err).toMatch(/^This starts a new etcd .* is 3 h old.*\nType the cluster ID c1 to continue: /);
    expect(changes()).toEqual([['POST /v1/cluster/recover', { confirm: 'c1' }]]);
  });

  it.each([
    [typing('c2'), [], /"c2" is not the cluster ID c1: nothing was changed\n$/],
    [typing(null), [], /no cluster ID was typed: nothing was changed\n$/],
    [silent, [], /Confirm this: run the command in a terminal, or add --confirm c1\n$/],
    [silent, ['--confirm', 'c2'], /^"c2" is not the cluster ID/],
    // Standard input may be a pipe with other data.
    [typing('c1', false), [], /Confirm this/],
  ])('recover and restore change nothing without the cluster ID: %j %j', async (input, options, message) => {
    plugin.routes = { 'GET /v1/cluster': answer(clusterWith({})), ...backupOfC1, ...ownRecords };
    for (const words of [['recover'], ['state-backup', 'restore', '/x']]) {
      const ran = await runWith(input, 'cluster', ...words, ...options);
      expect(ran).toEqual({ code: 2, out: '', err: like(message) });
    }
    expect(changes()).toEqual([]);
  });

  it('restore sends the absolute path of the backup', async () => {
    plugin.routes = {
      ...backupOfC1,
      'GET /v1/cluster': answer(clusterWith({ formation: { ...formation, change: 'x' } })),
      'POST /v1/cluster/recover': answer({ cluster: 'c1', advertise: ADDRESS, change: 'x' }),
    };
    const restored = await json('cluster', 'state-backup', 'restore', 'folder/../1.json', '--confirm', 'c1');
    expect(restored).toEqual({ cluster: 'c1', node: 'ID-A', advertise: ADDRESS, role: 'voter' });
    const file = path.resolve('1.json');
    expect(changes()).toEqual([['POST /v1/cluster/recover', { backup: file, confirm: 'c1' }]]);
  });

  it.each([null, 'new', 'c1'])(
    'restore asks for the cluster ID of the backup, on a host of cluster %s',
    async (id) => {
      plugin.routes = { 'GET /v1/cluster': answer(clusterWith({ id })), ...backupOfC1 };
      const { err } = await run('cluster', 'state-backup', 'restore', '/x');
      expect(err).toMatch(/add --confirm c1\n$/);
      expect(err.includes('from another cluster')).toBe(id === 'new');
    },
  );

  it('restore does not take --yes for a backup of another cluster', async () => {
    plugin.routes = { 'GET /v1/cluster': answer(clusterWith({ id: 'new' })), ...backupOfC1 };
    const { err } = await run('cluster', 'state-backup', 'restore', '/x', '--yes');
    expect(err).toMatch(/from another cluster[^]*add --confirm c1\n$/);
    expect(changes()).toEqual([]);
  });

  it('state-backup prints the path of the new file, or lists all files', async () => {
    plugin.routes = { 'POST /v1/cluster/state-backups': backups, 'GET /v1/cluster/state-backups': backups };
    expect(await run('cluster', 'state-backup')).toEqual({
      code: 0,
      out: `${backup.file}\n`,
      err: 'saved the records of the cluster (7 keys, 2 KiB), but not the data in volumes. Copy the file to another machine, because it is only on this host\n',
    });
    expect(await json('cluster', 'state-backup')).toEqual(backup);
    expect((await run('cluster', 'state-backup', 'ls')).out).toBe(
      'FILE                              CREATED                CLUSTER   KEYS   SIZE    REVISION\n' +
        '/var/lib/openebs/backups/1.json   2026-01-02T03:04:05Z   c1        7      2 KiB   12\n',
    );
    expect((await run('cluster', 'state-backup', 'ls', '-q')).out).toBe(`${backup.file}\n`);
    expect(await json('cluster', 'state-backup', 'ls')).toMatchObject(backup);
    plugin.routes = { 'POST /v1/cluster/state-backups': answer({ backups: [] }) };
    expect(await run('cluster', 'state-backup')).toEqual({
      code: 1,
      out: '',
      err: like(/^the plugin created no state backup/),
    });
  });
});

describe('docker openebs cluster leave', () => {
  const volumes = answer({
    volumes: [
      { name: 'db', status: { node: 'ID-A' } },
      { name: 'web', status: {} },
    ],
  });
  const own = {
    'GET /v1/cluster': inSequence(
      clusterWith({ id: null, formation: alone }),
      clusterWith({ formation: alone }),
      clusterWith({ id: 'c9', formation: alone }),
    ),
  };

  it('lists the volumes that the cluster loses, and waits until the host has a cluster of its own', async () => {
    plugin.routes = {
      'GET /v1/volumes': volumes,
      'GET /v1/cluster': answer(clusterWith({})),
      'POST /v1/cluster/leave': restarts({ cluster: null, advertise: null }, own),
    };
    expect(await run('cluster', 'leave', '--force')).toMatchObject({ code: 2, err: like(/add --yes/) });
    const { code, out, err } = await run('cluster', 'leave', '--force', '--yes');
    expect(code).toBe(0);
    expect(out).toEqual(like(/^host \S+ has left the cluster, /));
    expect(err).toMatch(
      /^this host keeps 1 volume, which the cluster loses: db\n.*forgets.*\nleaving the cluster\n/,
    );
    expect(changes()).toEqual([['POST /v1/cluster/leave', { force: true }]]);
  });

  it('changes nothing without consent if two hosts would remain', async () => {
    const nodes = ['ID-A', 'ID-B', 'ID-C'].map((id) => ({
      id,
      state: 'alive',
      drained: false,
      address: '10.0.0.1',
      error: '',
    }));
    plugin.routes = { 'GET /v1/nodes': answer({ nodes }), 'GET /v1/cluster': answer(clusterWith({})) };
    const { code, err } = await run('cluster', 'leave');
    expect({ code, err }).toEqual({ code: 2, err: like(/stops if that one fails[^]*add --yes/) });
    expect(changes()).toEqual([]);
  });

  it('prints the reason if the plugin refuses', async () => {
    plugin.routes = {
      'GET /v1/nodes': answer({ nodes: [] }),
      'GET /v1/volumes': volumes,
      'GET /v1/cluster': answer(clusterWith({})),
      'POST /v1/cluster/leave': () => refusal('in_use', 'volumes have their data here:\n  db'),
    };
    const { code, out, err } = await run('cluster', 'leave');
    expect(code).toBe(1);
    expect(out).toBe('');
    expect(err).toBe('volumes have their data here:\n  db\n');
    expect(changes()).toEqual([['POST /v1/cluster/leave', { force: false }]]);
  });
});

describe('docker openebs: nodes and voters', () => {
  const known = {
    state: 'alive',
    since: null,
    unavailableSeconds: null,
    address: '10.0.0.1',
    engineVersion: '28.2.2',
    pluginVersion: '0.1.0',
    pools: {},
    labels: {},
    drained: false,
    error: '',
  };
  const nodes = answer({
    nodes: [
      { ...known, id: 'ID-A', hostname: 'a', self: true },
      { ...known, id: 'ID/B', hostname: 'b', drained: true },
    ],
    problem: null,
  });
  const settings = answer({ labels: { rack: '7' }, drained: true });

  it('host label and drain send only the changes', async () => {
    plugin.routes = {
      'GET /v1/nodes': nodes,
      'GET /v1/cluster': answer(clusterWith({})),
      'POST /v1/nodes/*': settings,
    };
    expect(await run('node', 'label', 'b', 'rack=7', 'disk-')).toEqual({
      code: 0,
      out: 'host b now has the labels rack=7\n',
      err: '',
    });
    expect(await json('node', 'drain', 'ID-A')).toEqual({
      node: 'ID-A',
      labels: { rack: '7' },
      drained: true,
    });
    expect((await run('node', 'drain', 'a', '--undo')).out).toMatch(/^host a is no longer drained: /);
    expect(changes()).toEqual([
      ['POST /v1/nodes/ID%2FB/settings', { labels: { rack: '7', disk: null } }],
      ['POST /v1/nodes/ID-A/settings', { drained: true }],
      ['POST /v1/nodes/ID-A/settings', { drained: false }],
    ]);
    const unknown = await run('node', 'drain', 'c');
    expect(unknown).toEqual({ code: 1, out: '', err: like(/^there is no host "c"/) });
    expect(await run('node', 'label', 'a', 'x')).toEqual({
      code: 2,
      out: '',
      err: like(/^invalid label "x": use /),
    });
  });

  it('host ls shows which nodes are drained', async () => {
    plugin.routes = { 'GET /v1/nodes': nodes };
    expect((await run('node', 'ls')).out).toMatch(/\nb +alive, drained +10/);
  });

  it('host rm removes a node by its name, or prints why the plugin refuses', async () => {
    const withMember = { formation: { members: [{ node: null, healthy: false }] } };
    plugin.routes = {
      'GET /v1/nodes': nodes,
      'DELETE /v1/nodes/*': answer({}),
      'GET /v1/cluster': inSequence(withMember, clusterWith({})),
    };
    const removed = { code: 0, out: 'removed host b from the cluster\n', err: 'removing its etcd member\n' };
    expect(await run('cluster', 'remove-node', 'b')).toEqual(removed);
    expect(await json('cluster', 'remove-node', 'a', '--force')).toEqual({ removed: 'ID-A' });
    expect(changes()).toEqual([['DELETE /v1/nodes/ID%2FB'], ['DELETE /v1/nodes/ID-A?force=1']]);
    plugin.routes = {
      'GET /v1/nodes': nodes,
      'DELETE /v1/nodes/*': () => refusal('conflict', 'b is alive:\n  stop it first'),
    };
    const refused = { code: 1, out: '', err: 'b is alive:\n  stop it first\n' };
    expect(await run('cluster', 'remove-node', 'b')).toEqual(refused);
  });

  it('cluster voters sets the number of voters', async () => {
    plugin.routes = { 'POST /v1/cluster/voters': answer({}) };
    expect(await run('cluster', 'voters', '5')).toEqual({
      code: 0,
      out: like(/^etcd will run on 5 hosts/),
      err: like(/one by one/),
    });
    expect(await json('cluster', 'voters', '1')).toEqual({ voters: 1 });
    expect(changes().map(([, body]) => body)).toEqual([{ voters: 5 }, { voters: 1 }]);
  });
});

describe('docker openebs status', () => {
  it('prints the field "formation" in JSON, or null if the plugin does not return it', async () => {
    plugin.routes = {
      'GET /v1/health': answer({
        version: '0.1.0',
        node: 'ID-A',
        cluster: 'c1',
        healthy: true,
        problems: {},
      }),
      'GET /v1/nodes': answer({ nodes: [], problem: null }),
      'GET /v1/volumes': answer({ volumes: [] }),
      'GET /v1/cluster': answer(clusterWith({})),
    };
    expect(await json('cluster', 'status')).toMatchObject({ healthy: true, formation });
    const { id, createdAt, node, etcd } = clusterWith({});
    const without = { id, createdAt, node, etcd };
    plugin.routes = { ...plugin.routes, 'GET /v1/cluster': answer(without) };
    expect(await json('cluster', 'status')).toMatchObject({ healthy: true, formation: null });
  });
});
