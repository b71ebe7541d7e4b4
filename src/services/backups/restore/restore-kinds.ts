/**
 * The operations that write the files of a backup: `restore` into a volume, and `extraction` into a directory
 * of the host.
 */
import { z } from 'zod';
import type { Ctx } from '../../../context.js';
import { VOLUME_ID } from '../../../dataplane/volume-id.js';
import { AppError, hasCode } from '../../../errors.js';
import { failPoint } from '../../../lib/fail-points.js';
import { isEmptyOnHost } from '../../../lib/host-root.js';
import { KeyedMutex } from '../../../lib/keyed-mutex.js';
import { formatSize } from '../../../lib/size.js';
import { plain } from '../../../lib/text.js';
import type { OperationKind, RunningOperation } from '../../../operations/operation.js';
import {
  type PopulatingKind,
  populatingKind,
  type RunningPopulation,
} from '../../../operations/populating/populating-kind.js';
import { rejectUnlessRoom, type RoomDeps } from '../../../operations/populating/space.js';
import type { OperationRecord } from '../../../cluster/state/records.js';
import type { BackupDeps } from '../deps.js';
import { backupShape, DATA_PATH } from '../format.js';
import {
  NoRoomError,
  type ResticRestoreRequest,
  twiceIfDamaged,
  type TypeOptions,
} from '../restic/restic.js';
import { backupFields } from '../volume-fields.js';
import { labelsToRestore, openBackup, readVolumeDescription } from './descriptions.js';
import { recordedShape } from './project/request.js';

export const restoreSourceShape = z.object({
  repository: z.string(),
  backup: backupShape,
  /** Empty: all files. */
  paths: z.array(z.string()).readonly(),
  /** About what the files will take in the pool. Missing: unknown. */
  neededBytes: z.number().optional(),
  /** The values of `backup` and `backup-verify` at the time of the backup. */
  schedules: z.record(z.string(), z.string()).optional(),
  /**
   * A host runs the restores with the same queue one at a time, so that `--all` does not start all at once.
   */
  queue: z.string(),
});
/** Says which files an operation restores. */
export type RestoreSource = z.infer<typeof restoreSourceShape>;

export interface Extraction {
  readonly directory: string;
  readonly source: RestoreSource;
}

const MIB = 2 ** 20;
/** This and the next two constants estimate the overhead of a file system. */
const BLOCK_BYTES = 4096;
const FILE_SYSTEM_FACTOR = 1.15;
const JOURNAL_BYTES = 128 * MIB;

const withSource = z.object({ source: restoreSourceShape });

/** True for a restore of any kind that reads the repository with this name. */
export function isRestoringFrom({ parameters }: OperationRecord, repository: string): boolean {
  const source = withSource.safeParse(parameters).data?.source ?? recordedShape.safeParse(parameters).data;
  return source?.repository === repository;
}

/** Returns the kind of operation that restores into a new or an existing volume. */
export function restoreKind(deps: BackupDeps): PopulatingKind<RestoreSource> {
  const queues = new KeyedMutex();
  return populatingKind(deps, {
    name: 'restore',
    source: restoreSourceShape,
    step: 'restoring the files',
    check: (ctx, operation) => checkRoom(ctx, deps, operation),
    populate(ctx, operation, directory) {
      const { source, target } = operation.parameters;
      return queues.run(source.queue, ctx.signal, () =>
        twiceIfDamaged(async () => {
          // An existing volume must not be emptied for a backup that was removed while it waited.
          await rejectUnlessOfVolume(ctx, deps, source, { isFresh: !target.isNew });
          // The snapshot, and the volumes before this one in the queue, have taken space.
          await checkRoom(ctx, deps, operation);
          if (source.paths.length === 0) await empty(ctx, deps, operation, directory);
          await failPoint('before restore downloads');
          await download(ctx, deps, operation, { dataDirectory: directory }).catch(
            async (reason: unknown) => {
              throw reason instanceof NoRoomError ? await explainNoRoom(ctx, deps, operation) : reason;
            },
          );
        }),
      );
    },
    async readLabels(ctx, { parameters: { source, volume } }) {
      await rejectUnlessOfVolume(ctx, deps, source, { isFresh: false });
      const open = await openBackup(ctx, deps, source.repository, source.backup);
      return labelsToRestore(source.backup, await readVolumeDescription(ctx, open), volume);
    },
    adapt: (volume, source) =>
      continuesSeries(volume.name, source)
        ? backupFields.with(volume, { lineage: source.backup.lineage })
        : volume,
    async finish(ctx, operation) {
      await adoptSeries(ctx, deps, operation);
      await adoptPath(ctx, deps, operation);
    },
  });
}

