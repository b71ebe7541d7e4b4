/** The results of `doctor`. Unlike `status`, it also lists what is in order. */
import type { Code } from '../../lib/finding-codes.js';
import { type Finding, wrong } from '../../lib/finding.js';

export interface Check {
  readonly name: string;
  /** `warn`: a risk, or the check could not be made. `fail`: volumes cannot work. */
  readonly state: 'ok' | 'skip' | 'warn' | 'fail';
  readonly found: string;
  /** Only for `warn` and `fail`. */
  readonly finding?: Finding;
}

export interface FailedCheck extends Check {
  readonly state: 'warn' | 'fail';
  readonly finding: Finding;
}

export function ok(name: string, found: string): Check {
  return { name, state: 'ok', found };
}

/**
 * Returns the result of a check that only root can make. It does not count as a failure.
 * @param action completes "only root can"
 */
export function skip(name: string, action: string): Check {
  return { name, state: 'skip', found: `not checked: only root can ${action}` };
}

/** @param means the consequence for volumes */
export function warn(code: Code, name: string, found: string, means: string, todo: string): FailedCheck {
  return checkOf('warn', name, wrong(code, name, found, todo, means));
}

/** @param means the consequence for volumes */
export function fail(code: Code, name: string, found: string, means: string, todo: string): FailedCheck {
  return checkOf('fail', name, wrong(code, name, found, todo, means));
}

export function checkOf(state: FailedCheck['state'], name: string, finding: Finding): FailedCheck {
  return { name, state, found: finding.what, finding };
}

export function hasFinding(check: Check): check is FailedCheck {
  return check.finding !== undefined;
}
