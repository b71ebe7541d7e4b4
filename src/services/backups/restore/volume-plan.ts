/** Decides what a restore does with one volume. Changes nothing. */
import { posix } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { z } from 'zod';
import type { Ctx } from '../../../context.js';
import { AppError, hasCode } from '../../../errors.js';
import { formatSize, parseSize } from '../../../lib/size.js';
import { few, quote } from '../../../lib/text.js';
import type { OperationRecord, VolumeRecord } from '../../../cluster/state/records.js';
import { lineageOf } from '../backup-plan.js';
import { isShared, parseVolumeName, replicaOf, storingNode } from '../../../volumes/records/volume.js';
import { takenNameError } from '../../../volumes/volume-errors.js';
import type { Backup } from '../format.js';
import type { Repository } from '../restic/restic.js';
import { wantsAll } from './choice.js';
import { type OpenBackup, readVolumeDescription } from './descriptions.js';
import { restoreSourceShape } from './restore-kinds.js';
import type { PlannedRestore, RestoreRequest } from './restore-requests.js';
import type { BackupDeps } from '../deps.js';

/** What a plan knows when it decides about one volume. */
interface Planning {
  readonly request: RestoreRequest;
  readonly repository: Repository;
  readonly operations: readonly OperationRecord[];
}

/** The parameters of a restore or an extraction. */
const runningShape = z.object({
  source: restoreSourceShape,
  volume: z.string().optional(),
  directory: z.string().optional(),
});

/**
 * Returns null for a volume that `--all` leaves alone. So users can repeat that command while their
 * containers run.
 */
export async function planVolume(
  ctx: Ctx,
  deps: BackupDeps,
  planning: Planning,
  backup: Backup,
): Promise<PlannedRestore | null> {
  const { request, repository } = planning;
  const open = { restic: deps.restic, repository, backup };
  await rejectMissingPaths(ctx, deps, open, pathsOf(request));
  const target = request.directory ?? parseVolumeName(request.as ?? backup.name);
  const running = findRunning(deps, planning, backup, target);
  if (request.directory !== undefined) return { backup, target, action: 'extract', running };
  const volume = await deps.records.fetchRecord(ctx, target);
  if (volume === null || volume.status === 'removing') return { backup, target, action: 'create', running };
  if (running !== undefined)
    return { backup, target, action: isBeingCreated(volume) ? 'create' : 'replace', running };
  if (request.as !== undefined) throw takenNameError(target);
  const lostWith = await removedHostOf(ctx, deps, volume);
  if (lostWith !== null && !wantsAll(request) && pathsOf(request).length === 0)
    return { backup, target, action: 'create', lostWith };
  await rejectIfLost(ctx, deps, volume);
  if (wantsAll(request)) return leaveAlone(volume, backup);
  await rejectUnlessReplaceable(ctx, deps, open, request, volume);
  return { backup, target, action: 'replace' };
}

/** A second operation must not be queued: it would replace what containers write after the first. */
export function findRunning(
  deps: BackupDeps,
  { operations, request }: Planning,
  backup: Backup,
  target: string,
): string | undefined {
  const running = operations.find(({ kind, node, parameters }) => {
    const { directory, volume } = runningShape.safeParse(parameters).data ?? {};
    if (kind === 'restore') return volume === target;
    return kind === 'extraction' && node === deps.node && directory === target;
  });
  if (running === undefined) return undefined;
  const { source } = runningShape.parse(running.parameters);
  if (source.backup.id === backup.id && isDeepStrictEqual(source.paths, pathsOf(request))) return running.id;
  const text = `another restore of ${target} is running: wait for its end, or run "docker openebs operation cancel ${running.id}"`;
  throw new AppError('conflict', text);
}

/** Returns absolute paths in the volume, which `..` cannot leave. Empty: all files. */
export function pathsOf({ paths }: RestoreRequest): string[] {
  const absolute = [...new Set(paths.map((path) => posix.resolve('/', path)))];
  if (!absolute.includes('/')) return absolute;
  throw new AppError(
    'invalid_argument',
    'a path names the whole volume: name a file or a directory, or leave --path out',
  );
}

/** restic would restore nothing, and report a success. */
async function rejectMissingPaths(
  ctx: Ctx,
  deps: BackupDeps,
  { repository, backup }: OpenBackup,
  paths: readonly string[],
): Promise<void> {
  if (paths.length === 0) return;
  const list = (wanted: readonly string[]) => deps.restic.listFiles(ctx, repository, backup.id, wanted);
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
export async function removedHostOf(
  ctx: Ctx,
  deps: BackupDeps,
  volume: VolumeRecord,
): Promise<string | null> {
  const { records, volumes } = deps;
  const node = storingNode(volume) ?? deps.node;
  if (isShared(volume) || records.isOfCluster(node)) return null;
  return (await volumes.get(ctx, volume.name)).status.state === 'lost' ? records.nodeName(node) : null;
}

async function rejectIfLost(ctx: Ctx, deps: BackupDeps, volume: VolumeRecord): Promise<void> {
  const { records, volumes } = deps;
  const { name } = volume;
  const { state } = (await volumes.get(ctx, name)).status;
  if (state !== 'lost' && state !== 'unavailable') return;
  const node = storingNode(volume) ?? deps.node;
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

async function rejectUnlessReplaceable(
  ctx: Ctx,
  deps: BackupDeps,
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
  await deps.users.check(ctx, [volume], request.restart).catch((cause: unknown) => {
    if (request.project === undefined || !hasCode(cause, 'in_use')) throw cause;
    const text = `containers use volume ${name}: stop them first, for example with "docker compose -p ${request.project} stop"`;
    throw new AppError('in_use', text, { cause });
  });
  if (pathsOf(request).length === 0) await rejectIfTooSmall(ctx, open, volume);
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

function isBeingCreated({ populating }: VolumeRecord): boolean {
  return populating !== undefined && populating.snapshot === undefined;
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
