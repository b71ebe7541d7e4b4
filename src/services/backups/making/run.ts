/**
 * One run of a backup: it takes a private snapshot of its volumes at one point in time, uploads each, and
 * then the directories and last the files of their project. The snapshot does not survive a crash, so an
 * interrupted run starts over; restic then sends only what the repository lacks.
 *
 * INVARIANTS
 * - The volumes are reserved only from the first command of a container to the last one, not during the
 *   upload.
 * - The checkpoint names the hosts of containers before any command or stop, so that a later run or the
 *   cleanup resumes them.
 * - A file of this host names an upload until restic has reported its result (open-uploads.ts). If the upload
 *   is interrupted, its backup may lack files and is invalidated.
 */
import { z } from 'zod';
import type { Ctx } from '../../../context.js';
import { AppError, hasCode, isTemporary } from '../../../errors.js';
import { PROJECT_LABEL } from '../../../docker/container-labels.js';
import { failPoint } from '../../../lib/fail-points.js';
import type { RunningOperation } from '../../../operations/operation.js';
import { describePlace, isBackedUpInPlace, isProjectName } from '../../projects/front.js';
import { keyOf, requireVolume } from '../../../volumes/lookup.js';
import type { PlacedCopy, PrivateSnapshot } from '../../snapshots/front.js';
import type { VolumeRecord } from '../../../cluster/state/records.js';
import { lineageOf } from '../backup-plan.js';
import type { VolumeKey } from '../../../volumes/records/volume-records.js';
import { isRestoring } from '../../../volumes/records/volume.js';
import { type Backup, type BackupIdentity, formatIds, formatSpans } from '../format.js';
import type { Repository } from '../restic/restic.js';
import type { VolumeBackup } from '../watch/backup-reports.js';
import type { BackupDeps } from '../deps.js';
import { changeSummary } from '../projects/summaries.js';
import { directoriesOf, type DirectoryPlace, findHold, uploadDirectory } from './directories.js';
import { describeLoss, reportEmptied } from './emptied.js';
import {
  prepareContainers,
  resumeContainers,
  runCommand,
  runPostCommands,
  usingHostShape,
  usingHostsOf,
} from './labeled-containers.js';
import { OpenUpload } from './open-uploads.js';
import { type ReadProject, readProject } from './projects.js';
import type { SeriesPosition } from './retention.js';
import { filesOfProject, findDockerFacts, listExisting, uploadCopy } from './upload.js';
import { rejectVanishedFiles } from './vanished-files.js';

export const backupParameters = z.object({
  /** Name of the repository. */
  repository: z.string(),
  /** The backup also has the files of this project, which is on the host of the operation. */
  project: z.string().refine(isProjectName).optional(),
  /** It fails if writers are expected to wait for longer. */
  maxHoldMs: z.number().optional(),
  /** The project may lack files that its last backup has. */
  allowsMissingFiles: z.boolean().optional(),
  /** When a schedule has found the backup to be due. */
  dueAt: z.string().optional(),
  /** The schedule makes an extra backup after this change of the project (due.ts). */
  followedChange: z.string().optional(),
});
export type BackupParameters = z.infer<typeof backupParameters>;

const resultShape = z.object({
  name: z.string(),
  id: z.string(),
  sizeBytes: z.number(),
  addedBytes: z.number(),
});

export const backupCheckpoint = z.object({
  /** Numbers the runs, for their tags. */
  runs: z.int().default(0),
  /** The hosts whose containers wait for `resumeContainers`. */
  hosts: z.array(usingHostShape).default([]),
  /**
   * Containers of the project may be stopped for its directories, or wait for their commands after the
   * backup.
   */
  holdsDirectories: z.boolean().default(false),
  /** What users should know. */
  notes: z.array(z.string()).default([]),
  /** Errors that will fail this run, after it has saved the volumes. */
  failures: z.array(z.string()).default([]),
  /** The result. */
  backups: z.array(resultShape).default([]),
  /** That of a project as a whole, with the sums of its parts. */
  whole: resultShape.optional(),
});
export type BackupCheckpoint = z.infer<typeof backupCheckpoint>;
export type RunningBackup = RunningOperation<BackupParameters, BackupCheckpoint>;

export interface RunVolume {
  readonly key: VolumeKey;
  /** Only for a scheduled backup. */
  readonly position?: SeriesPosition;
}

