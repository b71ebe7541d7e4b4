/** Runs other programs, and turns their failures into errors. */
import { type ChildProcess, execFile } from 'node:child_process';
import { open } from 'node:fs/promises';
import { promisify } from 'node:util';
import type { Ctx } from '../context.js';
import { AppError } from '../errors.js';
import { timeLimitSignal } from '../lib/overload.js';
import { sleep, unlessAborted } from '../lib/sleep.js';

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
 * Runs a program without a shell. Only this file imports node:child_process. A non-zero exit code is a
 * result, not an error.
 *
 * On a timeout or cancellation, the promise rejects only after the program has ended, so that the caller can
 * clean up safely. Exception: a program that the kernel blocks, for example on a dead device, may still run.
 * @throws `internal` if the program does not start, `deadline_exceeded` after `timeoutMs`, `canceled`
 */
export async function runCommand(
  ctx: Pick<Ctx, 'signal'>,
  program: string,
  args: readonly string[],
  { timeoutMs = TIMEOUT_MS, onOutput }: CommandOptions = {},
): Promise<CommandResult> {
  const timeout = timeoutMs === Infinity ? new AbortController().signal : timeLimitSignal(timeoutMs);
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
export async function mustRun(
  ctx: Pick<Ctx, 'signal'>,
  program: string,
  args: readonly string[],
): Promise<string> {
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

/** The C library's messages for these error numbers. The plugin's image has no other locale. */
const ERRNO_TEXTS = {
  EBUSY: 'resource busy',
  EFBIG: 'File too large',
  EIO: 'Input/output error',
  ENOENT: 'No such file',
  ENOSPC: 'No space left',
  ENOTDIR: 'Not a directory',
  ENOTEMPTY: 'Directory not empty',
  EOPNOTSUPP: 'Operation not supported',
} as const;

/** True if fallocate says that the file system cannot reserve space. It has two texts for that. */
export function reportsUnsupported({ stderr }: CommandResult): boolean {
  return stderr.includes('supported');
}

/**
 * True if a program has failed with this error number. Exit codes do not tell it, so this looks for the
 * system's text.
 */
export function reportsErrno(reason: unknown, errno: keyof typeof ERRNO_TEXTS): boolean {
  return AppError.from(reason).message.includes(ERRNO_TEXTS[errno]);
}

const LONGEST_MS = 24 * 60 * 60_000;

/** One or several programs that work on a device. */
export type DeviceWork = (ctx: Ctx) => Promise<CommandResult>;

/** Wraps one program as `DeviceWork`, without a time limit. */
export function longCommand(program: string, args: readonly string[]): DeviceWork {
  return (ctx) => runCommand(ctx, program, args, { timeoutMs: Infinity });
}

/** Keeps the device open between two programs, so that no other volume can get its name. */
async function whileOpen(ctx: Ctx, device: string, work: DeviceWork): Promise<CommandResult> {
  const handle = await open(device, 'r');
  try {
    return await work({ ...ctx, signal: AbortSignal.timeout(LONGEST_MS) });
  } finally {
    await handle.close();
  }
}

/**
 * Runs programs that must not be interrupted, even if they take longer than a mount may take. After the
 * caller's timeout, the program continues, and later callers wait for it. The program opens the device
 * exclusively, which prevents a detach.
 */
export class LongCommands {
  readonly #activity: string;
  /** Device -> the program that runs on it. */
  readonly #running = new Map<string, Promise<CommandResult>>();

  /** @param activity completes the sentence "the file system on DEVICE ..." */
  constructor(activity: string) {
    this.#activity = activity;
  }

  isRunning(device: string): boolean {
    return this.#running.has(device);
  }

  /**
   * Runs the program, or waits for the one that already runs on the device.
   * @throws `unavailable` if it needs more time than the caller has
   */
  run(ctx: Ctx, device: string, work: DeviceWork): Promise<CommandResult> {
    let result = this.#running.get(device);
    if (!result) {
      result = whileOpen(ctx, device, work).finally(() => {
        this.#running.delete(device);
      });
      this.#running.set(device, result);
    }
    return this.#untilAborted(ctx, device, result);
  }

  /**
   * Waits until no program runs on the device.
   * @throws `unavailable` like `run`
   */
  async wait(ctx: Ctx, device: string): Promise<void> {
    // Ignores a failure: `run` reports it to its own caller.
    const ended = this.#running.get(device)?.catch(() => undefined);
    if (ended) await this.#untilAborted(ctx, device, ended);
  }

  async #untilAborted<T>({ signal }: Ctx, device: string, result: Promise<T>): Promise<T> {
    return unlessAborted(result, signal).catch((reason: unknown) => {
      if (!signal.aborted) throw reason;
      throw new AppError(
        'unavailable',
        `the file system on ${device} ${this.#activity}, which takes longer than the time limit of a mount: the work ` +
          'continues in the background; start the container again later',
      );
    });
  }
}
