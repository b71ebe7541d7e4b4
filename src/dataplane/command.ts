import { type ChildProcess, execFile } from 'node:child_process';
import { promisify } from 'node:util';
import type { Ctx } from '../context.js';
import { AppError } from '../errors.js';
import { sleep } from '../lib/sleep.js';

export interface CommandResult {
  readonly code: number;
  readonly stdout: string;
  readonly stderr: string;
}

export interface CommandOptions {
  /** Infinity: no limit. */
  readonly timeoutMs?: number;
  /** Called when the program prints something for the first time. */
  readonly onOutput?: () => void;
}

const execute = promisify(execFile);
const TIMEOUT_MS = 60_000;
/** Large, because e2fsck can print a line for each of many files. */
const MAX_OUTPUT_BYTES = 64 * 1024 ** 2;
/** How long to wait for a program to end after SIGTERM, and again after SIGKILL. */
const END_MS = 2000;

/**
 * Runs a program without a shell. Only this file imports node:child_process. A non-zero exit code is a result, not an error.
 *
 * On a timeout or cancellation, the promise rejects only after the program has ended, so that the caller can clean up safely.
 * Exception: a program that the kernel blocks, for example on a dead device, may still run.
 * @throws `internal` if the program does not start, `deadline_exceeded` after `timeoutMs`, `canceled`
 */
export async function runCommand(
  ctx: Ctx,
  program: string,
  args: readonly string[],
  { timeoutMs = TIMEOUT_MS, onOutput }: CommandOptions = {},
): Promise<CommandResult> {
  const timeout = timeoutMs === Infinity ? new AbortController().signal : AbortSignal.timeout(timeoutMs);
  const signal = AbortSignal.any([ctx.signal, timeout]);
  const running = execute(program, args, { signal, encoding: 'utf8', maxBuffer: MAX_OUTPUT_BYTES });
  const { child } = running;
  const ended = new Promise((resolve) => child.once('exit', resolve));
  if (onOutput) child.stdout?.once('data', onOutput);
  try {
    return { code: 0, ...(await running) };
  } catch (reason) {
    const { code, stdout, stderr } = reason as Omit<CommandResult, 'code'> & { readonly code: unknown };
    if (typeof code === 'number') return { code, stdout, stderr };
    if (!signal.aborted) throw AppError.from(reason, 'internal', `cannot run ${program}`);
    await end(child, ended);
    throw ctx.signal.aborted
      ? new AppError('canceled', `${program} was stopped, because the request took too long or was canceled`)
      : new AppError('deadline_exceeded', `${program} did not finish within ${String(timeoutMs / 1000)} s`);
  }
}

async function end(child: ChildProcess, ended: Promise<unknown>): Promise<void> {
  if (child.pid === undefined || child.exitCode !== null || child.signalCode !== null) return;
  await Promise.race([ended, sleep(END_MS)]);
  child.kill('SIGKILL');
  await Promise.race([ended, sleep(END_MS)]);
}

/**
 * Like `runCommand`, but returns only stdout.
 * @throws `internal` with the last lines of output if the exit code is not 0
 */
export async function mustRun(ctx: Ctx, program: string, args: readonly string[]): Promise<string> {
  const result = await runCommand(ctx, program, args);
  mustSucceed(program, result);
  return result.stdout;
}

/**
 * Turns the failure of a program into an error.
 * @throws `internal` with the last lines of the program's output if its exit code is not 0
 */
export function mustSucceed(program: string, result: CommandResult): void {
  if (result.code === 0) return;
  const lastLines = (result.stderr.trim() || result.stdout.trim()).split('\n').slice(-3).join('; ');
  throw new AppError('internal', `${program} failed (exit ${String(result.code)}): ${lastLines}`);
}
