/** Begins the operation that restores one backup of a plan into a volume or a directory. */
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { notificationKinds } from '../../../cluster/notifications/notification-kinds.js';
import type { OperationKind } from '../../../operations/operation.js';
import type { PopulatingKind, PopulatingRequest } from '../../../operations/populating/populating-kind.js';
import { hasName } from '../../../cluster/scheduler/built-in.js';
import { chooseHost, isPlaced, readNewVolume } from '../../../volumes/placement.js';
import { INSTANT_POOL } from '../../../volumes/pools/instant-pool.js';
import { lostSchedulesOf, parseSchedules } from '../backup-plan.js';
import { canReach } from '../repositories/reach.js';
import type { VolumeDescription } from '../format.js';
import { openBackup, readVolumeDescription, type Recreation, recreationOf } from './descriptions.js';
import { type Extraction, extractionKind, restoreKind, type RestoreSource } from './restore-kinds.js';
import type { BeginRequest, BegunRestore, PlannedRestore, RestoreRequest } from './restore-requests.js';
import { knownDefault } from '../records.js';
import { formattedOptionNames } from '../../../config/volume-options/options.js';
import { backupFields } from '../volume-fields.js';
import type { BackupDeps } from '../deps.js';
import { findRunning, pathsOf, removedHostOf } from './volume-plan.js';
import { poolCheckOf } from './plan.js';
import type { Parent } from '../../../cluster/state/operation-record.js';
import type { OperationRecord } from '../../../cluster/state/records.js';

/** The restore of a volume, ready to begin. */
export interface PreparedRestore {
  readonly population: PopulatingRequest<RestoreSource>;
  /** A lost volume has its name, and is removed first. */
  readonly replacesLost: boolean;
  readonly notes: readonly string[];
}

/** Its kinds of operations must be given to the runner. */
export class Restores {
  readonly kinds: readonly OperationKind[];
  readonly #deps: BackupDeps;
  readonly #restore: PopulatingKind<RestoreSource>;
  readonly #extraction: OperationKind<Extraction>;

