/**
 * Keeps a host that has missed a `cluster recover` from backing up what the survivor has taken over. Its own
 * etcd says that all is well, so only the repository can tell it. Its other volumes keep their backups.
 */
import { AppError } from '../../../errors.js';
import { few } from '../../../lib/text.js';
import type { VolumeKey } from '../../../volumes/records/known-volumes.js';
import { lineageOf } from '../backup-plan.js';
import type { BackupDeps } from '../deps.js';
import { type BackupIdentity, byTime } from '../format.js';
import type { Listing } from './run-state.js';

/** Returns the tag for the backups of a cluster that was recovered. */
export function recoveryMarkOf({ clusterId, records }: BackupDeps): Pick<BackupIdentity, 'recovered'> {
  const incarnation = records.incarnation();
  return incarnation > 0 ? { recovered: { cluster: clusterId, incarnation } } : {};
}

/**
 * Anybody with the password can add a tag. So it counts only while a host is missing that may have recovered
 * the cluster, and the user can end that.
 * @param listing only then, the run waits for it. The run also handles its failure
 * @throws `conflict` if a later incarnation has made the newest backup of the project or of a volume
 */
export async function rejectIfSuperseded(
  { clusterId, liveness, node, projects, records }: BackupDeps,
  { project, volumes }: { readonly project: string | undefined; readonly volumes: readonly VolumeKey[] },
  listing: Listing,
): Promise<void> {
  const missing = records.nodes().filter((one) => one !== node && liveness.unavailableMs(one) !== 0);
  if (missing.length === 0) return;
  const state = project === undefined ? null : await projects.findState(project).catch(() => null);
  const recorded = volumes.flatMap(({ name }) => records.readableVolume(name) ?? []);
  const lineages = [state?.lineage, ...recorded.map(lineageOf)];
  const backups = (await listing.catch(() => [])).toSorted(byTime);
  // An older tag is that of a host which the user has given up since.
  const newest = lineages.flatMap((lineage) => backups.findLast((one) => one.lineage === lineage) ?? []);
  const later = newest.find(
    ({ recovered }) => recovered?.cluster === clusterId && recovered.incarnation > records.incarnation(),
  );
  if (later === undefined) return;
  throw new AppError(
    'conflict',
    `another host has recovered this cluster, and makes the backups of ${later.project ?? later.name} now, so the data here is outdated. ` +
      `Connect this host to ${few(missing.map((one) => records.nodeName(one)))}, and it follows the recovery. ` +
      'Only for a host that is lost for good, run "docker openebs host rm --force HOST"',
  );
}
