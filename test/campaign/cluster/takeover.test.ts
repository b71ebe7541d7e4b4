import { afterAll, afterEach, beforeAll, expect, test } from 'vitest';
import type { NodesMessage } from '../../../src/admin/messages/nodes.js';
import { type Cluster, startCluster, untilAlive } from '../../support/cluster.js';
import { LONG_WAIT_MS, exec, sleep, waitFor } from '../../support/exec.js';
import { admin } from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';
import {
  createVolume,
  disablePlugin,
  inside,
  poolFile,
  runOn,
  runOnceReleased,
  startIdle,
  statusOf,
  cleanUp,
  tryOn,
} from '../../support/product.js';

let cluster: Cluster;
/** a serves the volumes, b uses them, and c takes them over. */
let a: LabHost;
let b: LabHost;
let c: LabHost;

beforeAll(async () => {
  cluster = await startCluster(['a', 'b', 'c'], () => ({ FAILOVER_AFTER: '20s' }));
  [a, b, c] = cluster.hosts as [LabHost, LabHost, LabHost];
}, 240_000);

afterEach(async () => {
  // A container on any host keeps its volume from being removed.
  for (const host of cluster.hosts) await host.docker('rm', '-f', 'user', 'marker', 'next');
  for (const host of cluster.hosts) await cleanUp(host);
});

afterAll(async () => {
  await cluster.close();
});

/**
 * Starts a container that keeps overwriting blocks of a file with increasing numbers, without the page cache.
 */
async function startMarker(host: LabHost, volume: string): Promise<void> {
  const script = `
    dd if=/dev/zero of=/data/marks bs=4096 count=64 conv=fsync 2>/dev/null
    n=0
    while :; do
      n=$((n + 1))
      printf 'mark-%08d\\n' $n | dd of=/data/marks bs=4096 seek=$((n % 64)) conv=notrunc,sync oflag=direct 2>/dev/null || exit 5
      [ $((n % 64)) != 0 ] || echo $n
    done`;
  await host.ok(
    'run',
    '-d',
    '--name',
    'marker',
    '--network',
    'none',
    '-v',
    `${volume}:/data`,
    'lab',
    'sh',
    '-c',
    script,
  );
  await waitFor('the first blocks are written', async () => Number(await lastLine(host)) > 100, {
    ignoreErrors: true,
  });
}

const lastLine = (host: LabHost): Promise<string> => host.ok('logs', '--tail', '1', 'marker');

/**
 * Returns the highest number on the volume's disk. It reads the backing file on the host that serves the
 * volume.
 */
async function lastMark(file: string): Promise<number> {
  const { stdout } = await exec('sh', ['-c', `grep -ao 'mark-[0-9]*' ${file} | sort | tail -n 1`]);
  return Number(stdout.trim().slice('mark-'.length));
}

/** Lists the local ports of the host's connections to a target, including those that are closed by now. */
async function connectionsTo(host: LabHost, target: string): Promise<string[]> {
  const port = Number(target.split(':')[1]).toString(16).toUpperCase().padStart(4, '0');
  const table = await host.shellOk('cat /proc/net/tcp');
  return [...table.matchAll(/:([0-9A-F]{4}) [0-9A-F]{8}:([0-9A-F]{4}) (0[1456789])/g)]
    .filter(([, , remote]) => remote === port)
    .map(([, local]) => local ?? '');
}

/**
 * Waits until the host has taken the volume over, and keeps it in use with an idle container. Otherwise a
 * later detach could end the session of the previous host, instead of the takeover.
 */
async function takeOver(host: LabHost, volume: string): Promise<void> {
  await waitFor(
    `${host.name} takes ${volume} over`,
    async () => {
      await host.docker('rm', '-f', 'next');
      await startIdle(host, 'next', volume);
      return true;
    },
    { timeoutMs: LONG_WAIT_MS, everyMs: 1000, ignoreErrors: true },
  );
}

/** Waits until the host has no initiators, loop devices or files of attached volumes. */
async function untilClean(host: LabHost): Promise<void> {
  await waitFor(
    `${host.name} has cleaned up its attached volumes`,
    async () => {
      const left = [
        await host.ok('ps', '-aq', '-f', 'label=openebs.role=initiator'),
        (await host.loops()).map(({ name }) => name).join(' '),
        await host.shellOk('ls /var/lib/openebs/containers | grep initiator || true'),
      ].join('');
      if (left !== '') throw new Error(left);
      return true;
    },
    { everyMs: 500, ignoreErrors: true },
  );
}

test('a volume in use on a live host cannot be taken over, and is free as soon as its container is removed', async () => {
  await createVolume(a, 'db', { size: '200M' });
  await startIdle(b, 'user', 'db');
  await inside(b, 'user', 'echo b > /data/file');
  for (const host of [a, c]) {
    expect((await tryOn(host, 'db', 'true')).stderr).toMatch(
      /volume db is in use on host b: stop the containers that use it there first/,
    );
  }
  expect((await c.docker('volume', 'rm', 'db')).stderr).toMatch(/in use on host b/);
  await b.ok('rm', '-f', 'user');
  expect(await runOn(a, 'db', 'cat /data/file')).toBe('b');
  await waitFor('the volume is detached', async () => (await statusOf(c, 'db')).attachedTo === '');
});

