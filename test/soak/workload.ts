/**
 * The programs that use volumes during a soak test. All data that they have acknowledged must be intact at
 * every check.
 */
import type { LabHost } from '../support/lab.js';

export interface Workload {
  /** The name of its container and of its volume. */
  readonly name: string;
  /**
   * Returns how much it has acknowledged until now. The number grows as long as the workload makes progress.
   */
  acked(): Promise<number>;
  /** @throws Error that names the lost or damaged data */
  check(): Promise<void>;
  close(): Promise<void>;
}

export async function isRunning(host: LabHost, name: string): Promise<boolean> {
  const { stdout } = await host.docker('inspect', '--format', '{{.State.Running}}', name);
  return stdout.trim() === 'true';
}
