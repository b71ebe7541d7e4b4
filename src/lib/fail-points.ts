/**
 * Named places where a test can kill or fail this process, to check that the next start recovers from what a
 * crash leaves behind. A point does nothing unless an environment variable enables it. config.json does not
 * declare that variable, so nobody can set it on an installed plugin.
 *
 * The variable names a file, which the process reads at each point. `{"action": "kill", "point": NAME, "hit":
 * 2}` kills the process when it reaches that point for the second time (default: the first); before that, the
 * process removes the file. `record` adds the name of each point to FILE.log. `wait` holds only the work that
 * reaches the point, until the file changes.
 */
import { appendFileSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { AppError } from '../errors.js';
import { attempt } from './attempt.js';
import { sleep } from './sleep.js';

/** What the process is about to do, or has just done. */
export type FailPoint = `${'before' | 'after'} ${string}`;

const POLL_MS = 20;

type Hook = (point: FailPoint) => Promise<void> | undefined;
let hook: Hook | null = null;

/**
 * Marks a point where a test can kill or fail the process. Returns undefined if the points are not armed, so
 * that callers do not wait.
 */
export function failPoint(point: FailPoint): Promise<void> | undefined {
  return hook?.(point);
}

/** Sets what happens at each point, for tests that run in this process. */
export function hookFailPoints(armed: Hook | null): void {
  hook = armed;
}

/**
 * Arms the points: from now on, the process reads this file at each of them. Does nothing without a file
 * name.
 */
export function armFailPoints(file: string | undefined): void {
  if (file === undefined || file === '') return;
  let last = '';
  const reached = new Map<FailPoint, number>();
  hook = (point) => {
    const text = attempt(() => readFileSync(file, 'utf8')) ?? '';
    // Counts the hits from zero again after the file has changed.
    if (text !== last) reached.clear();
    last = text;
    const hit = (reached.get(point) ?? 0) + 1;
    reached.set(point, hit);
    return text === '' ? undefined : execute(file, JSON.parse(text) as Order, point, hit);
  };
}

interface Order {
  readonly action: 'record' | 'kill' | 'error' | 'wait';
  readonly point?: FailPoint;
  readonly hit?: number;
}

function execute(file: string, order: Order, point: FailPoint, hit: number): Promise<void> | undefined {
  if (order.action === 'record') appendFileSync(`${file}.log`, `${point}\n`);
  else if (order.point === point && (order.hit ?? 1) === hit) {
    if (order.action === 'wait') return waitForChange(file);
    rmSync(file, { force: true });
    if (order.action === 'kill') die(file);
    throw new AppError('internal', `failed on purpose ${point}`);
  }
  return undefined;
}

async function waitForChange(file: string): Promise<void> {
  const read = () => attempt(() => readFileSync(file, 'utf8'));
  const order = read();
  writeFileSync(`${file}.fired`, String(process.pid));
  while (read() === order) await sleep(POLL_MS);
}

/**
 * In a container, the kernel ignores a SIGKILL that process 1 sends itself. So this process also writes a
 * file, and then waits until the test kills it.
 */
function die(file: string): never {
  writeFileSync(`${file}.fired`, String(process.pid));
  process.kill(process.pid, 'SIGKILL');
  for (;;) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0);
}
