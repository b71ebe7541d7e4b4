import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, test } from 'vitest';
import { LONG_WAIT_MS, sleep, waitFor } from '../../support/exec.js';
import { createEngineProxy, type EngineProxy } from '../../support/engine-proxy.js';
import { type LabHost, liveRestore, startLabHost } from '../../support/lab.js';
import {
  createVolume,
  expectTraces,
  inside,
  installPlugin,
  listeningPorts,
  NO_TRASH,
  runOn,
  startProductHost,
  tracesOf,
  type Traces,
} from '../../support/product.js';

let host: LabHost;

/** Service -> volume. Two services share one volume. */
const services = { one: 'alpha', two: 'beta', three: 'gamma', four: 'delta', five: 'delta' };
const names = Object.keys(services);
/**
 * Log messages of an engine that was killed during its start and does not know a container that containerd
 * still has. It can neither start nor remove such a container, whatever volumes it uses (seen with 20.10 in
 * one of ten such starts).
 */
const LOST_TRACK = /id already in use|task [0-9a-f]{64}:? already exists/;
/** Service -> expected lines of its log. */
let expectedLogs: Record<string, string[]> = {};

/**
 * Starts a container that logs its start to its volume. On SIGTERM it waits a second and writes a last line,
 * like a database. It sets the trap first, because the first process of a container gets no signals without a
 * handler.
 */
async function startService(name: string, volume: string): Promise<void> {
  const script = `
    trap "sleep 1; echo last >>/data/$0; sync /data/$0; exit 0" TERM
    echo start >>/data/$0; sync /data/$0
    while :; do sleep 1 & wait $!; done`;
  const where = [
    '--restart',
    'always',
    '--label',
    'service',
    '--network',
    'none',
    '-v',
    `${volume}:/data`,
    '--stop-timeout',
    '30',
  ];
  await host.ok('run', '-d', '--name', name, ...where, 'lab', 'sh', '-c', script, name);
}

const logOf = async (name: string): Promise<string> =>
  (await inside(host, name, `cat /data/${name}`)).split('\n').join(' ');

/** Adds the lines to the expected logs, and waits until all services run again with exactly these logs. */
async function expectRestarted(...more: string[]): Promise<void> {
  for (const name of names) expectedLogs[name]?.push(...more);
  await waitFor(
    'all services run again with their data',
    async () => {
      const logs = await Promise.all(names.map(async (name) => `${name}: ${await logOf(name)}`));
      const right = names.map((name) => `${name}: ${(expectedLogs[name] ?? []).join(' ')}`);
      if (logs.join('\n') === right.join('\n')) return true;
      throw new Error(logs.join('\n'));
    },
    { timeoutMs: LONG_WAIT_MS, everyMs: 500, ignoreErrors: true },
  );
}

/**
 * Resets the logs to one start before each test, because after a kill it is unknown which services could
 * write their last line.
 */
async function resetLogs(): Promise<void> {
  await Promise.all(
    names.map((name) =>
      waitFor(
        `the log of ${name} is reset`,
        async () => {
          await inside(host, name, `echo start >/data/${name}; sync /data/${name}`);
          return true;
        },
        { timeoutMs: LONG_WAIT_MS, everyMs: 500, ignoreErrors: true },
      ),
    ),
  );
  expectedLogs = Object.fromEntries(names.map((name) => [name, ['start']]));
}

async function waitUntilCreatable(): Promise<void> {
  await waitFor('volumes can be created', async () => (await tryCreate('probe')) === 0, {
    timeoutMs: LONG_WAIT_MS,
    everyMs: 1000,
    ignoreErrors: true,
  });
  await host.ok('volume', 'rm', 'probe');
}

async function tryCreate(name: string): Promise<number> {
  return (await host.docker('volume', 'create', '-d', 'openebs', '-o', 'size=64M', name)).code;
}

