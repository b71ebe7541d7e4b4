/** The plugin's own directories on the host. */
import { chmod, lstat, mkdir, readdir } from 'node:fs/promises';
import path from 'node:path';
import type { Ctx } from '../context.js';
import { AppError } from '../errors.js';
import { removeUnfinished, unlessMissing } from '../lib/files.js';
import { mustRun } from './command.js';
import { findLinkProblem, type HostPaths } from './host-paths.js';
import { onPool } from './pools/file/pool-directory.js';
import { VOLUME_ID } from './volume-id.js';

/**
 * Creates missing directories, denies other users access to them, and removes files that a crash left half
 * written. Only logs an error if the default pool is unusable, because volumes in other pools still work.
 * @throws `unavailable` with the directory on the host and the reason
 */
export async function makeDirectories(ctx: Ctx, paths: HostPaths): Promise<void> {
  await keepOwnedByRoot(ctx, paths);
  const own = [paths.state, paths.containers, paths.etcdData, paths.cache, paths.run];
  for (const directory of own) {
    await makeDirectory(paths, directory);
    // A user may have created the directory with other permissions, to mount the disk of a pool below it.
    await chmod(paths.view(directory), 0o700);
  }
  await onPool('default', () => makeDirectory(paths, paths.pool('default'))).catch((err: unknown) => {
    ctx.log.error({ err }, 'cannot use the pool default: its volumes are unavailable');
  });
  const stateDirectories = [paths.state, paths.certificates, paths.cache, paths.run].map((directory) =>
    paths.view(directory),
  );
  const roles = await readdir(paths.view(paths.containers));
  const specs = roles.map((name) => path.join(paths.view(paths.containers), name));
  await Promise.all([...stateDirectories, ...specs].map((directory) => removeUnfinished(directory)));
}

/**
 * Gives the plugin's files back to root after somebody has run "chown -R": the containers of the roles have
 * no capabilities, so they can only use files of root. Keeps the owners of other files, for example of those
 * that somebody has copied out of a volume.
 */
export async function keepOwnedByRoot(ctx: Ctx, paths: HostPaths): Promise<void> {
  // A path can lie deeper in the state directory, so its first part counts.
  const ownNames = new Set(
    Object.values(paths)
      .flat()
      .filter((one): one is string => typeof one === 'string')
      .map((one) => path.relative(paths.state, one).split(path.sep)[0]),
  );
  ownNames.delete(path.basename(paths.pools));
  const giveBack = async (directory: string, isOurs: (name: string) => boolean) => {
    const names = (await unlessMissing(readdir(paths.view(directory)))) ?? [];
    const files = names.filter(isOurs).map((name) => paths.view(path.join(directory, name)));
    const owners = await Promise.all(files.map((file) => lstat(file)));
    const changed = files.filter((_file, index) => owners[index]?.uid !== 0);
    if (changed.length === 0) return;
    ctx.log.warn(`the files in ${directory} do not belong to root: changing their owner`);
    await mustRun(ctx, 'chown', ['-hR', '0:0', '--', ...changed]);
  };
  const pools = (await unlessMissing(readdir(paths.view(paths.pools)))) ?? [];
  const all = [
    giveBack(paths.state, (name) => ownNames.has(name)),
    ...pools.map((pool) => onPool(pool, () => giveBack(paths.pool(pool), (name) => VOLUME_ID.test(name)))),
  ];
  for (const result of await Promise.allSettled(all))
    if (result.status === 'rejected')
      ctx.log.warn({ err: result.reason as unknown }, 'cannot change the owner of files');
}

/**
 * Creates a directory of the host with its parents, for root only.
 * @throws `unavailable` with the reason, also for a link that the plugin cannot follow
 */
export async function makeDirectory(paths: HostPaths, directory: string): Promise<void> {
  const failure = await mkdir(paths.view(directory), { recursive: true, mode: 0o700 }).then(
    () => null,
    (cause: unknown) => AppError.from(cause),
  );
  const linkProblem = await findLinkProblem(paths, directory);
  if (linkProblem === null && failure === null) return;
  const reason = linkProblem ?? failure?.message ?? '';
  throw new AppError('unavailable', `cannot use ${directory}: ${reason}`, { cause: failure });
}
