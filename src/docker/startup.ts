/** Says whether containers that have just started on this host have come up. It keeps no state. */
import type { Ctx } from '../context.js';
import type { DockerClient } from './client.js';
import { faultOf } from './lifecycle.js';
import type { Container } from './shapes.js';

/** Each list has the names of containers. All have come up if `failed` and `starting` are empty. */
export interface Startup {
  /** `fault` follows the name in a sentence. */
  readonly failed: readonly { readonly name: string; readonly fault: string }[];
  readonly starting: readonly string[];
  /** They run, and have no health check that could say more. */
  readonly unchecked: readonly string[];
  /** They have exited without an error, as a migration does. */
  readonly ended: readonly string[];
}

/** How long a container without a health check must have run. Each rollback takes this much longer. */
const RUN_MS = 2000;
/** The same after a restart. Docker too counts a restart as successful after this time. */
const RESTARTED_RUN_MS = 10_000;

export async function checkStartup(
  ctx: Ctx,
  engine: DockerClient,
  names: readonly string[],
): Promise<Startup> {
  const failed: Startup['failed'][number][] = [];
  const starting: string[] = [];
  const unchecked: string[] = [];
  const ended: string[] = [];
  for (const name of names) {
    const inspected = await engine.inspect(ctx, 'containers', name);
    if (inspected === null) failed.push({ name, fault: 'was removed' });
    else if (hasFinished(inspected)) ended.push(name);
    if (inspected === null || hasFinished(inspected)) continue;
    const fault = faultOf(inspected);
    if (fault !== null) failed.push({ name, fault });
    else if (isStarting(inspected)) starting.push(name);
    else if (inspected.State.Health.Status === '') unchecked.push(name);
  }
  return { failed, starting, unchecked, ended };
}

/** A task such as a migration may have been running at the time of a snapshot. */
function hasFinished({ State }: Container): boolean {
  return !State.Running && State.ExitCode === 0;
}

function isStarting({ RestartCount, State }: Container): boolean {
  if (State.Restarting) return true;
  if (State.Health.Status !== '') return State.Health.Status === 'starting';
  // A clock that was set back must not prolong the wait.
  const runMs = Math.abs(Date.now() - Date.parse(State.StartedAt));
  return runMs < (RestartCount > 0 ? RESTARTED_RUN_MS : RUN_MS);
}
