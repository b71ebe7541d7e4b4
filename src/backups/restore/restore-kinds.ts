/** The operations that write the files of a backup: `restore` into a volume, and `extraction` into a directory of the host. */
import { z } from 'zod';
import type { Ctx } from '../../context.js';
import type { Jobs } from '../../dataplane/jobs/jobs.js';
import { VOLUME_ID } from '../../dataplane/volume-id.js';
import { AppError } from '../../errors.js';
import { failPoint } from '../../lib/fail-points.js';
import { KeyedMutex } from '../../lib/keyed-mutex.js';
import { plain } from '../../lib/text.js';
import type { OperationKind, RunningOperation } from '../../operations/operation.js';
import {
  type FillingKind,
  fillingKind,
  type FillingKindDeps,
  type RunningFilling,
} from '../../snapshots/filling/filling-kind.js';
import { rejectUnlessRoom, type RoomDeps } from '../../snapshots/filling/space.js';
import type { OperationRecord } from '../../state/records.js';
import { backupShape, DATA_PATH } from '../format.js';
import type { Repositories } from '../repositories/repositories.js';
import { type Restic, twiceIfDamaged } from '../restic/restic.js';
import type { BackupReports } from '../watch/backup-reports.js';

/** What these operations work with. */
export interface RestoreKindDeps extends FillingKindDeps, RoomDeps {
  readonly jobs: Jobs;
  readonly restic: Pick<Restic, 'restore'>;
  readonly repositories: Pick<Repositories, 'get'>;
  readonly reports: Pick<BackupReports, 'restored'>;
}

/** Checks a `RestoreSource`. */
export const restoreSourceShape = z.object({
  repository: z.string(),
  backup: backupShape,
  /** Empty: all files. */
  paths: z.array(z.string()).readonly(),
  /** About what the files will take in the pool. Missing: unknown. */
  neededBytes: z.number().optional(),
  /** A host runs one job at a time for each value: `--all` must not start a hundred at once. */
  queue: z.string(),
});
/** Says which files an operation restores. */
export type RestoreSource = z.infer<typeof restoreSourceShape>;

/** The parameters of an extraction. */
export interface Extraction {
  readonly directory: string;
  readonly source: RestoreSource;
}

const withSource = z.object({ source: restoreSourceShape });

/** True for a restore or an extraction that still needs the repository with this name. */
export function isRestoringFrom({ parameters, state }: OperationRecord, repository: string): boolean {
  return state === 'running' && withSource.safeParse(parameters).data?.source.repository === repository;
}

/** Returns the kind of operation that restores into a new or an existing volume. */
export function restoreKind(deps: RestoreKindDeps): FillingKind<RestoreSource> {
  const queues = new KeyedMutex();
  return fillingKind(deps, {
    name: 'restore',
    source: restoreSourceShape,
    step: 'restoring the files',
    check: (ctx, operation) => checkRoom(ctx, deps, operation),
    fill(ctx, operation, directory) {
      const { source } = operation.parameters;
      return queues.run(source.queue, ctx.signal, () =>
        twiceIfDamaged(async () => {
          // The snapshot, and the volumes before this one in the queue, have taken space.
          await checkRoom(ctx, deps, operation);
          if (source.paths.length === 0) await empty(ctx, deps, operation, directory);
          await failPoint('before restore downloads');
          await download(ctx, deps, operation, directory);
        }),
      );
    },
    adapt: (volume, source) =>
      continuesSeries(volume.name, source) ? { ...volume, lineage: source.backup.lineage } : volume,
    finish: (ctx, operation) => adoptSeries(ctx, deps, operation),
  });
}

/** Returns the kind of operation that restores into a directory of its host. */
export function extractionKind(deps: RestoreKindDeps): OperationKind<Extraction> {
  return {
    name: 'extraction',
    parameters: z.object({ directory: z.string(), source: restoreSourceShape }),
    steps: [
      {
        name: 'restoring the files',
        run: (ctx, operation) =>
          twiceIfDamaged(() => download(ctx, deps, operation, operation.parameters.directory)),
      },
    ],
    // The directory is the user's. What a damaged repository has still given may be all that is left of the data.
    undo: (ctx, operation) =>
      operation.remark(ctx, `${operation.parameters.directory} may have a part of the files`),
  };
}

function checkRoom(ctx: Ctx, deps: RoomDeps, { parameters }: RunningFilling<RestoreSource>): Promise<void> {
  const { source, target, volume } = parameters;
  const otherwise = target.isNew
    ? 'choose another place with --pool or --node'
    : 'choose another place with --as and --pool or --node, or a directory with --to';
  return rejectUnlessRoom(ctx, deps, [{ name: volume, bytes: source.neededBytes ?? 0 }], otherwise);
}

/**
 * Over existing files, restic makes no holes, and deletes only at its end, when the volume may be full. So a restore begins with an
 * empty volume, also when it is repeated.
 */
async function empty(
  ctx: Ctx,
  { jobs }: RestoreKindDeps,
  { id, parameters }: RunningFilling<RestoreSource>,
  directory: string,
): Promise<void> {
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

async function download(
  ctx: Ctx,
  { repositories, restic }: RestoreKindDeps,
  operation: RunningOperation<Pick<Extraction, 'source'>>,
  dataDirectory: string,
): Promise<void> {
  const { backup, paths, repository } = operation.parameters.source;
  await restic.restore(ctx, await repositories.get(ctx, repository), {
    id: backup.id,
    dataDirectory,
    paths: paths.length === 0 ? undefined : paths,
    onProgress(doneBytes, totalBytes) {
      operation.reportProgress(doneBytes, totalBytes);
    },
  });
}

/** True if the volume becomes the one that was backed up. A lineage of another form would make its record unreadable. */
function continuesSeries(volume: string, { backup, paths }: RestoreSource): boolean {
  return volume === backup.name && paths.length === 0 && VOLUME_ID.test(backup.lineage);
}

async function adoptSeries(
  ctx: Ctx,
  { records, reports }: RestoreKindDeps,
  { parameters: { volume: name, source } }: RunningFilling<RestoreSource>,
): Promise<void> {
  const volume = await records.fetch(ctx, name);
  if (volume === null || !continuesSeries(name, source)) return;
  const { id, lineage, time } = source.backup;
  await records.change(ctx, volume, (now) => ({ ...now, lineage }));
  await reports.restored(ctx, { volume, backup: { id, repository: source.repository, at: time } });
}
