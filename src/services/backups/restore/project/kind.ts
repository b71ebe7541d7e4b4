/**
 * The operation that restores one project, or with `--all` everything. Each volume has a child.
 *
 * A part that fails holds up no other one: the operation notes the problem, and fails at its end.
 */
import { childId } from '../../../../cluster/state/operation-record.js';
import type { Ctx } from '../../../../context.js';
import { AppError, isTemporary } from '../../../../errors.js';
import { KeyedMutex } from '../../../../lib/keyed-mutex.js';
import { isWithin } from '../../../../lib/paths.js';
import { splitLines } from '../../../../lib/text.js';
import { describeStall } from '../../../../operations/children.js';
import type { OperationKind, Retry, RunningOperation } from '../../../../operations/operation.js';
import { Attempts } from '../../../../operations/retries.js';
import { describeLeftGuards } from '../../../../volumes/paths/guards.js';
import { isProjectName } from '../../../projects/front.js';
import type { BackupDeps } from '../../deps.js';
import { openBackup, readProjectBackup } from '../descriptions.js';
import type { PlannedRestore } from '../restore-requests.js';
import type { Restores } from '../restores.js';
import { removeStagingOf, restoreDirectory } from './directories.js';
import { writeProjectFiles } from './files.js';
import { rejectIfUnmounted } from './mountpoints.js';
import { guardIfFree, mountAtPath } from './paths.js';
import { createPlaceholders } from './placeholders.js';
import { adoptProject } from './protection.js';
import {
  type Outcome,
  PROJECT_RESTORE,
  type ProjectRestore,
  type ProjectRestoreResult,
  projectRestoreShape,
  resultShape,
} from './request.js';

export type ProjectRestoreKind = OperationKind<ProjectRestore, ProjectRestoreResult>;
type Running = RunningOperation<ProjectRestore, ProjectRestoreResult>;

/** Its error only repeats the problems of the result. */
export const LAST_STEP = 'finishing';
/** After a boot, the engine, the disks and the other hosts need some time. */
const PART_RETRY: Retry = { forMs: 5 * 60_000 };

export function projectRestoreKind(deps: BackupDeps, restores: Restores): ProjectRestoreKind {
  const steps = new Steps(deps, restores);
  return {
    name: PROJECT_RESTORE,
    parameters: projectRestoreShape,
    recordedParameters: (parameters) => ({
      command: parameters.command,
      repository: parameters.request.repository,
      projects: projectNamesOf(parameters),
    }),
    checkpoint: resultShape,
    steps: [
      { name: 'guarding the paths', run: (ctx, operation) => steps.guardPaths(ctx, operation) },
      { name: 'preparing the volumes', run: (ctx, operation) => steps.beginVolumes(ctx, operation) },
      { name: 'restoring the volumes', run: (ctx, operation) => steps.awaitVolumes(ctx, operation) },
      {
        name: 'restoring the directories',
        run: (ctx, operation) => steps.restoreDirectories(ctx, operation),
      },
      { name: 'mounting the volumes', run: (ctx, operation) => steps.mountVolumes(ctx, operation) },
      // A directory or a volume can contain these files, so they come last.
      { name: 'writing the Compose files', run: (ctx, operation) => steps.writeFiles(ctx, operation) },
      {
        name: 'restoring the protection',
        isPointOfNoReturn: true,
        run: (ctx, operation) => steps.protect(ctx, operation),
      },
      {
        name: LAST_STEP,
        async run(ctx, operation) {
          await steps.noteGuards(ctx, operation);
          steps.forgetAttempts(operation);
          await rejectIfIncomplete(operation);
        },
      },
    ],
    undo: (ctx, operation) => {
      steps.forgetAttempts(operation);
      return operation.remark(
        ctx,
        'only a part of the data may be restored: repeat the command before you start a project',
        ...describeGuards(deps, operation.parameters),
      );
    },
  };
}

function describeGuards({ node, pathMounts, records }: BackupDeps, { paths }: ProjectRestore): string[] {
  const mounted = pathMounts.all().map(({ path }) => path);
  const left = paths.map(({ target }) => target).filter((target) => !mounted.includes(target));
  return describeLeftGuards(left, records.nodeName(node));
}

/** Returns the names of the projects that a restore locks. */
export function projectNamesOf({ command, projects }: ProjectRestore): string[] {
  const names = [command.project ?? '', ...projects.map(({ backup }) => backup.name)];
  return [...new Set(names)].filter(isProjectName);
}

/** Work that runs to its end only once. */
interface Part {
  readonly key: string;
  /** What users read before the cause, if it fails. */
  readonly failure: string;
  readonly retry?: Retry;
}

