/** The commands `pool ...`. */
import type { PoolMessage, PoolRemovalMessage, PoolsMessage } from '../admin/messages.js';
import type { Run } from './command.js';
import { forEachName } from './inspect.js';
import { size, table } from './output/table.js';

/** Longer than the plugin waits for another host. */
const LIST_MS = 30_000;
/** A large hard disk needs minutes. The change does not need this command to go on. */
const CHANGE_MS = 20 * 60_000;

interface CreateOptions {
  readonly size: string | undefined;
  readonly device: string | undefined;
}

/** The command `pool ls`. */
export const listPools: Run<{ readonly quiet: boolean }> = async ({ options: { quiet } }, { admin }) => {
  const { pools } = await admin.get<PoolsMessage>('/v1/pools', {}, LIST_MS);
  const names = [...new Set(pools.map(({ name }) => `${name}\n`))];
  const heads = ['NAME', 'HOST', 'KIND', 'SIZE', 'FREE', 'RESERVED', 'VOLUMES', 'SNAPSHOTS'];
  const problems = pools.filter(({ problem }) => problem !== '');
  return {
    document: pools,
    items: pools,
    text: quiet ? names.join('') : table(heads, pools.map(row)),
    notes: problems.map(({ name, host, problem }) => `${name} on ${host}: ${problem}`),
  };
};

function row(pool: PoolMessage): readonly string[] {
  const { name, host, kind, sizeBytes, freeBytes, claimedBytes, volumes, hasInstantSnapshots } = pool;
  const space = [sizeBytes, freeBytes, claimedBytes].map((bytes) => (sizeBytes === 0 ? '-' : size(bytes)));
  const snapshots = hasInstantSnapshots === null ? '-' : hasInstantSnapshots ? 'instant' : 'copy';
  return [name, host, kind || '-', ...space, String(volumes), snapshots];
}

/** The command `pool create`. */
export const createPool: Run<CreateOptions> = async ({ names: [name = ''], options }, { admin }) => {
  await admin.post('/v1/pools', { name, size: options.size, device: options.device }, CHANGE_MS);
  return { document: { name }, text: `${name}\n` };
};

/** The command `pool resize`. */
export const resizePool: Run = async ({ names: [name = '', newSize] }, { admin }) => {
  await admin.post('/v1/pools/resize', { name, size: newSize }, CHANGE_MS);
  return { document: { name }, text: `${name}\n` };
};

/** The command `pool rm`. */
export const removePools: Run = async ({ names }, { admin }) => {
  const remarks: string[] = [];
  const output = await forEachName(names, 'removed', async (name) => {
    const { remark } = await admin.post<PoolRemovalMessage>('/v1/pools/remove', { name }, CHANGE_MS);
    if (remark !== '') remarks.push(remark);
  });
  return { ...output, notes: [...remarks, ...(output.notes ?? [])] };
};
