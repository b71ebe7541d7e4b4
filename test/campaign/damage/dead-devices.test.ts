import { afterAll, afterEach, beforeAll, expect, test } from 'vitest';
import { LONG_WAIT_MS, execOk, sleep, waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import {
  createVolume,
  disablePlugin,
  expectTraces,
  inside,
  NO_TRASH,
  poolFile,
  processesNamed,
  runOn,
  startIdle,
  startProductHost,
  startWriter,
  statusOf,
  cleanUp,
  type Traces,
  tracesOf,
  tryOn,
  verifyWritten,
} from '../../support/product.js';

let host: LabHost;
let before: Traces;

beforeAll(async () => {
  host = await startProductHost(
    { name: 'dead' },
    { ...NO_TRASH, DRAIN_TIMEOUT: '10s', MOUNT_TIMEOUT: '8s', ACCESS: 'iscsi', VSM_IDLE: 'never' },
  );
  await createVolume(host, 'first');
  await host.ok('volume', 'rm', 'first');
  before = await tracesOf(host);
});

afterEach(async () => {
  await cleanUp(host);
  await expectTraces(host, before);
});

afterAll(async () => {
  await host.close();
});

async function targetOf(volume: string): Promise<string> {
  return `openebs-target-${(await statusOf(host, volume)).id}`;
}

/**
 * Returns the process IDs of the daemons (tgtd, qemu-storage-daemon) in a data-plane container, without its
 * first process.
 */
async function daemonsOf(container: string): Promise<string> {
  const first = await host.ok('inspect', '--format', '{{.State.Pid}}', container);
  return host.shellOk(`cat /proc/${first}/task/${first}/children`);
}

const minuteMs = 60_000;

test('containers wait without errors while their target is suspended or missing for a minute', async () => {
  const writers = [];
  for (const volume of ['frozen', 'removed']) {
    await createVolume(host, volume);
    const writer = await startWriter(host, `on-${volume}`, volume);
    await writer.waitForPasses(1);
    writers.push(writer);
  }
  const tgtd = await daemonsOf(await targetOf('frozen'));
  const removed = await targetOf('removed');
  await host.shellOk(`kill -STOP ${tgtd}`);
  // The plugin would recreate the target too early.
  await disablePlugin(host);
  await host.ok('rm', '-f', removed);
  await sleep(minuteMs);
  await host.shellOk(`kill -CONT ${tgtd}`);
  await host.ok('plugin', 'enable', 'openebs');
  for (const writer of writers) await writer.waitForPasses(2);
  for (const volume of ['frozen', 'removed']) {
    const options = await inside(host, `on-${volume}`, 'grep " /data " /proc/mounts');
    expect(options.split(' ')[3]).toMatch(/^rw,(?!.*emergency_ro)/);
  }
  for (const writer of writers) await writer.finish();
  for (const volume of ['frozen', 'removed']) {
    await host.ok('rm', `on-${volume}`);
    await verifyWritten(host, volume);
  }
});

test('a mount fails within its timeout if the target does not answer, and works when the target answers again', async () => {
  await createVolume(host, 'slow');
  const tgtd = await daemonsOf(await targetOf('slow'));
  await host.shellOk(`kill -STOP ${tgtd}`);
  const all = await tracesOf(host);
  const refused = await tryOn(host, 'slow', 'true');
  expect(refused.code).not.toBe(0);
  expect(refused.stderr).toMatch(
    /volume slow could not be mounted within 8 s: .*openebs-(target|initiator)-/s,
  );
  await host.shellOk(`kill -CONT ${tgtd}`);
  await expectTraces(host, all);
  await runOn(host, 'slow', 'echo later > /data/later');
});

/**
 * Perl: waits until a program runs, and then sends a signal to the children of the given process, or to the
 * program itself if none is given.
 */
const sendSignalAtStart = `
  my ($program, $signal, $parent) = @ARGV; $| = 1; print "watching\\n";
  while (1) {
    for my $file (glob '/proc/[0-9]*/comm') {
      open my $comm, '<', $file or next;
      next if (<$comm> // '') ne "$program\\n";
      my @children = $parent ? split ' ', qx(cat /proc/$parent/task/$parent/children) : ();
      kill $signal => $parent ? @children : $file =~ /(\\d+)/; print "done\\n"; exit;
    }
  }`;

async function signalAtStart(...args: string[]) {
  const watching = host.spawn('perl', ['-e', sendSignalAtStart, ...args]);
  await waitFor('the test watches for the program', () => watching.output().includes('watching'));
  return watching;
}

test('a mount fails within its timeout if mkfs hangs, and the same mkfs finishes in the background', async () => {
  // The first mkfs is killed during the create, so the first mount runs mkfs again. The volume is so large
  // that mkfs takes long enough to be suspended.
  const killing = await signalAtStart('mkfs.ext4', 'KILL');
  await createVolume(host, 'made', { size: '500G' });
  expect(killing.output()).toContain('done');
  // The target starts a new tgtd for its first initiator.
  const target = await targetOf('made');
  const role = await host.ok('inspect', '--format', '{{.State.Pid}}', target);
  const all = await tracesOf(host);
  const watching = await signalAtStart('mkfs.ext4', 'STOP', role);
  const isMade =
    'the file system on /dev/loop\\d+ is being created \\(mkfs\\), which takes longer than the time limit of a mount: the work continues in the background';
  // The second mount can find out first that the target does not answer.
  const reasons = [new RegExp(isMade), new RegExp(`within 8 s: .*(openebs-target-|${isMade})`)];
  try {
    for (const reason of reasons) {
      const refused = await tryOn(host, 'made', 'true');
      expect(refused.code).not.toBe(0);
      expect(refused.stderr).toMatch(reason);
      expect(watching.output()).toContain('done');
      expect(await processesNamed(host, 'mkfs.ext4')).toHaveLength(1);
    }
  } finally {
    await host.shellOk(`kill -CONT ${await daemonsOf(target)}`);
    await watching.stop();
  }
  await waitFor('mkfs has finished', async () => (await processesNamed(host, 'mkfs.ext4')).length === 0);
  // The plugin's timer detaches the device that mkfs used.
  await waitFor('the volume is detached', async () => (await statusOf(host, 'made')).attachedTo === '');
  await expectTraces(host, all);
  // The volume has not been mounted since, so this is the file system that the suspended mkfs has created.
  await execOk('dumpe2fs', ['-h', poolFile(host, await statusOf(host, 'made'))]);
  expect(await runOn(host, 'made', 'ls -A /data; echo later > /data/later; cat /data/later')).toBe('later');
});

test('docker commands still answer while etcd and all targets are suspended', async () => {
  const volumes = ['hung1', 'hung2', 'hung3', 'hung4', 'hung5', 'hung6'];
  await Promise.all(volumes.map((volume) => createVolume(host, volume, { size: '200M' })));
  // One after another: on a busy machine six parallel mounts can exceed the short mount timeout.
  for (const volume of volumes) await startIdle(host, `uses-${volume}`, volume);
  const etcd = await daemonsOf('openebs-etcd');
  const frozen = [etcd, ...(await Promise.all(volumes.map(async (v) => daemonsOf(await targetOf(v)))))].join(
    ' ',
  );
  // Data that is not flushed yet makes each unmount wait for its target.
  await Promise.all(volumes.map((volume) => inside(host, `uses-${volume}`, 'echo x > /data/x')));
  await host.shellOk(`kill -STOP ${frozen}`);
  try {
    const removals = volumes.map((volume) => host.docker('rm', '-f', `uses-${volume}`));
    const calls = [
      ['ps', '-a'],
      ['volume', 'ls'],
      ['volume', 'inspect', 'hung1'],
      ['run', '--rm', '--network', 'none', 'lab', 'true'],
      ['volume', 'create', '-d', 'openebs', 'new'],
      ['volume', 'inspect', 'no-such-volume'],
    ];
    for (let round = 0; round < 2; round += 1) {
      for (const call of calls) {
        const { code, stderr } = await host.docker(...call);
        // 124: the command did not end within its timeout.
        expect([code, stderr]).not.toContain(124);
        if (!call.includes('new') && !call.includes('no-such-volume')) expect(stderr).toBe('');
      }
    }
    for (const { code } of await Promise.all(removals)) expect(code).not.toBe(124);
  } finally {
    await host.shellOk(`kill -CONT ${frozen}`);
  }
  for (const volume of volumes)
    await waitFor(
      `${volume} works again`,
      async () => (await tryOn(host, volume, 'cat /data/x')).code === 0,
      { timeoutMs: LONG_WAIT_MS, everyMs: 1000 },
    );
});

const failures = {
  'initiator is killed': async (id: string) =>
    host.shellOk(
      `kill -KILL ${await host.ok('inspect', '--format', '{{.State.Pid}}', `openebs-initiator-${id}`)}`,
    ),
  'daemon is killed': async (id: string) =>
    host.shellOk(`kill -KILL ${await daemonsOf(`openebs-initiator-${id}`)}`),
} as const;

const checks = {
  ext4: ['e2fsck', '-fn'],
  xfs: ['xfs_repair', '-n', '-f'],
} as const;

/**
 * Tries to start another container. The target admits the new initiator only after it has found out that the
 * old one is gone.
 */
const tryBeside = (script: string) =>
  waitFor('the target admits the new initiator', async () => {
    const result = await tryOn(host, 'cut', script);
    return !result.stderr.includes('certainly gone') && result;
  });

test.each([
  ['ext4', 'initiator is killed'],
  ['ext4', 'daemon is killed'],
  ['xfs', 'initiator is killed'],
  ['xfs', 'daemon is killed'],
] as const)(
  'a container gets errors from its %s volume if the %s under load, and the volume works again when its containers are removed',
  async (fs, failure) => {
    await createVolume(host, 'cut', { fs, size: '400M' });
    const { id } = await statusOf(host, 'cut');
    const where = ['--network', 'none', '-v', 'cut:/data'];
    const load = `dd if=/dev/urandom of=/data/kept bs=1M count=20 conv=fsync 2>/dev/null
    sha256sum /data/kept > /data/sums; sync /data/sums; echo ready
    while dd if=/dev/urandom of=/data/load bs=64k count=300 conv=fsync; do :; done; sleep 1000`;
    await host.ok('run', '-d', '--name', 'user', ...where, 'lab', 'sh', '-c', load);
    await waitFor('the container writes', async () => (await host.ok('logs', 'user')).includes('ready'));
    await failures[failure](id);
    await waitFor('the container sees errors', async () =>
      /error|read-only/i.test((await host.docker('logs', 'user')).stderr),
    );
    const reason = /(device|file system) of volume cut .*stop all containers/s;
    await waitFor('the status names the remedy', async () =>
      reason.test((await statusOf(host, 'cut')).error),
    );
    const beside = await tryBeside('sha256sum -c /data/sums; echo beside > /data/beside');
    expect(beside).toMatchObject({ code: 0, stdout: '/data/kept: OK\n' });
    await host.ok('rm', '-f', 'user');
    await waitFor(
      'the volume works again',
      async () => {
        expect(await runOn(host, 'cut', 'sha256sum -c /data/sums; echo again > /data/again')).toBe(
          '/data/kept: OK',
        );
        return true;
      },
      { ignoreErrors: true },
    );
    // The file is on the volume, and not only in the cache of the dead device.
    expect(await runOn(host, 'cut', 'cat /data/beside')).toBe('beside');
    await waitFor('the status reports no error', async () => (await statusOf(host, 'cut')).error === '');
    await waitFor('the volume is detached', async () => (await statusOf(host, 'cut')).attachedTo === '');
    const [program, ...args] = checks[fs];
    await execOk(program, [...args, poolFile(host, await statusOf(host, 'cut'))]);
  },
);

test('other containers can mount an ext4 volume whose old mount became read-only because of its dead device', async () => {
  await createVolume(host, 'cut', { fs: 'ext4', size: '400M' });
  const { id } = await statusOf(host, 'cut');
  await startIdle(host, 'user', 'cut');
  await inside(host, 'user', 'echo kept > /data/kept; sync /data/kept');
  // The plugin would replace the mount before the kernel makes it read-only.
  const plugin = String(await host.pluginPid());
  await host.shellOk(`kill -STOP ${plugin}`);
  try {
    await failures['initiator is killed'](id);
    await waitFor('the mount is read-only', async () => {
      const write = 'echo lost > /data/lost; sync /data/lost; grep " /data " /proc/mounts';
      const { stdout } = await host.docker('exec', 'user', 'sh', '-c', write);
      return /[ ,](ro|emergency_ro)[ ,]/.test(stdout);
    });
  } finally {
    await host.shellOk(`kill -CONT ${plugin}`);
  }
  const beside = await tryBeside('cat /data/kept; echo beside > /data/beside');
  expect(beside).toMatchObject({ code: 0, stdout: 'kept\n' });
  await host.ok('rm', '-f', 'user');
  expect(await runOn(host, 'cut', 'cat /data/kept')).toBe('kept');
  expect(await runOn(host, 'cut', 'cat /data/beside')).toBe('beside');
});

test('an xfs volume whose file system shuts down on a working device reports an error, and works again when its containers are removed', async () => {
  await createVolume(host, 'shut', { fs: 'xfs', size: '400M' });
  await startIdle(host, 'user', 'shut');
  await inside(host, 'user', 'echo kept > /data/kept; sync /data/kept');
  const { id } = await statusOf(host, 'shut');
  const mountpoint = await host.shellOk(`findmnt -rno TARGET -t xfs | grep -m 1 ${id}`);
  await host.shellOk(`xfs_io -x -c 'shutdown -f' ${mountpoint.trim()}`);
  const reason = /file system of volume shut .*stop all containers/s;
  await waitFor('the status reports the reason', async () =>
    reason.test((await statusOf(host, 'shut')).error),
  );
  expect((await tryOn(host, 'shut', 'cat /data/kept')).stderr).toMatch(reason);
  await host.ok('rm', '-f', 'user');
  expect(await runOn(host, 'shut', 'cat /data/kept; echo again > /data/again')).toBe('kept');
  await waitFor('the status reports no error', async () => (await statusOf(host, 'shut')).error === '');
  await waitFor('the volume is detached', async () => (await statusOf(host, 'shut')).attachedTo === '');
  await execOk('xfs_repair', ['-n', poolFile(host, await statusOf(host, 'shut'))]);
});

test('containers keep a loop device that a user detaches, and new mounts work', async () => {
  await createVolume(host, 'loop');
  await startIdle(host, 'user', 'loop');
  const device = await inside(host, 'user', 'grep " /data " /proc/mounts | cut -d" " -f1');
  await host.shellOk(`losetup -d ${device}`);
  await inside(host, 'user', 'echo kept > /data/kept; sync /data/kept');
  await startIdle(host, 'second', 'loop');
  expect(await inside(host, 'second', 'cat /data/kept')).toBe('kept');
  await host.ok('rm', '-f', 'user', 'second');
  expect(await runOn(host, 'loop', 'cat /data/kept')).toBe('kept');
  expect(await processesNamed(host, 'qemu-storage-daemon')).toEqual([]);
});
