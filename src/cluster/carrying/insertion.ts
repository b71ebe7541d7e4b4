/**
 * Writes the records that a host has carried along into its new cluster.
 *
 * INVARIANTS
 * - Nothing on this host sees shared state without them: Docker would forget the volumes, and path mounts
 *   would end. Until they are written, the cache has them, and shared state answers no call.
 * - Their file is deleted before any call is answered, so a repetition undoes no later change of this host.
 */
import path from 'node:path';
import { z } from 'zod';
import { type Ctx, withDeadline } from '../../context.js';
import type { HostPaths } from '../../dataplane/host-paths.js';
import { AppError } from '../../errors.js';
import { failPoint } from '../../lib/fail-points.js';
import { removeDurably } from '../../lib/files.js';
import { Format } from '../../lib/formats/format.js';
import { readJsonFile, writeJsonFile } from '../../lib/formats/json-file.js';
import type { CarriedKind } from '../extension.js';
import { keys } from '../state/keys.js';
import { PreparedState } from '../state/prepared-state.js';
import { seedCache } from '../state/record-cache.js';
import type { State, Transaction } from '../state/state.js';
import { unchanged } from '../state/transaction.js';
import { type ClusterRecords, conflictOf, readCluster } from './conflicts.js';
import {
  bundlesOf,
  identityOf,
  isOfKind,
  listerOf,
  recordsOf,
  type StoredRecord,
  type VolumeBundle,
} from './selection.js';

export const carriedShape = z.array(z.object({ key: z.string(), value: z.string() })).readonly();
export const carriedFormat = new Format('carried records', z.object({ records: carriedShape }));

/** What has to be written, for the host with this ID. */
export interface Insertion {
  readonly node: string;
  readonly carried: readonly StoredRecord[];
  readonly kinds: readonly CarriedKind[];
}

const LOAD_MS = 120_000;

export function carriedFile(paths: HostPaths): string {
  return path.join(paths.state, 'carried-records.json');
}

/** Keeps the records for the new cluster, and replaces the cache with them. */
export async function keepCarried(paths: HostPaths, carried: readonly StoredRecord[]): Promise<void> {
  if (carried.length === 0) {
    await removeDurably(paths.view(carriedFile(paths)));
    return removeDurably(paths.view(paths.recordCache));
  }
  await writeJsonFile(paths.view(carriedFile(paths)), carriedFormat, { records: carried });
  await seedCache(paths.view(paths.recordCache), carried);
}

/** Returns `state` itself unless this host has carried records along that it has not written yet. */
export async function withCarriedRecords(
  ctx: Ctx,
  state: State,
  { paths, ...host }: Omit<Insertion, 'carried'> & { readonly paths: HostPaths },
): Promise<State> {
  const file = paths.view(carriedFile(paths));
  const damaged = `${carriedFile(paths)} is damaged: remove it. The plugin then adopts the volumes on its disks, but you must add repositories and notifications again`;
  const stored = await readJsonFile(file, carriedFormat, damaged);
  if (stored === null) return state;
  return new PreparedState(ctx, state, async () => {
    await writeCarried(withDeadline(ctx, LOAD_MS), state, { ...host, carried: stored.records });
    await failPoint('after carried records');
    await removeDurably(file);
  });
}

/**
 * Idempotent. It skips a volume whose name was taken since the join: volumes/adoption/ reports that one.
 * @throws `unavailable` if other hosts have changed the same records meanwhile
 */
export async function writeCarried(
  ctx: Ctx,
  state: State,
  { carried, kinds, node }: Insertion,
): Promise<void> {
  const cluster = await readCluster(ctx, state, kinds);
  const transactions: Transaction[] = [];
  for (const bundle of bundlesOf(listerOf(carried))) {
    const { id, name, replicas } = bundle.volume;
    const conflict = conflictOf({ ...replicas[0], id, name }, node, cluster);
    if (conflict === null) transactions.push(planVolume(bundle, node, cluster));
    else ctx.log.warn({ volume: name, conflict }, 'the cluster cannot take a volume of this host');
  }
  for (const kind of kinds) {
    const present = cluster.entries.filter((entry) => isOfKind(entry, kind));
    const own = carried
      .filter((one) => isOfKind(one, kind))
      .map((one) => underFreeName(ctx, one, kind, cluster));
    for (const stored of own.filter(({ key }) => cluster.get(key) === null))
      transactions.push({
        if: [unchanged(stored.key, null)],
        then: [{ put: stored.key, value: kind.adapt?.(stored, present) ?? stored.value }],
      });
  }
  for (const transaction of transactions)
    if (!(await state.transact(ctx, transaction)).ok)
      throw new AppError(
        'unavailable',
        'this host is still writing its records to its new cluster: try again',
      );
}

function underFreeName(
  ctx: Ctx,
  stored: StoredRecord,
  kind: CarriedKind,
  cluster: ClusterRecords,
): StoredRecord {
  const rival = cluster.get(stored.key);
  if (!kind.rename || rival === null || identityOf(rival, kind) === identityOf(stored, kind)) return stored;
  const renamed = kind.rename(stored);
  ctx.log.warn(
    { from: stored.key, to: renamed.key },
    'renamed a setting of this host, because the cluster has another one with its name',
  );
  return renamed;
}

function planVolume(bundle: VolumeBundle, node: string, cluster: ClusterRecords): Transaction {
  const { id, name } = bundle.volume;
  const former = cluster.volume(id)?.volume;
  // No later attachment may get an epoch that a host of this cluster has had.
  const volume = { ...bundle.volume, epoch: Math.max(bundle.volume.epoch, former?.epoch ?? 0) };
  const puts = recordsOf({ ...bundle, volume });
  const names = new Set([name, former?.name ?? name]);
  const compared = [
    ...[...names].map(keys.volume),
    keys.target(id),
    keys.attachment(id),
    keys.deletedVolume(id),
  ];
  const obsolete = [...compared, keys.givenUpVolume(id), keys.eviction(node, id)].filter((key) =>
    puts.every((put) => put.key !== key),
  );
  return {
    if: compared.map((key) => unchanged(key, cluster.get(key))),
    then: [
      ...puts.map(({ key, value }) => ({ put: key, value })),
      ...obsolete.map((key) => ({ delete: key })),
    ],
  };
}
