import type { ClusterExtension } from '../../cluster/extension.js';
import type { State } from '../../cluster/state/state.js';
import { unchanged } from '../../cluster/state/transaction.js';
import type { Ctx } from '../../context.js';
import { failoverRecord, pauseFormat, projectEviction } from './failover-record.js';
import { failoverKeys } from './keys.js';

export const clusterExtension: ClusterExtension = {
  cachedRecords: {
    [failoverKeys.failovers]: failoverRecord.format,
    [failoverKeys.failoverPauses]: pauseFormat,
    [failoverKeys.projectEvictions]: projectEviction.format,
  },
  keysOfHost: (node) => [failoverKeys.failoverPause(node)],
  beforeLeave: {
    run: endFailovers,
    ifFailed:
      'containers with the label openebs.failover will also start on their standbys: remove them here',
  },
};

/**
 * Deletes the failover records of a leaving host. Its containers keep running, so their standbys must not
 * start them.
 */
async function endFailovers(ctx: Ctx, state: State, node: string): Promise<void> {
  for (const entry of (await state.range(ctx, failoverKeys.failovers)).entries)
    if (failoverRecord.decodeOrNull(entry)?.node === node)
      await state.transact(ctx, { if: [unchanged(entry.key, entry)], then: [{ delete: entry.key }] });
}
