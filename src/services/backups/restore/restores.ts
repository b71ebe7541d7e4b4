/** Implements `RestoreRequests`: decides what happens to each volume, and begins one operation for each. */
import { posix } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { z } from 'zod';
import { type Ctx, withDeadline } from '../../../context.js';
import { AppError, hasCode } from '../../../errors.js';
import { notificationKinds } from '../../../cluster/notifications/notification-kinds.js';
import { formatSize, parseSize } from '../../../lib/size.js';
import { few, quote } from '../../../lib/text.js';
import type { OperationKind } from '../../../operations/operation.js';
import type { Operations } from '../../../operations/operations.js';
import { hasName } from '../../../cluster/scheduler/built-in.js';
import type { PopulatingKind } from '../../../operations/populating/populating-kind.js';
import type { OperationRecord, VolumeRecord } from '../../../cluster/state/records.js';
import type { VolumeDeps } from '../../../volumes/deps.js';
import { lineageOf, lostSchedulesOf, parseSchedules } from '../backup-plan.js';
import { isShared, parseVolumeName, replicaOf, storingNode } from '../../../volumes/records/volume.js';
import type { VolumeService } from '../../../volumes/requests/volume-service.js';
import { queryHostPools } from '../../../volumes/space/pool-query.js';
import { takenNameError } from '../../../volumes/volume-errors.js';
import type { DockerClient } from '../../../docker/client.js';
import { isComposeLabel } from '../../../docker/container-labels.js';
import type { UserDisk } from '../../../dataplane/user-files/disk.js';
import { inDirectory } from '../../projects/places/conversions.js';
import { parseProjectName } from '../../projects/manifest.js';
import type { ManifestFiles } from '../../projects/manifest-files.js';
import type { ProjectTracker } from '../../projects/tracker.js';
import type { Backup, ProjectDescription, VolumeDescription } from '../format.js';
import type { Repositories } from '../repositories/repositories.js';
import type { Repository, Restic } from '../restic/restic.js';
import type { Notifications } from '../../../cluster/notifications/notifications.js';
import { findCandidates } from './candidates.js';
import { chooseBackups, newerBackups, backupSubjectOf, wantsAll, withoutForeignProjects } from './choice.js';
import {
  type OpenBackup,
  readProjectBackup,
  readProjectDescription,
  readVolumeDescription,
  recreationOf,
} from './descriptions.js';
import {
  type Extraction,
  extractionKind,
  restoreKind,
  type RestoreKindDeps,
  type RestoreSource,
  restoreSourceShape,
} from './restore-kinds.js';
import type {
  BeginRequest,
  BegunRestore,
  PlannedRestore,
  ProjectBackup,
  ProjectFilesRequest,
  RestorePlan,
  RestoreRequests,
  RestoreRequest,
} from './restore-requests.js';
import { knownDefault } from '../records.js';
import { formattedOptionNames } from '../../../config/volume-options/options.js';
import { summaryOf, backupFields } from '../volume-fields.js';

export interface RestoreDeps
  extends RestoreKindDeps, Pick<VolumeDeps, 'pools' | 'defaults' | 'extensions' | 'link'> {
  readonly operations: Operations;
  readonly restic: Pick<Restic, 'list' | 'listAll' | 'listFiles' | 'readFile' | 'restore'>;
  readonly repositories: Repositories;
  readonly notifications: Pick<Notifications, 'noteFormer'>;
  readonly service: Pick<VolumeService, 'get' | 'remove'>;
  readonly engine: Pick<DockerClient, 'create' | 'inspect' | 'registerVolume'>;
  readonly disk: Pick<UserDisk, 'withMount' | 'writablePaths'>;
  readonly tracker: Pick<ProjectTracker, 'change'>;
  readonly files: Pick<ManifestFiles, 'findState'>;
}

/** What a plan knows when it decides about one volume. */
interface Planning {
  readonly request: RestoreRequest;
  readonly repository: Repository;
  readonly operations: readonly OperationRecord[];
}

/** The result of searching the other repositories for newer backups. */
interface Elsewhere {
  /** The `backupSubjectOf` each backup that is newer in another repository. */
  readonly newer: string[];
  readonly notes: string[];
  readonly problems: string[];
}

/** A repository that was lost with the hosts must not hold up the restore from another. */
const OTHER_REPOSITORY_MS = 60_000;

