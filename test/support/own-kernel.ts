/**
 * Runs a script in a kernel of its own, for capabilities that a test machine may lack. Debian has that kernel
 * only for x86-64.
 */
import { join } from 'node:path';
import { exec, execOk } from './exec.js';

interface OwnKernel {
  /** An existing directory for temporary files. The caller deletes it. */
  readonly directory: string;
  readonly memoryMib: number;
  /** Path of the image that becomes /dev/ubda. */
  readonly disk: string;
  /** Path of the first process. It must power the kernel off. */
  readonly init: string;
  readonly timeoutMs?: number;
}

/**
 * Boots User-Mode Linux with the files of this machine as its read-only root, and returns the output of its
 * console.
 */
export async function runOwnKernel({
  directory,
  memoryMib,
  disk,
  init,
  ...limits
}: OwnKernel): Promise<string> {
  const library = join(directory, 'own-kernel.so');
  const source = join(import.meta.dirname, 'own-kernel.c');
  await execOk('gcc', ['-O2', '-Wall', '-Wextra', '-Werror', '-shared', '-fPIC', '-o', library, source]);
  const machine = [`mem=${String(memoryMib)}M`, `uml_dir=${directory}`, 'con=null', 'con0=null,fd:1'];
  const files = ['rootfstype=hostfs', 'ro', `ubd0=${disk}`, `init=${init}`];
  const { stdout } = await exec('linux.uml', [...machine, ...files], {
    ...limits,
    env: { LD_PRELOAD: library },
  });
  return stdout;
}
