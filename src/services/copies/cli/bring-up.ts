/** Starts a project or its copy with the user's Compose, and waits until it works or has failed. */
import type { CommandContext } from '../../../cli/command.js';
import { waitFor } from '../../../cli/wait.js';
import { formatDuration } from '../../../lib/duration.js';
import { few, splitLines } from '../../../lib/text.js';
import type { ComposeProject } from '../../projects/cli/front.js';
import type { Expectation, Outcome } from '../update-checks.js';
import { LAST_LINES, run, type RunOptions } from '../../../cli/programs.js';
import { compose, indented } from './docker.js';

export interface UpRequest extends RunOptions {
  /** The services to start. */
  readonly expected: Readonly<Record<string, Expectation>>;
  /** Further arguments of `up`. */
  readonly args: readonly string[];
  readonly timeoutMs: number;
}

export interface UpResult {
  /** Each is a clause without the output of a program, so it may leave this host. None: it works. */
  readonly failures: readonly string[];
  /** What the failed programs have printed last. */
  readonly details: readonly string[];
  readonly outcomes: readonly Outcome[];
}

export async function bringUp(
  context: CommandContext,
  project: ComposeProject,
  request: UpRequest,
): Promise<UpResult> {
  const { args, expected, signal, timeoutMs } = request;
  const timeout = AbortSignal.timeout(timeoutMs);
  const limited = AbortSignal.any([signal, timeout]);
  const up = await compose(project, ['up', '--detach', ...args], { signal: limited });
  const isPending = ({ state }: Outcome) => state === 'starting' || state === 'waiting';
  const { outcomes } = await waitFor(context, {
    timeoutMs: timeoutMs + 60_000,
    poll: (limitMs) =>
      context.admin.post('/v1/updates/outcomes', { project: project.name, expected }, limitMs),
    missing(seen) {
      const isOver = !up.isOk || limited.aborted || seen.outcomes.some(({ state }) => state === 'failed');
      const pending = seen.outcomes.filter(isPending).map(({ service }) => service);
      return isOver || pending.length === 0 ? null : `waiting for ${few([...new Set(pending)])} to come up`;
    },
    isUndone: true,
  });
  signal.throwIfAborted();

  const late = `has not come up within ${formatDuration(timeoutMs)}`;
  const culprits = culpritsOf(outcomes, timeout.aborted);
  const details = (await Promise.all(culprits.map((one) => lastLinesOf(one, request)))).flat();
  const lateOf = (service: string) =>
    expected[service] === 'job or healthy'
      ? `has not ended within ${formatDuration(timeoutMs)}: unless it is a job, give it "restart: always" or a health check`
      : late;
  const failures = new Set(
    culprits.map(({ fault, service }) => `service ${service} ${fault ?? lateOf(service)}`),
  );
  if (failures.size > 0) return { failures: [...failures], details, outcomes };
  if (!up.isOk) {
    const failure = timeout.aborted ? `it ${late}` : '"docker compose up" has failed';
    return { failures: [failure], details: indented(up.lastLines), outcomes };
  }
  const absent = Object.keys(expected).filter((name) =>
    outcomes.every(({ service, state }) => service !== name || state === 'waiting'),
  );
  return { failures: absent.map((name) => `service ${name} has not started`), details, outcomes };
}

/** When one container has failed, others may only be waiting for it. */
function culpritsOf(outcomes: readonly Outcome[], isLate: boolean): Outcome[] {
  const failed = outcomes.filter(({ state }) => state === 'failed');
  if (failed.length > 0) return failed;
  return outcomes.filter(({ fault, state }) => state === 'starting' && (isLate || fault !== undefined));
}

async function lastLinesOf(
  { checkOutput, container, service }: Outcome,
  options: RunOptions,
): Promise<string[]> {
  const { lastLines } = await run('docker', ['logs', `--tail=${String(LAST_LINES)}`, container], options);
  return [
    ...(lastLines.length > 0
      ? [`the last lines of ${service}:`, ...indented(lastLines)]
      : [`${service} has printed nothing`]),
    ...(checkOutput
      ? ['its health check says:', ...indented(splitLines(checkOutput).slice(-LAST_LINES))]
      : []),
  ];
}
