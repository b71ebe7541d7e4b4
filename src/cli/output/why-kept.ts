/** The option `--why` of the commands that list snapshots and backups. */
import type { Listing } from './listing.js';

export interface WhyOption {
  readonly why: boolean;
}

/** Adds a column with the reasons of lib/retention.ts, if the user has asked for it. */
export function withWhyKept<Item extends { readonly whyKept: readonly string[] }>(
  listing: Listing<Item>,
  { why }: WhyOption,
): Listing<Item> {
  if (!why) return listing;
  return {
    ...listing,
    heads: [...listing.heads, 'WHY KEPT'],
    rowOf: (item) => [...listing.rowOf(item), item.whyKept.join(', ') || 'expired'],
  };
}
