/**
 * Random choices for tests, with the generator that fast-check uses. The same seed gives the same choices in
 * the same order.
 */
import { uniformFloat64 } from 'pure-rand/distribution/uniformFloat64';
import { uniformInt } from 'pure-rand/distribution/uniformInt';
import { xoroshiro128plus } from 'pure-rand/generator/xoroshiro128plus';

export interface Random {
  /** From 0 to 1, without 1. */
  readonly next: () => number;
  /** An integer from 0 to limit - 1. */
  readonly below: (limit: number) => number;
  readonly pick: <T>(items: readonly T[]) => T;
}

export function createRandom(seed: number): Random {
  const generator = xoroshiro128plus(seed);
  const below = (limit: number) => uniformInt(generator, 0, limit - 1);
  return { next: () => uniformFloat64(generator), below, pick: (items) => items[below(items.length)]! };
}

/** Picks items with a greater weight more often. */
export function pickByWeight<T extends { readonly weight: number }>(random: Random, from: readonly T[]): T {
  return random.pick(from.flatMap((one) => Array<T>(one.weight).fill(one)));
}