  constructor(deps: BackupDeps) {
    this.#deps = deps;
    this.#restore = restoreKind(deps);
    this.#extraction = extractionKind(deps);
    this.kinds = [this.#restore, this.#extraction];
  }

  /** It never replaces a volume that did not exist at the time of the plan. */
  async begin(ctx: Ctx, request: BeginRequest): Promise<BegunRestore> {
    if (request.planned.action === 'extract')
      return { operation: await this.#beginExtraction(ctx, request), notes: [] };
    const prepared = await this.prepare(ctx, request);
    const { id } = await this.beginPrepared(ctx, prepared);
    return { operation: id, notes: prepared.notes };
  }

  /** Reads what the backup says about its volume. It changes no volume, and can be repeated. */
  async prepare(ctx: Ctx, { request, planned, queue }: BeginRequest): Promise<PreparedRestore> {
    const { action, backup, lostWith, target: volume } = planned;
    const open = await openBackup(ctx, this.#deps, request.repository, backup);
    const repository = open.repository.name;
    const description = await readVolumeDescription(ctx, open).catch((reason: unknown) => {
      // An existing volume can do without a description.
      if (action === 'replace') return undefined;
      throw reason;
    });
    const source = withDescription({ repository, backup, paths: pathsOf(request), queue }, description);
    const lostSettings = await this.#noteLostSettings(ctx, planned, source, description);
    if (action === 'replace' || description === undefined) {
      const target = { isNew: false, restart: request.restart } as const;
      return { population: { volume, source, target }, replacesLost: false, notes: lostSettings };
    }

    const { extensions, node, repositories } = this.#deps;
    const pool = await this.#poolFor(ctx, request, description);
    const { notes, ...creation } = recreationOf(backup, description, {
      name: volume,
      node: request.node,
      pool,
      size: request.size,
      knownOptions: formattedOptionNames(extensions.options),
      hasPool: await poolCheckOf(ctx, this.#deps, request.node ?? node),
      repositories: (await repositories.list(ctx)).map(({ name }) => name),
      repository,
    });
    const isElsewhere = request.pool === undefined && pool !== undefined && pool !== INSTANT_POOL;
    const ofPool = isElsewhere
      ? [`volume ${volume} is in pool ${pool}, because its host has no pool ${INSTANT_POOL}`]
      : [];
    const options = await this.#onHostWithRepository(ctx, volume, creation.options, repository);
    return {
      population: { volume, source, target: { isNew: true, ...creation, options } },
      replacesLost: lostWith !== undefined,
      notes: [...notes, ...ofPool, ...lostSettings],
    };
  }

  /**
   * The host that stores a new volume also downloads it, and the scheduler knows nothing of repositories.
   * This host has just read that one.
   */
  async #onHostWithRepository(
    ctx: Ctx,
    volume: string,
    options: Recreation['options'],
    repository: string,
  ): Promise<Recreation['options']> {
    const { node: here, records } = this.#deps;
    if ('node' in options || records.nodeRecords().length < 2) return options;
    const wanted = readNewVolume(ctx, this.#deps, volume, options);
    if (!isPlaced(this.#deps, wanted)) return options;
    const chosen = await chooseHost(ctx, this.#deps, wanted, new Map());
    const isUsable = chosen === here || (await canReach(ctx, this.#deps, chosen, repository));
    return { ...options, node: isUsable ? chosen : here };
  }

  /** A volume that had instant snapshots gets them again. Undefined: the description decides. */
  async #poolFor(
    ctx: Ctx,
    request: RestoreRequest,
    { options }: VolumeDescription,
  ): Promise<string | undefined> {
    const { instantPool, node: here, records } = this.#deps;
    if ((request.pool ?? options['pool']) !== INSTANT_POOL) return request.pool;
    const node = records.nodeRecords().find((one) => hasName(one, request.node ?? here))?.id ?? here;
    if (request.pool === undefined) return instantPool.chooseOn(ctx, node);
    await instantPool.create(ctx, node);
    return INSTANT_POOL;
  }

  async beginPrepared(
    ctx: Ctx,
    { population, replacesLost }: PreparedRestore,
    parent?: Parent,
  ): Promise<OperationRecord> {
    if (replacesLost) await this.#removeLost(ctx, population.volume);
    return this.#restore.begin(ctx, population, parent);
  }

  async #beginExtraction(ctx: Ctx, { request, planned, queue }: BeginRequest): Promise<string> {
    const { node, operations, repositories } = this.#deps;
    const { backup, target } = planned;
    const repository = await repositories.get(ctx, request.repository);
    const planning = { request, repository, operations: await operations.running(ctx) };
    const running = findRunning(this.#deps, planning, backup, target);
    if (running !== undefined) return running;
    const source = { repository: repository.name, backup, paths: pathsOf(request), queue };
    const extraction = { subject: target, volumes: [], node, parameters: { directory: target, source } };
    return (await operations.begin(ctx, this.#extraction, extraction)).id;
  }

  /** Checks again, because its host may have joined again while the user was asked. */
  async #removeLost(ctx: Ctx, name: string): Promise<void> {
    const { records, volumes } = this.#deps;
    const volume = await records.fetchRecord(ctx, name);
    if (volume === null) return;
    if ((await removedHostOf(ctx, this.#deps, volume)) === null)
      throw new AppError('conflict', `volume ${name} is no longer lost, and stays as it is: check its data`);
    await volumes.remove(ctx, name);
  }

  /**
   * Reports the settings of the former cluster that this one lacks. Only `--all` applies them (setup.ts),
   * because they affect other volumes too.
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
          `the backups were reported to ${kind}, for which this cluster has no URL. To set it again: docker openebs notify add ${kind}`,
        );
    return notes;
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
