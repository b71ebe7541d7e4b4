/**
 * An RBD image has one writer, whatever a host believes, and a Ceph that does not answer delays only its own
 * volumes.
 */
import { afterAll, afterEach, beforeAll, expect, it } from 'vitest';
import { installCephClient } from '../../support/ceph-client.js';
import { addCephPool, type LabCeph, startCeph } from '../../support/ceph.js';
import { openebsOk, withCli } from '../../support/cli.js';
import { type Cluster, startCluster, untilAlive } from '../../support/cluster.js';
import { execOk, waitFor } from '../../support/exec.js';
import { dropOutgoing } from '../../support/failover-lab.js';
import type { LabHost } from '../../support/lab.js';
import {
  cleanUp,
  createVolume,
  inside,
  NO_TRASH,
  runOn,
  runOnceReleased,
  startIdle,
  startWriter,
  statusOf,
  tryOn,
  untilUsable,
  verifyWritten,
} from '../../support/product.js';
import { mibIn, resize, untilGrown } from '../../support/resize.js';
import { allProcessesOf, signalAll, statusOfProcess, suspendProcesses } from '../../support/suspension.js';

const NINE_YEARS_MS = 9 * 365 * 86_400_000;

let ceph: LabCeph;
let cluster: Cluster;
let one: LabHost;
/** Runs etcd. */
let two: LabHost;
let resume = (): void => undefined;

beforeAll(async () => {
  ceph = await startCeph();
  const settings = { FAILOVER_AFTER: '15s', ...NO_TRASH };
  cluster = await startCluster(['one', 'two'], () => settings, { bootScript: withCli() });
  [one, two] = cluster.hosts as [LabHost, LabHost];
  for (const host of cluster.hosts) await installCephClient(host);
  await addCephPool(ceph, cluster.hosts);
  await waitFor('the other host has imported the client', async () =>
    (await two.ok('ps', '--format', '{{.Names}}')).includes('openebs-ceph'),
  );
});

afterEach(async () => {
  resume();
  ceph.resumeOsd();
  await ceph.setQuota(0);
  await Promise.all([ceph.mend(one), ceph.mend(two), one.shellOk('iptables -w -F OUTPUT')]);
  await untilAlive(two, 2);
  for (const host of cluster.hosts) await cleanUp(host);
});

afterAll(async () => {
  await cluster.close();
  await ceph.close();
});

interface Volume {
  readonly image: string;
  readonly initiator: string;
  readonly id: string;
}

/** Creates a volume with the file /data/file, and leaves it in the container `app` on host one. */
async function startApp(name: string, options: Record<string, string> = {}): Promise<Volume> {
  await createVolume(one, name, { pool: 'ceph', ...options });
  await startIdle(one, 'app', name);
  await inside(one, 'app', write('first'));
  const { id } = await statusOf(one, name);
  return { id, image: `openebs-${id}`, initiator: `openebs-initiator-${id}` };
}

/** Overwrites the same block each time, without a cache. */
function write(text: string): string {
  return `echo ${text} | dd of=/data/file bs=4k conv=sync,notrunc,fsync oflag=direct status=none`;
}
const READ = 'head -n 1 /data/file';

function qemusOf(host: LabHost): number[] {
  const isAlive = (pid: number) => /^[^Z]/.test(statusOfProcess(pid, 'State'));
  return allProcessesOf(host).filter(
    (pid) => statusOfProcess(pid, 'Name').startsWith('qemu-storage') && isAlive(pid),
  );
}

function signalQemu(signal: NodeJS.Signals): void {
  const qemus = qemusOf(one);
  expect(qemus).toHaveLength(1);
  signalAll(qemus, signal);
}

