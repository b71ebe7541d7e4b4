/** The route that names the records which this host cannot read. */
import { keys } from '../../cluster/state/keys.js';
import {
  findUnreadableRecords,
  type RecordSources,
  type UnreadableRecord,
} from '../../cluster/state/unreadable-records.js';
import type { Ctx } from '../../context.js';
import type { VolumeRecords } from '../../volumes/records/volume-records.js';
import { get } from '../route.js';
import { findMissingOperations } from '../../operations/unreadable.js';

export interface UnreadableRecordMessage extends UnreadableRecord {
  /** For an operation: the names of the volumes that it has reserved. */
  readonly volumes: readonly string[];
}

export function recordRoutes(ctx: Ctx, sources: RecordSources, records: VolumeRecords) {
  const reservedBy = (key: string): string[] =>
    records
      .volumes()
      .filter(({ reservation }) => reservation && keys.operation(reservation.operation) === key)
      .map(({ name }) => name);
  return [
    get('/v1/unreadable-records', {
      // Only keys, and no value.
      isReadOnly: true,
      async handle(): Promise<{ records: UnreadableRecordMessage[] }> {
        const found = [
          ...(await findUnreadableRecords(ctx, sources)),
          ...(await findMissingOperations(ctx, sources.state, records)),
        ];
        return { records: found.map((record) => ({ ...record, volumes: reservedBy(record.key) })) };
      },
    }),
  ];
}
