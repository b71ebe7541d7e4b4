/**
 * The snapshots of a file pool under faults of their pool: real file systems and the real keeper, without an
 * engine.
 */
import * as fs from 'node:fs';
import { join } from 'node:path';
import { afterEach, describe, expect, it } from 'vitest';
import type { Replica } from '../../../src/dataplane/pools/pool.js';
import type { Pools } from '../../../src/dataplane/pools/pools.js';
import { hookFailPoints } from '../../../src/lib/fail-points.js';
import { ignore, labelOf } from '../../contract/snapshots-contract.js';
import { waitFor } from '../../support/exec.js';
import { type PoolFileSystem, PoolHost, readText, run } from '../../support/real-pools.js';

const MIB = 2 ** 20;
const host = new PoolHost();
const { ctx } = host;

afterEach(() => {
  hookFailPoints(null);
});

/** A plugin with one pool and one volume. */
interface Plugin {
  readonly pools: Pools;
  readonly replica: Replica;
}

function startPlugin(pool: string): Plugin {
  const replica = { pool, volumeId: 'v111111111', sizeBytes: 8 * MIB, generation: 1, isThick: false };
  return { pools: host.startPools(), replica };
}

async function createVolume(pool: string, type: PoolFileSystem): Promise<Plugin> {
  host.addPool(pool, type);
  const plugin = startPlugin(pool);
  await plugin.pools.of(plugin.replica.pool).create(ctx, plugin.replica, () => Promise.resolve(false));
  return plugin;
}

async function take({ pools, replica }: Plugin, name: string): Promise<void> {
  await pools.of(replica.pool).snapshots.capture(ctx, replica, name, ignore);
  await pools.of(replica.pool).snapshots.commit(ctx, replica, labelOf(name));
}

const cloneOf = (replica: Replica): Replica => ({ ...replica, volumeId: 'v222222222' });
const snapshotsOf = ({ pool, volumeId }: Replica) => join(host.directoryOf(pool), `snapshots-${volumeId}`);
const unfinishedIn = (pool: string) =>
  fs.readdirSync(host.directoryOf(pool)).filter((name) => name.startsWith('unfinished-'));

/** Returns the content of the volume, of its clone and of each snapshot. */
async function contentsOf({ pools, replica }: Plugin): Promise<Record<string, string>> {
  const contents: Record<string, string> = {};
  for (const [name, one] of Object.entries({ volume: replica, clone: cloneOf(replica) }))
    if ((await pools.of(one.pool).sizeOf(one)) !== null) contents[name] = host.read(one);
  for (const { name } of await pools.of(replica.pool).snapshots.list(replica))
    contents[`@${name}`] = readText(join(snapshotsOf(replica), name, 'disk.img'));
  return contents;
}

interface Change {
  readonly act: (plugin: Plugin) => Promise<unknown>;
  readonly after: Record<string, string>;
}

const BEFORE = { volume: 'new', '@a': 'old' };
const changes: Record<string, Change> = {
  snapshot: { act: (plugin) => take(plugin, 'b'), after: { ...BEFORE, '@b': 'new' } },
  deletion: {
    act: ({ pools, replica }) => pools.of(replica.pool).snapshots.delete(ctx, replica, 'a'),
    after: { volume: 'new' },
  },
  rollback: {
    async act({ pools, replica }) {
      const rollback = { name: 'a', kept: labelOf('kept'), progress: ignore };
      const generation = await pools.of(replica.pool).snapshots.rollBack(ctx, replica, rollback);
      expect(generation).toBe(2);
      await pools.of(replica.pool).verify({ ...replica, generation });
    },
    after: { volume: 'old', '@a': 'old', '@kept': 'new' },
  },
  clone: {
    act: ({ pools, replica }) =>
      pools
        .of(cloneOf(replica).pool)
        .snapshots.clone(ctx, cloneOf(replica), { origin: replica, name: 'a', progress: ignore }),
    after: { ...BEFORE, clone: 'old' },
  },
};

/** How much of what was not synced is on the disk when its file system stops. */
const losses = {
  nothing: ['shutdown'],
  'the names, but no data': ['shutdown -f'],
  'all, as after a kill': ['syncfs', 'shutdown -f'],
};

let crashes = 0;

/**
 * Stops the file system at the fail point with this number, or after the change. Returns true if that was
 * after it.
 */
