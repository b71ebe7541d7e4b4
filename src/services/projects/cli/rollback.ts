/** The command that rolls a Compose project back. */
import {
  type CommandContext,
  exitCodes,
  Failure,
  printLines,
  printProgress,
  type Run,
} from '../../../cli/command.js';
import { requireConsent, type YesOption } from '../../../cli/consent.js';
import { notFound } from '../../../cli/inspect.js';
import { followOperation } from '../../../cli/operations.js';
import { table } from '../../../cli/output/table.js';
import { findPoint } from '../../../cli/point-in-time.js';
import { isWithin } from '../../../lib/paths.js';
import { few } from '../../../lib/text.js';
import type {
  BegunRollback,
  ProjectRollbackRequest,
  ProjectSnapshotView,
  ProjectView,
} from '../project-requests.js';
import { readDeployment, toComposeProject } from './deployment.js';
import { ageOf, missingPaths } from './list.js';
import { type OpenProject, openProject } from './open-project.js';
import { type RestoredFiles, restoreFiles, restoreFilesOn } from './project-files.js';
import { CHANGE_TIMEOUT_MS, damagedNote, OPERATION_TIMEOUT_MS } from './snapshots.js';

/** For this time after an update, a rollback without a name undoes that update. */
const RECENT_MS = 24 * 3_600_000;

/**
 * Takes the name of the project, and a point in time. The plugin finishes the data and the containers without
 * this command, but not the files.
 */
export const rollBackProject: Run<YesOption> = async ({ names: [project = '', name], options }, context) => {
  const open = await openProject(context, project);
  const snapshot = chooseSnapshot(open.view, name);
  const [blocker] = open.isHere ? missingPaths(snapshot) : [];
  if (blocker !== undefined)
    throw new Failure(
      exitCodes.failed,
      `cannot roll project ${project} back to ${snapshot.name}: ${blocker}`,
    );
  await confirmLeftBehind(context, open, snapshot, options);
  const { onDisk } = await readDeployment(
    open,
    toComposeProject(open),
    open.view.mounted,
    snapshot.files.map(({ path }) => path),
  );
  const request: ProjectRollbackRequest = { project, snapshot: snapshot.name, onDisk };
  const forbidden = await confirmOutsideChanges(context, open, { request, snapshot }, options);
  const begun = await open.admin.post('/v1/projects/rollbacks', request, CHANGE_TIMEOUT_MS);
  const { keptAs, firstKeptAs, volumes, unchangedVolumes, skippedVolumes, setAside } = begun;
  for (const done of begun.preparations) printProgress(context, done);
  if (!begun.lacksOnlyFiles)
    printProgress(
      context,
      `rolling ${project}${open.isHere ? '' : ` on host ${open.host}`} back to ${snapshot.name} of ${ageOf(snapshot)}; if this command is interrupted, repeat it`,
    );
  const { changed, problems, remarks = [] } = await finishRollback(context, open, begun, forbidden);
  const done = {
    volumes: begun.lacksOnlyFiles ? [] : volumes,
    unchangedVolumes,
    skippedVolumes,
    setAside,
    changedFiles: changed,
  };
  return {
    document: { project, snapshot: snapshot.name, keptAs, firstKeptAs, ...done },
    text: `${snapshot.name}\n`,
    sentence: `rolled project ${project} back to snapshot ${snapshot.name}`,
    notes: [
      ...notesOnVolumes(begun),
      ...changed.map((file) => `rolled back ${file}`),
      ...snapshot.notes,
      ...notesOnContainers(begun, snapshot, changed),
      ...remarks,
      ...waysBack(project, begun),
      ...problems,
    ],
    exitCode: problems.length > 0 ? exitCodes.failed : exitCodes.ok,
  };
};

