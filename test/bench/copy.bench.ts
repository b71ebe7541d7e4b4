/** Measures the sparse copy of a snapshot in a directory of this machine, without an engine. */
import { mkdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'vitest';
import { copyFile } from '../../src/dataplane/pools/file/keeper-jobs.js';
import { execOk } from '../support/exec.js';
import { PoolHost, run } from '../support/real-pools.js';
import { atLeast, BULK_MIB, median, report, sized } from './table.js';

const host = new PoolHost({ isMeasured: true });
const pool = 'default';
const source = join(host.directoryOf(pool), 'source.img');
const directory = join(host.directoryOf(pool), 'copy');
const PIECES = sized(16, 1);
const PIECE_MIB = BULK_MIB / PIECES;

/** Times in ms. */
interface Times {
  readonly taken: number;
  readonly synced: number;
}

/**
 * `copy` returns the function that syncs. The source is not in the page cache, because a volume writes with
 * direct I/O.
 */
async function measure(copy: () => Promise<() => Promise<unknown>>): Promise<Times> {
  mkdirSync(directory);
  run('dd', `if=${source}`, 'iflag=nocache', 'count=0', 'status=none');
  const start = performance.now();
  const sync = await copy();
  const taken = performance.now() - start;
  await sync();
  const synced = performance.now() - start;
  rmSync(directory, { recursive: true });
  return { taken, synced };
}

async function copyByKeeper() {
  const copy = await copyFile(host.ctx, host.poolPaths, { pool, source, directory, mode: 'copy' });
  return () => copy.synced(host.ctx);
}

async function copyByCp() {
  const file = join(directory, 'disk.img');
  await execOk('cp', ['--sparse=always', '--reflink=never', source, file]);
  return () => execOk('sync', [file]);
}

test('measures a sparse copy', async () => {
  mkdirSync(host.directoryOf(pool), { recursive: true });
  for (let piece = 0; piece < PIECES; piece++) {
    const place = [`seek=${String(piece * 640)}`, `count=${String(PIECE_MIB)}`];
    run(
      'dd',
      'if=/dev/urandom',
      `of=${source}`,
      'bs=1M',
      'iflag=fullblock',
      'conv=notrunc,fsync',
      'status=none',
      ...place,
    );
  }
  const [ours, theirs]: [Times[], Times[]] = [[], []];
  for (let round = 0; round < sized(3, 1); round++) {
    theirs.push(await measure(copyByCp));
    ours.push(await measure(copyByKeeper));
  }
  const speed = (all: Times[], step: keyof Times) =>
    (BULK_MIB * 1000) / median(all.map((times) => times[step]));
  const steps = { taken: 'until its source is free', synced: 'until it is on the disk' };
  for (const step of ['taken', 'synced'] as const)
    atLeast(`sparse copy: ${steps[step]}`, speed(ours, step), {
      unit: 'MiB/s',
      goal: 0.8 * speed(theirs, step),
      yardstick: `80 % of cp --sparse=always (${speed(theirs, step).toFixed(0)} MiB/s)`,
    });
  report('copy');
});
