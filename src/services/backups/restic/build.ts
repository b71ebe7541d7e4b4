/** Connects the parts that run restic on this host. */
import { mkdir, statfs } from 'node:fs/promises';
import path from 'node:path';
import type { Ctx } from '../../../context.js';
import type { HostPaths } from '../../../dataplane/host-paths.js';
import { type CommandDeps, ResticCommands } from './commands.js';
import { JobRestic } from './job-restic.js';
import { type LockDeps, lockOwnerOf, RepositoryLocks } from './locks.js';
import type { Restic } from './restic.js';
import { createSetup, type RepositorySetup } from './setup.js';

export interface ResticDeps
  extends Pick<CommandDeps, 'jobs' | 'directories' | 'hostName' | 'timeouts'>, Omit<LockDeps, 'commands'> {
  readonly paths: Pick<HostPaths, 'view' | 'cache'>;
}

export interface BuiltRestic {
  readonly restic: Restic;
  readonly setup: RepositorySetup;
}

/**
 * With less free space, restic runs without its cache. That is slower, but backups must work on a full disk.
 */
const MIN_FREE_BYTES = 512 * 2 ** 20;

/** `ctx` lives as long as the process. */
export function buildRestic(ctx: Ctx, deps: ResticDeps): BuiltRestic {
  const { cluster, directories, hostName, jobs, link, node } = deps;
  const commands = new ResticCommands({
    jobs,
    directories,
    hostName,
    timeouts: deps.timeouts,
    lockOwner: lockOwnerOf(cluster, node),
    cacheDirectory: () => prepareCache(deps).catch(() => null),
  });
  const setup = createSetup(commands, jobs);
  const locks = new RepositoryLocks(ctx, { commands, link, cluster, node });
  return { restic: new JobRestic({ commands, locks, setup }), setup };
}

async function prepareCache({ paths }: ResticDeps): Promise<string | null> {
  const directory = path.join(paths.cache, 'restic');
  await mkdir(paths.view(directory), { recursive: true, mode: 0o700 });
  const { bavail, bsize } = await statfs(paths.view(directory));
  return bavail * bsize < MIN_FREE_BYTES ? null : directory;
}
