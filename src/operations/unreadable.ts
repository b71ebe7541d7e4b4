/** Operations whose record is missing or cannot be read. Their volumes stay reserved until a user cancels. */
import { keys } from '../cluster/state/keys.js';
import { newOperationRecord } from '../cluster/state/operation-record.js';
import { type OperationRecord, records, type VolumeRecord } from '../cluster/state/records.js';
import type { Entry, State } from '../cluster/state/state.js';
import type { UnreadableRecord } from '../cluster/state/unreadable-records.js';
import type { Ctx } from '../context.js';
import { AppError } from '../errors.js';
import { asObject, asText, parseJson } from '../lib/json.js';
import type { VolumeRecords } from '../volumes/records/volume-records.js';

export interface UnreadableOperation {
  readonly id: string;
  /** Null if the record is missing. */
  readonly entry: Entry | null;
  /** The volumes that it has reserved. */
  readonly reserved: readonly VolumeRecord[];
}

interface ThisHost {
  readonly node: string;
  readonly records: VolumeRecords;
}

const NOT_UNDONE =
  'its record could not be read, so nothing was undone: check its volumes, and repeat its command';

/** Returns the operations that have reserved a volume, and have no record that would ever free it. */
export async function findMissingOperations(
  ctx: Ctx,
  state: State,
  known: VolumeRecords,
): Promise<UnreadableRecord[]> {
  const missing = new Set<string>();
  for (const { name, reservation } of known.volumes()) {
    if (reservation === undefined) continue;
    const key = keys.operation(reservation.operation);
    if ((await state.get(ctx, key)) !== null) continue;
    // An operation frees its volumes before its record goes, but the cache may not know that yet.
    if ((await known.fetchRecord(ctx, name))?.reservation?.operation === reservation.operation)
      missing.add(key);
  }
  return Array.from(missing, (key) => ({ key, kind: 'operation', cause: 'missing' }));
}

/**
 * Returns the record that ends such an operation. It names no step, so no `undo` runs. With a wrong step or
 * checkpoint, that could take back work that had succeeded.
 * @throws `conflict` if another host runs it with a newer version, and so can cancel it properly
 */
export function canceledInPlaceOf(
  host: ThisHost,
  { entry, id, reserved }: UnreadableOperation,
): OperationRecord {
  const stored = asObject(parseJson(entry?.value ?? ''));
  const { reservation } = reserved[0] ?? {};
  const node = asText(stored['node']) || (reservation?.node ?? host.node);
  const isNewer = Number(stored['schema']) > records.operation.format.schema;
  if (isNewer && node !== host.node && host.records.isOfCluster(node))
    throw new AppError(
      'conflict',
      `a newer version of the plugin runs operation ${id} on host ${host.records.nodeName(node)}: cancel it there, or upgrade the plugin on this host`,
    );
  const operation = newOperationRecord({
    kind: reservation?.kind ?? (asText(stored['kind']) || 'operation'),
    subject: asText(stored['subject']) || (reserved[0]?.name ?? id),
    volumes: reserved.map((volume) => ({ name: volume.name, id: volume.id })),
    node,
    parameters: null,
  });
  return { ...operation, id, ending: 'canceled', remarks: [NOT_UNDONE] };
}
