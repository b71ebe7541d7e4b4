/** The commands that take, list and remove the snapshots of Compose projects. */
import type { InputOf } from '../../../admin/contract.js';

import { shownNameOf } from '../../../lib/anonymous-volumes.js';
import { describeDataRecovery } from '../../../lib/snapshot-names.js';
import { few } from '../../../lib/text.js';
import type { ListedProject, ListedSnapshot, ProjectSnapshotView } from '../project-requests.js';
import { type CommandContext, type Output, type Run } from '../../../cli/command.js';
import { type ForceOption, notFound, removeEach } from '../../../cli/inspect.js';
import { followOperation } from '../../../cli/operations.js';
import { type ListOptions, listOf } from '../../../cli/output/listing.js';
import { type WhyOption, withWhyKept } from '../../../cli/output/why-kept.js';
import { confirmSnapshotCost } from '../../snapshots/cli/front.js';
import type { YesOption } from '../../../cli/consent.js';
import { readDeployment, toComposeProject } from './deployment.js';
import { ageOf, readProject } from './list.js';
import { openProject } from './open-project.js';
import { meaningOf } from './snapshot-meaning.js';
import type { projectSnapshotJson, projectSnapshotRowJson } from './json.js';
import type { JsonOf } from '../../../cli/json/shape.js';
import type { removedJson } from '../../../cli/json/common.js';

/**
 * Longer than the plugin waits for an earlier operation, for a volume from the trash, or for the deletion of
 * snapshots.
 */
export const CHANGE_TIMEOUT_MS = 5 * 60_000;
/** A copy of a large volume takes hours. */
export const OPERATION_TIMEOUT_MS = 24 * 3_600_000;

/**
 * Takes the names of the project and of the snapshot. The snapshot continues if the command is interrupted.
 */
export const snapshotProject: Run<YesOption, JsonOf<typeof projectSnapshotJson>> = async (
  { names: [project = '', name], options },
  context,
) => {
  const open = await openProject(context, project);
  const { admin } = open;
  const [onDisk, cost] = await Promise.all([
    readDeployment(open, toComposeProject(open, context), open.view.mounted),
    admin.get('/v1/projects/:name/cost', { name: project }),
  ]);
  const maxHoldMs = await confirmSnapshotCost(context, `project ${project}`, cost, options);
  const request: InputOf<'POST', '/v1/projects/snapshots'> = { project, name, onDisk, maxHoldMs };
  const { operation, snapshot } = await admin.post('/v1/projects/snapshots', request, CHANGE_TIMEOUT_MS);
  await followOperation(context, operation, OPERATION_TIMEOUT_MS);
  return {
    document: withExistingFiles(snapshot),
    text: `${snapshot.name}\n`,
    sentence: `took snapshot ${snapshot.name} of project ${project}`,
    notes: snapshot.notes,
  };
};

function withExistingFiles<View extends ProjectSnapshotView>(snapshot: View): View {
  return { ...snapshot, files: snapshot.files.filter(({ isAbsent }) => isAbsent !== true) };
}

export function damagedNote(project: string, damaged: readonly string[]): string {
  return `the file of snapshot ${few(damaged)} in /var/lib/openebs/projects/${project} is damaged: delete it with "docker openebs snapshot rm -p ${project} ${damaged.join(' ')}", which leaves the snapshots of its volumes`;
}

export const listProjectSnapshots: Run<
  ListOptions & WhyOption,
  readonly JsonOf<typeof projectSnapshotRowJson>[]
> = async ({ names: [project = ''], options }, context) => {
  const view = (await readProject(context, project)) ?? (await findElsewhere(context, project));
  if (view) return listSnapshots(view, options);
  throw notFound('project', project, (await context.admin.get('/v1/projects')).names);
};

/** Only root may ask another host. */
async function findElsewhere(context: CommandContext, project: string): Promise<ListedProject | null> {
  if (!context.isRoot) return null;
  const { admin, isHere } = await openProject(context, project);
  return isHere ? null : (await admin.get('/v1/project-snapshots', { name: project })).project;
}

function listSnapshots(
  { name, snapshots, damaged, isSavingUpdate }: ListedProject,
  options: ListOptions & WhyOption,
): Output<readonly JsonOf<typeof projectSnapshotRowJson>[]> {
  const items = snapshots.map((one) => ({ ...withExistingFiles(one), snapshot: one.name }));
  const heads = ['SNAPSHOT', 'CREATED', 'KIND', 'USABLE', 'VOLUMES', 'IMAGES'];
  const rowOf = (one: ListedSnapshot) => [
    one.name,
    ageOf(one),
    meaningOf(one).label,
    one.usable,
    few(one.volumes.map(shownNameOf)),
    few(one.images),
  ];
  return {
    ...listOf(withWhyKept({ items, heads, rowOf }, options), options),
    notes: [
      ...snapshots.flatMap(notesOnSnapshot),
      ...(damaged.length > 0 ? [damagedNote(name, damaged)] : []),
      ...(isSavingUpdate
        ? ['the snapshot of the last update is still being saved, and is not listed yet']
        : []),
    ],
  };
}

function notesOnSnapshot(snapshot: ListedSnapshot): string[] {
  const { name, blockers, usable, warnings } = snapshot;
  const onData = usable === 'no' ? describeDataRecovery(snapshot.intactParts) : '';
  return [meaningOf(snapshot).warning, ...blockers, onData, ...warnings]
    .filter(Boolean)
    .map((text) => `${name}: ${text}`);
}

export const removeProjectSnapshots: Run<ForceOption, JsonOf<typeof removedJson>> = async (
  { names: [project = '', ...names], options },
  context,
) => {
  const { admin } = await openProject(context, project);
  return removeEach({ names, options }, (snapshot) =>
    admin.post('/v1/projects/remove', { project, snapshot }, CHANGE_TIMEOUT_MS),
  );
};
