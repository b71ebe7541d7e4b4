/** The results of `doctor`. */

/** The result of one check. */
export interface Check {
  readonly name: string;
  readonly state: 'ok' | 'warn' | 'fail';
  readonly found: string;
  /** The consequence for volumes. Empty if the check is ok. */
  readonly means: string;
  /** How to fix it. Empty if the check is ok. */
  readonly todo: string;
}

/** Returns the result of a check that has passed. */
export function ok(name: string, found: string): Check {
  return { name, state: 'ok', found, means: '', todo: '' };
}

/** Returns the result of a check that found a risk, or could not be made. */
export function warn(name: string, found: string, means: string, todo: string): Check {
  return { name, state: 'warn', found, means, todo };
}

/** Returns the result of a check that found a reason why volumes cannot work. */
export function fail(name: string, found: string, means: string, todo: string): Check {
  return { name, state: 'fail', found, means, todo };
}