/** Returns the kind of operation that restores into a directory of its host. */
export function extractionKind(deps: BackupDeps): OperationKind<Extraction> {
  return {
    name: 'extraction',
    parameters: z.object({ directory: z.string(), source: restoreSourceShape }),
    steps: [
      {
        name: 'restoring the files',
        run: (ctx, operation) => twiceIfDamaged(() => extract(ctx, deps, operation)),
      },
    ],
    // Keeps the directory: the files recovered from a damaged repository may be the only remaining copy.
    undo: (ctx, operation) =>
      operation.remark(ctx, `${operation.parameters.directory} may have a part of the files`),
  };
}

/**
 * Any host can ask for a restore, and can read the volume afterwards. So the repository must confirm that the
 * backup is of a volume: that of a directory has files of a host.
 * @throws `conflict`; RepositoryError
 */
async function rejectUnlessOfVolume(
  ctx: Ctx,
  { repositories, restic }: BackupDeps,
  { backup: { id }, repository }: RestoreSource,
  options: TypeOptions,
): Promise<void> {
  if ((await restic.typeOf(ctx, await repositories.get(ctx, repository), id, options)) === 'volume') return;
  const text = `repository ${repository} has no backup ${id.slice(0, 8)} of a volume: choose one from "docker openebs backup ls"`;
  throw new AppError('conflict', text);
}

function checkRoom(
  ctx: Ctx,
  deps: RoomDeps,
  { parameters }: RunningPopulation<RestoreSource>,
): Promise<void> {
  const { source, target, volume } = parameters;
  const otherwise = target.isNew
    ? 'choose another pool with --pool or --host'
    : 'choose another pool with --as and --pool or --host, or a directory with --to';
  return rejectUnlessRoom(ctx, deps, [{ name: volume, bytes: source.neededBytes ?? 0 }], otherwise);
}

/** Names a size that has room for the files even without holes. */
async function explainNoRoom(
  ctx: Ctx,
  { records }: BackupDeps,
  { parameters: { source, target, volume: name } }: RunningPopulation<RestoreSource>,
): Promise<AppError> {
  const { wantedBytes } = (await records.fetch(ctx, name)) ?? { wantedBytes: 0 };
  const filesBytes = source.backup.sizeBytes + source.backup.fileCount * BLOCK_BYTES;
  // The other files of the volume stay if only some paths are restored.
  const keptBytes = source.paths.length > 0 && !target.isNew ? wantedBytes : 0;
  const neededMib = Math.ceil((keptBytes + filesBytes * FILE_SYSTEM_FACTOR + JOURNAL_BYTES) / MIB);
  const has = `volume ${name} has ${formatSize(wantedBytes)}`;
  if (neededMib * MIB <= wantedBytes)
    return new AppError(
      'no_space',
      `${has}, but no room for the files of the backup: free space in its pool ("docker openebs pool ls")`,
    );
  const size = `${String(neededMib)}M`;
  const remedy = target.isNew
    ? `restore it with "docker openebs backup restore ${source.backup.name} --size ${size}" and your other options`
    : `run "docker openebs volume resize ${name} ${size}", and repeat the command`;
  return new AppError(
    'no_space',
    `${has}, and no room for the files of the backup, which need up to ${size}: check that its pool has space, then ${remedy}`,
  );
}

/**
 * Empties the volume before each attempt. restic creates no holes in existing files, and deletes surplus
 * files only at the end, when the volume may already be full.
 */
