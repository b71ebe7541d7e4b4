/** The option `updates` of `project protect`. The command uses this module too, so it imports no package. */
import type { ProjectState } from './state.js';

const DEFAULT_KEPT_UPDATES = 5;

/** Returns how many snapshots of updates stay. 0: an update gets none. */
export function keptUpdatesOf({ protection }: Pick<ProjectState, 'protection'>): number {
  if (protection === undefined) return 0;
  const text = protection.options['updates'] ?? String(DEFAULT_KEPT_UPDATES);
  return text === 'none' ? 0 : Number(text);
}
