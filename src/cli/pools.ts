/** The commands `pool ...`. */
import path from 'node:path';
import type { InputOf } from '../admin/contract.js';
import type { PoolView } from '../volumes/pools/pool-service.js';
import { readCephFiles } from './ceph-files.js';
import { type Call, type CommandContext, exitCodes, Failure, type Output, type Run } from './command.js';
import { type ForceOption, removeEach } from './inspect.js';
import { type ListOptions, listOf } from './output/listing.js';
import { size } from './output/table.js';
import type { poolRowJson } from './json/volumes.js';
import type { JsonOf } from './json/shape.js';
import type { onlyNameJson, removedJson } from './json/common.js';

/** Longer than the plugin waits for another host. */
const LIST_MS = 30_000;
/** A large hard disk needs minutes. The change continues if this command ends. */
const CHANGE_MS = 20 * 60_000;

interface CreateOptions {
  readonly size: string | undefined;
  readonly directory: string | undefined;
  readonly device: string | undefined;
  readonly rbdPool: string | undefined;
  readonly namespace: string | undefined;
  readonly cephConf: string | undefined;
  readonly keyring: string | undefined;
  readonly user: string | undefined;
  readonly default: boolean;
  readonly force: boolean;
}

export const listPools: Run<ListOptions, readonly JsonOf<typeof poolRowJson>[]> = async (
  { options },
  { admin },
) => {
  const { pools } = await admin.get('/v1/pools', {}, LIST_MS);
  const heads = ['NAME', 'HOST', 'KIND', 'SIZE', 'FREE', 'RESERVED', 'VOLUMES', 'SNAPSHOTS'];
  const problems = pools.filter(({ problem }) => problem !== '');
  return {
    ...listOf({ items: pools.map(withColumns), heads, rowOf: row }, options),
    notes: problems.map(({ name, host, problem }) =>
      host === '' ? `${name} is ${problem}` : `${name} on ${host}: ${problem}`,
    ),
  };
};

function withColumns(pool: PoolView): JsonOf<typeof poolRowJson> {
  const { sizeBytes, freeBytes, claimedBytes, hasInstantSnapshots } = pool;
  const shown = (bytes: number) => (sizeBytes === 0 ? '-' : size(bytes));
  const snapshots = hasInstantSnapshots === null ? '-' : hasInstantSnapshots ? 'instant' : 'copy';
  return {
    ...pool,
    size: shown(sizeBytes),
    free: shown(freeBytes),
    reserved: shown(claimedBytes),
    snapshots,
  };
}

function row(pool: JsonOf<typeof poolRowJson>): readonly string[] {
  const { name, host, kind, sizeBytes, volumes, snapshots } = pool;
  const space = [pool.size, pool.free, pool.reserved];
  const present = pool.growthBytes > 0 ? ` (now ${size(sizeBytes - pool.growthBytes)})` : '';
  return [name, host || '(all)', (kind || '-') + present, ...space, String(volumes), snapshots];
}

export const createPool: Run<CreateOptions, JsonOf<typeof onlyNameJson>> = async (call, context) => {
  const [name = ''] = call.names;
  const { cephConf, device, force, keyring, namespace, rbdPool, size: wanted, user } = call.options;
  const directory = call.options.directory === undefined ? undefined : path.resolve(call.options.directory);
  const isLocal = [wanted, device, directory].some((value) => value !== undefined);
  const namesCeph = [cephConf, keyring, namespace, rbdPool, user].some((value) => value !== undefined);
  if (isLocal && (namesCeph || force || call.options.default))
    throw new Failure(
      exitCodes.usage,
      '--size and --device make a pool of this host: the other options are for a Ceph pool',
    );
  if (!isLocal && (namesCeph || name === 'ceph')) return createCephPool(call, context);
  await context.admin.post('/v1/pools', { name, size: wanted, device, directory }, CHANGE_MS);
  return { document: { name }, text: `${name}\n`, sentence: `created pool ${name}` };
};

async function createCephPool(
  { names: [name = ''], options }: Call<CreateOptions>,
  context: CommandContext,
): Promise<Output<JsonOf<typeof onlyNameJson>>> {
  const { cephConf: conf, force, keyring, namespace = '', rbdPool, user } = options;
  if (rbdPool === undefined)
    throw new Failure(
      exitCodes.usage,
      `pool ${name} needs --rbd-pool: "ceph osd pool ls" lists the pools of Ceph`,
    );
  const { files, ...login } = await readCephFiles({ conf, keyring, user });
  if (conf === undefined || keyring === undefined) context.printError(`Using ${files.join(' and ')}\n`);
  const request: InputOf<'POST', '/v1/pools/ceph'> = {
    name,
    ...login,
    rbdPool,
    namespace,
    force,
    isDefault: options.default,
  };
  const { remarks } = await context.admin.post('/v1/pools/ceph', request, CHANGE_MS);
  return { document: { name }, text: `${name}\n`, notes: remarks };
}

export const defaultPool: Run<unknown, JsonOf<typeof onlyNameJson>> = async (
  { names: [name] },
  { admin },
) => {
  const document = await (name === undefined
    ? admin.get('/v1/pools/default')
    : admin.post('/v1/pools/default', { name }));
  return { document, text: `${document.name}\n` };
};

export const resizePool: Run<unknown, JsonOf<typeof onlyNameJson>> = async (
  { names: [name = '', newSize] },
  { admin },
) => {
  await admin.post('/v1/pools/resize', { name, size: newSize }, CHANGE_MS);
  return { document: { name }, text: `${name}\n` };
};

export const removePools: Run<ForceOption, JsonOf<typeof removedJson>> = async (call, { admin }) => {
  const remarks: string[] = [];
  const output = await removeEach(call, async (name) => {
    const body = call.options.force ? { name, force: true } : { name };
    const { remark } = await admin.post('/v1/pools/remove', body, CHANGE_MS);
    if (remark !== '') remarks.push(remark);
  });
  return { ...output, notes: [...remarks, ...(output.notes ?? [])] };
};
