/** The real openebs-mounter and the real keeper, as processes of this machine instead of containers. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { vi } from 'vitest';
import type { HostPaths } from '../../src/dataplane/host-paths.js';
import { KEEPER_NAME } from '../../src/dataplane/roles/role-container.js';
import { linkBuiltProgram, provideProgram, rolesFolder } from './sanitizers.js';

/** A keeper that runs. */
export interface RunningKeeper {
  readonly pid: number;
  /** Ends it with all of its jobs, as the end of its container would. */
  kill(): Promise<void>;
}

/**
 * Fills a folder like the one in the image, with the scripts of the keeper and openebs-mounter, and puts it
 * on the PATH.
 * @param isMeasured takes the program of the build, because sanitizers make it slow
 */
export async function provideKeeperPrograms(programs: string, isMeasured = false): Promise<void> {
  mkdirSync(programs, { recursive: true });
  for (const name of ['Role.pm', 'Keeper.pm']) symlinkSync(join(rolesFolder, name), join(programs, name));
  if (isMeasured) linkBuiltProgram('openebs-mounter', programs);
  else await provideProgram('openebs-mounter', programs);
  vi.stubEnv('PATH', `${programs}:${process.env['PATH'] ?? ''}`);
  vi.stubEnv('OPENEBS_IMAGE', 'test');
}

/** Starts the keeper of the host with these paths, from the folder of `provideKeeperPrograms`. */
export async function startKeeper(paths: HostPaths, programs: string): Promise<RunningKeeper> {
  const directory = paths.view(paths.container(KEEPER_NAME));
  mkdirSync(directory, { recursive: true });
  writeFileSync(join(directory, 'spec'), 'drain 1\n');
  const role = `use Keeper; Role::set_spec_dir('${directory}'); Keeper->new->run`;
  const keeper = spawn('perl', [`-I${programs}`, '-e', role], {
    stdio: ['ignore', 'pipe', 'inherit'],
    detached: true,
  });
  const ended = once(keeper, 'exit');
  // It logs its first line when it listens.
  await once(keeper.stdout, 'data');
  return {
    pid: keeper.pid!,
    async kill() {
      process.kill(-keeper.pid!, 'SIGKILL');
      await ended;
    },
  };
}