/** Stops all processes of host one in the middle of a write, which has left QEMU but has not reached Ceph. */
async function suspendDuringWrite(): Promise<void> {
  await ceph.cut(one);
  await one.ok('exec', '-d', 'app', 'sh', '-c', `${write('stale')}; echo $? >/tmp/result`);
  const waiting = 'read _ writes </sys/dev/block/$(stat -c %Hd:%Ld /data)/inflight; echo $writes';
  await waitFor('the write waits', async () => Number(await inside(one, 'app', waiting)) > 0);
  resume = suspendProcesses(one);
  await untilAlive(two, 1);
}

/**
 * QEMU continues alone until it has ended, so that only Ceph can stop the write, and not the plugin. Returns
 * the exit code of the write.
 */
async function wakeUp(): Promise<string> {
  await ceph.mend(one);
  signalQemu('SIGCONT');
  await waitFor('the old QEMU has ended', () => qemusOf(one).length === 0);
  resume();
  return resultOfWrite();
}

function resultOfWrite(): Promise<string> {
  return waitFor('the write has ended', () => inside(one, 'app', 'grep . /tmp/result'), {
    ignoreErrors: true,
  });
}

interface Lock {
  id: string;
  locker: string;
  address: string;
}

async function lockOf({ image }: Volume): Promise<Lock> {
  const [lock] = JSON.parse(await ceph.rbd('lock', 'ls', '--format', 'json', image)) as Lock[];
  return lock ?? expect.fail(`${image} is not locked`);
}

/** Maps each blocklisted address to the end of its entry. */
async function blocklist(): Promise<Map<string, number>> {
  const lines = (await ceph.ceph('osd', 'blocklist', 'ls')).split('\n').filter((line) => line.includes('/'));
  return new Map(lines.map((line) => [line.split(' ')[0]!, Date.parse(line.split(' ')[1]!)]));
}

async function expectBlockedForGood(address: string): Promise<void> {
  expect((await blocklist()).get(address)).toBeGreaterThan(Date.now() + NINE_YEARS_MS);
}

async function untilNoInitiator(host: LabHost): Promise<void> {
  await waitFor(`${host.name} has no initiator`, async () => {
    expect(await host.ok('ps', '-aq', '--filter', 'name=openebs-initiator')).toBe('');
    expect(await host.loops()).toEqual([]);
    return true;
  });
}

it('mounts a volume on each host in turn, blocklists nobody for that, and shows no key', async () => {
  const before = await blocklist();
  const volume = await startApp('turns');
  const shown = await one.ok('inspect', volume.initiator);
  const running = await one.shellOk('cat /proc/[0-9]*/cmdline /proc/[0-9]*/environ 2>/dev/null || true');
  const logs = await one.docker('logs', volume.initiator);
  expect(shown + running + logs.stdout + logs.stderr + one.log()).not.toContain(ceph.login.secret);
  expect((await tryOn(two, 'turns', READ)).stderr).toContain('is in use on host');
  await one.ok('rm', '-f', 'app');
  expect(await runOnceReleased(two, 'turns', `${READ}; ${write('second')}`)).toBe('first');
  expect(await runOnceReleased(one, 'turns', READ)).toBe('second');
  expect(await blocklist()).toEqual(before);
  await untilNoInitiator(one);
  await two.ok('volume', 'rm', 'turns');
  expect(await ceph.rbd('ls')).not.toContain(volume.image);
});

it('never hands the lock over to another client', async () => {
  const volume = await startApp('locked');
  const lock = await lockOf(volume);
  const bench = ['bench', '--io-type', 'write', '--io-total', '1M', '--io-pattern', 'seq', volume.image];
  await ceph.run('timeout', '10', 'rbd', ...bench);
  expect((await ceph.run('rbd', 'trash', 'mv', volume.image)).code).not.toBe(0);
  expect(await lockOf(volume)).toEqual(lock);
  await inside(one, 'app', write('second'));
  await one.ok('rm', '-f', 'app');
  // The other client would have overwritten the superblock.
  expect(await runOn(one, 'locked', READ)).toBe('second');
});

