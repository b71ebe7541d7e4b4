/**
 * How the mounter changes the size of a backing file. See snapshots.test.ts for the adapters that pass it.
 */
import { existsSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import type { Ctx } from '../../src/context.js';
import type { Mounter } from '../../src/dataplane/mounts/mounter.js';
import { run } from '../support/real-pools.js';

const MIB = 2 ** 20;

/** @param directory on a file system that can reserve blocks */
export function describeMounter(
  title: string,
  ctx: Ctx,
  mounter: Pick<Mounter, 'growFile' | 'trimFile'>,
  directory: string,
): void {
  describe(`the mounter ${title}`, () => {
    const file = join(directory, 'sized.img');

    beforeEach(() => {
      writeFileSync(file, 'rows');
    });
    afterEach(() => {
      rmSync(file, { force: true });
    });

    it('extends a file, and never shortens it', async () => {
      await mounter.growFile(ctx, file, 6);
      await mounter.growFile(ctx, file, 2);
      expect(readFileSync(file, 'utf8')).toBe('rows\0\0');
    });

    it('frees only the blocks beyond the end of a file', async () => {
      run('fallocate', '--keep-size', '--length', String(4 * MIB), file);
      await mounter.trimFile(ctx, file);
      expect(statSync(file).blocks * 512).toBeLessThan(MIB);
      expect(readFileSync(file, 'utf8')).toBe('rows');
    });

    it('fails for a missing file, and does not create it', async () => {
      rmSync(file);
      await expect(mounter.growFile(ctx, file, MIB)).rejects.toThrow();
      await expect(mounter.trimFile(ctx, file)).rejects.toThrow();
      expect(existsSync(file)).toBe(false);
    });
  });
}
