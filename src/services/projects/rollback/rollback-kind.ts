/**
 * The operation that rolls a project back. It copies the data while the project still runs. Until the volumes
 * are switched, a failure starts the newer containers again. After that it leaves them stopped, because they
 * must not run on the older data.
 */
import { z } from 'zod';
import type { Ctx } from '../../../context.js';
import { AppError, hasCode } from '../../../errors.js';
import { SNAPSHOT_NAME } from '../../../lib/snapshot-names.js';
import {
  type OperationKind,
  type OperationStep,
  type RunningOperation,
} from '../../../operations/operation.js';
import { withLostFilesOf } from '../model/deployment.js';
import type { ProjectDeps } from '../deps.js';
import { keepImages } from '../snapshots/kept-images.js';
import { findNeighbours, otherUsersOfTag } from './neighbours.js';
import type { IsTagKept } from '../../../docker/creation.js';
import { objectsOf } from '../../../operations/suspension/pins.js';
import { type Manifest, type RollbackStates, volumesWithSnapshot } from '../model/manifest.js';
import type { Definition, SavedVolume } from '../model/definition.js';
import { completeSnapshot, holdsReplacedData, settleUnfinished } from '../snapshots/removal.js';
import { replaceContainers, unchangedContainers } from './replacement.js';
import { type RollbackChoice, rollbackCommand } from './command.js';
import { keepDirectories, restoreDirectories } from './directories.js';
import { haveSnapshots, snapshotVolumes } from '../snapshots/volume-operations.js';
import { restoreVolumeNames, setAsideVolumes } from './volume-names.js';
import { restoreFiles } from './files.js';
import { few } from '../../../lib/text.js';
import { describeExchange, PREPARED } from '../../snapshots/front.js';
import { noteEvent } from '../snapshots/events.js';
import { findExchanged } from './exchanges.js';
import { observeContainers } from '../../../docker/compose-objects.js';

export const PROJECT_ROLLBACK = 'project rollback';

export const rollbackParameters = z.object({
  project: z.string(),
  snapshot: z.string(),
  keepData: z.boolean().optional(),
  dataOnly: z.boolean().optional(),
  /** The draft with the newer state. */
  keptAs: z.string().regex(SNAPSHOT_NAME),
  /**
   * What the first attempt has kept, if this one repeats a rollback that failed after it had changed the
   * data.
   */
  firstKeptAs: z.string().regex(SNAPSHOT_NAME).optional(),
  /** See `FileConsent`. */
  home: z.string().optional(),
  agreedPaths: z.array(z.string()).readonly().optional(),
});
/** The two snapshots of a rollback. */
export type RollbackParameters = z.infer<typeof rollbackParameters>;

const checkpointShape = z.object({
  /** Names the files that it could not restore, with the causes. */
  unrestoredFiles: z.string().default(''),
});
type Checkpoint = z.infer<typeof checkpointShape>;
type Running = RunningOperation<RollbackParameters, Checkpoint>;

/** The name of the child that rolls the volumes back. */
const VOLUMES = 'rollback';

const SWITCH = 'rolling back the volumes';

/**
 * Returns what a rollback takes from a snapshot. With `keepData`, that is a snapshot that has kept no data.
 * The present volumes then count as added ones: they stay as they are, and get a snapshot. With `dataOnly`,
 * it is a snapshot that has the present software.
 */
export function targetOf(
  saved: Manifest,
  { dataOnly, keepData }: RollbackChoice,
  present: Omit<Definition, 'project'>,
): Manifest {
  if (dataOnly) return withPresentSoftware(saved, present);
  if (!keepData) return saved;
  const volumes = saved.volumes.map((one) => ({ ...one, id: null }));
  // Without `rollback`, no local volume returns that an earlier one has set aside.
  return { ...saved, volumes, directories: [], rollback: undefined };
}

