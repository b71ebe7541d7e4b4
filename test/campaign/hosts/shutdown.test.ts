import { afterAll, beforeAll, beforeEach, describe, expect, test } from 'vitest';
import { LONG_WAIT_MS, exec, failure, waitFor } from '../../support/exec.js';
import { liveRestore, type LabHost } from '../../support/lab.js';
import {
  createVolume,
  expectTraces,
  inside,
  NO_TRASH,
  poolFile,
  runOn,
  startProductHost,
  startWriter,
  statusOf,
  tracesOf,
  type Traces,
  tryOn,
  verifyWritten,
} from '../../support/product.js';

let host: LabHost;
let before: Traces;

const types = ['ext4', 'xfs'] as const;

beforeAll(async () => {
  host = await startProductHost({ name: 'shutdown' }, NO_TRASH);
  await createVolume(host, 'first');
  await runOn(host, 'first', 'true');
  await host.ok('volume', 'rm', 'first');
  before = await tracesOf(host);
});

afterAll(async () => {
  await host.close();
});

/** Starts a container that continues to write for 5 s after SIGTERM, and then writes a last line. */
async function startDatabase(name: string, volume: string): Promise<void> {
  const flush = 'for n in 1 2 3 4 5; do dd if=/dev/zero of=/data/dirty\\$n bs=1M count=4; sleep 1; done';
  const script = `
    trap "${flush}; echo last >>/data/log; sync /data/log; exit 0" TERM
    echo start >>/data/log; sync /data/log
    while :; do sleep 1 & wait $!; done`;
  const where = ['--restart', 'always', '--network', 'none', '-v', `${volume}:/data`, '--stop-timeout', '60'];
  await host.ok('run', '-d', '--name', name, ...where, 'lab', 'sh', '-c', script);
  await waitFor(`${name} has started`, async () => (await inside(host, name, 'cat /data/log')) === 'start', {
    ignoreErrors: true,
  });
}

/** Checks that the file system on the volume's disk was unmounted cleanly. The volume must not be in use. */
async function expectClean(type: (typeof types)[number], disk: string): Promise<void> {
  const run = async (command: string, ...args: string[]): Promise<string> => {
    const result = await exec(command, [...args, disk]);
    if (result.code !== 0) throw new Error(failure(`${command} ${args.join(' ')}`, result));
    return result.stdout + result.stderr;
  };
  if (type === 'ext4') {
    expect(await run('dumpe2fs', '-h')).not.toContain('needs_recovery');
    await run('e2fsck', '-fn');
  } else {
    // xfs_repair prints ALERT if it ignores a log that is not empty.
    expect(await run('xfs_repair', '-n', '-f')).not.toContain('ALERT');
  }
}

test.skipIf(liveRestore)(
  'a database that flushes for 5 s while the engine stops keeps its last write, and its file system is clean',
  async () => {
    const disks: [(typeof types)[number], string][] = [];
    for (const type of types) {
      await createVolume(host, type, { fs: type, size: '400M' });
      await startDatabase(`db-${type}`, type);
      disks.push([type, poolFile(host, await statusOf(host, type))]);
    }
    await host.stopEngine();
    for (const [type, disk] of disks) await expectClean(type, disk);
    await host.startEngine();
    for (const type of types) {
      await waitFor(
        `the database on ${type} has restarted`,
        async () => (await inside(host, `db-${type}`, 'cat /data/log')) === 'start\nlast\nstart',
        { ignoreErrors: true },
      );
      expect(await inside(host, `db-${type}`, 'stat -c %s /data/dirty5')).toBe(String(4 * 1024 ** 2));
    }
    await host.ok('rm', '-f', ...types.map((type) => `db-${type}`));
    for (const type of types) await host.ok('volume', 'rm', type);
    await expectTraces(host, before);
  },
);

describe('while a container writes', () => {
  let target: string;
  let initiator: string;

  const state = (name: string): Promise<string> => host.ok('inspect', '--format', '{{.State.Status}}', name);

  beforeAll(async () => {
    await createVolume(host, 'loaded', { access: 'iscsi' });
    const { id } = await statusOf(host, 'loaded');
    [target, initiator] = [`openebs-target-${id}`, `openebs-initiator-${id}`];
  });

  beforeEach(({ onTestFailed }) => {
    const start = host.log().length;
    onTestFailed(async () => {
      console.log(host.log().slice(start));
      // The next tests need its name and its volume.
      await host.docker('rm', '-f', 'writer');
    });
  });

  test('"docker stop" of a target drains it first, and the plugin restarts it and reports the repair', async () => {
    const writer = await startWriter(host, 'writer', 'loaded');
    await writer.waitForPasses(1);
    let stopped = false;
    const stopping = host.docker('stop', '-t', '30', target).finally(() => {
      stopped = true;
    });
    await waitFor('the target drains', async () => {
      const { stdout } = await host.docker('logs', '--tail', '3', target);
      return stdout.includes('draining');
    });
    await writer.waitForPasses(1); // a draining target still serves
    expect(stopped, 'docker stop waits for the writer').toBe(false);
    expect((await stopping).code).toBe(0);
    await waitFor('the target runs again', async () => (await state(target)) === 'running', {
      ignoreErrors: true,
    });
    await writer.waitForPasses();
    expect((await statusOf(host, 'loaded')).repaired).toMatch(/openebs-target-.*was not running/);
    await writer.finish();
    await host.ok('rm', 'writer');
    await verifyWritten(host, 'loaded');
  });

  test('the plugin recreates a target after "docker rm -f" and reports the repair, and the container gets no errors', async () => {
    const writer = await startWriter(host, 'writer', 'loaded');
    await writer.waitForPasses(1);
    await host.ok('rm', '-f', target);
    await writer.waitForPasses();
    expect((await statusOf(host, 'loaded')).repaired).toMatch(/openebs-target-.*was missing/);
    await writer.finish();
    await host.ok('rm', 'writer');
    await verifyWritten(host, 'loaded');
  });

  test('"docker stop" of an initiator waits for its last container, which loses no data', async () => {
    const writer = await startWriter(host, 'writer', 'loaded');
    await writer.waitForPasses(1);
    const stopping = host.docker('stop', initiator);
    await waitFor('the initiator drains', async () => {
      const { stdout } = await host.docker('logs', '--tail', '3', initiator);
      return stdout.includes('draining');
    });
    await writer.waitForPasses();
    // Another container either fails with the reason, because the device is stopping, or waits and gets a new
    // device.
    const other = await tryOn(host, 'loaded', 'ls /data/load');
    expect(other.code === 0 ? other.stdout : other.stderr).toMatch(
      other.code === 0 ? /load/ : /initiator.*(draining|stopping)/s,
    );
    await writer.finish();
    await host.ok('rm', 'writer');
    expect((await stopping).code).toBe(0);
    await waitFor(
      'the volume works again',
      async () => (await runOn(host, 'loaded', 'ls /data/load')) !== '',
      { timeoutMs: LONG_WAIT_MS, ignoreErrors: true },
    );
    await verifyWritten(host, 'loaded');
  });

  test('the removal of the volume leaves nothing behind after its target and initiator were stopped', async () => {
    await host.ok('volume', 'rm', 'loaded');
    await expectTraces(host, before);
  });
});
