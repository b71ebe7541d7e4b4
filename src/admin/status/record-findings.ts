/** Reports the records in shared state that this host cannot read. */
import { keys } from '../../cluster/state/keys.js';
import type { UnreadableRecord } from '../../cluster/state/unreadable-records.js';
import type { UnreadableRecordMessage } from '../routes/records.js';
import { about, type Documents, type Finding, wrong } from './finding.js';
import { few } from '../../lib/text.js';
import { advice, command } from '../../lib/remedy.js';

const UPGRADE = 'upgrade the plugin on this host';
const CAUSES: Readonly<Record<UnreadableRecord['cause'], string>> = {
  damaged: 'is damaged',
  missing: 'is missing',
  newer: 'was written by a newer version of the plugin',
};

export function* unreadableRecordFindings({ unreadable }: Documents): Generator<Finding> {
  for (const record of unreadable?.records ?? []) {
    // The list of volumes has this error already.
    if (record.key.startsWith(keys.volumes)) continue;
    const isOperation = record.key.startsWith(keys.unfinishedOperations);
    const finding = isOperation ? aboutOperation(record) : aboutRecord(record);
    // A host with the newer version can read it.
    yield record.cause === 'newer' ? { ...finding, isLocal: true } : finding;
  }
}

function aboutOperation(record: UnreadableRecordMessage): Finding {
  const id = record.key.slice(keys.unfinishedOperations.length);
  const cancel = command`docker openebs operation cancel ${id}`;
  const reserved = record.volumes.length > 0 ? `, and it has reserved ${few(record.volumes)}` : '';
  return about(
    { volumes: record.volumes },
    wrong(
      'operation-unreadable',
      `operation ${id}`,
      `its record ${CAUSES[record.cause]}${reserved}`,
      record.cause === 'newer' ? advice`${UPGRADE}, or end the operation: ${cancel}` : cancel,
      'its volumes get no snapshots or backups, and cannot be changed or removed',
    ),
  );
}

function aboutRecord(record: UnreadableRecord): Finding {
  return wrong(
    'record-unreadable',
    `record ${record.key}`,
    `this ${record.kind} record ${CAUSES[record.cause]}`,
    record.cause === 'newer' ? UPGRADE : 'repair it: docker openebs explain a-record-is-damaged',
    'the plugin skips it, or refuses the commands that need it',
  );
}