function withPresentSoftware(saved: Manifest, present: Omit<Definition, 'project'>): Manifest {
  // A container may have crashed for lack of its data.
  const containers = present.containers.map((one) => ({
    ...one,
    wasRunning:
      one.wasRunning || saved.containers.some(({ name, wasRunning }) => name === one.name && wasRunning),
  }));
  const volumes = saved.volumes.map((one) => ({
    ...one,
    isMounted: present.volumes.some(({ isMounted, name }) => name === one.name && isMounted),
  }));
  const deployment = { ...withLostFilesOf(present.deployment, saved.deployment), images: [], services: null };
  return { ...saved, containers, networks: present.networks, volumes, deployment };
}

export function projectRollbackKind(deps: ProjectDeps): OperationKind<RollbackParameters, Checkpoint> {
  const step = (
    name: string,
    run: (ctx: Ctx, rollback: RollbackStates, operation: Running) => Promise<void>,
  ): OperationStep<RollbackParameters, Checkpoint> => ({
    name,
    async run(ctx, operation) {
      const { project, snapshot, keptAs } = operation.parameters;
      const [target, kept] = [await deps.store.get(project, snapshot), await deps.store.get(project, keptAs)];
      await run(ctx, { target: targetOf(target, operation.parameters, kept), kept }, operation);
    },
  });
  const directories = step('restoring the directories', async (ctx, rollback, operation) => {
    await completeSnapshot(deps, rollback.kept);
    const remarks = [
      await describeLackOfRoom(ctx, deps, rollback),
      ...(await restoreDirectories(ctx, deps, rollback).catch(askToRepeat)),
    ].filter((remark) => remark !== '');
    if (remarks.length > 0) await operation.remark(ctx, ...remarks);
  });
  // Before the start, because containers can mount the files.
  const files = step('restoring the files', async (ctx, rollback, operation) => {
    const { problems, setAside } = await restoreFiles(ctx, deps, rollback, operation.parameters);
    if (setAside.length > 0) {
      const { remarks } = await deps.operations.get(ctx, operation.id);
      const remark = `no snapshot has the last version of ${few(setAside)}, so it is kept as NAME.before-restore-TIME`;
      await operation.remark(ctx, ...remarks, remark);
    }
    const unrestoredFiles = few(problems);
    if (unrestoredFiles !== operation.checkpoint().unrestoredFiles)
      await operation.saveCheckpoint(ctx, { unrestoredFiles });
  });
  return {
    name: PROJECT_ROLLBACK,
    parameters: rollbackParameters,
    checkpoint: checkpointShape,
    steps: [
      step('preparing the data', (ctx, rollback, operation) => prepare(ctx, deps, rollback, operation)),
      step('stopping the containers', (ctx, rollback, operation) => stop(ctx, deps, rollback, operation)),
      step(SWITCH, (ctx, rollback, operation) => awaitSwitch(ctx, deps, rollback, operation)),
      { ...directories, isPointOfNoReturn: true },
      files,
      step('restoring the containers', (ctx, rollback, operation) =>
        restoreContainers(ctx, deps, rollback, operation).catch(askToRepeat),
      ),
      step('starting the containers', async (ctx, { kept, target }, operation) => {
        const problems = await operation.containers.resume(ctx);
        // After the end of this operation, its containers would look like an update.
        await deps.definitions.capture(ctx, target.project);
        // With `keepData`, the backups since then have the data that the user goes on with. So no time is
        // given up, but a backup with the former software still follows.
        const { keepData } = operation.parameters;
        await deps.tracker.noteRollback(
          ctx,
          target.project,
          keepData ? new Date().toISOString() : target.createdAt,
        );
        if (problems.length > 0) askToRepeat(new AppError('conflict', problems.join('. Also, ')));
        noteEvent(deps, 'rollback', target, { keptAs: kept.name });
        rejectUnrestoredFiles(operation);
      }),
    ],
    undo: (ctx, operation) => undo(ctx, deps, operation),
  };
}