const withSource = z.object({ source: restoreSourceShape });

/** Restores backups. Its kinds of operations must be given to the runner. */
export class Restores implements RestoreRequests {
  readonly kinds: readonly OperationKind[];
  readonly #deps: RestoreDeps;
  readonly #restore: PopulatingKind<RestoreSource>;
  readonly #extraction: OperationKind<Extraction>;

  constructor(deps: RestoreDeps) {
    this.#deps = deps;
    this.#restore = restoreKind(deps);
    this.#extraction = extractionKind(deps);
    this.kinds = [this.#restore, this.#extraction];
  }

  async plan(ctx: Ctx, request: RestoreRequest): Promise<RestorePlan> {
    const { operations, records, repositories, restic } = this.#deps;
    await this.#rejectUnknownHostOrPool(ctx, request);
    const repository = await repositories.get(ctx, request.repository ?? this.#repositoryOf(request));
    const presentOf = (name: string) => {
      const volume = records.readableVolume(name);
      return volume === null ? undefined : { lineage: lineageOf(volume), source: volume.id };
    };
    const { project } = request;
    const { backups: candidates, ids } = await findCandidates(ctx, restic, repository, request);
    const state = project === undefined || ids.length > 0 ? null : await this.#deps.files.findState(project);
    const backups = withoutForeignProjects(candidates, project, state?.lineage);
    const complete = backups.filter(({ incomplete }) => incomplete === undefined);
    const elsewhere = await this.#searchOtherRepositories(ctx, request, repository, complete);
    if (elsewhere.problems.length > 0 && (!wantsAll(request) || backups.length === 0))
      throw new AppError('conflict', elsewhere.problems);
    const isCurrent = (backup: Backup) =>
      !elsewhere.newer.includes(backupSubjectOf(backup)) || ids.some((id) => backup.id.startsWith(id));
    const choice = chooseBackups(
      { repository: repository.name, backups, nowMs: Date.now(), presentOf },
      { ...request, ids },
    );
    const planning = { request, repository, operations: await operations.running(ctx) };
    const restores: PlannedRestore[] = [];
    const notes = [...choice.notes, ...elsewhere.notes];
    const problems = [...choice.problems, ...elsewhere.problems];
    const [directory] = request.volume === undefined ? [] : choice.directories;
    if (directory && request.directory === undefined)
      throw new AppError(
        'invalid_argument',
        `the backup of ${directory.name} has a directory or a local volume: add --to DIRECTORY, or use --project ${directory.project ?? ''}`,
      );
    for (const backup of [...choice.volumes, ...(directory ? [directory] : [])].filter(isCurrent)) {
      try {
        const planned = await this.#planOne(ctx, planning, backup);
        if (planned === null) notes.push(`volume ${backup.name} exists already, and stays as it is`);
        else restores.push(planned);
      } catch (reason) {
        if (!wantsAll(request) || !hasCode(reason, 'conflict', 'invalid_argument')) throw reason;
        problems.push(reason.message);
      }
    }
    return {
      repository: repository.name,
      restores,
      projects: choice.projects.filter(isCurrent),
      directories: choice.directories,
      notes,
      problems,
    };
  }

  async begin(ctx: Ctx, { request, planned, queue }: BeginRequest): Promise<BegunRestore> {
    const { node, operations, repositories, restic } = this.#deps;
    const { action, backup, target } = planned;
    const repository = await repositories.get(ctx, request.repository);
    const source = { repository: repository.name, backup, paths: pathsOf(request), queue };
    if (action === 'extract') {
      const running = this.#findRunning(
        { request, repository, operations: await operations.running(ctx) },
        backup,
        target,
      );
      if (running !== undefined) return { operation: running, notes: [] };
      const extraction = { subject: target, volumes: [], node, parameters: { directory: target, source } };
      return { operation: (await operations.begin(ctx, this.#extraction, extraction)).id, notes: [] };
    }
    const reading = readVolumeDescription(ctx, { restic, repository, backup });
    if (action === 'replace') {
      // An existing volume can do without a description.
      const description = await reading.catch(() => undefined);
      const replacement = {
        volume: target,
        source: withDescription(source, description),
        target: { isNew: false, restart: request.restart },
      } as const;
      const { id } = await this.#restore.begin(ctx, replacement);
      return { operation: id, notes: await this.#noteLostSettings(ctx, planned, source, description) };
    }
    const description = await reading;
    const { notes, ...creation } = recreationOf(backup, description, {
      name: target,
      node: request.node,
      pool: request.pool,
      size: request.size,
      knownOptions: formattedOptionNames(this.#deps.extensions.options),
      hasPool: await this.#poolCheckOf(ctx, request.node ?? node),
      repositories: (await repositories.list(ctx)).map(({ name }) => name),
      repository: repository.name,
    });
    if (planned.lostWith !== undefined) await this.#removeLost(ctx, target);
    const { id } = await this.#restore.begin(ctx, {
      volume: target,
      source: withDescription(source, description),
      target: { isNew: true, ...creation },
    });
    const lost = await this.#noteLostSettings(ctx, planned, source, description);
    return { operation: id, notes: [...notes, ...lost] };
  }

  /**
   * Reports the settings of the former cluster that this one lacks. It does not apply them, because they
   * would affect other volumes too.
   */
  async #noteLostSettings(
    ctx: Ctx,
    { action, backup, target }: PlannedRestore,
    { paths, repository }: RestoreSource,
    description: VolumeDescription | undefined,
  ): Promise<string[]> {
    const { notifications, records, repositories } = this.#deps;
    const volume = action === 'replace' ? records.readableVolume(target) : null;
    const isBackupOfThisVolume = volume !== null && volume.id === backup.source;
    if (description === undefined || target !== backup.name || paths.length > 0 || isBackupOfThisVolume)
      return [];
    const own = volume
      ? backupFields.of(volume)
      : {
          backupSchedule: description.options['backup'] ?? '',
          backupVerification: description.options['backup-verify'] ?? '',
        };
    const defaults = knownDefault(records);
    const lost = lostSchedulesOf(parseSchedules(description.schedules), own, defaults);
    const notes: string[] = [];
    if (lost.length > 0) {
      const { name } = await repositories.get(ctx, defaults?.backupRepository);
      const options = [...lost, ...(name === repository ? [] : [`backup-repo=${repository}`])].join(' ');
      notes.push(
        `restored volumes have lost their schedule. To set it again: docker openebs backup default ${options}`,
      );
    }
    for (const kind of notificationKinds.filter((one) => description.notifications?.includes(one)))
      if (await notifications.noteFormer(ctx, kind))
        notes.push(
          `the backups were reported to ${kind}, whose URL is in no backup. To set it again: docker openebs notify add ${kind}`,
        );
    return notes;
  }

  async readProject(ctx: Ctx, repository: string, backup: Backup): Promise<ProjectBackup> {
    const { disk, repositories, restic } = this.#deps;
    const read = await readProjectBackup(ctx, {
      restic,
      repository: await repositories.get(ctx, repository),
      backup,
    });
    return { ...read, writablePaths: await disk.writablePaths(ctx) };
  }

  async provideLocalVolume(
    ctx: Ctx,
    request: ProjectFilesRequest & { readonly name: string },
  ): Promise<string> {
    const { engine } = this.#deps;
    const { name } = request;
    const { objects } = await this.#readDescription(ctx, request);
    // Compose knows its volumes by these. An option could bind the volume to any path.
    const labels = Object.entries(objects?.volumes.find((one) => one.name === name)?.spec.Labels ?? {});
    const spec = {
      Driver: 'local',
      Labels: Object.fromEntries(labels.filter(([label]) => isComposeLabel(label))),
    };
    if ((await engine.inspect(ctx, 'volumes', name)) === null)
      await engine.create(ctx, 'volumes', name, spec);
    const volume = await engine.inspect(ctx, 'volumes', name);
    if (volume?.Driver === 'local' && !('device' in volume.Options)) return volume.Mountpoint;
    throw new AppError('conflict', `another kind of volume has the name ${name} now`);
  }

  async adoptProject(
    ctx: Ctx,
    request: ProjectFilesRequest & { readonly directory: string },
  ): Promise<boolean> {
    const { configuration, lineage, protection: former } = await this.#readDescription(ctx, request);
    if (lineage === undefined) return false;
    const protection = former && {
      ...inDirectory({ ...former, directory: configuration.source.directory }, request.directory),
      since: new Date().toISOString(),
    };
    const repository = protection?.options['backup-repo'];
    if (protection && repository && !this.#deps.repositories.known().some(({ name }) => name === repository))
      protection.options = { ...protection.options, 'backup-repo': request.repository };
    await this.#deps.tracker.change(ctx, parseProjectName(request.backup.name), (now) =>
      now.protection ? now : { ...now, lineage, protection },
    );
    return protection !== undefined;
  }

  async #readDescription(ctx: Ctx, { backup, repository }: ProjectFilesRequest): Promise<ProjectDescription> {
    const { repositories, restic } = this.#deps;
    return readProjectDescription(ctx, {
      restic,
      repository: await repositories.get(ctx, repository),
      backup,
    });
  }

  /**
   * Looks for newer backups elsewhere: after a change of `backup-repo`, the former repository has only stale
   * ones.
   */
  async #searchOtherRepositories(
    ctx: Ctx,
    request: RestoreRequest,
    used: Repository,
    backups: readonly Backup[],
  ): Promise<Elsewhere> {
    const { records, repositories, restic } = this.#deps;
    const found: Elsewhere = { newer: [], notes: [], problems: [] };
    if (request.repository !== undefined || (request.ids.length > 0 && !wantsAll(request))) return found;
    const isLeftAlone = ({ lineage, name }: Backup) => {
      const volume = records.readableVolume(name);
      return wantsAll(request) && volume !== null && lineageOf(volume) === lineage;
    };
    for (const other of (await repositories.list(ctx)).filter(({ name }) => name !== used.name)) {
      const listed = await restic
        .list(withDeadline(ctx, OTHER_REPOSITORY_MS), other)
        .catch((reason: unknown) => {
          ctx.signal.throwIfAborted();
          found.notes.push(
            `cannot check repository ${other.name} for newer backups: ${AppError.from(reason).message}`,
          );
          return [];
        });
      const newer = newerBackups(backups, listed, request);
      found.newer.push(...newer.map(backupSubjectOf));
      const needed = newer.filter((one) => one.type !== 'project' && !isLeftAlone(one));
      const text =
        `repository ${other.name} has a newer or the only backup of ${few((needed.length > 0 ? needed : newer).map(backupSubjectOf))}: ` +
        `repeat the command with --repo ${other.name}, or with --repo ${used.name} for what that one has`;
      if (needed.length > 0) found.problems.push(text);
      else if (newer.length > 0) found.notes.push(text);
    }
    return found;
  }

  /** Prefers the repository that has the last backup of an existing volume. */
  #repositoryOf({ volume }: RestoreRequest): string | undefined {
    const { records, repositories } = this.#deps;
    const record = volume === undefined ? null : records.readableVolume(volume);
    const last = record && summaryOf(record).last?.repository;
    const wanted = last ?? knownDefault(records)?.backupRepository;
    return repositories.known().find(({ name }) => name === wanted)?.name;
  }

