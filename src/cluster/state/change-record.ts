import { isDeepStrictEqual } from 'node:util';
import type { Ctx } from '../../context.js';
import type { Codec } from './codec.js';
import type { RecordCache } from './record-cache.js';
import type { State } from './state.js';
import { unchanged } from './transaction.js';

export interface RecordPlace<Value> {
  readonly state: Pick<State, 'get' | 'transact'>;
  /** For a record that hosts cache. This host then knows the result at once. */
  readonly cache?: Pick<RecordCache, 'record' | 'refresh'>;
  readonly key: string;
  readonly codec: Pick<Codec<Value>, 'decodeToReplace' | 'encode'>;
}

/**
 * Changes the newest record, and starts over if somebody else has written it first. Returns the result.
 * @param change gets null for a record that is missing or damaged, and returns null to delete it. An equal
 * record is not written
 * @throws `conflict` if a newer version of the plugin has written the record
 */
export async function changeRecord<Value, Result extends Value | null>(
  ctx: Ctx,
  { cache, codec, key, state }: RecordPlace<Value>,
  change: (now: Value | null) => Result | Promise<Result>,
): Promise<Result> {
  for (;;) {
    const entry = await (cache ? cache.refresh(ctx, key) : state.get(ctx, key));
    const before = codec.decodeToReplace(entry);
    const after = await change(before);
    if (isDeepStrictEqual(after, before)) return after;
    const then = [after === null ? { delete: key } : { put: key, value: codec.encode(after) }];
    const result = await state.transact(ctx, { if: [unchanged(key, entry)], then });
    if (!result.ok) continue;
    await cache?.record(result.revision, then);
    return after;
  }
}
