/** What each `FileProtection` must do. See pool.test.ts for the adapters that pass it. */
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import type { Ctx } from '../../src/context.js';
import type { FileProtection } from '../../src/dataplane/pools/file/file-protection.js';
import type { Replica, ReplicaKey } from '../../src/dataplane/pools/pool.js';
import type { PoolUnderTest } from './pool-contract.js';

/** An empty pool with the protection of its files. */
export interface ProtectionUnderTest extends PoolUnderTest {
  readonly protection: FileProtection;
  /** Puts a copy in the place of the backing file while containers use it. May return a promise. */
  replaceInUse(replica: ReplicaKey): unknown;
}

const CONFLICT = { code: 'conflict' };
/** What a device reports whose file was deleted. */
const DELETED_FILE = '';

export function describeProtection(name: string, ctx: Ctx, start: () => ProtectionUnderTest): void {
  const one: Replica = {
    pool: 'default',
    volumeId: 'v111111111',
    sizeBytes: 2 ** 26,
    generation: 1,
    isThick: false,
  };
  const other: Replica = { ...one, volumeId: 'v222222222' };
  describe(`the protection of files ${name}`, () => {
    let world: ProtectionUnderTest;
    let protection: FileProtection;
    beforeEach(async () => {
      world = start();
      protection = world.protection;
      for (const replica of [one, other]) await world.pool.create(ctx, replica, () => Promise.resolve(false));
    });
    afterEach(async () => {
      await world.close();
    });

    it('accepts a file that nobody has touched, and leaves it as it is', async () => {
      const identity = (await protection.identify(one))!;
      await protection.rejectReplaced(one);
      await protection.rejectReplaced(one, identity);
      await protection.rejectOtherDevice(one, true);
      expect(await protection.isUsedBy(one)).toBe(false);
      await protection.removeSecondName(one);
      expect(await protection.identify(one)).toBe(identity);
      await world.pool.verify(one);
    });

    it('has no identity for a missing file', async () => {
      await world.lose(one);
      expect(await protection.identify(one)).toBeNull();
      expect(await protection.identify(other)).toEqual(expect.any(String));
    });

    it('refuses a file that was replaced in use, also after the removal of second names', async () => {
      await world.replaceInUse(one);
      await protection.removeSecondName(one);
      await expect(protection.rejectReplaced(one)).rejects.toMatchObject(CONFLICT);
      await expect(world.pool.verify(one)).rejects.toMatchObject(CONFLICT);
      await protection.rejectReplaced(other);
    });

    it('marks a file as outdated only if containers have used another one', async () => {
      await protection.markOutdated(one, (await protection.identify(one))!);
      await protection.rejectReplaced(one);
      await protection.markOutdated(one, DELETED_FILE);
      await expect(protection.rejectReplaced(one)).rejects.toMatchObject(CONFLICT);
      await protection.rejectReplaced(other);
    });

    it('refuses a file into which another program has written', async () => {
      await protection.markOverwritten(one);
      await expect(protection.rejectReplaced(one)).rejects.toMatchObject(CONFLICT);
      await protection.rejectReplaced(other);
    });
  });
}
