/** What a `Freezer` must do. See snapshots.test.ts for the adapters that pass it. */
import { beforeEach, describe, expect, it, onTestFinished } from 'vitest';
import type { Ctx } from '../../src/context.js';
import {
  type Freeze,
  type Freezer,
  type FrozenVolume,
  InterruptedError,
} from '../../src/dataplane/file-systems/freezer.js';

/** A mounted file system, and another program that uses `fsfreeze`. */
export interface FreezerUnderTest {
  readonly freezer: Freezer;
  readonly volume: FrozenVolume;
  /** Returns false if the file system is frozen already. */
  freezeAsOther(): boolean;
  /** Returns false if the file system is not frozen. */
  thawAsOther(): boolean;
}

export function describeFreezer(title: string, ctx: Ctx, start: () => FreezerUnderTest): void {
  describe(`the freezer ${title}`, () => {
    let world: FreezerUnderTest;
    let freeze: Freeze;

    beforeEach(async () => {
      world = start();
      freeze = await world.freezer.open(ctx, world.volume);
      onTestFinished(async () => {
        await freeze.close();
        world.thawAsOther();
      });
      await freeze.sync(ctx);
    });

    it('keeps the file system frozen from the freeze to the thaw', async () => {
      expect(world.thawAsOther()).toBe(false);
      await freeze.freeze(ctx);
      freeze.renew();
      expect(world.freezeAsOther()).toBe(false);
      await freeze.thaw(ctx);
      expect(world.thawAsOther()).toBe(false);
    });

    it('thaws when it is closed, and cannot be renewed afterwards', async () => {
      await freeze.freeze(ctx);
      await freeze.close();
      expect(world.thawAsOther()).toBe(false);
      expect(() => {
        freeze.renew();
      }).toThrow(InterruptedError);
    });

    it('neither takes over nor thaws the freeze of another program', async () => {
      world.freezeAsOther();
      await expect(freeze.freeze(ctx)).rejects.toMatchObject({ code: 'conflict' });
      await freeze.close();
      await world.freezer.thawLeftovers();
      expect(world.thawAsOther()).toBe(true);
    });

    it('fails its thaw if another program has thawed before', async () => {
      await freeze.freeze(ctx);
      world.thawAsOther();
      await expect(freeze.thaw(ctx)).rejects.toThrow(InterruptedError);
    });
  });
}
