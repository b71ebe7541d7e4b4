import { AppError } from '../errors.js';
import { setTimeLimit } from './overload.js';

const LIMIT_MS = 10_000;
/** Disk -> the number of its calls that are still pending after their time limit. */
const stuck = new Map<string, number>();

/**
 * Runs a call that never returns if the disk fails, its server is gone, or its file system is frozen. Each
 * such call occupies one of the few threads of this process for ever. So while one waits for too long,
 * further calls to this disk fail at once.
 * @param disk shown in the error
 * @param operation calls `advance` after each answer of the disk, to get another `limitMs`
 * @throws `unavailable` if the disk does not answer
 */
export async function onDisk<T>(
  disk: string,
  operation: (advance: () => void) => Promise<T>,
  limitMs: number = LIMIT_MS,
): Promise<T> {
  if (stuck.has(disk)) throw noAnswer(disk);
  let hasAdvanced = false;
  const running = operation(() => (hasAdvanced = true));
  const late = Promise.withResolvers<never>();
  const check = () => {
    if (hasAdvanced) {
      hasAdvanced = false;
      cancel = setTimeLimit(check, limitMs);
      return;
    }
    noteStuck(disk, running);
    late.reject(noAnswer(disk));
  };
  // Not AbortSignal.timeout: it would wake the process for each call, long after its answer.
  let cancel = setTimeLimit(check, limitMs);
  try {
    return await Promise.race([running, late.promise]);
  } finally {
    cancel();
  }
}

function noteStuck(disk: string, running: Promise<unknown>): void {
  const add = (count: number) => {
    const calls = (stuck.get(disk) ?? 0) + count;
    if (calls > 0) stuck.set(disk, calls);
    else stuck.delete(disk);
  };
  add(1);
  const end = () => {
    add(-1);
  };
  running.then(end, end);
}

function noAnswer(disk: string): AppError {
  const text = `${disk} does not answer: check its disk (see dmesg). If its file system is frozen, thaw it (fsfreeze -u)`;
  return new AppError('unavailable', text);
}