async function crashAt(
  base: string,
  number: number,
  { act, after }: Change,
  commands: string[],
): Promise<boolean> {
  const [pool, rebooted] = [`crash${String(++crashes)}`, `boot${String(crashes)}`];
  host.addCopyOf(base, pool);
  const stop = () =>
    run('xfs_io', '-x', ...commands.flatMap((command) => ['-c', command]), host.directoryOf(pool));
  const passed: string[] = [];
  const plugin = startPlugin(pool);
  await plugin.pools.of(plugin.replica.pool).verify(plugin.replica);
  hookFailPoints((point) => {
    if (passed.length > number || passed.push(point) <= number) return undefined;
    stop();
    return Promise.reject(new Error('the power has failed'));
  });
  const isComplete = await act(plugin).then(
    () => passed.length <= number,
    (reason: unknown) => (passed.length > number ? false : Promise.reject(reason as Error)),
  );
  hookFailPoints(null);
  if (isComplete) stop();
  host.addCopyOf(pool, rebooted);
  host.removePool(pool);

  const next = startPlugin(rebooted);
  const where = `stopped ${isComplete ? 'at the end' : passed.at(-1)!}`;
  const allowed = isComplete ? [after] : [BEFORE, after];
  const found = await contentsOf(next);
  expect(allowed, where).toContainEqual(found);
  await next.pools.of(next.replica.pool).maintain(ctx, next.replica);
  const directories = Object.keys(found).filter((name) => name.startsWith('@'));
  await waitFor('nothing is left over', () => {
    expect(fs.readdirSync(snapshotsOf(next.replica)), where).toHaveLength(directories.length);
    expect(unfinishedIn(rebooted), where).toEqual([]);
    return true;
  });
  await act(next);
  expect(await contentsOf(next), where).toEqual(after);
  host.removePool(rebooted);
  return isComplete;
}

// btrfs cannot be stopped in this way on most kernels.
describe.each(['ext4', 'xfs'] as const)('a power failure in a pool on %s', (type) => {
  it.each(Object.entries(changes))(
    'leaves all or nothing of a %s, which can be repeated',
    async (name, change) => {
      const base = `${type}-${name}`;
      const plugin = await createVolume(base, type);
      host.write(plugin.replica, 'old');
      await take(plugin, 'a');
      host.write(plugin.replica, 'new');
      run('fsfreeze', '-f', host.directoryOf(base));
      try {
        for (const commands of Object.values(losses)) {
          let number = 0;
          while (!(await crashAt(base, number, change, commands))) number++;
          expect(number).toBeGreaterThan(1);
        }
      } finally {
        run('fsfreeze', '-u', host.directoryOf(base));
      }
    },
  );
});

/**
 * Starts a capture that hangs, because its pool freezes after the last check. The caller must thaw the pool.
 */
async function freezeDuringCapture(pool: string) {
  const { replica } = await createVolume(pool, 'ext4');
  host.write(replica, 'data');
  let copies = 0;
  const pools = host.startPools((job) => {
    if (job !== 'erase' && ++copies === 1) run('fsfreeze', '-f', host.directoryOf(pool));
  });
  const failure = pools
    .of(replica.pool)
    .snapshots.capture(ctx, replica, 'a', ignore)
    .catch((reason: unknown) => reason);
  await waitFor('the keeper copies', () => host.hasJob('duplicate'));
  return { pools, replica, failure };
}

async function expectRecovery(plugin: Plugin): Promise<void> {
  const { pools, replica } = plugin;
  const isClean = () =>
    pools
      .of(replica.pool)
      .maintain(ctx, replica)
      .then(() => unfinishedIn(replica.pool).length === 0);
  // The pool counts as stuck until the plugin has got the answers to its last probes.
  await waitFor('the copy is gone', isClean, { ignoreErrors: true });
  await waitFor('the pool answers', () => take(plugin, 'b').then(() => true), { ignoreErrors: true });
  expect(await contentsOf(plugin)).toEqual({ volume: 'data', '@b': 'data' });
}

it('a copy in a pool that freezes ends with an error, and no thread of the plugin waits', async () => {
  const plugin = await freezeDuringCapture('frozen');
  try {
    expect(String(await plugin.failure)).toMatch(/pool frozen does not answer/);
    await expect(take(plugin, 'a')).rejects.toThrow(/pool frozen does not answer/);
    expect(await plugin.pools.of(plugin.replica.pool).snapshots.list(plugin.replica)).toEqual([]);
    const threads = fs.readdirSync('/proc/self/task');
    const waits = threads.map((id) => fs.readFileSync(`/proc/self/task/${id}/wchan`, 'utf8'));
    expect(waits.filter((wait) => wait.includes('percpu_rwsem'))).toEqual([]);
  } finally {
    run('fsfreeze', '-u', host.directoryOf('frozen'));
  }
  await expectRecovery(plugin);
});

it('a deletion returns while the keeper still erases, which it finishes in the background', async () => {
  const plugin = await createVolume('slow', 'xfs');
  const { replica } = plugin;
  await take(plugin, 'a');
  const pools = host.startPools(() => run('fsfreeze', '-f', host.directoryOf('slow')));
  await pools.of(replica.pool).snapshots.delete(ctx, replica, 'a');
  await waitFor('the keeper erases', () => host.hasJob('erase'));
  try {
    expect(await pools.of(replica.pool).snapshots.list(replica)).toEqual([]);
    expect(unfinishedIn('slow').length).toBe(1);
  } finally {
    run('fsfreeze', '-u', host.directoryOf('slow'));
  }
  await waitFor('the data is gone', () => unfinishedIn('slow').length === 0);
});