it('refuses a copy of the host while the original answers', async () => {
  const volume = await startApp('copied');
  const lock = await lockOf(volume);
  const directory = `openebs/containers/${volume.initiator}`;
  await execOk('mkdir', [`${two.lib}/copy`]);
  await execOk('cp', [`${one.lib}/${directory}/spec`, `${one.lib}/${directory}/secret`, `${two.lib}/copy/`]);
  const image = await one.ok('inspect', '--format', '{{.Image}}', volume.initiator);
  const devices = ['--device', '/dev/fuse', '--device', '/dev/loop-control'];
  const rights = [...devices, '--network', 'host', '-v', '/var/lib/copy:/spec'];
  const name = await one.ok('image', 'inspect', '--format', '{{index .RepoTags 0}}', image);
  await two.ok('run', '-d', '--name', 'copy', ...rights, name, 'rbd-initiator');
  await waitFor('the copy is refused', async () =>
    (await two.ok('logs', 'copy')).includes(`${lock.address} is using the volume`),
  );
  expect(await lockOf(volume)).toEqual(lock);
  await inside(one, 'app', write('second'));
});

it('lets a suspended host write nothing after a takeover, for ten years', async () => {
  const { address } = await lockOf(await startApp('asleep'));
  await suspendDuringWrite();
  await startIdle(two, 'new', 'asleep');
  await inside(two, 'new', write('second'));
  await expectBlockedForGood(address);
  expect(await wakeUp()).not.toBe('0');
  await untilAlive(two, 2);
  await one.ok('rm', '-f', 'app');
  await untilNoInitiator(one);
  await inside(two, 'new', 'touch /data/more; sync /data/more');
  await two.ok('rm', '-f', 'new');
  expect(await runOnceReleased(one, 'asleep', READ)).toBe('second');
});

it('cuts off a host that has only lost etcd and keeps writing, and keeps each write that it has acknowledged', async () => {
  await createVolume(one, 'busy', { pool: 'ceph' });
  const script =
    'n=0; while :; do n=$((n + 1)); echo $n >>/data/log; sync /data/log; echo $n; sleep 0.05; done';
  await one.ok(
    'run',
    '-d',
    '--name',
    'app',
    '--network',
    'none',
    '-v',
    'busy:/data',
    'lab',
    'sh',
    '-ec',
    script,
  );
  await dropOutgoing(one, `-d ${two.address}`);
  await untilAlive(two, 1);
  expect(await one.ok('inspect', '--format', '{{.State.Running}}', 'app')).toBe('true');
  const found = Number(await runOn(two, 'busy', 'tail -n 1 /data/log'));
  expect(await one.ok('wait', 'app')).not.toBe('0');
  const acknowledged = Number((await one.ok('logs', 'app')).split('\n').at(-1));
  expect(acknowledged).toBeGreaterThan(0);
  expect(found).toBeGreaterThanOrEqual(acknowledged);
  expect((await tryOn(one, 'busy', 'true')).code).not.toBe(0);
});

it('also fences a suspended host whose lock somebody has broken, and whose entry in the blocklist has expired', async () => {
  const volume = await startApp('expired');
  const { address, id, locker } = await lockOf(volume);
  await suspendDuringWrite();
  await ceph.rbd('lock', 'rm', volume.image, id, locker);
  await ceph.ceph('osd', 'blocklist', 'rm', address);
  await runOn(two, 'expired', write('second'));
  await expectBlockedForGood(address);
  expect(await wakeUp()).not.toBe('0');
  expect(await runOn(two, 'expired', READ)).toBe('second');
});

it('fences a suspended host before its volume is rolled back without a mount', async () => {
  const volume = await startApp('rolled');
  const { address } = await lockOf(volume);
  await openebsOk(one, 'snapshot create rolled before --yes');
  await inside(one, 'app', write('second'));
  await suspendDuringWrite();
  await openebsOk(two, 'snapshot rollback rolled@before --yes');
  await expectBlockedForGood(address);
  expect(await wakeUp()).not.toBe('0');
  expect(await runOn(two, 'rolled', READ)).toBe('first');
});