/** An older version of an application can fail on newer data, or damage it. */
async function confirmLeftBehind(
  context: CommandContext,
  { admin, view: { name: project } }: OpenProject,
  { directories, leftBehind, name }: ProjectSnapshotView,
  options: YesOption,
): Promise<void> {
  const request = { project, snapshot: name };
  const { reasons } =
    directories.length > 0
      ? await admin.post('/v1/projects/unrestorable-directories', request, CHANGE_TIMEOUT_MS)
      : { reasons: [] };
  if (leftBehind.length + reasons.length === 0) return;
  printLines(context, [
    ...(leftBehind.length > 0 ? [`Snapshot ${name} does not have ${few(leftBehind, 20)}.`] : []),
    ...reasons.map((reason) => `Not restored: ${reason}.`),
    'The containers of the snapshot would start on the data that is there now.',
    `For later snapshots, "docker openebs project protect ${project}" turns such a place into a volume with --convert, or leaves it out with --exclude.`,
  ]);
  await requireConsent(context, options, {
    question: 'Roll back without that data?',
    outcome: 'nothing was rolled back',
  });
}

/**
 * Other projects and the host itself can use a file outside of the project's directory.
 * @returns the real paths of those that the rollback must leave as they are
 */
async function confirmOutsideChanges(
  context: CommandContext,
  { admin }: OpenProject,
  { request, snapshot }: { readonly request: ProjectRollbackRequest; readonly snapshot: ProjectSnapshotView },
  options: YesOption,
): Promise<string[]> {
  const outside = snapshot.files.filter(({ isOutside }) => isOutside).map(({ realPath }) => realPath);
  if (outside.length === 0) return [];
  const { changes } = await admin.post('/v1/projects/outside-changes', request);
  if (changes.length > 0) {
    const rows = changes.map(({ action, path, realPath }) => [
      realPath,
      action,
      path === realPath ? '' : path,
    ]);
    context.printError(
      `The rollback changes files outside of the directory of project ${request.project}:\n`,
    );
    printLines(context, table(['FILE', 'ACTION', 'LINK'], rows));
    await requireConsent(context, options, {
      question: 'Change these files?',
      outcome: 'nothing was rolled back',
    });
  }
  return outside.filter((realPath) => !changes.some((one) => one.realPath === realPath));
}

/** Restores the files when the operation waits for them, and follows it to its end. */
async function finishRollback(
  context: CommandContext,
  { admin, home, isHomeHere, view: { name: project } }: OpenProject,
  begun: BegunRollback,
  forbidden: readonly string[],
): Promise<RestoredFiles & { readonly remarks?: readonly string[] }> {
  const { operation, handover, lastStep, lacksOnlyFiles } = begun;
  const follow = (...steps: string[]) => followOperation(context, operation, OPERATION_TIMEOUT_MS, ...steps);
  // A slow or repeated command can miss the handover.
  if (!lacksOnlyFiles) await follow(handover, lastStep);
  const files = { files: begun.files, forbidden };
  const restored = await (isHomeHere ? restoreFiles(files) : restoreFilesOn(home, files));
  const isComplete = restored.problems.length === 0;
  if (isComplete) await admin.post('/v1/projects/restored-files', { project, operation });
  if (lacksOnlyFiles) return restored;
  // If a file was not restored, the last step fails. The command then stops waiting before it, to report what
  // was done.
  const { remarks } = await (isComplete ? follow() : follow(lastStep));
  return { ...restored, remarks };
}

function notesOnVolumes(begun: BegunRollback): string[] {
  const { keptAs, lacksOnlyFiles, volumes, unchangedVolumes, skippedVolumes, setAside } = begun;
  const earlier =
    'the interrupted rollback had finished the data and the containers, so they stay as they are now. To roll them back again, repeat the command';
  return [
    ...setAside.map(
      ({ name, newName }) =>
        `the newer volume ${name} was another one than that of the snapshot: it is now ${newName}, and stays until you remove it`,
    ),
    ...(lacksOnlyFiles ? [earlier] : volumes.map((volume) => `rolled back volume ${volume}`)),
    ...setAside
      .filter(({ name }) => volumes.includes(name))
      .map(({ name }) => `the last data of the former volume ${name} is kept as snapshot ${name}@${keptAs}`),
    ...unchangedVolumes.map(
      (volume) =>
        `volume ${volume} has the data that it had last: it has no such snapshot, because an earlier rollback had no room for a copy`,
    ),
    ...skippedVolumes.map(
      (volume) => `not rolled back: volume ${volume}, which was removed and is no longer in the trash`,
    ),
  ];
}

