/**
 * Takes the manager's lock (src/cluster/members/manager.ts) again and again, and writes with it. It uses a
 * prefix of its own, so it does not disturb the cluster's manager. It ignores the loss of its lease, like a
 * process that is suspended: its writes must then be rejected.
 *
 * Arguments: name, prefix of its keys, folder with the certificates, and the URLs of etcd.
 */
import { setTimeout as delay } from 'node:timers/promises';
import { createManagerLock } from '../../src/cluster/members/manager-lock.js';
import type { Comparison, Operation } from '../../src/cluster/state/state.js';
import { connectToOwn } from './own-client.js';
import { say } from './say.js';

/**
 * The line that this program prints for each write. `begin` is in microseconds of the kernel's clock, which
 * all hosts share.
 */
export interface LockLine {
  readonly pid: number;
  readonly begin: number;
  /** False: the write was rejected. Null: the outcome is unknown. */
  readonly written: boolean | null;
}

const PAUSE_MS = 50;
const [, , name = '', prefix = '', certificates = '', ...endpoints] = process.argv;
const { ctx, state } = connectToOwn(name, certificates, endpoints);
const now = (): number => Number(process.hrtime.bigint() / 1000n);

const prefixComparison = (comparison: Comparison): Comparison =>
  'key' in comparison ? { ...comparison, key: prefix + comparison.key } : comparison;
const prefixOperation = (operation: Operation): Operation =>
  'put' in operation ? { ...operation, put: prefix + operation.put } : { delete: prefix + operation.delete };
const prefixedState: Parameters<typeof createManagerLock>[1] = {
  get: (caller, key) => state.get(caller, prefix + key),
  transact: (caller, { if: comparisons, then }) =>
    state.transact(caller, { if: comparisons.map(prefixComparison), then: then.map(prefixOperation) }),
  lease: async (caller, ttlMs) => {
    const lease = await state.lease(caller, ttlMs);
    const { id } = lease;
    const lost = new AbortController().signal;
    return { id, lost, ageMs: () => lease.ageMs(), revoke: (last) => lease.revoke(last) };
  },
};

const lock = createManagerLock(name, prefixedState);
// The product's client does not keep the process alive.
setInterval(() => undefined, 60_000);
for (let step = 0; ; step += 1) {
  const begin = now();
  try {
    if (await lock.hold(ctx)) {
      const written = await lock.write(ctx, `step ${String(step)}`);
      say(JSON.stringify({ pid: process.pid, begin, written } satisfies LockLine));
    }
  } catch {
    say(JSON.stringify({ pid: process.pid, begin, written: null } satisfies LockLine));
  }
  await delay(PAUSE_MS);
}
