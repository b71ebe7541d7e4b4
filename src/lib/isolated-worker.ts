/** The worker process of isolated-module.ts. Its argument is the URL of the module to run. */
import { serialize } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { AppError } from '../errors.js';

/** Calls an exported function. */
export interface WorkerRequest {
  readonly name: string;
  readonly args: readonly unknown[];
  readonly resultBytes: number;
  /** Ends the call also if the plugin, which enforces the limits, has died. */
  readonly timeoutMs: number;
}

/** `result` is in the format of `v8.serialize`. `usedMs` is processor time. */
export type WorkerAnswer = ({ readonly result: Uint8Array } | { readonly failure: string }) & {
  readonly usedMs: number;
};

type Exports = Readonly<Record<string, (...args: readonly unknown[]) => unknown>>;

const functions = (await import(process.argv[2] ?? '')) as Exports;

process.on('message', (request: WorkerRequest) => {
  const before = process.cpuUsage();
  const outcome = outcomeOf(request);
  const { user, system } = process.cpuUsage(before);
  send({ ...outcome, usedMs: (user + system) / 1000 });
});
// The first answer says that the process is ready.
send({ result: new Uint8Array(), usedMs: 0 });

function send(answer: WorkerAnswer): void {
  process.send?.(answer);
}

function outcomeOf({ args, name, resultBytes, timeoutMs }: WorkerRequest) {
  try {
    const call = () => functions[name]?.(...args);
    const result = serialize(runInNewContext('call()', { call }, { timeout: timeoutMs }));
    if (result.length <= resultBytes) return { result };
    return { failure: `its result is larger than ${String(resultBytes / 1024)} KiB` };
  } catch (reason) {
    if (reason instanceof AppError) return { failure: reason.message };
    // The message of a library could quote a password from the file.
    return { failure: reason instanceof RangeError ? 'it is nested too deeply' : 'it is invalid' };
  }
}