/** What one run backs up. */
export interface RunChoice {
  readonly volumes: readonly RunVolume[];
  /** The project needs a backup even if none of its volumes does. */
  readonly isProjectDue: boolean;
  /** For a schedule: returns null for a directory that needs no backup now. */
  readonly positionOf?: (directory: string) => SeriesPosition | null;
}

const MAX_NOTES = 20;
/** The checkpoint must stay small. */
const MAX_RESULTS = 100;

const CONSENTS = {
  manual: 'make the backup with --yes',
  schedule: 'raise the setting BACKUP_MAX_HOLD',
};

/** The work of one operation on this host. It keeps no state of its own. */
export class BackupRun {
  readonly #deps: BackupDeps;
  readonly #operation: RunningBackup;
  readonly #kind: BackupIdentity['kind'];
  readonly #openUpload: OpenUpload;

  constructor(deps: BackupDeps, operation: RunningBackup, kind: BackupIdentity['kind']) {
    this.#deps = deps;
    this.#operation = operation;
    this.#kind = kind;
    this.#openUpload = new OpenUpload(deps.paths, operation.id);
  }

  /** The tag `run` of the newest run. Each has its own, so that a restore never mixes two points in time. */
  get id(): string {
    const { runs } = this.#saved;
    return runs > 1 ? `${this.#operation.id}-${String(runs)}` : this.#operation.id;
  }

  /** Backs up what `choose` returns, and reports that. */
  async backUp(ctx: Ctx, choose: () => Promise<RunChoice>): Promise<void> {
    await this.cleanUp(ctx);
    await this.#save(ctx, { runs: this.#saved.runs + 1, failures: [] });
    try {
      await this.#invalidateOpenUpload(ctx);
      const choice = await choose();
      if (choice.volumes.length > 0 || choice.isProjectDue) await this.#run(ctx, choice);
    } catch (cause) {
      ctx.signal.throwIfAborted();
      await this.cleanUp(ctx);
      throw cause;
    }
  }

