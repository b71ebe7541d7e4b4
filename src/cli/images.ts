/** Reads and gets images with the user's own `docker`, because only that has the logins of registries. */
import type { CommandContext } from './command.js';
import { type Ran, run } from './programs.js';

/** An image of several GB, over a slow line. */
const TIMEOUT_MS = 3 * 3_600_000;

/** Runs `docker image …` on the engine of this command. */
export function dockerImage({ engine }: Pick<CommandContext, 'engine'>, ...args: string[]): Promise<Ran> {
  const signal = AbortSignal.timeout(TIMEOUT_MS);
  return run('docker', [`--host=${engine.endpoint}`, 'image', ...args], { signal });
}