  /**
   * Returns null for a volume that `--all` leaves alone. So users can repeat that command while their
   * containers run.
   */
  async #planOne(ctx: Ctx, planning: Planning, backup: Backup): Promise<PlannedRestore | null> {
    const { request, repository } = planning;
    const open = { restic: this.#deps.restic, repository, backup };
    await this.#rejectMissingPaths(ctx, open, pathsOf(request));
    const target = request.directory ?? parseVolumeName(request.as ?? backup.name);
    const running = this.#findRunning(planning, backup, target);
    if (request.directory !== undefined) return { backup, target, action: 'extract', running };
    const volume = await this.#deps.records.fetchRecord(ctx, target);
    if (volume === null || volume.status === 'removing') return { backup, target, action: 'create', running };
    if (running !== undefined)
      return { backup, target, action: isBeingCreated(volume) ? 'create' : 'replace', running };
    if (request.as !== undefined) throw takenNameError(target);
    const lostWith = await this.#removedHostOf(ctx, volume);
    if (lostWith !== null && !wantsAll(request) && pathsOf(request).length === 0)
      return { backup, target, action: 'create', lostWith };
    await this.#rejectIfLost(ctx, volume);
    if (wantsAll(request)) return leaveAlone(volume, backup);
    await this.#rejectUnlessReplaceable(ctx, open, request, volume);
    return { backup, target, action: 'replace' };
  }

