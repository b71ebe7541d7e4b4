/** The cure of fragments, on real file systems and with the real keeper, without an engine. */
import * as fs from 'node:fs';
import { describe, expect, it, onTestFinished } from 'vitest';
import { reserveOf } from '../../../src/dataplane/pools/pool-space.js';
import { ignore, labelOf } from '../../contract/snapshots-contract.js';
import { waitFor } from '../../support/exec.js';
import { type PoolFileSystem, PoolHost, run } from '../../support/real-pools.js';

const [BLOCK, MIB] = [4096, 2 ** 20];
/** The rest of the volume is a hole. */
const DATA_BYTES = 64 * MIB;
/** The hold of a file without extents. */
const SHORTEST_MS = 20;
const host = new PoolHost();
const { ctx } = host;
let pools = 0;

/** Makes a volume in which every fourth block was written after a snapshot. */
async function createFragmented(type: PoolFileSystem, { isSharedByPlugin = true } = {}) {
  const name = `${type}-${String((pools += 1))}`;
  host.addPool(name, type, '1G');
  const pool = host.startPools().of(name);
  const replica = {
    pool: name,
    volumeId: `v${String(pools).padStart(9, '0')}`,
    sizeBytes: 2 * DATA_BYTES,
    generation: 1,
    isThick: false,
  };
  await pool.create(ctx, replica, () => Promise.resolve(false));
  const file = host.fileOf(replica);
  const content = Buffer.alloc(replica.sizeBytes).fill('first', 0, DATA_BYTES);
  // As containers write: through a loop device with direct I/O.
  const device = run('losetup', '--find', '--show', '--direct-io=on', '--sector-size=4096', file);
  const disk = await fs.promises.open(device, 'r+');
  onTestFinished(async () => {
    await disk.close();
    run('losetup', '--detach', device);
    host.removePool(name);
  });
  const write = async (offsets: readonly number[], text: string) => {
    for (const at of offsets)
      await disk.write(content.fill(`${text} ${String(at)}`, at, at + BLOCK), at, BLOCK, at);
    await disk.sync();
  };
  const take = async (snapshot: string) => {
    const { shareableBytes } = await pool.claims.count(replica);
    const claim = await pool.claims.add(replica, { sharedBytes: shareableBytes, copyBytes: 0 });
    await pool.snapshots.capture(ctx, replica, snapshot, ignore);
    await pool.snapshots.commit(ctx, replica, labelOf(snapshot));
    claim.release();
  };
  await disk.write(content, 0, DATA_BYTES, 0);
  await disk.sync();
  if (isSharedByPlugin) await take('first');
  else run('cp', '--reflink', file, `${file}.foreign`);
  await write(
    Array.from({ length: DATA_BYTES / (4 * BLOCK) }, (_, index) => index * 4 * BLOCK),
    'second',
  );
  if (isSharedByPlugin) await take('second');
  return {
    pool,
    replica,
    file,
    write,
    take,
    cure: (holdMs = SHORTEST_MS) => pool.snapshots.defragment!(ctx, replica, holdMs),
    extents: async () => (await host.mounter.measureFile(ctx, file)).extents,
    hasContent: () => {
      run('dd', `if=${file}`, `of=${host.root}/read`, 'iflag=direct', 'bs=4M', 'status=none');
      return fs.readFileSync(`${host.root}/read`).equals(content);
    },
  };
}

describe.each(['xfs', 'btrfs'] as const)('on %s', { timeout: 300_000 }, (type) => {
  it('shortens the hold, and takes only the space that the volume has claimed', async () => {
    const { cure, extents, file, hasContent, pool, replica } = await createFragmented(type);
    expect(await extents()).toBeGreaterThan(8000);
    expect(await pool.snapshots.estimate(ctx, replica)).toMatchObject({ isFragmented: true });
    const measure = async () => {
      run('sync', '--file-system', file);
      await pool.claims.count(replica);
      return { ...(await pool.disk()), changedAtMs: fs.statSync(file).mtimeMs };
    };
    const before = await measure();
    expect(await cure()).toBe('ended');
    const after = await measure();
    expect(await extents()).toBeLessThan(100);
    expect(await pool.snapshots.estimate(ctx, replica)).not.toHaveProperty('isFragmented');
    expect(after.freeBytes).toBeGreaterThan(before.freeBytes - 8 * MIB);
    expect(after.changedAtMs).toBe(before.changedAtMs);
    expect((await pool.claims.count(replica)).writtenBytes).toBe(DATA_BYTES);
    expect(hasContent()).toBe(true);
  });

  it('loses no write of a device that works meanwhile', async () => {
    const { cure, extents, hasContent, write } = await createFragmented(type);
    const before = await extents();
    const curing = { hasEnded: false };
    const cured = cure().finally(() => (curing.hasEnded = true));
    // Each round writes to half of the windows, so that some copies are outdated, and some are not.
    for (let round = 0; !curing.hasEnded; round += 1) {
      const at = (window: number) => (2 * window + (round % 2)) * 2 * MIB + (round % 512) * BLOCK;
      await write(
        Array.from({ length: 16 }, (_, window) => at(window)),
        `round ${String(round)}`,
      );
    }
    await cured;
    await cure();
    expect(await extents()).toBeLessThan(before / 10);
    expect(hasContent()).toBe(true);
  });

  it('rewrites no more than it must', async () => {
    const { cure, pool, replica } = await createFragmented(type);
    const { holdMs } = await pool.snapshots.estimate(ctx, replica);
    await cure(SHORTEST_MS + 0.75 * (holdMs - SHORTEST_MS));
    const { sharedBytes } = await pool.claims.count(replica);
    expect(sharedBytes / DATA_BYTES).toBeCloseTo(0.75, 1);
  });

  it('leaves the room for the next scheduled snapshot', async () => {
    const { cure, pool, replica } = await createFragmented(type);
    const disk = await pool.disk();
    const fillerBytes = disk.freeBytes - 1.5 * reserveOf(disk) - disk.sizeBytes / 10 - 32 * MIB;
    run('fallocate', '--length', String(Math.round(fillerBytes)), `${host.directoryOf(pool.name)}/filler`);
    await cure();
    await cure();
    const rewrittenBytes = DATA_BYTES - (await pool.claims.count(replica)).sharedBytes;
    expect(rewrittenBytes).toBeGreaterThan(8 * MIB);
    expect(rewrittenBytes).toBeLessThan(20 * MIB);
  });

  it('gives way to a snapshot, and survives the death of the keeper', async () => {
    const { cure, extents, hasContent, take } = await createFragmented(type);
    const untilCuring = () => waitFor('the cure has begun', () => host.hasJob('defragment'), { everyMs: 5 });
    const interrupted = cure();
    await untilCuring();
    await take('third');
    expect(await interrupted).toBe('interrupted');
    await waitFor('the job has ended', () => !host.hasJob('defragment'));

    const killed = cure().catch((reason: unknown) => reason);
    await untilCuring();
    await host.restartKeeper();
    expect(await killed).toMatchObject({ code: 'unavailable' });
    await cure();
    expect(await extents()).toBeLessThan(100);
    expect(hasContent()).toBe(true);
  });

  it('leaves a volume alone that shares blocks only with the snapshot of another program', async () => {
    const { cure, extents } = await createFragmented(type, { isSharedByPlugin: false });
    const before = await extents();
    await cure();
    expect(await extents()).toBe(before);
  });
});
