/** The command `project ls`, and its parts for services that add columns. */
import { getIfAnswered } from '../../../admin/client.js';
import { existsSync } from 'node:fs';
import type { CommandContext, Run } from '../../../cli/command.js';
import { listOf, type ListOptions } from '../../../cli/output/listing.js';
import { timeSince } from '../../../cli/point-in-time.js';
import { isWithin } from '../../../lib/paths.js';
import { few } from '../../../lib/text.js';
import type { ListedProject, ListedSnapshot, ProjectSnapshotView } from '../project-requests.js';

export const listProjects: Run<ListOptions> = async ({ options }, context) => {
  const items = (await readProjects(context)).map(projectItemOf);
  return {
    ...listOf({ items, heads: projectHeads, rowOf: projectRow }, options),
    notes: options.quiet ? [] : await notesOnOtherHosts(context),
  };
};

/** Names the projects of the other hosts that have an openebs volume, or are protected. */
export async function notesOnOtherHosts(
  { admin }: CommandContext,
  isListed: (name: string) => boolean = () => false,
): Promise<string[]> {
  const { host, projects = [] } = (await getIfAnswered(admin, '/v1/project-reports')) ?? {};
  const others = projects
    .filter((one) => one.host !== host && !isListed(one.name))
    .map((one) => `${one.name} (${one.host})`);
  return others.length === 0 ? [] : [`on other hosts: ${few(others.toSorted(), 50)}`];
}

/** Returns the projects of this host. */
export async function readProjects({ admin }: CommandContext): Promise<ListedProject[]> {
  const { projects } = await admin.get('/v1/projects');
  return projects.map((one) => ({ ...one, snapshots: one.snapshots.map(withMissingPaths) }));
}

export const projectHeads = ['PROJECT', 'CONTAINERS', 'SNAPSHOTS', 'NEWEST'];

/** A line of `project ls`. */
export interface ProjectItem {
  readonly name: string;
  readonly containers: string;
  readonly snapshots: string;
  readonly newest: string;
}

export function projectItemOf(project: ListedProject): ProjectItem {
  const newest = project.snapshots.at(-1);
  return {
    name: project.name,
    containers: String(project.containers.length),
    snapshots: countSnapshots(project),
    newest: newest ? ageOf(newest) : '',
  };
}

export function projectRow({ name, containers, snapshots, newest }: ProjectItem): readonly string[] {
  return [name, containers, snapshots, newest];
}

function countSnapshots({ snapshots, damaged }: ListedProject): string {
  const unusable = snapshots.filter(({ usable }) => usable === 'no').length + damaged.length;
  const all = String(snapshots.length + damaged.length);
  return unusable === 0 ? all : `${all} (${String(unusable)} unusable)`;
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
