/**
 * Runs the checks of `docker openebs doctor` in the plugin, because `docker plugin install` runs no
 * installer. These are the checks of the kernel. The plugin finds an old engine, taken ports and a full disk
 * when it uses them.
 */
import type { Ctx } from '../../context.js';
import type { HostPaths } from '../../dataplane/host-paths.js';
import { AppError } from '../../errors.js';
import { type FailedCheck, hasFinding } from '../../dataplane/host-checks/check.js';
import {
  checkCgroups,
  checkFuse,
  checkKernel,
  checkLoopDevices,
} from '../../dataplane/host-checks/kernel.js';
import { findHostRoot, findParentProcess } from '../../lib/host-root.js';

/** Checks the host until it has passed once. */
export class HostChecks {
  readonly #paths: HostPaths;
  #hasPassed = false;

  constructor(paths: HostPaths) {
    this.#paths = paths;
  }

  /**
   * Logs the warnings when the host passes. Does nothing outside of a managed plugin.
   * @throws `unavailable` with each failed check and its remedy
   */
  async require(ctx: Ctx): Promise<void> {
    const { view } = this.#paths;
    if (this.#hasPassed || (await findParentProcess(view)) === null) return;
    const checks = [
      checkCgroups(await findHostRoot(view)),
      checkKernel(),
      await checkFuse(),
      await checkLoopDevices(),
    ].filter(hasFinding);
    const failed = checks.filter(({ state }) => state === 'fail');
    if (failed.length > 0)
      throw new AppError('unavailable', `this host cannot run volumes: ${failed.map(describe).join('; ')}`);
    this.#hasPassed = true;
    for (const check of checks.filter(({ state }) => state === 'warn'))
      ctx.log.warn({ check: check.name, means: check.finding.meanwhile }, describe(check));
  }
}

function describe({ finding: { todo, what } }: FailedCheck): string {
  return `${what}: ${todo}`;
}
