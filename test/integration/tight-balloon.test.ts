/** When a volume needs a limit of its unwritten data. A file system in memory stands for the volume. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { isTight } from '../../src/dataplane/file-systems/balloon.js';
import { planBalloons } from '../../src/volumes/space/balloon-plan.js';
import { run } from '../support/real-pools.js';

const GIB = 2 ** 30;
const SIZE_BYTES = 8192 * GIB;

it('a volume has its limit before its own writes can leave it less than 8 GiB', async () => {
  const mountpoint = mkdtempSync(join(tmpdir(), 'tight-'));
  run('mount', '-t', 'tmpfs', '-o', `size=${String(SIZE_BYTES)}`, 'volume', mountpoint);
  onTestFinished(() => {
    run('umount', '--lazy', mountpoint);
    rmSync(mountpoint, { recursive: true });
  });
  const unlimited: number[] = [];
  for (const freeGib of [10, 20, 30, 40, 60, 4000]) {
    const plan = (written: number, balloon: number) =>
      planBalloons({ sizeBytes: 1.1 * freeGib * GIB, freeBytes: freeGib * GIB - written }, [
        { free: SIZE_BYTES - balloon - written, balloon, pending: 0, growth: Infinity },
      ])[0]!;
    const balloon = plan(0, 0);
    if (await isTight(mountpoint, balloon)) continue;
    unlimited.push(freeGib);
    const untilTight = SIZE_BYTES - balloon - 8 * GIB;
    expect(plan(untilTight, balloon), `with ${String(freeGib)} GiB free`).not.toBe(balloon);
  }
  expect(unlimited).toContain(4000);
});
