import { writeSync } from 'node:fs';

/**
 * Writes a line synchronously: a line in a buffer would be lost if the process is killed. Waits if the pipe
 * is full.
 */
export function say(line: string): void {
  for (;;) {
    try {
      writeSync(1, `${line}\n`);
      return;
    } catch (reason) {
      if ((reason as NodeJS.ErrnoException).code !== 'EAGAIN') throw reason;
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1);
    }
  }
}