async function empty(
  ctx: Ctx,
  { jobs, paths }: BackupDeps,
  { id, parameters }: RunningPopulation<RestoreSource>,
  directory: string,
): Promise<void> {
  // The job reports a directory that the host does not see.
  if (parameters.target.isNew && (await isEmptyOnHost(paths.view, directory).catch(() => false))) return;
  const { code, errors } = await jobs.run(ctx, {
    name: `empty-${id}`,
    command: ['find', DATA_PATH, '-mindepth', '1', '-delete'],
    mounts: [{ source: directory, target: DATA_PATH, isReadOnly: false }],
    capabilities: ['DAC_OVERRIDE', 'FOWNER'],
  });
  if (code === 0) return;
  const text = `cannot empty volume ${parameters.volume}: ${plain(errors[0] ?? '')}. Restore into a new volume with --as`;
  throw new AppError('conflict', text);
}

/** A container that mounts a directory above this one could make root write its files anywhere, by a link. */
function extract(ctx: Ctx, deps: BackupDeps, operation: RunningOperation<Extraction>): Promise<void> {
  const mount = { source: operation.parameters.directory, target: DATA_PATH, isReadOnly: false };
  return deps.userDisk.withMount(ctx, mount, ({ followsNoLinks, identity, source }) =>
    download(ctx, deps, operation, { dataDirectory: source, guards: { followsNoLinks, identity } }),
  );
}

async function download(
  ctx: Ctx,
  { repositories, restic }: BackupDeps,
  operation: RunningOperation<Pick<Extraction, 'source'>>,
  destination: Pick<ResticRestoreRequest, 'dataDirectory' | 'guards'>,
): Promise<void> {
  const { backup, paths, repository } = operation.parameters.source;
  await restic.restore(ctx, await repositories.get(ctx, repository), {
    id: backup.id,
    ...destination,
    paths: paths.length === 0 ? undefined : paths,
    onProgress(doneBytes, totalBytes) {
      operation.reportProgress(doneBytes, totalBytes);
    },
  });
}

/**
 * True if the restored volume continues the series of the backup. An invalid lineage would make its record
 * unreadable.
 */
function continuesSeries(volume: string, { backup, paths }: RestoreSource): boolean {
  return volume === backup.name && paths.length === 0 && VOLUME_ID.test(backup.lineage);
}

async function adoptSeries(
  ctx: Ctx,
  { records, reports }: BackupDeps,
  { parameters: { volume: name, source } }: RunningPopulation<RestoreSource>,
): Promise<void> {
  const volume = await records.fetch(ctx, name);
  if (volume === null || !continuesSeries(name, source)) return;
  const { id, lineage, time } = source.backup;
  await records.change(ctx, volume, (now) => backupFields.with(now, { lineage }));
  const backup = { id, repository: source.repository, at: time };
  await reports.restored(ctx, { volume, backup, formerSchedules: source.schedules });
}

/**
 * Gives a new volume the path of the lost one that it replaces. The restore of a project does that itself,
 * when all its data is back: the mount starts the containers that wait for it.
 */
async function adoptPath(
  ctx: Ctx,
  { operations, pathMounts, records }: BackupDeps,
  operation: RunningPopulation<RestoreSource>,
): Promise<void> {
  const { source, volume: name } = operation.parameters;
  const listed = pathMounts.all().find(({ volume }) => volume === name);
  if (listed === undefined || !continuesSeries(name, source)) return;
  const volume = await records.fetch(ctx, name);
  if (volume === null || volume.id === listed.id || (await operations.get(ctx, operation.id)).parent) return;
  const outcome = await pathMounts.add(ctx, { ...listed, id: volume.id }).then(
    () => `volume ${name} is mounted at ${listed.path} again in a moment`,
    (reason: unknown) => {
      if (!hasCode(reason, 'conflict')) throw reason;
      return `volume ${name} is not mounted: ${reason.message}. Then run "docker openebs project protect ${listed.project}"`;
    },
  );
  await operation.remark(ctx, outcome);
}
