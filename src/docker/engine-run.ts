/**
 * Detects restarts of the engine without using its API: a starting engine does not answer, but it already
 * mounts volumes.
 */
import { statSync } from 'node:fs';
import { attempt } from '../lib/attempt.js';

/** Contains the number of the engine's process. */
export const ENGINE_PID_FILE = '/run/docker.pid';

/**
 * Returns a text that changes when the engine restarts; empty: unknown. The socket is only the second choice,
 * because systemd keeps it while the engine restarts. Synchronous, so that no answer is outdated when it
 * arrives: both files are in memory.
 * @param view converts a path on the host to the path in this process
 */
export function identifyEngineRun(view: (hostPath: string) => string, socket: string): string {
  for (const file of [ENGINE_PID_FILE, socket]) {
    const found = attempt(() => statSync(view(file)));
    if (found) return `${String(found.ino)} ${String(found.mtimeMs)}`;
  }
  return '';
}
