/** Lists the records that each host keeps in its cache (record-cache.ts). */
import type { ClusterExtension } from '../extension.js';
import { cephPoolRecord } from './ceph-pool-record.js';
import type { FormatsByPrefix } from './codec.js';
import { keys } from './keys.js';
import { records } from './records.js';

const ofCore: FormatsByPrefix = {
  [keys.volumes]: records.volume.format,
  [keys.targets]: records.target.format,
  [keys.attachments]: records.attachment.format,
  [keys.trash]: records.volume.format,
  [keys.earlyDeletions]: records.earlyDeletion.format,
  [keys.cluster]: records.cluster.format,
  [keys.nodes]: records.node.format,
  [keys.formerNodes]: records.formerNode.format,
  [keys.peers]: records.peer.format,
  [keys.allNodeSettings]: records.nodeSettings.format,
  [keys.placement]: records.placement.format,
  [keys.cephPools]: cephPoolRecord.format,
  [keys.notifications]: records.notification.format,
};

/** Returns those of the core and of the services. */
export function cachedRecordsOf(extensions: readonly ClusterExtension[]): FormatsByPrefix {
  return extensions.reduce((all, { cachedRecords }) => ({ ...all, ...cachedRecords }), ofCore);
}
