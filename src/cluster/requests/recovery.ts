/**
 * The requests `cluster recover` and `cluster state-backup restore`. The next start of the plugin carries
 * them out (state-backup/replace-etcd.ts).
 */
import { type Ctx, withDeadline } from '../../context.js';
import { AppError } from '../../errors.js';
import { STATE_BACKUP_SUFFIX, readStateBackup } from '../state-backup/state-backups.js';
import { hasMemberData } from '../members/member-identity.js';
import { checkAdvertised } from '../members/membership.js';
import { decideTransition } from '../transition.js';
import { type RequestDeps, type ClusterChange, ETCD_MS } from './deps.js';

export interface RecoveryOptions {
  /** Path of a state backup on this host. Default: the records that the host has itself. */
  readonly backup?: string | undefined;
  readonly confirm: string;
  /** Only checks. */
  readonly isPreview?: boolean | undefined;
}

/** Checks that a recovery is confirmed and safe, records it, and restarts the plugin. */
export async function decideRecovery(
  ctx: Ctx,
  deps: RequestDeps,
  { backup, confirm, isPreview = false }: RecoveryOptions,
): Promise<ClusterChange> {
  const { own, paths, clusterId, restart } = deps;
  const cluster = backup === undefined ? clusterId() : (await readStateBackup(paths, backup)).head.cluster;
  if (cluster === null)
    throw new AppError(
      'not_found',
      'this host does not know the ID of its cluster: run this command on another host, or restore a state backup with "docker openebs cluster state-backup restore FILE"',
    );
  if (confirm !== cluster)
    throw new AppError(
      'invalid_argument',
      `a recovery replaces the etcd of cluster ${cluster} with a new one: to confirm, add --confirm ${cluster}`,
    );
  const source = backup ?? (await findOwnRecords(deps)).file;
  await rejectWhileUnsafe(ctx, deps, backup);
  rejectFormerAddress(deps);
  if (isPreview) return { cluster, advertise: own.membership().advertise };
  const change = `${new Date().toISOString().replace(/[:.]/g, '-')}-rescue${STATE_BACKUP_SUFFIX}`;
  await decideTransition(paths, { kind: 'recover', cluster, backup: source, rescue: change });
  restart('the etcd of this cluster is replaced by a new one');
  return { cluster, advertise: own.membership().advertise, change };
}

/** The records with which this host would start a new etcd. */
export interface RecoverySource {
  /** A copy or a state backup on this host; null if its member of etcd has the records. */
  readonly file: string | null;
  /** RFC 3339. When that file last matched etcd. */
  readonly currentAt: string | null;
}

/**
 * Finds the newest records of its cluster that this host has.
 * @throws `not_found`
 */
export async function findOwnRecords({ clusterId, own, paths }: RequestDeps): Promise<RecoverySource> {
  if (await hasMemberData(paths)) return { file: null, currentAt: null };
  const backups = (await own.stateBackups.list()).map((one) => ({ ...one, currentAt: one.createdAt }));
  const [newest] = [await own.recordCopy.find(), ...backups]
    .filter((one) => one !== null)
    .filter(({ cluster }) => cluster === clusterId())
    .toSorted((one, other) => other.currentAt.localeCompare(one.currentAt));
  if (newest) return { file: newest.file, currentAt: newest.currentAt };
  throw new AppError(
    'not_found',
    `this host has no data of an etcd member in ${paths.etcdData}, and no copy of the records: run this command on a host that has such data, or restore a state backup with "docker openebs cluster state-backup restore FILE". ` +
      'To go on alone with the volumes of this host, run "docker openebs cluster leave --force"',
  );
}

/**
 * Rejects a recovery that could split the cluster. Only a host with a member may replace an etcd that has a
 * majority: the old members would continue beside the new one.
 */
async function rejectWhileUnsafe(
  ctx: Ctx,
  { own, paths }: RequestDeps,
  backup: string | undefined,
): Promise<void> {
  const hasData = await hasMemberData(paths);
  if (backup !== undefined && (hasData || own.membership().advertise === null)) return;
  // Without a majority, etcd cannot list its members.
  const list = await own.members.list(withDeadline(ctx, ETCD_MS)).catch(() => null);
  if (list === null) return;
  if (backup !== undefined) {
    const where = list.members.flatMap(({ clientUrls }) => clientUrls).map((url) => new URL(url).hostname);
    throw new AppError(
      'conflict',
      `this host has no etcd member, and etcd has a majority: restore on a host with a member (${where.join(', ')})`,
    );
  }
  if (list.members.length > 1 || !hasData)
    throw new AppError(
      'conflict',
      'etcd has a majority, so there is nothing to recover. To return to an earlier state, run "docker openebs cluster state-backup restore FILE"',
    );
}

/**
 * Checks that this host still has its advertised address.
 * @throws `conflict` if it has not: the new etcd could not listen there
 */
function rejectFormerAddress({ own }: RequestDeps): void {
  const { advertise } = own.membership();
  if (advertise === null) return;
  try {
    checkAdvertised(advertise);
  } catch (cause) {
    const text = `${AppError.from(cause).message}. Set the new address with "docker openebs cluster init --advertise ADDRESS", then run this command again`;
    throw new AppError('conflict', text, { cause });
  }
}