function notesOnContainers(
  { lacksOnlyFiles, missingServices }: BegunRollback,
  { boundPaths }: ProjectSnapshotView,
  changed: readonly string[],
): string[] {
  const notes: string[] = [];
  if (missingServices.length > 0)
    notes.push(
      `the snapshot has no containers of ${few(missingServices)}: "docker compose up -d" creates them`,
    );
  const mounted = changed.filter((file) => boundPaths.some((path) => isWithin(file, path)));
  if (lacksOnlyFiles && mounted.length > 0)
    notes.push(`containers still have the newer ${few(mounted)}: run "docker compose restart"`);
  return notes;
}

function waysBack(project: string, { keptAs, firstKeptAs }: BegunRollback): string[] {
  const newer = `the newer state is kept; to return to it: docker openebs snapshot rollback -p ${project} --at ${firstKeptAs ?? keptAs}`;
  if (firstKeptAs === undefined) return [newer];
  return [`what the project has written since the rollback that failed is in snapshot ${keptAs}`, newer];
}

/**
 * Returns the snapshot for a rollback without a name: the newest one that no rollback has made. After a
 * recent update, it skips the scheduled snapshots of the updated project. So a repeated command picks the
 * same one.
 */
export function defaultSnapshot(
  { snapshots, version }: Pick<ProjectView, 'snapshots' | 'version'>,
  nowMs: number,
): ProjectSnapshotView | undefined {
  const newest = snapshots.findLast(({ kind }) => kind !== 'rollback');
  if (newest === undefined) return undefined;
  const earlier = snapshots.slice(0, snapshots.indexOf(newest) + 1);
  const updated = snapshots[earlier.length]?.version ?? version;
  const before = earlier.findLast(
    (one) =>
      one.kind !== 'schedule' || one.version !== updated || nowMs - Date.parse(one.createdAt) > RECENT_MS,
  );
  if (before === undefined || before.kind === 'rollback') return newest;
  const ageMs = nowMs - Date.parse(before.createdAt);
  // An update can fail after its migration, and before it replaces a container.
  if (before.kind === 'update' && ageMs <= RECENT_MS) return before;
  // A daily snapshot can be a day older than the update. If later ones have expired, so can any other one.
  const isLast = earlier[earlier.indexOf(before) + 1]?.sequence === before.sequence + 1;
  return before.version !== updated && (isLast || ageMs <= 2 * RECENT_MS) ? before : newest;
}

function chooseSnapshot(view: ProjectView, name?: string): ProjectSnapshotView {
  const { name: project, snapshots, damaged } = view;
  // The time of a damaged one is unknown, so only a name is safe.
  const isNamed = snapshots.some((one) => one.name === name);
  const mayBeDamaged = damaged.length > 0 && !isNamed;
  if (mayBeDamaged)
    throw new Failure(exitCodes.failed, `${damagedNote(project, damaged)}, or name another snapshot`);
  const found =
    name === undefined
      ? defaultSnapshot(view, Date.now())
      : findPoint(snapshots, name, `snapshot of project ${project}`);
  if (found) return found;
  if (name !== undefined && snapshots.length > 0)
    throw notFound(
      'snapshot',
      name,
      snapshots.map((one) => one.name),
    );
  const text = `project ${project} has no snapshot to go back to: "docker openebs project ls" lists all`;
  throw new Failure(exitCodes.failed, text);
}
