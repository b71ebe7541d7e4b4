import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import type { Ctx } from '../../src/context.js';
import type { Targets, TargetSpec } from '../../src/dataplane/vsm/targets.js';

/** A host that stores volumes. */
export interface TargetsWorld {
  readonly targets: Targets;
  /** Returns the spec for one attachment of the volume. The port stays the same. */
  specOf(volumeId: string, epoch: number): TargetSpec;
  createData(spec: TargetSpec): Promise<unknown>;
}

/** The contract of `Targets`, as far as the plans depend on it. `worldOf` is called before each test. */
export function describeTargets(ctx: Ctx, worldOf: () => TargetsWorld): void {
  describe('the targets of a host', () => {
    let world: TargetsWorld;
    let targets: Targets;
    let spec: TargetSpec;
    let next = 0;
    beforeEach(() => {
      world = worldOf();
      targets = world.targets;
      spec = world.specOf(`vserved${String((next += 1)).padStart(3, '0')}`, 1);
    });
    afterEach(() => targets.remove(ctx, spec.volumeId));

    const observe = () => targets.observe(ctx, spec);
    const serves = async (wanted: TargetSpec) => targets.matches(wanted, await observe());

    it('serve the last spec only, and remember its initiator', async () => {
      await world.createData(spec);
      expect(await observe()).toMatchObject({ present: false, backingBytes: spec.sizeBytes });
      expect(await serves(spec)).toBe(false);
      expect(await targets.readAdmission(spec.volumeId)).toBeNull();
      await targets.ensure(ctx, spec);
      const later = world.specOf(spec.volumeId, 2);
      expect(await serves(spec)).toBe(true);
      expect(await serves(later)).toBe(false);
      await targets.ensure(ctx, later);
      expect(await serves(spec)).toBe(false);
      expect(await serves(later)).toBe(true);
      expect(await targets.readAdmission(spec.volumeId)).toEqual(later.admit);
      expect(await observe()).toMatchObject({ lastAccount: later.admit?.chapUser, lostAccount: null });
      expect(targets.canRecreate(await observe())).toBe('no');
      await targets.recreate(ctx, later);
      expect(await serves(later)).toBe(true);
    });

    it('release the data for direct use, even if no target runs', async () => {
      await world.createData(spec);
      expect(targets.isReleased(await observe())).toBe(false);
      const direct = { ...spec, isDirect: true };
      await targets.release(ctx, direct);
      expect(targets.isReleased(await observe())).toBe(true);
      expect(await serves(direct)).toBe(true);
      expect(await targets.readAdmission(spec.volumeId)).toEqual(spec.admit);
    });

    it('sleep until they are needed, and leave only the data when they are removed', async () => {
      await world.createData(spec);
      const idle = { ...spec, admit: null };
      await targets.ensure(ctx, idle);
      await targets.sleep(ctx, idle);
      expect(await observe()).toMatchObject({ asleep: 'yes', status: null });
      expect(targets.matches(idle, await observe(), true)).toBe(true);
      await targets.ensure(ctx, idle);
      expect(await observe()).toMatchObject({ asleep: 'no', status: { state: 'ready' } });
      await targets.sleep(ctx, idle);
      expect(await targets.list()).toContain(spec.volumeId);
      await targets.remove(ctx, spec.volumeId);
      expect(await targets.list()).not.toContain(spec.volumeId);
      expect(await observe()).toMatchObject({ present: false, asleep: 'no', backingBytes: spec.sizeBytes });
    });

    it('can begin asleep, and admit an initiator at their first start', async () => {
      await world.createData(spec);
      const idle = { ...spec, admit: null };
      await targets.release(ctx, idle);
      await targets.sleep(ctx, idle);
      expect(await observe()).toMatchObject({ present: true, asleep: 'yes', status: null });
      expect(targets.matches(idle, await observe(), true)).toBe(true);
      await targets.ensure(ctx, spec);
      expect(await serves(spec)).toBe(true);
      expect(await observe()).toMatchObject({ asleep: 'no', lastAccount: spec.admit?.chapUser });
    });

    it('refuse to serve a volume without data', async () => {
      await expect(targets.ensure(ctx, spec)).rejects.toThrow();
      expect(await observe()).toMatchObject({ backingBytes: null });
      expect(await serves(spec)).toBe(false);
    });
  });
}
