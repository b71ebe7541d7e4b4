/**
 * Decides whether a container of a project has failed. These functions only read their arguments.
 *
 * A fault must have lasted, because each one pages somebody. Many programs crash a few times until their
 * database is up, and some exit on purpose each hour.
 */
import { containerStateOf } from '../../../docker/container-state.js';
import type { Container } from '../../../docker/shapes.js';
import type { FailedContainer } from '../model/failure.js';

/** A run that has ended with an error. Times are in ms since 1970. */
export interface Crash {
  readonly atMs: number;
  readonly runMs: number;
}

/** What is known about a container besides its inspection. */
export interface History {
  /** Those that this process has seen, the oldest first. */
  readonly crashes: readonly Crash[];
  /** True if the last check has found that it keeps restarting. */
  readonly wasRestarting: boolean;
  readonly isManuallyStopped: boolean;
  /** Its kind in the list of volumes/waiting/, which has its own report; null if it is not in that list. */
  readonly wait: string | null;
  /** For how long its last start has been known to have failed, in ms. */
  readonly startFailedForMs: number;
}

/** `undecided`: it may get a fault without a further event of Docker. */
export type Verdict = Omit<FailedContainer, 'name'> | 'undecided' | null;

/** A crash counts for this long. */
export const CRASH_MEMORY_MS = 10 * 60_000;
const MIN_CRASHES = 3;
/** For this long, a container must have been stopped or missing. */
export const LASTING_MS = 20_000;
/** After a run that is shorter, Docker doubles its pause before the next restart. */
const SHORT_RUN_MS = 10_000;
/** The plugin finds a container that waits, or repeats a start of its own, within this time. */
const RETRY_MS = 60_000;
/** A container has recovered when it has run this long, and twice as long as before its last crashes. */
const RECOVERY_MS = 15_000;

export function judgeContainer(container: Container, history: History, nowMs: number): Verdict {
  const { State } = container;
  if (!State.Running) return judgeStopped(container, history, nowMs);
  if (keepsRestarting(container, history, nowMs)) return { fault: 'keeps restarting' };
  // Docker also calls a paused container unhealthy, and a resumed one until its next check.
  const isChecked = !State.Paused && !State.Restarting && State.Health.FailingStreak > 0;
  return isChecked && State.Health.Status === 'unhealthy' ? { fault: 'unhealthy' } : null;
}

/** True if a running container has a fault that shows without its history. */
export function isFailingNow(container: Container): boolean {
  const unknown = {
    crashes: [],
    wasRestarting: false,
    isManuallyStopped: false,
    wait: null,
    startFailedForMs: 0,
  };
  return container.State.Running && judgeContainer(container, unknown, Date.now()) !== null;
}

function judgeStopped(container: Container, history: History, nowMs: number): Verdict {
  const { ExitCode: exitCode, FinishedAt } = container.State;
  const { error, failure, hasRestartPolicy } = containerStateOf(container);
  if (error !== '' && failure === null) return { fault: 'cannot start' };
  // A user ends the wait of a container by removing its restart policy.
  if (error !== '') return hasRestartPolicy ? judgeRetriedStart(history) : null;
  // Docker would have restarted it, unless a user or the plugin has stopped it.
  const wouldRestart = ['always', 'unless-stopped'].includes(container.HostConfig.RestartPolicy?.Name ?? '');
  if (exitCode === 0 || wouldRestart || history.isManuallyStopped) return null;
  return Math.abs(nowMs - Date.parse(FinishedAt)) < LASTING_MS ? 'undecided' : { fault: 'exited', exitCode };
}

/**
 * For an error after which the plugin may repeat the start. It does not for each container: the volume or the
 * network can be the user's own. And a repeated start can fail for another reason, without an event.
 */
function judgeRetriedStart({ startFailedForMs, wait }: History): Verdict {
  if (wait === 'held back') return null;
  return wait !== null || startFailedForMs < RETRY_MS ? 'undecided' : { fault: 'cannot start' };
}

function keepsRestarting({ RestartCount, State }: Container, history: History, nowMs: number): boolean {
  // A start by a user resets this count.
  if (RestartCount === 0) return false;
  const crashes = history.crashes.filter(({ atMs }) => nowMs - atMs < CRASH_MEMORY_MS).slice(-RestartCount);
  // Docker's count also has the crashes that this process has not seen, but from any time.
  const hasCrashedAtOnce =
    State.Restarting && Date.parse(State.FinishedAt) - Date.parse(State.StartedAt) < SHORT_RUN_MS;
  const isLoop = history.wasRestarting || (hasCrashedAtOnce ? RestartCount : crashes.length) >= MIN_CRASHES;
  const recoveryMs = Math.max(RECOVERY_MS, ...crashes.slice(-MIN_CRASHES).map(({ runMs }) => 2 * runMs));
  return isLoop && (State.Restarting || Math.abs(nowMs - Date.parse(State.StartedAt)) < recoveryMs);
}