test('after a takeover from a disconnected host, no write of that host reaches the volume', async () => {
  await createVolume(a, 'db', { size: '200M' });
  const status = await statusOf(a, 'db');
  const file = poolFile(a, status);
  await startMarker(b, 'db');
  await b.cut();
  await takeOver(c, 'db');
  await inside(c, 'next', 'echo c > /data/file; sync /data/file');
  const before = await lastMark(file);
  expect(before).toBeGreaterThan(100);
  const plugin = String(await b.pluginPid());
  // The suspended plugin cannot stop the writer, so only the target can reject its writes.
  await b.shellOk(`kill -STOP ${plugin}`);
  const former = new Set(await connectionsTo(b, status.target));
  await b.mend();
  await waitFor(
    'the initiator has reached the target again',
    async () => (await connectionsTo(b, status.target)).some((port) => !former.has(port)),
    { timeoutMs: LONG_WAIT_MS, everyMs: 50 },
  );
  await sleep(3000);
  expect(await lastMark(file)).toBe(before);
  await b.shellOk(`kill -CONT ${plugin}`);
  // The writer was blocked. Now it gets an error instead of waiting forever.
  expect(await b.ok('wait', 'marker')).toBe('5');
  await inside(c, 'next', 'test "$(cat /data/file)" = c; echo more > /data/more; sync /data/more');
  expect(await lastMark(file)).toBe(before);
  await untilClean(b);
  expect(await statusOf(b, 'db')).toMatchObject({ mountsHere: 0 });
  expect((await tryOn(b, 'db', 'true')).stderr).toMatch(/in use on host c/);
  await b.ok('rm', 'marker');
  await c.ok('rm', '-f', 'next');
  expect(await runOn(b, 'db', 'cat /data/file /data/more')).toBe('c\nmore');
});

test('after a takeover, containers on the former host cannot read the outdated files in its cache', async () => {
  for (const name of ['ext4', 'xfs', 'restarted']) {
    await createVolume(a, name, { fs: name === 'xfs' ? 'xfs' : 'ext4', size: '400M' });
    await startIdle(b, 'user', name);
    await inside(b, 'user', 'echo b > /data/file; sync /data/file; cat /data/file');
    await b.cut();
    await takeOver(c, name);
    await inside(c, 'next', 'echo c > /data/file; sync /data/file');
    // The plugin's own mount ends with its process.
    if (name === 'restarted') await disablePlugin(b);
    await b.mend();
    if (name === 'restarted') await b.ok('plugin', 'enable', 'openebs');
    await waitFor(
      'the former host refuses to read',
      async () => (await b.docker('exec', 'user', 'cat', '/data/file')).stderr.includes('Input/output error'),
      { timeoutMs: LONG_WAIT_MS, everyMs: 500 },
    );
    await b.ok('rm', '-f', 'user');
    await c.ok('rm', '-f', 'next');
    expect(await runOn(b, name, 'cat /data/file')).toBe('c');
  }
});

test('a disconnected host cleans up a volume that was taken over and removed meanwhile', async () => {
  await createVolume(a, 'db', { size: '200M' });
  const { id } = await statusOf(a, 'db');
  await startMarker(b, 'db');
  await b.cut();
  await takeOver(c, 'db');
  await c.ok('rm', '-f', 'next');
  // The host may not have reported its container yet. Then the error says that it may have one.
  const remedy = /(?:a container|belongs to marker) on host b\b.*"docker openebs host rm b"/;
  expect((await c.docker('volume', 'rm', 'db')).stderr).toMatch(remedy);
  const { nodes } = await admin<NodesMessage>(c, 'GET', '/v1/nodes');
  await admin(c, 'DELETE', `/v1/nodes/${nodes.find(({ hostname }) => hostname === 'b')!.id}`);
  await c.ok('volume', 'rm', 'db');
  await b.mend();
  // The writer is blocked and cannot be killed, because its target no longer exists. It must get an error.
  expect(await b.ok('wait', 'marker')).toBe('5');
  await untilClean(b);
  await b.ok('rm', '-f', 'marker');
  expect(await b.shellOk(`grep -c ${id} /proc/self/mountinfo || true`)).toBe('0');
  expect(await b.shellOk('cat /run/openebs/mounts.json')).not.toContain(id);
  expect(await b.ok('volume', 'ls', '-q')).not.toContain('db');
  // The name can be used again, on this host too.
  await createVolume(b, 'db', { size: '200M' });
  expect(await runOn(b, 'db', 'echo new > /data/file; cat /data/file')).toBe('new');
});

