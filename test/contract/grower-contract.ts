/** What each `Grower` must do. See snapshots.test.ts for the adapters that pass it. */
import { describe, expect, it, onTestFinished } from 'vitest';
import { type FileSystem, fileSystems } from '../../src/config/values.js';
import type { Ctx } from '../../src/context.js';
import type { Grower, MountedVolume } from '../../src/dataplane/file-systems/grower.js';

/** A grower, and a volume that is mounted. */
export interface GrowerUnderTest {
  readonly grower: Grower;
  readonly volume: MountedVolume;
  extendDevice(bytes: number): void;
  /** The size of the file system. */
  sizeBytes(): number;
  /** Idempotent. */
  unmount(): void;
}

const ADDED_BYTES = 100 * 2 ** 20;

export function describeGrower(name: string, ctx: Ctx, start: (fs: FileSystem) => GrowerUnderTest): void {
  function mount(fs: FileSystem): GrowerUnderTest {
    const world = start(fs);
    onTestFinished(() => {
      world.unmount();
    });
    return world;
  }

  describe(`the grower ${name}`, () => {
    it.each(fileSystems)(
      'extends a mounted %s to its device, also twice, or says that it cannot',
      async (fs) => {
        const world = mount(fs);
        const { grower, volume } = world;
        const before = world.sizeBytes();
        world.extendDevice(ADDED_BYTES);
        if (!(await grower.canGrow(fs))) {
          expect(fs).toBe('ext4');
          await expect(grower.grow(ctx, volume)).rejects.toMatchObject({ code: 'internal' });
          expect(world.sizeBytes()).toBe(before);
          return;
        }
        await grower.grow(ctx, volume);
        await grower.grow(ctx, volume);
        // A part of the new space goes to metadata.
        expect(world.sizeBytes() - before).toBeGreaterThan(0.9 * ADDED_BYTES);
        expect(world.sizeBytes() - before).toBeLessThanOrEqual(ADDED_BYTES);
      },
    );

    it('refuses a volume that is not mounted, so that its caller retries', async () => {
      const world = mount('xfs');
      world.unmount();
      await expect(world.grower.grow(ctx, world.volume)).rejects.toMatchObject({ code: 'unavailable' });
    });
  });
}
