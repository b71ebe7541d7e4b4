import { readFileSync } from 'node:fs';

/**
 * Reads a file of /proc or /sys that the kernel answers from memory. The thread pool would need five turns of
 * the event loop for it, and on a small virtual machine each costs more than the read.
 */
export function readKernelFile(file: string): Promise<string> {
  return new Promise((resolve) => {
    resolve(readFileSync(file, 'utf8'));
  });
}
