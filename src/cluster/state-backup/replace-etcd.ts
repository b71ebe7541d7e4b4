/**
 * Replaces a lost etcd with a new one with a single member, and fills it from a state backup or from the data
 * of this host's member. The old data is moved aside, so that members of the old and the new etcd can never
 * vote together.
 *
 * INVARIANTS
 * - A temporary etcd on loopback reads only a copy of the member's data. The flag `--force-new-cluster` makes
 *   it answer without the other members. It never runs on the original data, nor twice on the same copy.
 * - The new etcd has its own member IDs, cluster token and log. Hosts with the old etcd switch to the new one
 *   because of its higher incarnation.
 */
import { randomUUID } from 'node:crypto';
import { cp, mkdir, rm, stat } from 'node:fs/promises';
import path from 'node:path';
import { type Ctx, withDeadline } from '../../context.js';
import { AppError } from '../../errors.js';
import { failPoint } from '../../lib/fail-points.js';
import { newSecret } from '../../lib/secrets.js';
import type { Log } from '../../log.js';
import { createEtcdState, type EtcdState } from '../state/etcd/etcd-state.js';
import { keys } from '../state/keys.js';
import { records } from '../state/records.js';
import type { State } from '../state/state.js';
import { type Certificates, tlsOf } from '../certificates/certificates.js';
import {
  ensureOwnEtcd,
  ETCD_CONTAINER,
  type EtcdContainerOptions,
  RESCUE_CONTAINER,
  runRescueEtcd,
} from '../members/etcd-container.js';
import { hasMemberData, archiveMemberData } from '../members/member-identity.js';
import { urlOf } from '../members/membership.js';
import type { Recovery } from '../transition.js';
import { STATE_BACKUP_SUFFIX, readStateBackup, writeStateBackup } from './state-backups.js';
import { type StateBackup, readRecords, withSecret, type StateBackupEntry } from './format.js';

export interface RecoverParts extends EtcdContainerOptions {
  readonly certificates: Certificates;
  readonly log: Log;
  readonly incarnation: number;
}

const READ_TIMEOUT_MS = 300_000;
const GIVE_UP_MS = 600_000;

/**
 * Replaces the etcd of the cluster. Can run again after a crash.
 * @returns the new incarnation of the cluster; null if nothing was changed
 */
export async function recover(
  ctx: Ctx,
  { backup, rescue: name }: Recovery,
  parts: RecoverParts,
): Promise<number | null> {
  const { paths, roles } = parts;
  ctx.log.warn(
    { backup: backup ?? 'data of the etcd member on this host' },
    'recovering the cluster with a new etcd',
  );
  await failPoint('before transition');
  await roles.remove(ctx, ETCD_CONTAINER, 0);
  // An earlier attempt may have left the temporary etcd running. It uses the port that the new etcd needs.
  await roles.remove(ctx, RESCUE_CONTAINER, 0);
  await failPoint('after transition engine');
  const found = await readSource(ctx, { backup, name }, parts);
  if (found === null) return null;
  // archiveMemberData never overwrites a copy with the same name, so the data from before the first attempt
  // is kept.
  await archiveMemberData(paths, path.basename(name, STATE_BACKUP_SUFFIX));
  await failPoint('after transition files');
  await ensureOwnEtcd(ctx, parts);
  return withEtcd(parts, (state) => loadStateBackup(ctx, found, state, parts.incarnation));
}

/**
 * Gives up after ten minutes if nothing was changed yet: the host then returns to its old etcd and serves
 * volumes again.
 */
async function readSource(
  ctx: Ctx,
  { backup, name }: { backup: string | null; name: string },
  parts: RecoverParts,
): Promise<StateBackup | null> {
  const { paths } = parts;
  try {
    return await readStateBackup(paths, backup ?? (await backUpMember(ctx, name, parts)));
  } catch (err) {
    const { mtimeMs } = await stat(paths.view(paths.transition));
    if (ctx.signal.aborted || Date.now() - mtimeMs < GIVE_UP_MS || !(await hasMemberData(paths))) throw err;
    ctx.log.error(
      { err },
      'recovery canceled, nothing was changed: cannot read the state backup or the data of the etcd member',
    );
    return null;
  }
}

/**
 * Writes the data of this host's member to a backup, unless an earlier attempt has done so. @returns its path
 */
