/**
 * Brings a directory, a single file or a local volume of a project back. The download is no child operation:
 * any host could write the record which says that it is complete.
 */
import path from 'node:path';
import { type Ctx, withDeadline } from '../../../../context.js';
import type { Merged } from '../../../../dataplane/user-files/merge.js';
import { changedLinkError } from '../../../../dataplane/user-files/saved-files.js';
import { isComposeLabel } from '../../../../docker/container-labels.js';
import { AppError } from '../../../../errors.js';
import { failPoint } from '../../../../lib/fail-points.js';
import { isWithin } from '../../../../lib/paths.js';
import { few, plain } from '../../../../lib/text.js';
import type { RunningOperation } from '../../../../operations/operation.js';
import { type Backup, DATA_PATH } from '../../format.js';
import { twiceIfDamaged } from '../../restic/restic.js';
import type { BackupDeps } from '../../deps.js';
import { openBackup, readProjectDescription } from '../descriptions.js';
import type { ProjectFilesRequest } from '../restore-requests.js';
import { rejectIfUnmounted } from './mountpoints.js';
import type { AgreedDirectory, Outcome, ProjectRestore } from './request.js';
import { Staging } from './staging.js';

type Running = RunningOperation<ProjectRestore>;

interface Observed {
  readonly onProgress?: ((doneBytes: number) => void) | undefined;
}

const MOVE_BACK_MS = 60_000;

/** If it is interrupted, the next call goes on. */
export async function restoreDirectory(
  ctx: Ctx,
  deps: BackupDeps,
  operation: Running,
  directory: AgreedDirectory & Observed,
): Promise<Outcome> {
  const { backup, fillsIn, kind, onProgress, project, target } = directory;
  const staging = await stagingFor(ctx, deps, operation, directory);
  const progress = await staging.prepare(ctx);
  if (progress === 'downloading') {
    // This check and the next are for containers that a boot or a user has started since the plan.
    if (!fillsIn) await rejectIfUsed(ctx, deps, project.name, [target]);
    await twiceIfDamaged(() =>
      downloadDurably(ctx, deps, operation, { backup, directory: staging.data, onProgress }),
    );
    await failPoint('after directory download');
    await staging.markComplete(ctx);
  }
  if (fillsIn) return { restored: [target], notes: describeMerge(target, await staging.fillIn(ctx)) };
  const inner = innerPathsOf(deps, operation, directory);
  if (progress !== 'swapped') {
    await swapUnlessUsed(ctx, deps, staging, directory, async () => {
      // A mount would follow the rename. The path gets its volume back when this step ends.
      const mounted = deps.pathMounts.all().filter((one) => isWithin(one.path, target));
      if (mounted.length > 0)
        await operation.containers.unmountPaths(
          ctx,
          mounted.map(({ volume }) => volume),
        );
      const guarded = inner.filter((one) => !getsGuardLater(deps, operation, directory, one));
      for (const one of guarded) await deps.pathMounts.guard(ctx, path.join(staging.data, one));
      // A move or a failed restore leaves a guard, which no rename can replace.
      if (kind === 'directory') await deps.pathMounts.unguard(ctx, target);
    });
    await failPoint('after directory swap');
  }
  // A cancellation must not leave the spared places in the former directory.
  const lasting = withDeadline({ ...ctx, signal: new AbortController().signal }, MOVE_BACK_MS);
  const { kept, stranded } = await staging.moveSparedBack(lasting);
  // Otherwise nobody could delete the former directory.
  for (const former of kept)
    for (const one of inner) await deps.pathMounts.unguard(lasting, path.join(former, one));

  const name = kind === 'local volume' ? `volume ${target}` : target;
  const done =
    kept.length === 0 ? `restored ${name}` : `replaced ${name}; the former files are kept in ${few(kept)}`;
  if (stranded.length === 0) return { restored: [target], notes: [done] };
  const problem = `${done}, and so is ${few(stranded)}, which no backup replaces: move or mount that back`;
  return { restored: [target], problems: [problem] };
}

function describeMerge(target: string, { added, different }: Merged): string[] {
  return [
    added.length > 0 ? `added to ${target}: ${few(added)}` : [],
    different.length > 0
      ? `in ${target}, these differ from the backup of that directory: ${few(different)}`
      : [],
  ]
    .flat()
    .map((note) => plain(note));
}

/** Returns the relative paths in a directory at which volumes belong. Its backup leaves them out. */
function innerPathsOf(
  { pathMounts }: BackupDeps,
  { parameters }: Running,
  { target }: AgreedDirectory,
): string[] {
  const all = [...pathMounts.all().map((one) => one.path), ...parameters.paths.map((one) => one.target)];
  return [...new Set(all)]
    .filter((one) => one !== target && isWithin(one, target))
    .map((one) => path.relative(target, one));
}

/**
 * True if a path gets its guard with an inner directory. An earlier guard would pass for former files of
 * that directory, and be set aside. A volume that has the path already needs its guard in any case.
 */
function getsGuardLater(
  { pathMounts }: BackupDeps,
  { parameters }: Running,
  { target }: AgreedDirectory,
  relative: string,
): boolean {
  const file = path.join(target, relative);
  const inner = parameters.directories.filter((one) => !one.fillsIn && one.target.startsWith(`${target}/`));
  return (
    inner.some((one) => isWithin(file, one.target)) && !pathMounts.all().some((one) => one.path === file)
  );
}

