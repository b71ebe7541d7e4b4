import type { ClusterExtension } from '../../cluster/extension.js';
import type { State } from '../../cluster/state/state.js';
import type { Ctx } from '../../context.js';
import { eraseCopy } from './member/disk.js';
import { MEMBER_DIRECTORY, readMemberFile } from './member/member-file.js';
import { isOfNode, POOL_KEY, type PoolRecord, poolRecord } from './record.js';

export const clusterExtension: ClusterExtension = {
  cachedRecords: { [POOL_KEY]: poolRecord.format },
  async leaveBlocker(ctx, state, node) {
    const record = await readRecord(ctx, state);
    if (!record?.members.some((member) => isOfNode(member, node))) return null;
    return `it has a copy of pool ${record.name}. "docker openebs cluster leave" moves that to the other hosts first`;
  },
  // A copy of any other pool stays, like all data without a record.
  keptNames: [MEMBER_DIRECTORY],
  async purge(ctx, state, paths) {
    const [record, member] = [await readRecord(ctx, state), await readMemberFile(paths).catch(() => null)];
    if (member !== null && member.pool.fsid === record?.fsid) await eraseCopy(ctx, paths, member);
  },
};

async function readRecord(ctx: Ctx, state: State): Promise<PoolRecord | null> {
  const entry = await state.get(ctx, POOL_KEY);
  return entry && poolRecord.decodeOrNull(entry);
}
