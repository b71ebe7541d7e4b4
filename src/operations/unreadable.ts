/** Makes the record that ends an operation whose own record cannot be read. */
import { newOperationRecord } from '../cluster/state/operation-record.js';
import { type OperationRecord, records, type VolumeRecord } from '../cluster/state/records.js';
import type { Entry } from '../cluster/state/state.js';
import { AppError } from '../errors.js';
import { asObject, asText, parseJson } from '../lib/json.js';
import type { VolumeRecords } from '../volumes/records/volume-records.js';

interface UnreadableOperation {
  readonly id: string;
  readonly entry: Entry;
  /** The volumes that it has reserved. */
  readonly reserved: readonly VolumeRecord[];
}

interface ThisHost {
  readonly node: string;
  readonly records: VolumeRecords;
}

const NOT_UNDONE =
  'its record could not be read, so nothing was undone: check its volumes, and repeat its command';

/**
 * The result names no step, so no `undo` runs. With a wrong step or checkpoint, that could take back work
 * that had succeeded.
 * @throws `conflict` if another host runs it with a newer version, and so can cancel it properly
 */
export function canceledInPlaceOf(
  host: ThisHost,
  { entry, id, reserved }: UnreadableOperation,
): OperationRecord {
  const stored = asObject(parseJson(entry.value));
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
