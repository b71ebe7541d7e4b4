/**
 * Finds the scheduled backups that come near `BACKUP_MAX_HOLD`. Only the host that stores a volume knows that
 * setting. While no backup is near it, this reads only from memory.
 */
import type { VolumeRecord } from '../../../cluster/state/records.js';
import { type Ctx, withDeadline } from '../../../context.js';
import { isControlledBy } from '../../../volumes/records/volume.js';
import { volumesOf } from '../../projects/front.js';
import { findLongHold } from '../../snapshots/front.js';
import type { BackupDeps } from '../deps.js';
import { volumePlanOf } from '../backup-plan.js';
import { findLabeledAmong } from '../making/labeled-containers.js';
import type { Finding } from '../../../lib/finding.js';

const ENGINE_MS = 5000;

export async function findLongHolds(ctx: Ctx, deps: BackupDeps): Promise<Finding[]> {
  const { maxHoldMs, node, projects, records } = deps;
  const scheduled = records
    .volumes()
    .filter((volume) => isControlledBy(volume, node) && volumePlanOf(records, volume).schedule.size > 0);
  const projectOf = new Map(
    projects.owners().flatMap((project) => volumesOf(project).map((name) => [name, project] as const)),
  );
  const holds: Finding[] = [];
  // One snapshot takes all volumes of a project.
  for (const volumes of Map.groupBy(scheduled, ({ name }) => projectOf.get(name) ?? name).values()) {
    if (findLongHold(volumes, maxHoldMs) === undefined) continue;
    const held: VolumeRecord[] = [];
    for (const volume of volumes) if (!(await isStoppedForBackup(ctx, deps, volume))) held.push(volume);
    const hold = findLongHold(held, maxHoldMs, 'backup');
    if (hold)
      holds.push({
        ...hold,
        code: 'backup-slow',
        todo: `${hold.todo}. Or raise the setting BACKUP_MAX_HOLD`,
      });
  }
  return holds;
}

/** No writer waits then, so the limit does not apply. False if the engine does not answer. */
async function isStoppedForBackup(caller: Ctx, deps: BackupDeps, { name }: VolumeRecord): Promise<boolean> {
  const ctx = withDeadline(caller, ENGINE_MS);
  const read = async () => {
    const running = await deps.engine.volumeUsers(ctx, name);
    // A backup may have stopped them just now.
    const names = running.length > 0 ? running : await deps.engine.volumeUsers(ctx, name, 'all');
    return findLabeledAmong(
      ctx,
      deps,
      names.map((one) => ({ id: one, name: one })),
    );
  };
  const users = await read().catch(() => []);
  return users.length > 0 && users.every(({ stop }) => stop !== null);
}