class Steps {
  readonly #deps: BackupDeps;
  readonly #restores: Restores;
  /** Volumes end side by side, and each adds to the result. */
  readonly #results = new KeyedMutex();
  /** By the ID of the operation, and the key of the part. */
  readonly #attempts = new Map<string, Map<string, Attempts>>();

  constructor(deps: BackupDeps, restores: Restores) {
    this.#deps = deps;
    this.#restores = restores;
  }

  /** A path in a restored directory gets its guard together with that directory. */
  async guardPaths(ctx: Ctx, operation: Running): Promise<void> {
    const { parameters } = operation;
    for (const agreed of parameters.paths) {
      const { target } = agreed;
      if (parameters.directories.some((one) => !one.fillsIn && isWithin(target, one.target))) continue;
      const part = {
        key: `guard ${target}`,
        failure: `containers could start without their data in ${target}`,
      };
      await this.#once(ctx, operation, part, () => guardIfFree(ctx, this.#deps, parameters, agreed));
    }
  }

  /** Begins all at once, so that Compose cannot create one of them empty meanwhile. */
  async beginVolumes(ctx: Ctx, operation: Running): Promise<void> {
    const { request, volumes } = operation.parameters;
    for (const planned of volumes.filter(({ running }) => running === undefined)) {
      const { target } = planned;
      await this.#once(ctx, operation, restoreOf('child', target), async () => {
        const prepared = await this.#restores.prepare(ctx, { request, planned, queue: operation.id });
        await operation.children.begin(ctx, target, (parent) =>
          this.#restores.beginPrepared(ctx, prepared, parent),
        );
        return { begun: [target], notes: prepared.notes };
      });
    }
  }

  /** Waits for all at once, because the result of a child expires after a day. */
  async awaitVolumes(ctx: Ctx, operation: Running): Promise<void> {
    const { begun } = operation.checkpoint();
    const volumes = operation.parameters.volumes.filter(
      ({ running, target }) => running !== undefined || begun.includes(target),
    );
    const totalBytes = volumes.reduce((sum, { backup }) => sum + backup.sizeBytes, 0);
    const doneBytes = new Map<string, number>();
    const awaitOne = async ({ backup, running, target }: PlannedRestore): Promise<Outcome> => {
      const id = running ?? childId({ id: operation.id, child: target });
      const { error, remarks, state } = await operation.awaitOther(ctx, id, (child) => {
        if (child.progress !== null) doneBytes.set(target, child.progress.doneBytes);
        const allDoneBytes = [...doneBytes.values()].reduce((sum, bytes) => sum + bytes, 0);
        operation.reportProgress(allDoneBytes, totalBytes, describeStall(child));
      });
      doneBytes.set(target, backup.sizeBytes);
      if (state === 'succeeded') return { restored: [target], notes: remarks };
      throw new AppError('conflict', [...splitLines(error || 'it was canceled'), ...remarks]);
    };
    // A child goes on by itself, so the wait for it has no limit.
    const waits = volumes.map((one) =>
      this.#once(ctx, operation, { ...restoreOf('volume', one.target), retry: {} }, () => awaitOne(one)),
    );
    // No wait may outlast this attempt of the step.
    await Promise.allSettled(waits);
    await Promise.all(waits);
  }

  async restoreDirectories(ctx: Ctx, operation: Running): Promise<void> {
    for (const directory of operation.parameters.directories) {
      const { target } = directory;
      await this.#once(ctx, operation, restoreOf('directory', target), (attempts) =>
        restoreDirectory(ctx, this.#deps, operation, {
          ...directory,
          onProgress(doneBytes) {
            attempts.noteProgress(doneBytes);
          },
        }),
      );
      // After a failure, the next restore continues the download.
      if (!operation.checkpoint().restored.includes(target)) continue;
      const removal = {
        key: `staging ${target}`,
        failure: `${target} is restored, but its staging directory is left`,
      };
      await this.#once(ctx, operation, removal, () => removeStagingOf(ctx, this.#deps, operation, directory));
    }
    await operation.containers.resume(ctx);
  }

  async mountVolumes(ctx: Ctx, operation: Running): Promise<void> {
    const { parameters } = operation;
    const hasFailed = (volume: string) =>
      parameters.volumes.some(({ target }) => target === volume) &&
      !operation.checkpoint().restored.includes(volume);
    for (const agreed of parameters.paths) {
      const { target, volume } = agreed;
      if (volume === null || hasFailed(volume)) continue;
      const part = { key: `mount ${target}`, failure: `volume ${volume} is not mounted at ${target}` };
      await this.#once(ctx, operation, part, () =>
        mountAtPath(ctx, this.#deps, parameters, { ...agreed, volume }),
      );
    }
  }

  async writeFiles(ctx: Ctx, operation: Running): Promise<void> {
    const { userDisk } = this.#deps;
    const { command, mountpoints, paths, projects, request } = operation.parameters;
    for (const { backup, directory, files } of projects) {
      const { name } = backup;
      const part = { key: `files ${name}`, failure: `the files of project ${name} are not restored` };
      await this.#once(ctx, operation, part, async () => {
        for (const agreed of paths.filter((one) => one.project === name))
          await guardIfFree(ctx, this.#deps, operation.parameters, agreed);
        // An ID is a hash of the content, so these are the files that root has seen.
        const project = await readProjectBackup(
          ctx,
          await openBackup(ctx, this.#deps, request.repository, backup),
        );
        for (const { target } of files) await rejectIfUnmounted(ctx, userDisk, mountpoints, target);
        const notes = await writeProjectFiles(ctx, userDisk, project, files);
        try {
          const isWhole = operation.checkpoint().problems.length === 0;
          const destination = { directory, replacesContainers: command.project !== undefined && isWhole };
          notes.push(...(await createPlaceholders(ctx, this.#deps, project, destination)));
          return { projects: [name], notes };
        } catch (reason) {
          if (ctx.signal.aborted || isTemporary(reason)) throw reason;
          const problem = `project ${name} would start without its anonymous volumes: ${AppError.from(reason).message}. Remove the cause, and repeat the command`;
          return { projects: [name], notes, problems: [problem] };
        }
      });
    }
  }

  async protect(ctx: Ctx, operation: Running): Promise<void> {
    const { directories, projects, request, volumes } = operation.parameters;
    const agreed = directories.map(({ target }) => target);
    for (const { backup, directory } of projects) {
      if (!operation.checkpoint().projects.includes(backup.name)) continue;
      // `--all` leaves alone what exists, also a whole project that has run on since its backup.
      const isReturn = [...volumes, ...directories.filter(({ fillsIn }) => !fillsIn)].some(
        (one) => one.backup.project === backup.name && operation.checkpoint().restored.includes(one.target),
      );
      await this.#once(ctx, operation, restoreOf('protection', `the schedules of ${backup.name}`), () =>
        adoptProject(
          ctx,
          this.#deps,
          { repository: request.repository, backup, directory, isReturn },
          agreed,
        ),
      );
    }
  }

  async noteGuards(ctx: Ctx, operation: Running): Promise<void> {
    if (operation.checkpoint().problems.length === 0) return;
    const notes = describeGuards(this.#deps, operation.parameters);
    await this.#once(ctx, operation, { key: 'guards', failure: '' }, () => Promise.resolve({ notes }));
  }

  forgetAttempts({ id }: Running): void {
    this.#attempts.delete(id);
  }

  #attemptsOf({ id }: Running, { key, retry = PART_RETRY }: Part): Attempts {
    const ofParts = this.#attempts.get(id) ?? new Map<string, Attempts>();
    const attempts = ofParts.get(key) ?? new Attempts(key, retry);
    ofParts.set(key, attempts);
    this.#attempts.set(id, ofParts);
    return attempts;
  }

  /** Adds the outcome of a part to the result. The runner retries temporary errors, up to a limit. */
  async #once(
    ctx: Ctx,
    operation: Running,
    part: Part,
    work: (attempts: Attempts) => Promise<Outcome> | Promise<void>,
  ): Promise<void> {
    const { key, failure } = part;
    if (operation.checkpoint().ended.includes(key)) return;
    const attempts = this.#attemptsOf(operation, part);
    let outcome: Outcome;
    try {
      outcome = (await work(attempts)) ?? {};
    } catch (reason) {
      const { isFinal, message } = await attempts.judge(AppError.from(reason), operation);
      if (ctx.signal.aborted || !isFinal) throw reason;
      outcome = { problems: [`${failure}: ${message}`] };
    }
    await this.#results.run(operation.id, ctx.signal, () =>
      operation.saveCheckpoint(ctx, withOutcome(operation.checkpoint(), key, outcome)),
    );
  }
}

function restoreOf(type: string, what: string): Part {
  return { key: `${type} ${what}`, failure: `the restore of ${what} has failed` };
}

function withOutcome(result: ProjectRestoreResult, key: string, outcome: Outcome): ProjectRestoreResult {
  const joined = (field: keyof Outcome) => [...result[field], ...(outcome[field] ?? [])];
  return {
    ended: [...result.ended, key],
    begun: joined('begun'),
    restored: joined('restored'),
    projects: joined('projects'),
    notes: joined('notes'),
    problems: joined('problems'),
  };
}

function rejectIfIncomplete(operation: Running): Promise<void> {
  const { problems } = operation.checkpoint();
  if (problems.length === 0) return Promise.resolve();
  return Promise.reject(new AppError('conflict', problems.flatMap(splitLines)));
}
