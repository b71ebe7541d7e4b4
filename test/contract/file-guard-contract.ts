/** What each `FileGuard` must do. See pool.test.ts for the adapters that pass it. */
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import type { Ctx } from '../../src/context.js';
import type { FileGuard } from '../../src/dataplane/pools/file/file-guard.js';
import type { Replica, ReplicaKey } from '../../src/dataplane/pools/pool.js';
import type { PoolUnderTest } from './pool-contract.js';

/** An empty pool with the guard of its files. */
export interface FileGuardUnderTest extends PoolUnderTest {
  readonly fileGuard: FileGuard;
  /** Puts a copy in the place of the backing file while containers use it. May return a promise. */
  replaceInUse(replica: ReplicaKey): unknown;
}

const CONFLICT = { code: 'conflict' };
/** What a device reports whose file was deleted. */
const DELETED_FILE = '';

export function describeFileGuard(name: string, ctx: Ctx, start: () => FileGuardUnderTest): void {
  const one: Replica = {
    pool: 'default',
    volumeId: 'v111111111',
    sizeBytes: 2 ** 26,
    generation: 1,
    isThick: false,
  };
  const other: Replica = { ...one, volumeId: 'v222222222' };
  describe(`the guard of files ${name}`, () => {
    let world: FileGuardUnderTest;
    let fileGuard: FileGuard;
    beforeEach(async () => {
      world = start();
      fileGuard = world.fileGuard;
      for (const replica of [one, other]) await world.pool.create(ctx, replica, () => Promise.resolve(false));
    });
    afterEach(async () => {
      await world.close();
    });

    it('accepts a file that nobody has touched, and leaves it as it is', async () => {
      const identity = (await fileGuard.identify(one))!;
      await fileGuard.rejectReplaced(one);
      await fileGuard.rejectReplaced(one, identity);
      await fileGuard.rejectOtherDevice(one, true);
      expect(await fileGuard.isUsedBy(one)).toBe(false);
      await fileGuard.removeSecondName(one);
      expect(await fileGuard.identify(one)).toBe(identity);
      await world.pool.verify(one);
    });

    it('has no identity for a missing file', async () => {
      await world.lose(one);
      expect(await fileGuard.identify(one)).toBeNull();
      expect(await fileGuard.identify(other)).toEqual(expect.any(String));
    });

    it('refuses a file that was replaced in use, also after the removal of second names', async () => {
      await world.replaceInUse(one);
      await fileGuard.removeSecondName(one);
      await expect(fileGuard.rejectReplaced(one)).rejects.toMatchObject(CONFLICT);
      await expect(world.pool.verify(one)).rejects.toMatchObject(CONFLICT);
      await fileGuard.rejectReplaced(other);
    });

    it('marks a file as outdated only if containers have used another one', async () => {
      await fileGuard.markOutdated(one, (await fileGuard.identify(one))!);
      await fileGuard.rejectReplaced(one);
      await fileGuard.markOutdated(one, DELETED_FILE);
      await expect(fileGuard.rejectReplaced(one)).rejects.toMatchObject(CONFLICT);
      await fileGuard.rejectReplaced(other);
    });

    it('refuses a file into which another program has written', async () => {
      await fileGuard.markOverwritten(one);
      await expect(fileGuard.rejectReplaced(one)).rejects.toMatchObject(CONFLICT);
      await fileGuard.rejectReplaced(other);
    });
  });
}
