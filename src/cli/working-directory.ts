/**
 * A restore, `project protect` and `project unprotect` replace directories. A shell that is in one stays in
 * the former directory, which has another name now, and no command can move it.
 */
import { stat } from 'node:fs/promises';
import { attempt } from '../lib/attempt.js';
import { forShell } from '../lib/text.js';
import type { ProcessContext } from './command.js';

/** Remembers the working directory. When disposed of, tells the user if its path leads elsewhere by then. */
export async function watchWorkingDirectory(
  context: Pick<ProcessContext, 'printError'>,
  directory = attempt(() => process.cwd()) ?? '/',
): Promise<AsyncDisposable> {
  const before = await identityOf(directory);
  return {
    async [Symbol.asyncDispose]() {
      const now = await identityOf(directory);
      if (before === null || now === before) return;
      const remedy = now === null ? 'change to another one' : `run: cd ${forShell(directory)}`;
      context.printError(`your shell is still in the former directory ${directory}, so ${remedy}\n`);
    },
  };
}

function identityOf(directory: string): Promise<string | null> {
  return stat(directory, { bigint: true }).then(
    ({ dev, ino }) => `${String(dev)} ${String(ino)}`,
    () => null,
  );
}
