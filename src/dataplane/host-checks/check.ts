/** The results of `doctor`. */

export interface Check {
  readonly name: string;
  readonly state: 'ok' | 'skip' | 'warn' | 'fail';
  readonly found: string;
  /** The consequence for volumes. Empty if the check is ok or skipped. */
  readonly means: string;
  /** How to fix it. Empty if the check is ok or skipped. */
  readonly todo: string;
}

export function ok(name: string, found: string): Check {
  return { name, state: 'ok', found, means: '', todo: '' };
}

/**
 * Returns the result of a check that only root can make. It does not count as a failure.
 * @param action completes "only root can"
 */
export function skip(name: string, action: string): Check {
  return { name, state: 'skip', found: `not checked: only root can ${action}`, means: '', todo: '' };
}

/** Returns the result of a check that found a risk, or could not be made. */
export function warn(name: string, found: string, means: string, todo: string): Check {
  return { name, state: 'warn', found, means, todo };
}

/** Returns the result of a check that found a reason why volumes cannot work. */
export function fail(name: string, found: string, means: string, todo: string): Check {
  return { name, state: 'fail', found, means, todo };
}
