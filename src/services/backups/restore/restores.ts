/** Begins the operation that restores one backup of a plan into a volume or a directory. */
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { notificationKinds } from '../../../cluster/notifications/notification-kinds.js';
import type { OperationKind } from '../../../operations/operation.js';
import type { PopulatingKind } from '../../../operations/populating/populating-kind.js';
import { lostSchedulesOf, parseSchedules } from '../backup-plan.js';
import { isComposeLabel } from '../../../docker/container-labels.js';
import { inDirectory } from '../../projects/places/conversions.js';
import { parseProjectName } from '../../projects/manifest.js';
import type { Backup, ProjectDescription, VolumeDescription } from '../format.js';
import {
  readProjectBackup,
  readProjectDescription,
  readVolumeDescription,
  recreationOf,
} from './descriptions.js';
import { type Extraction, extractionKind, restoreKind, type RestoreSource } from './restore-kinds.js';
import type {
  BeginRequest,
  BegunRestore,
  PlannedRestore,
  ProjectBackup,
  ProjectFilesRequest,
} from './restore-requests.js';
import { knownDefault } from '../records.js';
import { formattedOptionNames } from '../../../config/volume-options/options.js';
import { backupFields } from '../volume-fields.js';
import type { RestoreDeps } from './deps.js';
import { findRunning, pathsOf, removedHostOf } from './volume-plan.js';
import { poolCheckOf } from './plan.js';

/** Restores backups. Its kinds of operations must be given to the runner. */
export class Restores {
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

  async begin(ctx: Ctx, { request, planned, queue }: BeginRequest): Promise<BegunRestore> {
    const { node, operations, repositories, restic } = this.#deps;
    const { action, backup, target } = planned;
    const repository = await repositories.get(ctx, request.repository);
    const source = { repository: repository.name, backup, paths: pathsOf(request), queue };
    if (action === 'extract') {
      const running = findRunning(
        this.#deps,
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
      hasPool: await poolCheckOf(ctx, this.#deps, request.node ?? node),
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

  /** Checks again, because its host may have joined again while the user was asked. */
  async #removeLost(ctx: Ctx, name: string): Promise<void> {
    const { records, service } = this.#deps;
    const volume = await records.fetchRecord(ctx, name);
    if (volume === null) return;
    if ((await removedHostOf(ctx, this.#deps, volume)) === null)
      throw new AppError('conflict', `volume ${name} is no longer lost, and stays as it is: check its data`);
    await service.remove(ctx, name);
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
