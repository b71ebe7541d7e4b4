/**
 * Finds the records that this host cannot read. Other code skips them, so that they do not hide the rest.
 * Without this report, a schedule or a failover could end in silence.
 */
import type { Ctx } from '../../context.js';
import { hasCode } from '../../errors.js';
import type { Format } from '../../lib/formats/format.js';
import type { ClusterExtension } from '../extension.js';
import { cachedRecordsOf } from './cached-records.js';
import type { FormatsByPrefix } from './codec.js';
import { keys } from './keys.js';
import type { RecordCache } from './record-cache.js';
import { records } from './records.js';
import type { Entry, State } from './state.js';

export interface UnreadableRecord {
  readonly key: string;
  /** The name of its format, such as `repository`. */
  readonly kind: string;
  /** `newer`: a newer version of the plugin has written it. `missing`: another record needs it. */
  readonly cause: 'damaged' | 'missing' | 'newer';
}

export interface RecordSources {
  readonly state: State;
  readonly cache: RecordCache;
  readonly extensions: readonly ClusterExtension[];
}

/** The other records expire, or their owner writes them again. */
const uncachedRecords: FormatsByPrefix = {
  [keys.unfinishedOperations]: records.operation.format,
  [keys.evictions]: records.eviction.format,
  [keys.formation]: records.formation.format,
  [keys.duties]: records.duty.format,
  [keys.rotation]: records.rotation.format,
  [keys.teardown]: records.teardown.format,
};

/** The entries of the cache never change, so each is decoded only once. */
const readable = new WeakSet<Entry>();

export async function findUnreadableRecords(
  ctx: Ctx,
  { cache, extensions, state }: RecordSources,
): Promise<UnreadableRecord[]> {
  const cached = Object.entries(cachedRecordsOf(extensions)).map(([prefix, format]) =>
    unreadableAmong(cache.list(prefix), format),
  );
  const uncached = Object.entries(uncachedRecords).map(async ([prefix, format]) =>
    unreadableAmong((await state.range(ctx, prefix)).entries, format),
  );
  return [...(await Promise.all(uncached)), ...cached].flat();
}

function unreadableAmong(entries: readonly Entry[], format: Format<object>): UnreadableRecord[] {
  return entries.flatMap((entry): UnreadableRecord[] => {
    try {
      if (!readable.has(entry)) format.decode(entry.value, entry.key);
      readable.add(entry);
      return [];
    } catch (reason) {
      return [
        { key: entry.key, kind: format.name, cause: hasCode(reason, 'conflict') ? 'newer' : 'damaged' },
      ];
    }
  });
}
