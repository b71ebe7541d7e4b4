/** The one check of whether containers that have just started have come up. */
import type { Ctx } from '../context.js';
import { sleep } from '../lib/sleep.js';
import type { DockerClient } from './client.js';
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
/**
 * An application may keep exiting until its database answers. Docker's pauses before this many restarts add
 * up to about 25 s.
 */
const MAX_RESTARTS = 8;
const POLL_MS = 250;

/** True if a container without a health check has run for long enough. */
type HasRunLong = (container: Container) => boolean;

/**
 * Waits until all containers have come up, or one has failed. It measures by its own clock, so the engine can
 * be that of another host.
 * @param runMs how long a container without a health check must run
 */
export async function awaitStartup(
  ctx: Ctx,
  engine: DockerClient,
  names: readonly string[],
  runMs: number,
): Promise<Startup> {
  /** By container and start. */
  const firstSeen = new Map<string, number>();
  const hasRunLong: HasRunLong = ({ Id, State }) => {
    const key = `${Id} ${State.StartedAt}`;
    const sinceMs = firstSeen.get(key) ?? performance.now();
    firstSeen.set(key, sinceMs);
    return performance.now() - sinceMs >= runMs;
  };
  for (;;) {
    const startup = await checkStartup(ctx, engine, names, hasRunLong);
    if (startup.failed.length > 0 || startup.starting.length === 0) return startup;
    await sleep(POLL_MS, ctx.signal);
    ctx.signal.throwIfAborted();
  }
}

/** Does not wait. By default, the engine must be that of this host. */
export async function checkStartup(
  ctx: Ctx,
  engine: DockerClient,
  names: readonly string[],
  hasRunLong: HasRunLong = hasRunLongHere,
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
    else if (isStarting(inspected, hasRunLong)) starting.push(name);
    else if (inspected.State.Health.Status === '') unchecked.push(name);
  }
  return { failed, starting, unchecked, ended };
}

/** A task such as a migration may have been running at the time of a snapshot. */
function hasFinished({ State }: Container): boolean {
  return !State.Running && State.ExitCode === 0;
}

/** Says why a container has not come up, in words that follow its name. Null if it still can. */
function faultOf({ RestartCount, State }: Container): string | null {
  if (!State.Running) return `has exited with code ${String(State.ExitCode)}`;
  if (RestartCount >= MAX_RESTARTS) return 'keeps restarting';
  return !State.Restarting && State.Health.Status === 'unhealthy' ? 'is unhealthy' : null;
}

function isStarting(container: Container, hasRunLong: HasRunLong): boolean {
  const { Health, Restarting } = container.State;
  if (Restarting) return true;
  return Health.Status === '' ? !hasRunLong(container) : Health.Status === 'starting';
}

function hasRunLongHere({ RestartCount, State }: Container): boolean {
  // A clock that was set back must not prolong the wait.
  const runMs = Math.abs(Date.now() - Date.parse(State.StartedAt));
  return runMs >= (RestartCount > 0 ? RESTARTED_RUN_MS : RUN_MS);
}