it('refuses the initiator of a former user, which Docker starts at boot without etcd', async () => {
  const volume = await startApp('booted');
  await one.powerOff();
  await untilAlive(two, 1);
  await runOn(two, 'booted', write('second'));
  await cluster.stopEtcd();
  try {
    await one.powerOn();
    await waitFor('the old initiator is refused', async () =>
      (await one.docker('logs', volume.initiator)).stdout.includes('another host has taken over the volume'),
    );
    expect(await one.loops()).toEqual([]);
  } finally {
    await cluster.startEtcd();
  }
  await untilUsable(one);
  await untilNoInitiator(one);
  expect(await runOn(one, 'booted', READ)).toBe('second');
});

it('gives a host its volume back after its QEMU was killed, and after a power failure', async () => {
  const volume = await startApp('killed');
  const { address } = await lockOf(volume);
  signalQemu('SIGKILL');
  await one.ok('rm', '-f', 'app');
  await startIdle(one, 'app', 'killed', '--restart', 'always');
  await inside(one, 'app', `[ $(${READ}) = first ]; ${write('second')}`);
  await expectBlockedForGood(address);
  await one.reboot();
  expect(await waitFor('the container runs', () => inside(one, 'app', READ), { ignoreErrors: true })).toBe(
    'second',
  );
});

it('keeps the client of a container through a restart of the plugin, and ends it cleanly with the engine', async () => {
  const before = await blocklist();
  await createVolume(one, 'restarted', { pool: 'ceph' });
  const atStop = `trap '${write('last')}; exit' TERM; ${READ}; while :; do sleep 0.2; done`;
  const always = ['--restart', 'always', '--network', 'none', '-v', 'restarted:/data'];
  await one.ok('run', '-d', '--name', 'app', ...always, 'lab', 'sh', '-c', atStop);
  await one.killPlugin();
  await inside(one, 'app', write('first'));
  await untilUsable(one);
  await inside(one, 'app', write('second'));
  await one.stopEngine();
  await one.startEngine();
  expect(await waitFor('the container runs', () => inside(one, 'app', READ), { ignoreErrors: true })).toBe(
    'last',
  );
  expect(await blocklist()).toEqual(before);
});

it('keeps its lock while it is cut off from Ceph for longer than Ceph watches a client', async () => {
  const volume = await startApp('away');
  const { address } = await lockOf(volume);
  await ceph.cut(one);
  await one.ok('exec', '-d', 'app', 'sh', '-c', `${write('second')}; echo $? >/tmp/result`);
  const isForgotten = async () => (await ceph.rbd('status', volume.image)).includes('Watchers: none');
  await waitFor('Ceph has dropped the watch', isForgotten, { everyMs: 3000 });
  await waitFor('the volume reports it', async () =>
    (await statusOf(one, 'away')).error.includes('Ceph pool ceph'),
  );
  expect((await tryOn(two, 'away', READ)).stderr).toContain('is in use on host');
  await ceph.mend(one);
  expect(await resultOfWrite()).toBe('0');
  await waitFor('the client watches again', async () => !(await isForgotten()), { everyMs: 1000 });
  await inside(one, 'app', write('third'));
  expect(await lockOf(volume)).toMatchObject({ address });
});