/** An earlier attempt may have set the target aside. No later restore looks there, so the error names it. */
async function swapUnlessUsed(
  ctx: Ctx,
  deps: BackupDeps,
  staging: Staging,
  { project, spared, target }: AgreedDirectory,
  prepare: () => Promise<void>,
): Promise<void> {
  try {
    await rejectIfUsed(ctx, deps, project.name, [target]);
    await prepare();
    await staging.swap(ctx);
  } catch (cause) {
    const kept = ctx.signal.aborted ? [] : await staging.findKept(ctx);
    if (kept.length === 0) throw cause;
    const { code, message } = AppError.from(cause);
    const advice =
      spared.length > 0 ? `, and so is ${few(spared)}, which no backup replaces: move that back` : '';
    throw new AppError(code, `${message}. The former files are kept in ${few(kept)}${advice}`, { cause });
  }
}

/** Call it only when `restoreDirectory` will not be repeated, which would then begin anew. */
export async function removeStagingOf(
  ctx: Ctx,
  deps: BackupDeps,
  operation: Running,
  directory: AgreedDirectory,
): Promise<void> {
  await failPoint('before staging removal');
  const staging = await stagingFor(ctx, deps, operation, directory);
  await staging.remove(ctx);
}

async function stagingFor(
  ctx: Ctx,
  deps: BackupDeps,
  { id, parameters }: Running,
  { backup, fillsIn, kind, project, spared, target }: AgreedDirectory,
): Promise<Staging> {
  const { agreedAt, mountpoints, request, writablePaths } = parameters;
  await rejectIfUnmounted(ctx, deps.userDisk, mountpoints, target);
  const volume = { repository: request.repository, backup: project, name: target };
  return Staging.locate(ctx, deps.userDisk, {
    operation: id,
    agreedAt,
    backup,
    target: kind === 'local volume' ? await provideLocalVolume(ctx, deps, volume) : target,
    isFile: kind === 'file',
    fillsIn: fillsIn === true,
    spared,
    writablePaths,
  });
}

/** restic does not sync what it writes. A job does that, because it can take long, or hang. */
async function downloadDurably(
  ctx: Ctx,
  { userDisk, jobs, repositories, restic }: BackupDeps,
  operation: Running,
  { backup, directory, onProgress }: Observed & { readonly backup: Backup; readonly directory: string },
): Promise<void> {
  const repository = await repositories.get(ctx, operation.parameters.request.repository);
  await userDisk.withMount(
    ctx,
    { source: directory, target: DATA_PATH, isReadOnly: false },
    async (mount) => {
      const { followsNoLinks, identity, source } = mount;
      if (source !== directory) throw changedLinkError(directory);
      await restic.restore(ctx, repository, {
        id: backup.id,
        dataDirectory: source,
        guards: { followsNoLinks, identity },
        onProgress(doneBytes, totalBytes) {
          onProgress?.(doneBytes);
          operation.reportProgress(doneBytes, totalBytes, `restoring ${backup.name}`);
        },
      });
      const { code, errors } = await jobs.run(ctx, {
        name: `sync-${operation.id}`,
        command: ['sync', '--file-system', DATA_PATH],
        mounts: [{ ...mount, isReadOnly: true }],
        capabilities: ['DAC_OVERRIDE'],
      });
      if (code !== 0)
        throw new AppError('conflict', `cannot write ${directory} to its disk: ${plain(errors[0] ?? '')}`);
    },
  );
}

/**
 * @param targets real paths, and names of local volumes
 * @throws `in_use` if a running container mounts one of them, or a part of one
 */
export async function rejectIfUsed(
  ctx: Ctx,
  { userDisk, engine }: BackupDeps,
  project: string,
  targets: readonly string[],
): Promise<void> {
  if (targets.length === 0) return;
  const users: string[] = [];
  for (const { Mounts, Names, State } of await engine.list(ctx, 'containers')) {
    const name = Names[0]?.slice(1) ?? '';
    if (!['running', 'paused', 'restarting'].includes(State) || name.startsWith('openebs-job-')) continue;
    const sources: string[] = [];
    for (const { Source, Type } of Mounts)
      if (Type === 'bind') sources.push((await userDisk.targetOf(Source)) ?? Source);
    const isMounted = (target: string) =>
      Mounts.some(({ Name }) => Name === target) || sources.some((source) => isWithin(source, target));
    if (targets.some(isMounted)) users.push(name);
  }
  if (users.length === 0) return;
  throw new AppError(
    'in_use',
    `containers use the directories of project ${project}: stop ${few(users)} first, for example with "docker compose -p ${project} stop"`,
  );
}

/**
 * Creates a local volume of a project unless it exists, and returns the path of its files on this host.
 * @throws `conflict` if another kind of volume has the name
 */
export async function provideLocalVolume(
  ctx: Ctx,
  deps: BackupDeps,
  { backup, name, repository }: ProjectFilesRequest & { readonly name: string },
): Promise<string> {
  const { engine } = deps;
  if ((await engine.inspect(ctx, 'volumes', name)) === null) {
    const { objects } = await readProjectDescription(ctx, await openBackup(ctx, deps, repository, backup));
    // Compose knows its volumes by these. An option could bind the volume to any path.
    const labels = Object.entries(objects?.volumes.find((one) => one.name === name)?.spec.Labels ?? {});
    const Labels = Object.fromEntries(labels.filter(([label]) => isComposeLabel(label)));
    await engine.create(ctx, 'volumes', name, { Driver: 'local', Labels });
  }
  const volume = await engine.inspect(ctx, 'volumes', name);
  if (volume?.Driver === 'local' && !('device' in volume.Options)) return volume.Mountpoint;
  throw new AppError('conflict', `another kind of volume has the name ${name} now`);
}