describe('with the etcd of the plugin', () => {
  let before: Traces;
  let proxy: EngineProxy;

  beforeAll(async () => {
    host = await startLabHost({ name: 'boot', plugin: true });
    proxy = createEngineProxy(host);
    await proxy.listen();
    // The engine tries to start each service only once, and all of them in parallel, so mounts get a long
    // timeout.
    await installPlugin(host, {
      settings: { ...NO_TRASH, DOCKER_SOCKET: proxy.path, MOUNT_TIMEOUT: '100s' },
    });
    await createVolume(host, 'first', { size: '64M' });
    await host.ok('volume', 'rm', 'first');
    before = await tracesOf(host);
    for (const volume of new Set(Object.values(services))) {
      await host.ok(
        'volume',
        'create',
        '-d',
        'openebs',
        '-o',
        'size=200M',
        '--label',
        `of=${volume}`,
        volume,
      );
    }
    for (const [name, volume] of Object.entries(services)) await startService(name, volume);
    expectedLogs = Object.fromEntries(names.map((name) => [name, []]));
    await expectRestarted('start');
  });

  afterAll(async () => {
    proxy.close();
    await host.close();
  });

  beforeEach(resetLogs);

  afterEach(() => {
    proxy.pass();
  });

  test('services restart with their data and their last writes after the engine restarts', async () => {
    await host.stopEngine();
    await host.startEngine();
    await expectRestarted(...(liveRestore ? [] : ['last', 'start']));
  });

  test('services restart after a reboot even if the engine does not answer calls of the plugin', async () => {
    proxy.hold();
    await host.reboot(() => proxy.listen());
    expect(await host.ok('plugin', 'ls', '--format', '{{.Name}} {{.Enabled}}')).toBe('openebs:latest true');
    await expectRestarted('start');
    expect(proxy.held).toBeGreaterThan(0);
    for (const volume of Object.values(services)) {
      expect(await host.ok('volume', 'inspect', '--format', '{{.Labels.of}}:{{.Status.error}}', volume)).toBe(
        `${volume}:`,
      );
    }
    // Wait until the plugin's timers have started, because they also call the engine.
    await sleep(22_000);
    await host.ok('restart', '-t', '0', 'one');
    await inside(host, 'one', 'grep -c start /data/one');
  });

  test('services restart after the engine was killed, and killed again during its start', async () => {
    await host.stopEngine({ signal: 'SIGKILL' });
    const interruptedStart = host.startEngine().catch(() => undefined);
    await waitFor('the engine is starting', () => existsSync(join(host.run, 'docker.pid')), { everyMs: 20 });
    await sleep(2000); // between the start of the plugin and that of the last container
    await host.stopEngine({ signal: 'SIGKILL' });
    await interruptedStart;
    const before = host.log().length;
    await host.startEngine();
    // The interrupted engine may have started some services, which the next engine stopped and started again.
    const expected = liveRestore ? /^start( start)*$/ : /^(start( last)? )+start$/;
    const allRestarted = async () => {
      const logs = await Promise.all(names.map(logOf));
      if (logs.every((log) => expected.test(log))) return true;
      throw new Error(logs.join('\n'));
    };
    await waitFor('all services run again', allRestarted, {
      timeoutMs: LONG_WAIT_MS,
      ignoreErrors: true,
    }).catch(async (reason: unknown) => {
      const lost = host
        .log()
        .slice(before)
        .split('\n')
        .filter((line) => LOST_TRACK.test(line));
      const down = (
        await host.ok('ps', '-aq', '--no-trunc', '--filter', 'status=exited', '--filter', 'label=service')
      )
        .split('\n')
        .filter((id) => id !== '');
      if (down.length === 0 || down.some((id) => !lost.some((line) => line.includes(id)))) throw reason;
      console.log(
        'the engine cannot start some containers that containerd still has: rebooting, as docs/recovery.md says',
      );
      await host.reboot(() => proxy.listen());
      await waitFor('all services run again after a reboot', allRestarted, {
        timeoutMs: LONG_WAIT_MS,
        ignoreErrors: true,
      });
    });
  });

  test('services restart after two power failures even if the etcd container was removed', async () => {
    await host.ok('rm', '-f', 'openebs-etcd');
    await host.reboot(() => proxy.listen());
    await host.reboot(() => proxy.listen());
    for (const name of names) expectedLogs[name]?.push('start');
    await waitFor(
      'all services run again',
      async () => (await Promise.all(names.map(logOf))).every((log) => /^start start( start)?$/.test(log)),
      { timeoutMs: LONG_WAIT_MS, ignoreErrors: true },
    );
    await waitUntilCreatable();
  });

  test('services restart after a power failure even if all data-plane containers were removed', async () => {
    const roles = (await host.ok('ps', '-aq', '--filter', 'label=openebs.role')).split('\n');
    await host.ok('rm', '-f', ...roles);
    await host.reboot(() => proxy.listen());
    await expectRestarted('start');
  });

  test('the volumes have their data after all restarts, and their removal leaves nothing behind', async () => {
    await host.ok('rm', '-f', ...names);
    for (const volume of new Set(Object.values(services))) {
      expect(await runOn(host, volume, 'cat /data/*')).toMatch(/^start/);
      await host.ok('volume', 'rm', volume);
    }
    await expectTraces(host, before);
  });
});

describe('with an external etcd', () => {
  const endpoint = 'http://127.0.0.1:12379';
  const peer = 'http://127.0.0.1:12380';

  async function startEtcd(): Promise<void> {
    const listen = ['--listen-client-urls', endpoint, '--listen-peer-urls', peer];
    const advertise = ['--advertise-client-urls', endpoint, '--initial-advertise-peer-urls', peer];
    const rest = ['--data-dir', '/var/lib/test-etcd', '--initial-cluster', `default=${peer}`];
    host.spawn('etcd', [...listen, ...advertise, ...rest, '--log-level', 'error']);
    await waitFor('etcd listens', async () => (await listeningPorts(host)).includes('12379'));
  }

  beforeAll(async () => {
    host = await startProductHost(
      { name: 'far-etcd', skipsWait: true },
      { ...NO_TRASH, ETCD_ENDPOINTS: endpoint },
    );
    await startEtcd();
    await waitFor(
      'the volume can be created',
      async () => {
        await host.ok(
          'volume',
          'create',
          '-d',
          'openebs',
          '--label',
          'team=blue',
          '-o',
          'size=200M',
          'alpha',
        );
        return true;
      },
      { ignoreErrors: true },
    );
    await startService('one', 'alpha');
  });

  afterAll(async () => {
    await host.close();
  });

  test('a service restarts with its data after a reboot while etcd is unavailable, and its volume keeps its labels', async () => {
    await waitFor('the service has started', async () => (await logOf('one')) === 'start', {
      ignoreErrors: true,
    });
    await host.reboot();
    await waitFor('the service has restarted', async () => (await logOf('one')) === 'start start', {
      timeoutMs: LONG_WAIT_MS,
      ignoreErrors: true,
    });
    const shown = '{{.Labels.team}} {{.Options.size}} {{.Status.fs}} {{.Status.mountsHere}}';
    expect(await host.ok('volume', 'inspect', '--format', shown, 'alpha')).toBe('blue 200M ext4 1');
    expect(await tryCreate('late')).not.toBe(0);
    await startEtcd();
    await waitUntilCreatable();
    expect(await logOf('one')).toBe('start start');
  });
});