/** Describes how a full pool has changed the rollback. Empty if it has not. */
async function describeLackOfRoom(
  ctx: Ctx,
  deps: ProjectDeps,
  { kept, target }: RollbackStates,
): Promise<string> {
  const exchanged = (await findExchanged(ctx, deps, target)).map(({ name }) => name);
  const unsaved = kept.volumes.filter(({ lacksSnapshot }) => lacksSnapshot).map(({ name }) => name);
  const sentences: string[] = [];
  if (exchanged.length > 0)
    sentences.push(
      `${describeExchange(exchanged, target.name)}: the project cannot return to ${target.name} a second time`,
    );
  if (unsaved.length > 0)
    sentences.push(
      `There was no room for a snapshot of the newer volume ${few(unsaved)}: its data is unchanged, and the way back takes it as it is then`,
    );
  return sentences.join('. ');
}

/** The openebs volumes that the project has now. */
interface RollbackVolumes {
  readonly replaced: readonly SavedVolume[];
  /** The snapshot has nothing of them, so they keep their data. */
  readonly added: readonly SavedVolume[];
}

function volumesOf({ target, kept }: RollbackStates): RollbackVolumes {
  const own = volumesWithSnapshot(kept);
  const isInTarget = (volume: SavedVolume) =>
    volumesWithSnapshot({ volumes: target.volumes }).some(({ id }) => id === volume.id);
  return { replaced: own.filter(isInTarget), added: own.filter((volume) => !isInTarget(volume)) };
}

async function prepare(
  ctx: Ctx,
  deps: ProjectDeps,
  rollback: RollbackStates,
  operation: Running,
): Promise<void> {
  const { target, kept } = rollback;
  const { project } = target;
  await keepImages(ctx, deps, kept);
  // No container uses the older images yet, and `prune --all` ignores their tags.
  await operation.containers.pin(ctx, objectsOf(target.containers));
  const { replaced } = volumesOf(rollback);
  await operation.children.begin(ctx, VOLUMES, async (parent) => {
    if (await haveSnapshots(ctx, deps, kept, replaced)) return null;
    return deps.rollbacks.begin(ctx, {
      subject: `project ${project}`,
      volumes: replaced.map(({ name }) => name),
      snapshot: target.name,
      keepAs: kept.name,
      project,
      restart: false,
      parent: { ...parent, step: SWITCH },
    });
  });
  await operation.children.awaitSuccess(ctx, [VOLUMES], PREPARED);
  await limitSnapshots(ctx, deps, rollback);
}

/**
 * Checks the switch by the snapshots of the replaced data, because a restore of older records may have lost
 * the child.
 */
async function awaitSwitch(
  ctx: Ctx,
  deps: ProjectDeps,
  rollback: RollbackStates,
  operation: Running,
): Promise<void> {
  const { kept } = rollback;
  await operation.children.awaitSuccess(ctx, [VOLUMES]);
  if (await haveSnapshots(ctx, deps, kept, volumesOf(rollback).replaced)) return;
  const text = `the operation on the volumes of project ${kept.project} no longer exists: repeat the command`;
  throw new AppError('conflict', text);
}

/**
 * The rollback does not change the data of added volumes. So a pool without room for their snapshots is no
 * reason to refuse it.
 */
async function limitSnapshots(ctx: Ctx, deps: ProjectDeps, rollback: RollbackStates): Promise<void> {
  const { kept } = rollback;
  const { added } = volumesOf(rollback);
  if (added.length === 0) return;
  try {
    await deps.snapshots.checkSpace(
      ctx,
      added.map(({ name }) => name),
    );
  } catch (reason) {
    if (!hasCode(reason, 'no_space')) throw reason;
    const volumes = kept.volumes.map((one) => (added.includes(one) ? { ...one, lacksSnapshot: true } : one));
    await deps.store.save({ ...kept, volumes });
  }
}