it('keeps a mounted volume, and mounts an unused one, after a restore of older records', async () => {
  const withoutEtcd = async (script: string) => {
    await cluster.stopEtcd();
    await two.shellOk(`cd /var/lib; ${script}`);
    await cluster.startEtcd();
    for (const host of cluster.hosts) await untilUsable(host);
  };
  const volume = await startApp('restored');
  await createVolume(one, 'unused', { pool: 'ceph' });
  await runOn(one, 'unused', write('first'));
  await withoutEtcd('cp -a shared-etcd older-etcd');
  await one.ok('stop', '-t', '0', 'app');
  await untilNoInitiator(one);
  for (const text of ['second', 'third']) await runOn(one, 'unused', write(text));
  await one.ok('start', 'app');
  const lock = await lockOf(volume);
  await withoutEtcd('rm -r shared-etcd; mv older-etcd shared-etcd');
  await waitFor('the attachment is recorded again', () => one.log().includes('restored the attachment'));
  expect(await runOn(one, 'restored', READ)).toBe('first');
  expect(await lockOf(volume)).toEqual(lock);
  expect(await runOnceReleased(two, 'unused', READ)).toBe('third');
});

it('grows a mounted volume, and never shrinks its image', async () => {
  const volume = await startApp('grown', { fs: 'xfs' });
  await resize(two, 'grown', '2G');
  await untilGrown(one, 'grown', 2048);
  expect(await mibIn(one, 'app')).toBeGreaterThan(1900);
  await one.docker('exec', volume.initiator, 'truncate', '-s', '1G', `/run/lun-${volume.id}`);
  expect(JSON.parse(await ceph.rbd('info', '--format', 'json', volume.image))).toMatchObject({
    size: 2 ** 31,
  });
});

it('says that an image is missing, and removes its volume', async () => {
  const volume = await startApp('missing');
  await one.ok('rm', '-f', 'app');
  await untilNoInitiator(one);
  await ceph.rbd('rm', volume.image);
  expect((await tryOn(one, 'missing', READ)).stderr).toContain(`${volume.image} is missing in Ceph`);
  await one.ok('volume', 'rm', 'missing');
});

it('lets an initiator send 64 requests at a time, also over iSCSI', async () => {
  for (const options of [{ pool: 'ceph' }, { access: 'iscsi' }]) {
    const { initiator } = await startApp('deep', options);
    const limit = await inside(one, initiator, 'cat /run/fusectl/$(stat -c %Ld /run/lun-*)/max_background');
    expect(Number(limit)).toBeGreaterThanOrEqual(64);
    await cleanUp(one);
  }
});

const faults: Record<string, { begin: () => Promise<unknown>; end: () => Promise<unknown> }> = {
  unreachable: { begin: () => ceph.cut(one), end: () => ceph.mend(one) },
  slow: {
    begin: () =>
      Promise.resolve().then(() => {
        ceph.pauseOsd();
      }),
    end: () =>
      Promise.resolve().then(() => {
        ceph.resumeOsd();
      }),
  },
  full: {
    begin: () =>
      ceph.setQuota(1).then(() => waitFor('the pool is full', () => ceph.isFull(), { everyMs: 1000 })),
    end: () => ceph.setQuota(0),
  },
};

it.each(Object.entries(faults))(
  'delays only its own volumes while Ceph is %s',
  async (name, { begin, end }) => {
    const [busy, idle, local] = [`${name}-busy`, `${name}-idle`, `${name}-local`];
    for (const volume of [busy, idle]) await createVolume(one, volume, { pool: 'ceph' });
    await runOn(one, idle, write('first'));
    const writer = await startWriter(one, 'writer', busy);
    await writer.waitForPasses(1);
    await begin();
    const waiting = tryOn(one, idle, READ);
    await createVolume(one, local);
    expect(await runOn(one, local, `${write('local')}; ${READ}`)).toBe('local');
    expect(await one.ok('volume', 'ls', '-q')).toContain(busy);
    await statusOf(one, busy);
    expect((await waiting).stderr).toContain('Ceph');
    await one.killPlugin();
    await untilUsable(one);
    expect(await runOn(one, local, READ)).toBe('local');
    await one.ok('volume', 'rm', local);
    await end();
    await writer.waitForPasses();
    await writer.finish();
    await verifyWritten(one, busy);
    expect(await runOnceReleased(two, idle, READ)).toBe('first');
  },
);