  /** A second operation must not be queued: it would replace what containers write after the first. */
  #findRunning({ operations, request }: Planning, backup: Backup, target: string): string | undefined {
    const running = operations.find(({ kind, node, parameters }) =>
      kind === this.#restore.name
        ? this.#restore.parameters.safeParse(parameters).data?.volume === target
        : kind === this.#extraction.name &&
          node === this.#deps.node &&
          this.#extraction.parameters.safeParse(parameters).data?.directory === target,
    );
    if (running === undefined) return undefined;
    const { source } = withSource.parse(running.parameters);
    if (source.backup.id === backup.id && isDeepStrictEqual(source.paths, pathsOf(request)))
      return running.id;
    const text = `another restore of ${target} is running: wait for its end, or run "docker openebs operation cancel ${running.id}"`;
    throw new AppError('conflict', text);
  }

  /** restic would restore nothing, and report a success. */
  async #rejectMissingPaths(
    ctx: Ctx,
    { repository, backup }: OpenBackup,
    paths: readonly string[],
  ): Promise<void> {
    if (paths.length === 0) return;
    const list = (wanted: readonly string[]) =>
      this.#deps.restic.listFiles(ctx, repository, backup.id, wanted);
    const found = new Set((await list(paths)).map(({ path }) => path));
    const missing = paths.filter((path) => !found.has(path)).map((path) => quote(path, 200));
    if (missing.length === 0) return;
    const top = (await list(['/'])).filter(({ path }) => path !== '/').map(({ path }) => quote(path));
    throw new AppError(
      'not_found',
      `backup ${backup.id.slice(0, 8)} of ${backup.name} has no ${few(missing)}. Choose an earlier one with --at, ` +
        `or check the path: it begins in the volume, which has ${few(top, 10) || 'no files'}`,
    );
  }

  /** Returns the name of the host that has the only data of the volume, if that has left the cluster. */
  async #removedHostOf(ctx: Ctx, volume: VolumeRecord): Promise<string | null> {
    const { records, service } = this.#deps;
    const node = storingNode(volume) ?? this.#deps.node;
    if (isShared(volume) || records.isOfCluster(node)) return null;
    return (await service.get(ctx, volume.name)).status.state === 'lost' ? records.nodeName(node) : null;
  }

  /** Checks again, because its host may have joined again while the user was asked. */
  async #removeLost(ctx: Ctx, name: string): Promise<void> {
    const { records, service } = this.#deps;
    const volume = await records.fetchRecord(ctx, name);
    if (volume === null) return;
    if ((await this.#removedHostOf(ctx, volume)) === null)
      throw new AppError('conflict', `volume ${name} is no longer lost, and stays as it is: check its data`);
    await service.remove(ctx, name);
  }

  async #rejectIfLost(ctx: Ctx, volume: VolumeRecord): Promise<void> {
    const { records, service } = this.#deps;
    const { name } = volume;
    const { state } = (await service.get(ctx, name)).status;
    if (state !== 'lost' && state !== 'unavailable') return;
    const node = storingNode(volume) ?? this.#deps.node;
    const host = records.nodeName(node);
    const location = isShared(volume) ? `in pool ${replicaOf(volume).pool}` : `on host ${host}`;
    const remove = `remove its containers, run "docker volume rm ${name}"`;
    const remedy =
      state === 'unavailable'
        ? `host ${host} is unavailable. If it is lost for good, run "docker openebs host rm --force ${host}", which gives up all its volumes`
        : `its data ${location} is lost. First ${records.isOfCluster(node) ? `run "docker openebs volume forget ${name}"` : remove}`;
    throw new AppError(
      'conflict',
      `cannot restore into volume ${name}: ${remedy}, and repeat the command. ` +
        'That gives up all that is newer than the backup. To check the backup first, restore it under another name with --as',
    );
  }

  async #rejectUnlessReplaceable(
    ctx: Ctx,
    open: OpenBackup,
    request: RestoreRequest,
    volume: VolumeRecord,
  ): Promise<void> {
    const { name } = volume;
    if (request.volume !== undefined && (request.node ?? request.pool) !== undefined) {
      const text = `volume ${name} exists, and a restore does not move it: leave --host and --pool out, or add --as`;
      throw new AppError('invalid_argument', text);
    }
    if (request.size !== undefined) {
      const text = `volume ${name} exists: leave --size out, and first run "docker openebs volume resize ${name} SIZE"`;
      throw new AppError('invalid_argument', text);
    }
    await this.#deps.users.check(ctx, [volume], request.restart).catch((cause: unknown) => {
      if (request.project === undefined || !hasCode(cause, 'in_use')) throw cause;
      const text = `containers use volume ${name}: stop them first, for example with "docker compose -p ${request.project} stop"`;
      throw new AppError('in_use', text, { cause });
    });
    if (pathsOf(request).length === 0) await rejectIfTooSmall(ctx, open, volume);
  }

  /**
   * Checks early. Creating the volume would fail too, but only after other volumes of the project were
   * replaced.
   */
  async #rejectUnknownHostOrPool(ctx: Ctx, { node, pool }: RestoreRequest): Promise<void> {
    const { records } = this.#deps;
    if (node !== undefined && !records.nodeRecords().some((one) => hasName(one, node)))
      throw new AppError('not_found', `there is no host ${quote(node)}: "docker openebs host ls" lists all`);
    if (pool === undefined) return;
    const hasPool = await this.#poolCheckOf(ctx, node ?? this.#deps.node);
    if (hasPool(pool)) return;
    const host = node ?? records.nodeName(this.#deps.node);
    throw new AppError(
      'not_found',
      `host ${host} has no pool ${quote(pool)}: "docker openebs pool ls" lists all`,
    );
  }

  /**
   * Returns a function that tells whether the host has a pool. A pool that is currently unmounted counts too.
   */
  async #poolCheckOf(ctx: Ctx, host: string): Promise<(pool: string) => boolean> {
    const { defaults, pools, records } = this.#deps;
    const found = records.nodeRecords().find((one) => hasName(one, host));
    const present = found && (await queryHostPools(ctx, this.#deps, found));
    const names = [...Object.keys({ ...found?.pools, ...present }), ...(found?.unmountedPools ?? [])];
    return (pool) => pool === defaults.pool || !pools.of(pool).hasHost || names.includes(pool);
  }
}