async function stop(
  ctx: Ctx,
  deps: ProjectDeps,
  rollback: RollbackStates,
  operation: Running,
): Promise<void> {
  const { kept } = rollback;
  await rejectNewContainers(ctx, deps, kept);
  const unchanged = unchangedContainers(rollback);
  const replaced = kept.containers.filter(({ id }) => !unchanged.has(id));
  await operation.containers.suspend(ctx, kept.containers, {
    withoutRestart: replaced,
    danger: `its rollback has not finished, and may have replaced the data. Run "${rollbackCommand(operation.parameters)}"`,
  });
  await keepDirectories(ctx, deps, kept);
  // The undo of this rollback needs these snapshots, from the same point in time as those of the replaced
  // data.
  await snapshotVolumes(ctx, deps, operation.children, { draft: kept, volumes: volumesOf(rollback).added });
}

async function restoreContainers(
  ctx: Ctx,
  deps: ProjectDeps,
  rollback: RollbackStates,
  operation: Running,
): Promise<void> {
  const { kept, target } = rollback;
  await operation.containers.unmountPaths(
    ctx,
    setAsideVolumes(rollback).map(({ name }) => name),
  );
  // Otherwise the result would say that a user has removed the containers that this step removes.
  const returning = kept.containers.filter(
    ({ name, wasRunning }) => wasRunning && target.containers.some((one) => one.name === name),
  );
  await operation.containers.replace(ctx, returning);
  const neighbours = await findNeighbours(ctx, deps, target.project);
  const isTagKept: IsTagKept = (_tagged, { Id: id }, reference) =>
    operation.parameters.dataOnly === true || otherUsersOfTag(neighbours, { id, reference }).length > 0;
  const sharedNetworks = neighbours.flatMap(({ networks }) => networks);
  const replace = () =>
    replaceContainers(
      ctx,
      {
        engine: deps.engine,
        isTagKept,
        sharedNetworks,
        restoreVolumeNames: () => restoreVolumeNames(ctx, deps, rollback, operation),
      },
      rollback,
    );
  // Retries once, because a prune can remove what the first attempt has just created.
  const successors = await replace().catch(replace);
  await operation.containers.replace(ctx, successors, target.networks);
}

/** The copy can take hours, and the later steps know only the containers from before it. */
async function rejectNewContainers(ctx: Ctx, deps: ProjectDeps, kept: Manifest): Promise<void> {
  const { containers } = await observeContainers(ctx, deps.engine, kept.project);
  const created = containers.filter(({ id }) => !kept.containers.some((one) => one.id === id));
  if (created.length === 0) return;
  const names = few(created.map(({ name }) => name));
  throw new AppError(
    'conflict',
    `somebody has created ${names} while the rollback of project ${kept.project} copied the data: repeat the command`,
  );
}

/** The application runs again, so the advice must not take its data back a second time. */
function rejectUnrestoredFiles(operation: Running): void {
  const { unrestoredFiles } = operation.checkpoint();
  if (unrestoredFiles === '') return;
  const { keepData, project, snapshot } = operation.parameters;
  throw new AppError(
    'conflict',
    `${keepData ? '' : 'the data and '}the containers are rolled back, but not ${unrestoredFiles}. ` +
      `So "docker compose up" would repeat the update: remove the cause, and run "${rollbackCommand({ project, snapshot, keepData: true })}"`,
  );
}

function askToRepeat(reason: unknown): never {
  if (!hasCode(reason, 'conflict', 'internal', 'in_use')) throw reason;
  const text = `${reason.message.trim()}. The project is partly rolled back already: remove the cause, and repeat the command`;
  throw new AppError(reason.code, text, { cause: reason });
}

async function undo(ctx: Ctx, deps: ProjectDeps, operation: Running): Promise<void> {
  const { project, keptAs } = operation.parameters;
  const kept = await deps.store.find(project, keptAs);
  try {
    if (kept?.state !== 'draft') return;
    if (await holdsReplacedData(ctx, deps, kept)) {
      await operation.remark(
        ctx,
        'volumes are rolled back already, so the containers stay stopped: repeat the command',
      );
      return;
    }
    const problems = await operation.containers.resume(ctx);
    if (problems.length > 0) await operation.remark(ctx, ...problems);
  } finally {
    await settleUnfinished(ctx, deps, project);
  }
}
