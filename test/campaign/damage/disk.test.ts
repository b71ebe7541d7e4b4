import {
  chmodSync,
  copyFileSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  symlinkSync,
  truncateSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { afterAll, afterEach, beforeAll, describe, expect, test } from 'vitest';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import { type LabHost, startLabHost } from '../../support/lab.js';
import {
  createVolume,
  disablePlugin,
  expectTraces,
  inside,
  installPlugin,
  NO_TRASH,
  poolFile,
  runOn,
  startIdle,
  startProductHost,
  statusOf,
  cleanUp,
  tracesOf,
  tryOn,
} from '../../support/product.js';

let host: LabHost;
const hostPool = '/var/lib/openebs/pools/default';

function resizePool(sizeMiB: number): Promise<string> {
  return host.shellOk(`mount -o remount,size=${String(sizeMiB)}M /var/lib/openebs/pools/default`);
}

/** Waits until the volume is detached, and returns the path of its data on the host. */
async function waitUntilDetached(volume: string): Promise<string> {
  await waitFor('the volume is detached', async () => (await statusOf(host, volume)).attachedTo === '');
  return `/var/lib/openebs/pools/default/${(await statusOf(host, volume)).id}/disk.img`;
}

/** Calls etcd's JSON gateway as root on the host. */
function etcd(call: string, body: Readonly<Record<string, string>>): Promise<string> {
  const encoded = Object.entries(body).map(([name, value]) => [name, Buffer.from(value).toString('base64')]);
  const at = '/var/lib/openebs/certificates';
  return host.shellOk(
    `curl -sS --fail --cacert ${at}/ca.crt --cert ${at}/client.crt --key ${at}/client.key --data @- ` +
      `https://127.0.0.1:23790/v3/kv/${call}`,
    { input: JSON.stringify(Object.fromEntries(encoded)) },
  );
}

describe('full and read-only pools', () => {
  beforeAll(async () => {
    host = await startLabHost({ name: 'full', plugin: true });
    mkdirSync(join(host.lib, 'openebs/pools/default'), { recursive: true });
    for (const pool of ['archive', 'aging']) mkdirSync(join(host.lib, 'openebs/pools', pool));
    await host.shellOk(`
      cd /var/lib/openebs/pools
      mount -t tmpfs -o size=400M openebs-volatile default
      mount -t tmpfs -o ro openebs-volatile archive
      mount -t tmpfs -o size=200M openebs-volatile aging`);
    await installPlugin(host, { settings: NO_TRASH });
  });

  afterEach(async () => {
    await cleanUp(host);
    await host.shellOk(`rm -f ${hostPool}/filler`);
    await resizePool(400);
  });

  afterAll(async () => {
    await host.close();
  });

  const fill = 'dd if=/dev/urandom of=/data/big bs=1M count=900 conv=fsync';

  const rewrite = 'dd if=/dev/urandom of=/data/again bs=1M count=1 iflag=fullblock conv=notrunc,fsync';

  test.each(['ext4', 'xfs'])(
    'writes to a volume with %s fail with "no space" when its pool is full, and succeed when there is space again',
    async (fs) => {
      await createVolume(host, 'thin', { fs, size: '2G' });
      await startIdle(host, 'writer', 'thin');
      await inside(
        host,
        'writer',
        `for i in 1 2 3; do dd if=/dev/urandom of=/data/kept$i bs=1M count=20 conv=fsync 2>/dev/null; done
         sha256sum /data/kept? > /data/sums; : > /data/again; sync /data/sums /data/again`,
      );
      const filled = await host.docker('exec', 'writer', 'sh', '-c', fill);
      expect(filled.stderr).toMatch(/No space left on device/);
      // The volume is not read-only: an empty file can be created, because it needs no new blocks.
      await inside(host, 'writer', ': > /data/small; sync /data/small');
      // The volume may have freed the blocks of the failed write. Fill the pool again, so that it stays
      // nearly full.
      await host.shellOk(
        `cd ${hostPool}; free=$(df -k --output=avail . | tail -1); [ $free -lt 32768 ] || fallocate -l $((free - 32768))K filler`,
      );
      // A program that takes the whole disk at once is faster than the plugin (docs/volumes.md).
      const free = 'df -m /data | tail -1 | tr -s " " | cut -d " " -f 4';
      await waitFor(
        'the volume promises less space than its pool has',
        async () => Number(await inside(host, 'writer', free)) < 32,
      );
      const early = await host.docker(
        'exec',
        'writer',
        'sh',
        '-c',
        'dd if=/dev/zero of=/data/again bs=1M conv=fsync',
      );
      expect(early.stderr).toMatch(/No space left on device/);
      const { error } = await waitFor('the status reports an error', async () => {
        const status = await statusOf(host, 'thin');
        return status.error !== '' && status;
      });
      expect(error).toMatch(/pool default is full.*free some space/s);
      await resizePool(2000);
      await host.shellOk(`rm -f ${hostPool}/filler`);
      await inside(host, 'writer', 'rm /data/big');
      await waitFor(
        'the volume has free space again',
        async () => Number(await inside(host, 'writer', free)) > 1000,
      );
      // Data that is written to the blocks of a failed write must be kept, although the kernel has recorded
      // an error for them.
      await inside(host, 'writer', `${rewrite}; sha256sum /data/again > /data/again.sum`);
      await inside(host, 'writer', `${fill}; sha256sum -c /data/sums >&2`);
      await waitFor('the status reports no error', async () => (await statusOf(host, 'thin')).error === '');
      await host.ok('rm', '-f', 'writer');
      await runOn(host, 'thin', 'sha256sum -c /data/sums /data/again.sum; cat /data/big > /dev/null');
      const file = await waitUntilDetached('thin');
      const checks: Record<string, string[]> = {
        ext4: ['e2fsck', '-fn', file],
        xfs: ['xfs_repair', '-n', '-f', file],
      };
      const [program = '', ...args] = checks[fs] ?? [];
      await host.shellOk([program, ...args].join(' '));
    },
  );

  test('an ext4 volume that became read-only in a completely full pool reports an error, and its container can write again when the pool has space', async () => {
    await createVolume(host, 'thin', { size: '2G' });
    await startIdle(host, 'writer', 'thin');
    await inside(
      host,
      'writer',
      'dd if=/dev/urandom of=/data/kept bs=1M count=20 conv=fsync 2>/dev/null; sha256sum /data/kept > /data/sums; sync /data/sums',
    );
    await host.shell('dd if=/dev/zero of=/var/lib/openebs/pools/default/filler bs=1M count=500 2>/dev/null');
    const filled = await host.docker(
      'exec',
      'writer',
      'sh',
      '-c',
      `${fill}; for i in 1 2 3 4 5 6; do mkdir /data/d$i; dd if=/dev/urandom of=/data/d$i/f bs=4k count=64 conv=fsync; done`,
    );
    expect(filled.stderr).toMatch(/No space left|Read-only|Input\/output/);
    const { error } = await waitFor('the status reports an error', async () => {
      const status = await statusOf(host, 'thin');
      return status.error !== '' && status;
    });
    expect(error).toMatch(/full|read-only/);
    await host.shellOk('rm /var/lib/openebs/pools/default/filler');
    await waitFor('the container writes again', () => inside(host, 'writer', `${rewrite}; echo done`), {
      ignoreErrors: true,
    });
    await host.ok('rm', '-f', 'writer');
    expect(await runOn(host, 'thin', 'sha256sum -c /data/sums; echo ok > /data/ok')).toBe('/data/kept: OK');
    await host.shellOk(`e2fsck -fn ${await waitUntilDetached('thin')}`);
  });

  test('a volume cannot be mounted while its pool is read-only, and the error names the reason', async () => {
    const remount = (how: string) => `mount -o remount,${how} /var/lib/openebs/pools/aging`;
    await createVolume(host, 'old', { pool: 'aging', size: '100M' });
    await runOn(host, 'old', 'echo kept > /data/note');
    await waitFor('the volume is detached', async () => (await statusOf(host, 'old')).attachedTo === '');
    // After a boot with a read-only disk no target has the file open. Simulate this by removing the target.
    const target = `openebs-target-${(await statusOf(host, 'old')).id}`;
    await host.shellOk(`docker rm -f ${target}; ${remount('ro')}`);
    const reason = 'disk.img cannot be opened for writing';
    await waitFor('the status reports the reason', async () =>
      (await statusOf(host, 'old')).error.includes(reason),
    );
    const refused = await tryOn(host, 'old', 'true');
    expect(refused.stderr).toContain(reason);
    await host.shellOk(remount('rw'));
    await waitFor('the status reports no error', async () => (await statusOf(host, 'old')).error === '');
    expect(await runOn(host, 'old', 'cat /data/note')).toBe('kept');
    await host.ok('volume', 'rm', 'old');
  });

  test('a create in a full or read-only pool fails with the reason and leaves nothing behind', async () => {
    await createVolume(host, 'early', { size: '100M' });
    const create = ['volume', 'create', '-d', 'openebs', '-o', 'size=100M', 'late'];
    await host.shellOk(
      'dd if=/dev/zero of=/var/lib/openebs/pools/default/filler bs=1M count=500 2>/dev/null || true',
    );
    const full = await host.docker(...create);
    expect(full.stderr).toMatch(/pool default is full/);
    await host.shellOk('rm /var/lib/openebs/pools/default/filler');
    const readOnly = await host.docker(...create.slice(0, -1), '-o', 'pool=archive', 'frozen');
    expect(readOnly.stderr).toMatch(/pool archive.*read-only/);
    await waitFor(
      'the volume that could not be created is gone',
      async () => (await host.ok('volume', 'ls', '-q')) === 'early',
    );
    await createVolume(host, 'late', { size: '100M' });
    await runOn(host, 'late', 'echo ok > /data/ok');
  });

  test.each(['ext4', 'xfs'])(
    'the first mount of a volume with %s in a full pool succeeds or fails with the reason, and succeeds when there is space',
    async (fs) => {
      for (const leftMiB of [0, 1, 8, 40]) {
        await createVolume(host, 'late', { fs, size: '2G' });
        await host.shell(
          `dd if=/dev/zero of=${hostPool}/filler bs=64k 2>/dev/null; truncate -s -${String(leftMiB)}M ${hostPool}/filler`,
        );
        const before = await tracesOf(host);
        const refused = await tryOn(host, 'late', 'true');
        // The mount can succeed: this depends on how much the file system writes when it is mounted.
        if (refused.code !== 0)
          expect(refused.stderr).toMatch(/volume late: pool default is full: .*free some space/);
        await expectTraces(host, before);
        await host.shellOk(`rm ${hostPool}/filler`);
        expect(await runOn(host, 'late', 'ls -A /data; echo ok > /data/ok; cat /data/ok')).toBe('ok');
        await waitFor('the status reports no error', async () => (await statusOf(host, 'late')).error === '');
        await host.ok('volume', 'rm', 'late');
      }
    },
  );
});

describe('missing or damaged data is reported and never replaced by empty data', () => {
  let state: string;

  beforeAll(async () => {
    host = await startProductHost({ name: 'damage' }, { ...NO_TRASH, VSM_IDLE: 'never' });
    state = join(host.lib, 'openebs');
  });

  afterEach(async () => {
    await cleanUp(host);
  });

  afterAll(async () => {
    await host.close();
  });

  async function restartPlugin(): Promise<void> {
    await disablePlugin(host);
    await host.ok('plugin', 'enable', 'openebs');
  }

  function waitUntilUsable(volume: string): Promise<true> {
    return waitFor(
      `volume ${volume} works with its data`,
      async () => {
        const result = await tryOn(host, volume, 'cat /data/kept; echo ok > /data/ok');
        if (result.code === 0 && result.stdout.trim() === 'kept') return true;
        return expect.fail(result.stderr);
      },
      { everyMs: 1000 },
    );
  }

  /** Creates the volumes `hurt` and `well` with data, and returns the path of the backing file of `hurt`. */
  async function createTwoVolumes(): Promise<string> {
    for (const name of ['hurt', 'well']) {
      await createVolume(host, name, { size: '100M' });
      await runOn(host, name, 'echo kept > /data/kept; sync /data/kept');
    }
    await waitUntilDetached('hurt');
    return poolFile(host, await statusOf(host, 'hurt'));
  }

  const put = (key: string, value: string): Promise<string> => etcd('put', { key, value });

  async function get(key: string): Promise<string> {
    const { kvs } = JSON.parse(await etcd('range', { key })) as { kvs?: { value: string }[] };
    return Buffer.from(kvs?.[0]?.value ?? '', 'base64').toString();
  }

  test('a volume reports that its backing file is missing, truncated, a link or a directory', async () => {
    const file = await createTwoVolumes();
    const { id } = await statusOf(host, 'hurt');
    const damages: readonly (readonly [RegExp, () => void])[] = [
      [/disk\.img is missing/, () => undefined],
      [
        /disk\.img.*(not a file|symbolic link)/,
        () => {
          symlinkSync(`${file}.away`, file);
        },
      ],
      [
        /disk\.img.*(not a file|directory)/,
        () => {
          mkdirSync(file);
        },
      ],
      [
        /has 4096 bytes/,
        () => {
          writeFileSync(file, '');
          truncateSync(file, 4096);
        },
      ],
    ];
    renameSync(file, `${file}.away`);
    for (const [reason, damage] of damages) {
      damage();
      // A running target still has the old file open. Only the next target checks the path.
      await host.ok('rm', '-f', `openebs-target-${id}`);
      await waitFor('the status reports the reason', async () =>
        reason.test((await statusOf(host, 'hurt')).error),
      );
      const refused = await tryOn(host, 'hurt', 'true');
      expect(refused.code).not.toBe(0);
      expect(refused.stderr).toMatch(reason);
      await waitUntilUsable('well');
      rmSync(file, { recursive: true, force: true });
    }
    expect(existsSync(file)).toBe(false);
    renameSync(`${file}.away`, file);
    await waitUntilUsable('hurt');
  });

  test('a volume whose pool directory is missing cannot be removed, and works again when the directory is back', async () => {
    await createTwoVolumes();
    await startIdle(host, 'user', 'well');
    const pool = join(state, 'pools/default');
    renameSync(pool, join(host.lib, 'away'));
    try {
      const refused = await host.docker('volume', 'rm', 'hurt');
      expect(refused.stderr).toMatch(/pool default does not exist.*mount its disk/s);
      // The plugin creates an empty directory. A disk that is not mounted after a boot looks the same.
      await restartPlugin();
      await waitFor('the plugin has created the pool directory', () => existsSync(pool));
      expect(readdirSync(pool)).toEqual([]);
      const empty = await waitFor('the plugin has started', async () => {
        const result = await host.docker('volume', 'rm', 'hurt');
        return !result.stderr.includes('still starting') && result;
      });
      expect(empty.stderr).toMatch(/pool default is empty, although volumes are recorded in it/);
      const created = await host.docker('volume', 'create', '-d', 'openebs', '-o', 'size=100M', 'late');
      expect(created.stderr).toMatch(/pool default is empty/);
      // A running container still has the old file open.
      await inside(host, 'user', 'echo more > /data/more; sync /data/more');
    } finally {
      rmSync(pool, { recursive: true, force: true });
      renameSync(join(host.lib, 'away'), pool);
    }
    await waitUntilUsable('hurt');
    await waitUntilUsable('well');
    await waitFor(
      'the volume that could not be created is gone',
      async () => (await host.ok('volume', 'ls', '-q')) === 'hurt\nwell',
    );
  });

  test('damaged or missing spec files of data-plane containers are recreated', async () => {
    await createTwoVolumes();
    const { id } = await statusOf(host, 'hurt');
    const directory = join(state, `containers/openebs-target-${id}`);
    for (const damage of [
      () => {
        writeFileSync(join(directory, 'spec'), 'garbage\0\n');
      },
      () => {
        rmSync(join(directory, 'spec'));
      },
      () => {
        rmSync(directory, { recursive: true });
      },
    ]) {
      damage();
      await host.ok('rm', '-f', `openebs-target-${id}`);
      await waitUntilUsable('hurt');
    }
    // While the container runs: truncate its spec after the first line, and delete its control socket.
    await startIdle(host, 'user', 'hurt');
    const whole = readFileSync(join(directory, 'spec'), 'utf8');
    writeFileSync(join(directory, 'spec'), whole.slice(0, whole.indexOf('\n') + 1));
    // The target starts in the background, because this host uses the volume without it.
    await waitFor('the target listens', () => existsSync(join(directory, 'ctl')));
    rmSync(join(directory, 'ctl'));
    await waitFor(
      'the spec is complete again',
      () => readFileSync(join(directory, 'spec'), 'utf8') === whole,
    );
    await host.ok('rm', '-f', `openebs-target-${id}`);
    await inside(host, 'user', 'echo on > /data/on; sync /data/on');
    await host.ok('rm', '-f', 'user');
    for (const file of ['spec', 'etcd.json', 'server.key'])
      writeFileSync(join(state, 'containers/openebs-etcd', file), 'garbage\n');
    await host.ok('rm', '-f', 'openebs-etcd');
    await waitFor(
      'etcd accepts writes again',
      async () => {
        await createVolume(host, 'later', { size: '100M' });
        return true;
      },
      { ignoreErrors: true },
    );
    await waitUntilUsable('well');
  });

  test('damaged records of one volume do not affect other volumes', async () => {
    await createTwoVolumes();
    const { id } = await statusOf(host, 'hurt');
    const plugin = await host.pluginPid();
    for (const key of [`/openebs/targets/${id}`, '/openebs/volumes/hurt', `/openebs/attachments/${id}`]) {
      const good = await get(key);
      await put(key, '{"schema":1,');
      await waitFor('a mount fails because of the damaged record', async () => {
        const refused = await tryOn(host, 'hurt', 'true');
        return refused.code !== 0 && refused.stderr.includes(`record at ${key} is damaged`);
      });
      await waitUntilUsable('well');
      await createVolume(host, 'new', { size: '100M' });
      await host.ok('volume', 'rm', 'new');
      if (good === '') await etcd('deleterange', { key });
      else await put(key, good);
      await waitUntilUsable('hurt');
    }
    expect(await host.pluginPid(), 'the plugin did not restart').toBe(plugin);
  });

  test('a volume with records of a newer version is listed, cannot be used, and its records are not changed', async () => {
    await createTwoVolumes();
    await startIdle(host, 'user', 'hurt');
    const { id } = await statusOf(host, 'hurt');
    const known = await host.ok('volume', 'ls', '-q');
    const reason =
      'written by a newer version of this plugin (schema 2; the version on this host reads only schema 1): upgrade the plugin';
    for (const key of ['/openebs/volumes/hurt', `/openebs/targets/${id}`, `/openebs/attachments/${id}`]) {
      const good = await get(key);
      const newer = JSON.stringify({
        ...(JSON.parse(good) as object),
        schema: 2,
        more: ['a field of a newer version'],
      });
      await put(key, newer);
      for (const restart of key.includes('volumes') ? [false, true] : [false]) {
        if (restart) await restartPlugin();
        await waitFor(
          'the status reports the newer version',
          async () => (await statusOf(host, 'hurt')).error.includes(reason),
          { ignoreErrors: true },
        );
        expect(await host.ok('volume', 'ls', '-q')).toBe(known);
        expect((await tryOn(host, 'hurt', 'true')).stderr).toContain(reason);
        expect(await inside(host, 'user', 'echo more >> /data/more; sync /data/more; cat /data/kept')).toBe(
          'kept',
        );
        await waitUntilUsable('well');
      }
      expect((await host.docker('volume', 'rm', '-f', 'hurt')).stderr).toMatch(/in use|newer version/);
      expect(await get(key), 'the record is unchanged').toBe(newer);
      await put(key, good);
      await waitUntilUsable('hurt');
    }
    await host.ok('rm', '-f', 'user');
    await waitUntilDetached('hurt');
    const key = '/openebs/volumes/hurt';
    const good = await get(key);
    await put(key, good.replace('"schema":1', '"schema":2'));
    await waitFor('the status reports the newer version', async () =>
      (await statusOf(host, 'hurt')).error.includes(reason),
    );
    expect((await host.docker('volume', 'rm', 'hurt')).stderr).toContain(reason);
    await put(key, good);
    await waitUntilUsable('hurt');
  });

  test('the plugin recreates its own damaged files if possible, and otherwise reports their names', async () => {
    await createTwoVolumes();
    await startIdle(host, 'user', 'well');
    const reportsDamage = async (name: string, reason: RegExp): Promise<void> => {
      const file = join(state, name);
      copyFileSync(file, `${file}.good`);
      writeFileSync(file, '{"no');
      await restartPlugin();
      await waitFor('the log names the damaged file', () => reason.test(host.log()));
      await inside(host, 'user', 'echo x > /data/x; sync /data/x');
      renameSync(`${file}.good`, file);
      await waitUntilUsable('hurt');
    };
    await reportsDamage('node.json', /node\.json is damaged: restore it/);
    await reportsDamage('certificates/ca.crt', /certificate authority.*ca\.crt is damaged/);
    for (const name of ['certificates/client.crt', 'certificates/server.key', 'cache/records.json']) {
      writeFileSync(join(state, name), 'garbage');
      chmodSync(join(state, name), 0o600);
      await restartPlugin();
      await waitUntilUsable('hurt');
    }
    writeFileSync(join(host.run, 'openebs/mounts.json'), '{"volumes":3');
    await restartPlugin();
    await waitUntilUsable('well');
    await host.ok('rm', '-f', 'user');
    await waitUntilDetached('well');
    const incarnation = join(state, 'etcd-incarnation.json');
    const good = readFileSync(incarnation, 'utf8');
    writeFileSync(incarnation, '{"no');
    await host.ok('rm', '-f', 'openebs-etcd');
    await waitFor('the log names the damaged file', () =>
      host.log().includes('etcd-incarnation.json is damaged'),
    );
    writeFileSync(incarnation, good);
    await waitFor(
      'etcd accepts writes again',
      async () => {
        await createVolume(host, 'later', { size: '100M' });
        return true;
      },
      { everyMs: 1000, ignoreErrors: true },
    );
  });
});

test('no volume is lost while the root disk is full, and all volumes work again when there is space', async () => {
  host = await startLabHost({ name: 'root', plugin: true });
  try {
    mkdirSync(join(host.lib, 'openebs'), { recursive: true });
    await host.shellOk('mount -t tmpfs -o size=700M openebs-volatile /var/lib/openebs');
    await installPlugin(host, { settings: NO_TRASH });
    await createVolume(host, 'early', { size: '100M' });
    await runOn(host, 'early', 'echo kept > /data/kept; sync /data/kept');
    await host.shell('dd if=/dev/zero of=/var/lib/openebs/filler bs=64k 2>/dev/null');
    const acknowledged = ['early'];
    for (const name of ['one', 'two', 'three']) {
      const result = await host.docker('volume', 'create', '-d', 'openebs', '-o', 'size=100M', name);
      if (result.code === 0) acknowledged.push(name);
      else expect(result.stderr).toMatch(/full|space/i);
    }
    // etcd exits when it has no space for a write. It allocates its log in segments of 64 MB, so the test
    // must write that much. The journal of events alone would need minutes.
    let last: unknown;
    await waitFor(
      'etcd has stopped because of the full disk',
      async () => {
        for (let written = 0; written < 40; written += 1)
          await etcd('put', { key: '/filler', value: 'x'.repeat(500_000) }).catch(() => undefined);
        const { code, stderr } = await host.docker('volume', 'create', '-d', 'openebs', 'four');
        last = { code, stderr };
        const reason =
          'the disk of this host is full: free some space at /var/lib/openebs/etcd, where less than 64 MiB are left';
        return code !== 0 && stderr.includes(reason);
      },
      { timeoutMs: LONG_WAIT_MS, everyMs: 100, ignoreErrors: true },
    ).catch(async (reason: unknown) => {
      const disk = await host.shell('df -k /var/lib/openebs; ls -la /var/lib/openebs/etcd/member/wal');
      throw new Error(`${String(reason)}; the last create: ${JSON.stringify(last)}\n${disk.stdout}`);
    });
    const used = await tryOn(host, 'early', 'cat /data/kept');
    if (used.code !== 0) expect(used.stderr).toMatch(/full|space/i);
    await host.shellOk('rm /var/lib/openebs/filler');
    await waitFor(
      'volumes can be created and used again',
      async () => {
        await createVolume(host, 'late', { size: '100M' });
        return (await runOn(host, 'early', 'cat /data/kept')) === 'kept';
      },
      { timeoutMs: LONG_WAIT_MS, everyMs: 1000, ignoreErrors: true },
    );
    const now = (await host.ok('volume', 'ls', '-q')).split('\n');
    for (const name of acknowledged) expect(now).toContain(name);
    for (const name of acknowledged) await runOn(host, name, 'echo ok > /data/ok');
  } finally {
    await host.close();
  }
});