  /** Restarts the stopped containers, runs their post-backup commands, and releases the volumes. */
  async cleanUp(ctx: Ctx): Promise<void> {
    const { hosts } = this.#saved;
    if (hosts.length > 0) {
      const problems = await resumeContainers(ctx, this.#deps, this.#operation.containers, hosts);
      await this.note(ctx, problems);
      // These problems fail the run: the application may be down, and nobody reads the notes of a scheduled
      // backup.
      await this.#addFailures(ctx, problems);
      await this.#save(ctx, { hosts: [] });
    }
    await this.#releaseDirectories(ctx);
    await this.#operation.release(ctx);
  }

  /** For the end of the operation, which an unreachable repository must not prevent. */
  async giveUpOpenUpload(ctx: Ctx): Promise<void> {
    try {
      await this.#invalidateOpenUpload(ctx);
    } catch (reason) {
      ctx.signal.throwIfAborted();
      await this.note(ctx, [
        `the interrupted upload may have left a backup that lacks files: ${AppError.from(reason).message}`,
      ]);
      await this.#openUpload.end();
    }
  }

  /** Invalidates the backup that an interrupted upload may have saved, so that no restore uses it. */
  async #invalidateOpenUpload(ctx: Ctx): Promise<void> {
    const upload = await this.#openUpload.find();
    if (upload === null) return;
    const { repositories, restic } = this.#deps;
    const repository = await repositories.get(ctx, this.#operation.parameters.repository);
    const saved = (await restic.list(ctx, repository)).find((backup) => backup.upload === upload);
    if (saved && !(await restic.invalidate(ctx, repository, saved.id))) {
      ctx.signal.throwIfAborted();
      await this.note(ctx, [
        `backup ${saved.id.slice(0, 8)} was interrupted, and may lack files: do not restore it`,
      ]);
    }
    await this.#openUpload.end();
  }

  /** Adds lines to the remarks of the operation. */
  async note(ctx: Ctx, added: readonly string[]): Promise<void> {
    if (added.length === 0) return;
    const notes = [...new Set([...this.#saved.notes, ...added])].slice(-MAX_NOTES);
    await this.#save(ctx, { notes });
    await this.#operation.remark(ctx, ...notes);
  }

  async #run(life: Ctx, { volumes, positionOf }: RunChoice): Promise<void> {
    const { project, repository } = this.#operation.parameters;
    const read = project === undefined ? null : await this.#readProject(life, project);
    await this.note(life, read?.notes ?? []);
    if (volumes.length === 0 && read?.inspected === null)
      throw new AppError(
        'not_found',
        `this host has no containers of project ${read.description.name}, or may not read its files: run the command there`,
      );
    const [takenAt, uploaded] =
      volumes.length > 0
        ? await this.#uploadVolumes(life, volumes, read?.health)
        : [new Date().toISOString(), []];
    // A library that is newer than its database has only files too many, so the directories come second.
    const directories = read ? await this.#uploadDirectories(life, read, positionOf) : [];
    const files = read && (await this.#uploadProject(life, read, takenAt, uploaded, directories));
    const { failures } = this.#saved;
    const saved = volumes.length > 0 ? 'the files of the volumes are saved, but ' : 'it is incomplete: ';
    if (failures.length > 0) throw new AppError('conflict', `${saved}${failures.join('. Also, ')}`);
    await failPoint('before backup report');
    const parts = [...uploaded, ...directories];
    const all = files ? [files, ...parts] : parts;
    const sumOf = (field: 'sizeBytes' | 'addedBytes') => all.reduce((sum, one) => sum + one[field], 0);
    const sums = { sizeBytes: sumOf('sizeBytes'), addedBytes: sumOf('addedBytes') };
    await this.#save(life, {
      backups: parts
        .slice(0, MAX_RESULTS)
        .map(({ addedBytes, id, name, sizeBytes }) => ({ name, id, sizeBytes, addedBytes })),
      whole: files ? { name: files.name, id: files.id, ...sums } : undefined,
    });
    if (read?.inspected && files) {
      const last = { id: files.id, repository, at: new Date().toISOString() };
      const key = { id: read.inspected.state.id, name: files.name };
      await changeSummary(life, this.#deps, key, (now) => ({ ...now, last, failure: undefined }));
    }
    const reported = volumes.map(({ key }, index): VolumeBackup => {
      return { volume: key, backup: { id: uploaded[index]?.id ?? '', repository, at: takenAt } };
    });
    await this.#deps.reports.backedUp(life, project ?? volumes[0]?.key.name ?? '', reported);
  }

  /** An unreadable project file must not prevent the backup of the volumes. */
  async #readProject(ctx: Ctx, project: string): Promise<ReadProject | null> {
    try {
      const repository = await this.#repositoryForHostFiles(ctx);
      const read = await readProject(ctx, this.#deps, project);
      if (this.#operation.parameters.allowsMissingFiles === true) return read;
      await this.note(ctx, await rejectVanishedFiles(ctx, this.#deps, repository, read));
      return read;
    } catch (reason) {
      ctx.signal.throwIfAborted();
      if (isTemporary(reason) && !this.#operation.isLastAttempt()) throw reason;
      await this.#addFailures(ctx, [`not those of project ${project}: ${AppError.from(reason).message}`]);
      return null;
    }
  }

  /**
   * Checks the repository at each use: another host can start a backup here, and can change the repository's
   * record at any time.
   */
  async #repositoryForHostFiles(ctx: Ctx): Promise<Repository> {
    const { allowed, node, records, repositories } = this.#deps;
    const repository = await repositories.get(ctx, this.#operation.parameters.repository);
    await allowed.rejectForHostFiles(records.nodeName(node), repository);
    return repository;
  }

  async #addFailures(ctx: Ctx, added: readonly string[]): Promise<void> {
    if (added.length > 0)
      await this.#save(ctx, { failures: [...this.#saved.failures, ...added].slice(0, MAX_NOTES) });
  }

  /** Returns the time of the snapshot, and the backups in the order of the volumes. */
  async #uploadVolumes(
    ctx: Ctx,
    volumes: readonly RunVolume[],
    health: BackupIdentity['health'],
  ): Promise<[string, Backup[]]> {
    await this.#operation.reserve(ctx);
    const records = await Promise.all(volumes.map(({ key }) => this.#fetchComplete(ctx, key)));
    await using snapshot = await this.#takeSnapshot(ctx, records);
    await this.cleanUp(ctx);
    const uploaded: Backup[] = [];
    for (const [index, copy] of snapshot.copies.entries()) {
      const [volume, position] = [records[index], volumes[index]?.position];
      const tags = { ...position, takenAt: snapshot.takenAt, ...(health && { health }) };
      if (volume)
        uploaded.push(await this.#uploadVolume({ ...ctx, signal: snapshot.signal }, copy, volume, tags));
      await failPoint('after volume upload');
    }
    return [snapshot.takenAt, uploaded];
  }

  async #fetchComplete(ctx: Ctx, key: VolumeKey): Promise<VolumeRecord> {
    await this.#deps.records.fetch(ctx, key.name);
    const volume = await requireVolume(ctx, this.#deps, key);
    if (isComplete(volume)) return volume;
    throw new AppError(
      'conflict',
      `volume ${key.name} does not have all of its data: "docker openebs volume inspect ${key.name}" says why`,
    );
  }

  async #takeSnapshot(ctx: Ctx, volumes: readonly VolumeRecord[]): Promise<PrivateSnapshot> {
    const operation = this.#operation;
    const hosts = usingHostsOf(this.#deps, volumes);
    if (hosts.length > 0) await this.#save(ctx, { hosts });
    const { failures, notes } = await prepareContainers(ctx, this.#deps, operation.containers, hosts);
    await this.note(ctx, notes);
    await this.#addFailures(ctx, failures);
    await failPoint('before backup snapshot');
    return this.#deps.privateSnapshots.take(ctx, {
      operation: operation.id,
      volumes: volumes.map(keyOf),
      isRoutine: this.#kind === 'schedule',
      maxHoldMs: operation.parameters.maxHoldMs,
      consent: CONSENTS[this.#kind],
      progress: (doneBytes, totalBytes) => {
        operation.reportProgress(doneBytes, totalBytes, 'taking the snapshot');
      },
    });
  }

  async #uploadVolume(
    ctx: Ctx,
    copy: PlacedCopy,
    volume: VolumeRecord,
    tags: SeriesPosition & Pick<BackupIdentity, 'health' | 'takenAt'>,
  ): Promise<Backup> {
    const { name } = volume;
    const { parameters } = this.#operation;
    try {
      const docker = await findDockerFacts(ctx, this.#deps, volume);
      const project = [parameters.project ?? docker.labels[PROJECT_LABEL] ?? tags.project ?? ''].find(
        isProjectName,
      );
      const identity = {
        type: 'volume',
        name,
        lineage: lineageOf(volume),
        source: volume.id,
        run: this.id,
        upload: await this.#openUpload.begin(),
        kind: this.#kind,
        ...tags,
        project,
        ...this.#failureMark,
      } as const;
      const upload = { ...copy, repository: parameters.repository, identity, docker };
      const backup = await uploadCopy(ctx, this.#deps, upload, (doneBytes, totalBytes) => {
        if (totalBytes > 0) this.#operation.reportProgress(doneBytes, totalBytes, `uploading ${name}`);
      });
      await this.#openUpload.end();
      return backup;
    } catch (reason) {
      // If the snapshot was lost, the abort reason is the better error.
      ctx.signal.throwIfAborted();
      if (!isTemporary(reason) && !hasCode(reason, 'canceled')) await this.#openUpload.end();
      throw reason;
    }
  }

  /** A directory that fails does not keep the others from their backups. */
  async #uploadDirectories(
    ctx: Ctx,
    read: ReadProject,
    positionOf: RunChoice['positionOf'],
  ): Promise<Backup[]> {
    const due = directoriesOf(read).filter(({ backup }) => positionOf?.(backup) !== null);
    if (due.length === 0) return [];
    const { labeled, places: held, stopped } = await findHold(ctx, this.#deps, read.description.name, due);
    const uploaded: Backup[] = [];
    const upload = async (places: readonly DirectoryPlace[]) => {
      for (const place of places)
        uploaded.push(...(await this.#uploadDirectory(ctx, read, place, positionOf?.(place.backup))));
    };
    if (held.length > 0) {
      await this.#save(ctx, { holdsDirectories: true });
      for (const user of labeled) await runCommand(ctx, this.#deps, user, 'pre');
      if (stopped.length > 0) await this.#operation.containers.suspend(ctx, stopped);
      await upload(held);
      await this.#releaseDirectories(ctx);
    }
    await upload(due.filter((place) => !held.includes(place)));
    return uploaded;
  }

  async #uploadDirectory(
    ctx: Ctx,
    { description, health, inspected }: ReadProject,
    place: DirectoryPlace,
    series?: SeriesPosition | null,
  ): Promise<Backup[]> {
    const { backup: name } = place;
    if (inspected === null) return [];
    const { id: source, lineage } = inspected.state;
    const identity = {
      ...({ type: 'directory', name, lineage, source, run: this.id, kind: this.#kind } as const),
      ...series,
      project: description.name,
      health,
    };
    const onProgress = (doneBytes: number, totalBytes: number) => {
      if (totalBytes > 0)
        this.#operation.reportProgress(doneBytes, totalBytes, `uploading ${describePlace(place)}`);
    };
    try {
      const repository = await this.#repositoryForHostFiles(ctx);
      const backup = await uploadDirectory(ctx, this.#deps, {
        repository,
        identity: { ...identity, upload: await this.#openUpload.begin() },
        place,
        project: inspected,
        places: description.places ?? [],
        onProgress,
      });
      await this.#openUpload.end();
      await failPoint('after directory upload');
      return [backup];
    } catch (reason) {
      ctx.signal.throwIfAborted();
      if (isTemporary(reason) || hasCode(reason, 'canceled')) throw reason;
      await this.#openUpload.end();
      await this.#addFailures(ctx, [`not ${describePlace(place)}: ${AppError.from(reason).message}`]);
      return [];
    }
  }

  /** Starts the containers that have stopped for the directories, and then runs their commands. */
  async #releaseDirectories(ctx: Ctx): Promise<void> {
    const deps = this.#deps;
    const { project } = this.#operation.parameters;
    if (!this.#saved.holdsDirectories || project === undefined) return;
    const problems = await this.#operation.containers.resume(ctx);
    const inspected = await deps.projects.inspect(ctx, project);
    const places = (inspected?.places ?? [])
      .filter(isBackedUpInPlace)
      .map((place) => ({ ...place, backup: '' }));
    problems.push(
      ...(await runPostCommands(ctx, deps, (await findHold(ctx, deps, project, places)).labeled)),
    );
    await this.note(ctx, problems);
    await this.#addFailures(ctx, problems);
    await this.#save(ctx, { holdsDirectories: false });
  }

  async #uploadProject(
    ctx: Ctx,
    project: ReadProject,
    takenAt: string,
    uploaded: readonly Backup[],
    directories: readonly Backup[],
  ): Promise<Backup> {
    const { restic, savedFiles } = this.#deps;
    const { description, health, inspected } = project;
    const { name } = description;
    const { lineage, source } = uploaded[0] ?? {
      lineage: inspected?.state.lineage ?? '',
      source: inspected?.state.id,
    };
    const repository = await this.#repositoryForHostFiles(ctx);
    const emptied = await this.#findEmptied(ctx, project, repository, [...uploaded, ...directories]);
    savedFiles.forget(repository, project);
    const backup = await restic.backup(ctx, repository, {
      identity: {
        ...({ type: 'project', name, lineage, source, run: this.id, kind: this.#kind } as const),
        project: name,
        takenAt,
        health,
        rolledBack: formatSpans(inspected?.state.rolledBack),
        emptied: formatIds(emptied),
        ...this.#failureMark,
      },
      files: filesOfProject({
        ...description,
        existing: listExisting(this.#deps),
        volumes: uploaded.map((one) => one.name),
        backups: [...uploaded, ...directories].map(({ id }) => id),
      }),
    });
    savedFiles.note(repository, project);
    return backup;
  }

  async #findEmptied(
    ctx: Ctx,
    { description, inspected }: ReadProject,
    repository: Repository,
    parts: readonly Backup[],
  ): Promise<Backup[]> {
    if (inspected === null || this.#operation.parameters.allowsMissingFiles === true) return [];
    const losses = await reportEmptied(ctx, this.#deps, inspected, repository, parts);
    const release = `docker openebs backup release --project ${description.name}`;
    await this.note(
      ctx,
      losses.map(
        (loss) => `${describeLoss(loss)}, and a restore takes that. If nothing is missing: ${release}`,
      ),
    );
    return losses.map(({ after }) => after);
  }

  get #failureMark(): Pick<BackupIdentity, 'isOfFailedRun'> {
    return this.#saved.failures.length > 0 ? { isOfFailedRun: true } : {};
  }

  get #saved(): BackupCheckpoint {
    return this.#operation.checkpoint();
  }

  #save(ctx: Ctx, changes: Partial<BackupCheckpoint>): Promise<void> {
    return this.#operation.saveCheckpoint(ctx, changes);
  }
}

/** False while a clone, a restore or an import has not given the volume all of its files. */
export function isComplete(volume: VolumeRecord): boolean {
  return (
    volume.status === 'ready' &&
    volume.cloning === undefined &&
    volume.populating === undefined &&
    !isRestoring(volume)
  );
}
