/** Says in the plan how much slower a database becomes. The figures are those of docs/costs.md. */
import { listSources } from '../../../dataplane/pools/file/disks/sources.js';
import type { Core } from '../../core.js';

const COSTS = {
  local:
    'a database does about 90 % of its present transactions or more, and half in a pool on ext4 with slow flushes',
  replicated:
    'each commit waits for three hosts. A database does a fifth to a third of its present transactions',
  ceph: 'each commit waits for Ceph and the network. A database is usually much slower than on a local disk',
};

export const COST_IN_IMAGE =
  "a database's commit needs 2 flushes of the disk instead of 1, and up to 4 after a snapshot. One that appends needs 7 instead of 2. " +
  'Expect 50 to 65 % of the present transactions, and less on a disk with slow flushes';

/** Returns the sentence for data that comes from a plain directory into this pool. */
export async function commitCostIn(
  { cephPools, paths, pools }: Pick<Core, 'cephPools' | 'paths' | 'pools'>,
  pool: string,
): Promise<string> {
  if (!pools.of(pool).hasHost) return cephPools.isReplicated(pool) ? COSTS.replicated : COSTS.ceph;
  const source = (await listSources(paths)).find((one) => one.pool === pool);
  return source?.kind === 'image' ? COST_IN_IMAGE : COSTS.local;
}
