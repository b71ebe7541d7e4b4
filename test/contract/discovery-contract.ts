import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import type { Ctx } from '../../src/context.js';
import { type Discovery, findLimits, formatAddress } from '../../src/cluster/discovery/discovery.js';
import { createLog } from '../../src/log.js';
import type { Address } from '../../src/cluster/link/link.js';

/** A discovery, and the source of its addresses, which the test controls. */
export interface DiscoveryWorld {
  /** The name of the discovery in errors, such as `dns:example.org`. */
  readonly name: string;
  readonly discovery: Discovery;
  /** Replaces the addresses that can be found. */
  publish(peers: readonly Address[]): Promise<void>;
  /** The source accepts requests but does not answer. */
  readonly silence?: Outage;
  /** The source does not run, or refuses requests. */
  readonly absence?: Outage;
  end(): Promise<void>;
}

export interface Outage {
  begin(): Promise<void>;
  end(): Promise<void>;
}

export interface Traits {
  /**
   * The result without an answer: an error, or an empty list for multicast. `never`: the discovery sends no
   * requests.
   */
  readonly silence: 'fails' | 'none' | 'never';
  /** The result if the source does not run. `never`: the discovery needs no server. */
  readonly absence: 'fails' | 'never';
}

/** The default port of the join server. */
export const DEFAULT_PORT = 23_792;
/** The time limit of a search in these tests. */
export const LIMIT_MS = 2_500;

export function newCtx(signal = new AbortController().signal): Ctx {
  return { log: createLog('silent'), signal, requestId: 'test' };
}

const peer = (number: number): Address => ({ host: `10.9.0.${String(number)}`, port: DEFAULT_PORT });
const three = [peer(1), peer(2), peer(3)];

/** The contract of every discovery. */
export function describeDiscovery(
  kind: string,
  traits: Traits,
  factory: () => Promise<DiscoveryWorld>,
): void {
  describe(`discovery by ${kind}`, () => {
    let world: DiscoveryWorld;
    beforeEach(async () => {
      world = await factory();
    });
    afterEach(async () => {
      await world.end();
    });

    const find = async (ctx = newCtx()) => (await world.discovery.find(ctx)).map(formatAddress).toSorted();
    const findOrError = async (ctx = newCtx()): Promise<unknown> =>
      world.discovery.find(ctx).then(
        (found) => found,
        (reason: unknown) => reason,
      );
    const failsNaming = (code: string) => ({
      name: 'AppError',
      code,
      message: expect.stringMatching(new RegExp(`^discovery ${escape(world.name)}: [a-z]`)) as string,
    });

    it('finds all addresses', async () => {
      await world.publish(three);
      expect(await find()).toEqual(three.map(formatAddress));
    });

    it('finds only the current addresses', async () => {
      await world.publish([peer(1)]);
      expect(await find()).toEqual([formatAddress(peer(1))]);
      await world.publish([peer(2)]);
      expect(await find()).toEqual([formatAddress(peer(2))]);
    });

    it('returns each address once', async () => {
      await world.publish([peer(1), peer(2), peer(1)]);
      expect(await find()).toEqual([peer(1), peer(2)].map(formatAddress));
    });

    it('returns an empty list if there are no addresses', async () => {
      await world.publish([]);
      expect(await find()).toEqual([]);
    });

    it('returns at most as many addresses as a joining host tries', async () => {
      const many = Array.from({ length: findLimits.peers + 6 }, (_, index) => peer(index + 1));
      await world.publish(many);
      const found = await find();
      expect(found).toHaveLength(findLimits.peers);
      expect(many.map(formatAddress)).toEqual(expect.arrayContaining(found));
    });

    it('answers several searches at once', async () => {
      await world.publish(three);
      expect(await Promise.all([find(), find(), find()])).toEqual(Array(3).fill(three.map(formatAddress)));
    });

    it('does not start if its caller has already canceled', async () => {
      await world.publish(three);
      expect(await findOrError(newCtx(AbortSignal.abort()))).toMatchObject(failsNaming('canceled'));
    });

    if (traits.silence !== 'never')
      it('stops when its caller cancels, and works for the next caller', async () => {
        await world.publish(three);
        await world.silence?.begin();
        const caller = new AbortController();
        const ended = findOrError(newCtx(caller.signal));
        setTimeout(() => {
          caller.abort();
        }, 100);
        expect(await ended).toMatchObject(failsNaming('canceled'));
        await world.silence?.end();
        expect(await find()).toEqual(three.map(formatAddress));
      });

    if (traits.silence !== 'never')
      it('stops waiting for a silent source after its time limit', async () => {
        await world.publish(three);
        await world.silence?.begin();
        if (traits.silence === 'none') expect(await findOrError()).toEqual([]);
        else expect(await findOrError()).toMatchObject(failsNaming('unavailable'));
        await world.silence?.end();
        expect(await find()).toEqual(three.map(formatAddress));
      });

    if (traits.absence === 'fails')
      it('names the source that it cannot reach', async () => {
        await world.publish(three);
        await world.absence?.begin();
        expect(await findOrError()).toMatchObject(failsNaming('unavailable'));
        await world.absence?.end();
        expect(await find()).toEqual(three.map(formatAddress));
      });
  });
}

function escape(text: string): string {
  return text.replaceAll('.', '\\.');
}