it('a copy whose keeper is killed fails, and leaves nothing', async () => {
  const plugin = await freezeDuringCapture('killed');
  try {
    await host.restartKeeper();
  } finally {
    run('fsfreeze', '-u', host.directoryOf('killed'));
  }
  expect(String(await plugin.failure)).toMatch(/openebs-keeper.* has stopped/);
  await expectRecovery(plugin);
});

it.each(['ext4', 'xfs', 'btrfs'] as const)(
  'on %s, a pool without one free block can delete snapshots',
  async (type) => {
    const plugin = await createVolume(`full-${type}`, type);
    const { pools, replica } = plugin;
    for (const name of ['a', 'b']) await take(plugin, name);
    const script =
      'cd "$0"; fallocate --length 1G large; cat /dev/zero >rest; i=0; while [ $i -lt 300 ] && mkdir d$i; do i=$((i+1)); done; true';
    run('sh', '-c', `(${script}) 2>/dev/null`, host.directoryOf(replica.pool));
    await pools.of(replica.pool).snapshots.delete(ctx, replica, 'a');
    expect(await pools.of(replica.pool).snapshots.list(replica)).toMatchObject([{ name: 'b' }]);
    await pools.of(replica.pool).delete(replica);
    expect(fs.existsSync(snapshotsOf(replica))).toBe(false);
  },
);

function addByHand(replica: Replica, name: string, sequence: number): void {
  const directory = join(snapshotsOf(replica), name);
  const first = JSON.parse(fs.readFileSync(join(snapshotsOf(replica), 's0/snapshot.json'), 'utf8')) as object;
  fs.mkdirSync(directory);
  fs.copyFileSync(host.fileOf(replica), join(directory, 'disk.img'), fs.constants.COPYFILE_FICLONE_FORCE);
  fs.writeFileSync(join(directory, 'snapshot.json'), JSON.stringify({ ...first, sequence }));
}

it('a volume can have 1,000 snapshots, go to the trash with them, and be purged', async () => {
  const plugin = await createVolume('many', 'xfs');
  const { pools, replica } = plugin;
  const names = Array.from({ length: 1000 }, (_, index) => `s${String(index)}`);
  for (const [index, name] of names.entries()) {
    host.write(replica, name);
    // Each commit waits for the disk several times, so a thousand of them would take minutes.
    if (index % 100 === 0 || index >= 995) await take(plugin, name);
    else addByHand(replica, name, index + 1);
  }
  expect((await pools.of(replica.pool).snapshots.list(replica)).map(({ name }) => name)).toEqual(names);
  await pools
    .of(replica.pool)
    .snapshots.rollBack(ctx, replica, { name: 's500', kept: labelOf('kept'), progress: ignore });
  expect(await contentsOf(plugin)).toMatchObject({ volume: 's500', '@s0': 's0', '@kept': 's999' });
  await pools.of(replica.pool).trash(replica, '');
  expect(await pools.collect('all', (pool) => pool.listTrash())).toMatchObject([
    { volumeId: replica.volumeId },
  ]);
  await pools.of(replica.pool).purge(replica);
  expect(fs.readdirSync(host.directoryOf('many'))).toEqual(['.openebs-pool']);
});

it('a snapshot with very many shared extents is expected to hold writers for long, and its deletion frees all of its space', async () => {
  const plugin = await createVolume('shredded', 'xfs');
  const replica = { ...plugin.replica, sizeBytes: 128 * MIB };
  await plugin.pools.of(plugin.replica.pool).grow(ctx, plugin.replica, replica.sizeBytes);
  const writeEach = (stepBytes: number, byte: number) => {
    const file = fs.openSync(host.fileOf(replica), 'r+');
    for (let at = 0; at < replica.sizeBytes; at += stepBytes)
      fs.writeSync(file, Buffer.alloc(4096, byte), 0, 4096, at);
    fs.fsyncSync(file);
    fs.closeSync(file);
  };
  // As before each real snapshot. Otherwise xfs keeps space for further overwrites.
  (await plugin.pools.of(replica.pool).claims.add(replica, { sharedBytes: 1, copyBytes: 0 })).release();
  writeEach(8192, 1);
  const freeBytes = () => fs.statfsSync(host.directoryOf(replica.pool)).bavail * 4096;
  const before = freeBytes();
  expect((await plugin.pools.of(replica.pool).snapshots.estimate(ctx, replica)).holdMs).toBeGreaterThan(100);
  await take({ pools: plugin.pools, replica }, 'a');
  writeEach(16_384, 2);
  expect(freeBytes()).toBeLessThan(before - 30 * MIB);
  await plugin.pools.of(replica.pool).snapshots.delete(ctx, replica, 'a');
  expect(await plugin.pools.of(replica.pool).snapshots.list(replica)).toEqual([]);
  await waitFor(
    'the space is free',
    () => unfinishedIn(replica.pool).length === 0 && freeBytes() > before - 8 * MIB,
  );
});
