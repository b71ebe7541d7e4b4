import type { Ctx } from '../context.js';
import type { Codec } from './state/codec.js';
import type { Entry } from './state/state.js';

/** Skips damaged records, so that they do not stop the caller, and logs the consequence. */
export function readable<T>(
  ctx: Ctx,
  codec: Codec<T>,
  entries: readonly Entry[],
  consequence: string,
): (Entry & { readonly record: T })[] {
  return entries.flatMap((entry) => {
    try {
      return [{ ...entry, record: codec.decode(entry.key, entry.value) }];
    } catch (err) {
      ctx.log.warn({ key: entry.key, err }, `cannot read this record: ${consequence}`);
      return [];
    }
  });
}