/**
 * Estimates the needed space as the smaller of two upper bounds: the size of the backup includes holes, and
 * the allocated size includes deleted files.
 */
function withDescription(source: RestoreSource, description: VolumeDescription | undefined): RestoreSource {
  if (description === undefined || source.paths.length > 0) return source;
  const { allocatedBytes } = description;
  const neededBytes =
    allocatedBytes === undefined ? undefined : Math.min(source.backup.sizeBytes, allocatedBytes);
  return { ...source, neededBytes, schedules: parseSchedules(description.schedules) };
}

function isBeingCreated({ populating }: VolumeRecord): boolean {
  return populating !== undefined && populating.snapshot === undefined;
}

/** Returns absolute paths in the volume, which `..` cannot leave. Empty: all files. */
function pathsOf({ paths }: RestoreRequest): string[] {
  const absolute = [...new Set(paths.map((path) => posix.resolve('/', path)))];
  if (!absolute.includes('/')) return absolute;
  throw new AppError(
    'invalid_argument',
    'a path names the whole volume: name a file or a directory, or leave --path out',
  );
}

function leaveAlone(volume: VolumeRecord, backup: Backup): null {
  if (lineageOf(volume) === backup.lineage && volume.populating === undefined) return null;
  const { name } = volume;
  throw new AppError(
    'conflict',
    `volume ${name} is not restored, because another volume has its name, perhaps an empty one from "docker compose up". ` +
      `To replace its files, run "docker openebs backup restore ${name} --at ${backup.id.slice(0, 8)}"`,
  );
}

/** The size of a backup includes holes. So this rejects only if the original volume was larger too. */
async function rejectIfTooSmall(
  ctx: Ctx,
  open: OpenBackup,
  { name, wantedBytes }: VolumeRecord,
): Promise<void> {
  if (open.backup.sizeBytes <= wantedBytes) return;
  const { size = '' } = (await readVolumeDescription(ctx, open)).options;
  const formerBytes = parseSize(size) ?? 0;
  if (formerBytes <= wantedBytes) return;
  throw new AppError(
    'conflict',
    `volume ${name} has ${formatSize(wantedBytes)}, and its backup needs up to ${formatSize(formerBytes)}: ` +
      `first run "docker openebs volume resize ${name} ${size.replace(' ', '')}"`,
  );
}
