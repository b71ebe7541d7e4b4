/** Reads a project of this host with its snapshots. */
import { existsSync } from 'node:fs';
import type { CommandContext } from '../../../cli/command.js';
import { timeSince } from '../../../cli/point-in-time.js';
import { isWithin } from '../../../lib/paths.js';
import { few } from '../../../lib/text.js';
import type { ListedProject, ListedSnapshot, ProjectSnapshotView } from '../project-requests.js';

/** Returns null if this host does not have the project. */
export async function readProject({ admin }: CommandContext, name: string): Promise<ListedProject | null> {
  const { project } = await admin.get('/v1/project-snapshots', { name });
  return project && { ...project, snapshots: project.snapshots.map(withMissingPaths) };
}

export function ageOf({ createdAt }: Pick<ProjectSnapshotView, 'createdAt'>): string {
  return `${timeSince(createdAt)} ago`;
}

/**
 * Checks bind mounts here, because the plugin cannot see these paths. Docker would refuse the container or
 * mount an empty directory, but only after the newer containers were removed.
 */
export function missingPaths({ boundPaths, directories, files }: ProjectSnapshotView): string[] {
  const missing = boundPaths.filter(
    (path) =>
      !directories.includes(path) && !files.some((file) => isWithin(file.path, path)) && !existsSync(path),
  );
  return missing.length === 0
    ? []
    : [`its containers mount ${few(missing)}, which no longer exists: put it back`];
}

function withMissingPaths(snapshot: ListedSnapshot): ListedSnapshot {
  const blockers = [...snapshot.blockers, ...missingPaths(snapshot)];
  return blockers.length === 0 ? snapshot : { ...snapshot, usable: 'no', blockers };
}