test('a volume is taken over from a host that lost its power, and that host cleans up when it returns', async () => {
  await createVolume(a, 'db', { size: '200M' });
  await startIdle(b, 'user', 'db', '--restart', 'always');
  await inside(b, 'user', 'echo b > /data/file; sync /data/file');
  await b.powerOff();
  await takeOver(c, 'db');
  expect(await inside(c, 'next', 'cat /data/file')).toBe('b');
  await b.powerOn();
  await untilAlive(c, 3);
  await untilClean(b);
  expect((await b.docker('start', 'user')).stderr).toMatch(/in use on host c/);
  await c.ok('rm', '-f', 'next');
  await b.ok('start', 'user');
  expect(await inside(b, 'user', 'cat /data/file')).toBe('b');
});

test('after a power failure of the host with the data, containers without a restart policy on other hosts get errors until they are restarted', async () => {
  await createVolume(a, 'db', { size: '200M' });
  await startIdle(b, 'user', 'db');
  await inside(b, 'user', 'echo synced > /data/file; sync /data/file');
  await a.reboot();
  // The container's last writes may be lost, so it must not continue as if they were on the disk.
  await waitFor(
    'the container gets I/O errors',
    async () => (await b.docker('exec', 'user', 'sh', '-c', 'echo more > /data/more; sync /data')).code !== 0,
    { timeoutMs: LONG_WAIT_MS, everyMs: 500 },
  );
  await b.ok('restart', '-t', '0', 'user');
  expect(await inside(b, 'user', 'echo next >> /data/file; sync /data/file; cat /data/file')).toBe(
    'synced\nnext',
  );
  // Includes what the other host has reported, which takes some seconds to follow.
  await expect.poll(() => statusOf(a, 'db'), { timeout: 45_000 }).toMatchObject({ error: '' });
});

test('a takeover stops a container that still writes after its engine and plugin have died', async () => {
  await createVolume(a, 'db', { size: '200M' });
  const file = poolFile(a, await statusOf(a, 'db'));
  await startMarker(b, 'db');
  const plugin = await b.pluginPid();
  await b.stopEngine({ signal: 'SIGKILL' });
  await b.shell(`kill -KILL ${String(plugin)}`);
  const marks = await lastMark(file);
  await waitFor('the container still writes', async () => (await lastMark(file)) > marks);
  await takeOver(a, 'db');
  const before = await lastMark(file);
  await sleep(3000);
  expect(await lastMark(file)).toBe(before);
  await b.startEngine();
  await untilAlive(c, 3);
  await untilClean(b);
  expect(await lastMark(file)).toBe(before);
  await a.ok('rm', '-f', 'next');
  expect(await runOnceReleased(b, 'db', 'test -s /data/marks; echo fine')).toBe('fine');
});

test('a host keeps the volumes of its running containers when its plugin is disabled during a mount', async () => {
  await createVolume(a, 'db', { size: '200M' });
  await createVolume(a, 'slow', { size: '200M' });
  await startMarker(b, 'db');
  const target = `openebs-target-${(await statusOf(a, 'slow')).id}`;
  await a.ok('pause', target);
  const mounting = tryOn(b, 'slow', 'true');
  await sleep(2000);
  await disablePlugin(b);
  await a.ok('unpause', target);
  expect((await mounting).code).not.toBe(0);
  // Without a heartbeat the host would be unavailable after 15 s, and others could take over its volumes 5 s
  // later.
  await sleep(25_000);
  expect((await tryOn(c, 'db', 'true')).stderr).toMatch(/attached to host b|in use on host b/);
  const before = Number(await lastLine(b));
  await b.ok('plugin', 'enable', 'openebs');
  await waitFor('the container continues to write', async () => Number(await lastLine(b)) > before + 100);
  await b.ok('rm', '-f', 'marker');
  expect(await runOnceReleased(c, 'db', 'test -s /data/marks; echo fine')).toBe('fine');
  // The volume of the interrupted mount is detached too.
  await waitFor('the other volume is detached', async () => (await statusOf(c, 'slow')).attachedTo === '', {
    timeoutMs: LONG_WAIT_MS,
    everyMs: 1000,
  });
  expect(await runOnceReleased(c, 'slow', 'echo fine')).toBe('fine');
});

test('while etcd is unavailable, only the host that has a volume attached can mount it', async () => {
  await createVolume(a, 'db', { size: '200M' });
  await startIdle(b, 'user', 'db');
  await cluster.stopEtcd();
  try {
    await runOn(b, 'db', 'echo without etcd > /data/file');
    expect((await tryOn(c, 'db', 'true')).code).not.toBe(0);
    await inside(b, 'user', 'cat /data/file');
  } finally {
    await cluster.startEtcd();
  }
  await untilAlive(c, 3);
  expect((await tryOn(c, 'db', 'true')).stderr).toMatch(/in use on host b/);
  expect(await inside(b, 'user', 'cat /data/file')).toBe('without etcd');
});
