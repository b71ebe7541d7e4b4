/**
 * Returns memory to the host after busy times. V8 collects garbage only when it needs space, and it keeps the
 * machine code and the half-empty pages of a burst of events. An idle process would hold these for days.
 * Needs the option --expose-gc of Node.
 */
import type { Ctx } from '../context.js';
import { isBusy } from './overload.js';
import { sleep } from './sleep.js';

const CHECK_MS = 20_000;
/**
 * A collection stops the process for a tenth of a second, so it has to be worth it. Light work, such as the
 * retries while etcd is down, can go on for days, and must not prevent it.
 */
const GROWTH_BYTES = { idle: 8 * 2 ** 20, working: 32 * 2 ** 20 };
/** Share of one processor below which the process counts as idle. */
const IDLE_SHARE = 0.03;

/** Runs until the signal aborts. */
export async function returnMemory({ signal }: Ctx): Promise<void> {
  let keptBytes = 0;
  while (globalThis.gc && !signal.aborted) {
    const before = process.cpuUsage();
    await sleep(CHECK_MS, signal);
    const { user, system } = process.cpuUsage(before);
    keptBytes = Math.min(keptBytes, process.memoryUsage.rss());
    const isIdle = (user + system) / 1000 < IDLE_SHARE * CHECK_MS;
    const grownBytes = process.memoryUsage.rss() - keptBytes;
    if ((!isIdle && isBusy()) || grownBytes < GROWTH_BYTES[isIdle ? 'idle' : 'working']) continue;
    globalThis.gc({ type: 'major', flavor: 'last-resort' });
    // Other threads free the pages.
    await sleep(1000, signal);
    keptBytes = process.memoryUsage.rss();
  }
}
