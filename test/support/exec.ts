import { spawn } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { counted } from './costs.js';

export interface Result {
  readonly code: number;
  readonly stdout: string;
  readonly stderr: string;
}

export interface ExecOptions {
  readonly cwd?: string;
  readonly env?: Readonly<Record<string, string>>;
  readonly input?: string;
  /** Default 120 s. After the timeout the command is killed and the result says so. */
  readonly timeoutMs?: number;
}

/**
 * Runs a command and waits for its end. Never throws: the code is 127 if the command cannot start, and 124
 * after a timeout.
 */
export function exec(command: string, args: readonly string[], options: ExecOptions = {}): Promise<Result> {
  return counted(command === 'docker' ? 'docker' : 'programs', () => run(command, args, options));
}

function run(command: string, args: readonly string[], options: ExecOptions): Promise<Result> {
  const timeoutMs = options.timeoutMs ?? 120_000;
  return new Promise((resolve) => {
    const child = spawn(command, args, {
      stdio: ['pipe', 'pipe', 'pipe'],
      env: { ...process.env, ...options.env },
      ...(options.cwd === undefined ? {} : { cwd: options.cwd }),
    });
    let stdout = '';
    let stderr = '';
    let late = false;
    let settled = false;
    const settle = (code: number): void => {
      if (settled) return;
      settled = true;
      clearTimeout(timer);
      // Otherwise a grandchild that keeps the pipes open would keep this process alive.
      child.stdout.destroy();
      child.stderr.destroy();
      if (late) stderr += `\n${command} did not end within ${String(timeoutMs)} ms and was killed`;
      resolve({ code: late ? 124 : code, stdout, stderr });
    };
    const timer = setTimeout(() => {
      late = true;
      child.kill('SIGKILL');
      setTimeout(settle, 1000, 124);
    }, timeoutMs);
    child.stdout.setEncoding('utf8').on('data', (text: string) => (stdout += text));
    child.stderr.setEncoding('utf8').on('data', (text: string) => (stderr += text));
    child.stdin.on('error', () => undefined); // a command may end without reading its input
    child.on('error', (reason) => {
      stderr += reason.message;
      settle(127);
    });
    child.on('close', (code) => {
      settle(code ?? 128);
    });
    child.stdin.end(options.input ?? '');
  });
}

/**
 * Like `exec`, but returns the trimmed standard output, and throws with the whole output if the command
 * fails.
 */
export async function execOk(
  command: string,
  args: readonly string[],
  options: ExecOptions = {},
): Promise<string> {
  const result = await exec(command, args, options);
  if (result.code !== 0) throw new Error(failure(`${command} ${args.join(' ')}`, result));
  return result.stdout.trim();
}

export function failure(what: string, result: Result): string {
  return `${what} failed with code ${String(result.code)}:\n${result.stdout}${result.stderr}`;
}

export function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}

/**
 * The default limit of a wait. It only ends a test that has failed, so it is long enough for a very busy
 * machine.
 */
const WAIT_MS = 240_000;
/** The limit for what takes a minute even on an idle machine, for example a takeover or a reboot. */
export const LONG_WAIT_MS = 480_000;

/** Returns the awaited value, or undefined or false for "not yet". */
type Ask<T> = () => Promise<T | undefined | false> | T | undefined | false;

export interface WaitOptions {
  /** Default `WAIT_MS`. */
  readonly timeoutMs?: number;
  readonly everyMs?: number;
  /** Returns true if waiting longer is pointless. */
  readonly giveUp?: () => boolean;
  /**
   * Every error counts as "not yet". For the time after a fault or a start, in which the asked program may
   * not answer.
   */
  readonly ignoreErrors?: boolean;
}

/**
 * Calls `ask` until it returns a value other than undefined and false. A failed expectation counts as "not
 * yet", and the last one is part of the message after the timeout. Any other error ends the wait.
 *
 * @param what the awaited state, as a clause: "the target runs again"
 */
export function waitFor<T>(what: string, ask: Ask<T>, options: WaitOptions = {}): Promise<T> {
  return counted('waits', () => wait(what, ask, options));
}

async function wait<T>(what: string, ask: Ask<T>, options: WaitOptions): Promise<T> {
  const { timeoutMs = WAIT_MS, everyMs = 200, giveUp, ignoreErrors } = options;
  const until = performance.now() + timeoutMs;
  for (;;) {
    let why = '';
    try {
      const answer = await ask();
      if (answer !== undefined && answer !== false) return answer;
    } catch (reason) {
      rejectUnlessExpected(what, reason, ignoreErrors);
      why = `: ${String(reason)}`;
    }
    if (giveUp?.() === true) throw new Error(`gave up waiting until ${what}${why}`);
    if (performance.now() >= until)
      throw new Error(`timed out after ${String(timeoutMs)} ms while waiting until ${what}${why}`);
    await sleep(everyMs);
  }
}

function rejectUnlessExpected(what: string, reason: unknown, ignoreErrors = false): void {
  if (ignoreErrors || (reason instanceof Error && reason.name === 'AssertionError')) return;
  throw new Error(`failed while waiting until ${what}: ${String(reason)}`, { cause: reason });
}

/**
 * Waits until all threads of a process have stopped after SIGSTOP. `kill` returns earlier, and on a busy
 * machine a thread could still answer calls.
 */
export function untilStopped(pid: number): void {
  const tasks = `/proc/${String(pid)}/task`;
  const runs = (task: string) => !/\) [TtZX] /.test(readFileSync(`${tasks}/${task}/stat`, 'utf8'));
  const untilMs = performance.now() + 10_000;
  while (readdirSync(tasks).some(runs))
    if (performance.now() > untilMs)
      throw new Error(`process ${String(pid)} has not stopped 10 s after SIGSTOP`);
}