async function backUpMember(ctx: Ctx, name: string, parts: RecoverParts): Promise<string> {
  const { paths, roles } = parts;
  const file = path.join(paths.stateBackups, name);
  if (await readStateBackup(paths, file).catch(() => null)) return file;
  if (!(await hasMemberData(paths)))
    throw new AppError(
      'not_found',
      `${paths.etcdData} contains no data of an etcd member: remove ${paths.transition}, wait until the plugin has started, and run "docker openebs cluster recover" on a host that has such data, or restore a state backup with "docker openebs cluster state-backup restore FILE"`,
    );
  const copy = path.join(paths.etcdData, 'rescue');
  await rm(paths.view(copy), { recursive: true, force: true });
  await mkdir(paths.view(copy), { recursive: true, mode: 0o700 });
  const source = path.join(paths.view(paths.etcdData), 'member');
  await cp(source, path.join(paths.view(copy), 'member'), { recursive: true });
  try {
    await runRescueEtcd(ctx, parts, copy);
    await withEtcd(parts, async (state) =>
      writeStateBackup(paths, await readRecords(withDeadline(ctx, READ_TIMEOUT_MS), state), name),
    );
  } finally {
    await roles.remove(ctx, RESCUE_CONTAINER, 0);
    await rm(paths.view(copy), { recursive: true, force: true });
  }
  return file;
}

async function withEtcd<T>(
  { port, certificates, log }: RecoverParts,
  operation: (state: EtcdState) => Promise<T>,
): Promise<T> {
  const state = createEtcdState({ endpoints: [urlOf('127.0.0.1', port)], tls: tlsOf(certificates), log });
  try {
    return await operation(state);
  } finally {
    await state.close();
  }
}

const GROUP = 100;
const LOAD_TIMEOUT_MS = 300_000;

/**
 * Loads a backup into a new etcd. The record of the cluster is written last, with the next incarnation (a
 * number that grows with each recovery). So if loading stops early, the next attempt notices and loads
 * everything again.
 *
 * @param state an empty etcd, or one that an earlier attempt has partly filled
 * @param known the incarnation that this host knows: an old backup may contain a lower one
 * @returns the new incarnation of the cluster
 */
export async function loadStateBackup(
  ctx: Ctx,
  { head, entries }: StateBackup,
  state: Pick<State, 'get' | 'transact'>,
  known: number,
): Promise<number> {
  const limited = withDeadline(ctx, LOAD_TIMEOUT_MS);
  const incarnation = Math.max(head.incarnation, known) + 1;
  const found = await state.get(limited, keys.cluster);
  if (found && (records.cluster.decode(found.key, found.value).incarnation ?? 0) >= incarnation)
    return incarnation;
  const kept = entries.filter(([key]) => !isObsolete(key)).map(asRestored);
  for (let first = 0; first < kept.length; first += GROUP) {
    await failPoint('before recovery load');
    // One transaction for each, because etcd rejects a request of more than 1.5 MiB.
    const puts = kept
      .slice(first, first + GROUP)
      .map(([key, value]) => ({ put: key, value, common: true }) as const);
    await Promise.all(puts.map((put) => state.transact(limited, { if: [], then: [put] })));
  }
  const [, value = ''] = entries.find(([key]) => key === keys.cluster) ?? [];
  const record = { ...records.cluster.decode(keys.cluster, value), incarnation, recovery: randomUUID() };
  // Also replaces an old record: a host that has not noticed the recovery may have restored it
  // (cluster/state/same-cluster.ts).
  await state.transact(limited, {
    if: [],
    then: [{ put: keys.cluster, value: records.cluster.encode(record) }],
  });
  return incarnation;
}

/**
 * A volume that was being created during the backup may contain data by now. So it counts as ready, and no
 * host treats it as empty. Each attachment gets a new password. If a target still uses the old password, its
 * host records that one again (volumes/using/attach.ts).
 */
function asRestored([key, value]: StateBackupEntry): StateBackupEntry {
  if (key.startsWith(keys.volumes)) return [key, value.replace('"status":"creating"', '"status":"ready"')];
  return [key, withSecret(key, value, newSecret())];
}

/**
 * Members belong to the old etcd, a teardown would start again, and hosts record the progress of a rotation
 * again.
 */
function isObsolete(key: string): boolean {
  const exact: readonly string[] = [keys.cluster, keys.manager, keys.teardown];
  const prefixes = [keys.duties, keys.finishedTeardowns, keys.authority];
  return exact.includes(key) || prefixes.some((prefix) => key.startsWith(prefix));
}
