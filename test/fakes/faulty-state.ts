import { AppError, type ErrorCode } from '../../src/errors.js';
import { createMemoryState } from './memory-state.js';
import type { Lease, State, Transaction } from '../../src/cluster/state/state.js';

/** Shared state in memory that records its calls, and whose faults a test turns on and off. */
export interface FaultyState extends State {
  /** While this is set, every call fails with this code. */
  failing: ErrorCode | null;
  /** How long each transaction takes. */
  slowMs: number;
  /** The next transaction is applied, but its reply is lost. */
  loseAnswer: boolean;
  readonly transactions: readonly Transaction[];
  readonly ranges: readonly string[];
  readonly leases: readonly Lease[];
}

export function createFaultyState(): FaultyState {
  const memory = createMemoryState();
  const transactions: Transaction[] = [];
  const ranges: string[] = [];
  const leases: Lease[] = [];
  const check = () => {
    if (state.failing !== null) throw new AppError(state.failing, 'simulated failure of the shared state');
  };
  const state: FaultyState = {
    failing: null,
    slowMs: 0,
    loseAnswer: false,
    transactions,
    ranges,
    leases,
    async get(ctx, key) {
      check();
      return memory.get(ctx, key);
    },
    async range(ctx, prefix) {
      check();
      ranges.push(prefix);
      return memory.range(ctx, prefix);
    },
    async transact(ctx, transaction) {
      check();
      if (state.slowMs > 0) await new Promise((resolve) => setTimeout(resolve, state.slowMs));
      check();
      transactions.push(transaction);
      const result = await memory.transact(ctx, transaction);
      if (!state.loseAnswer) return result;
      state.loseAnswer = false;
      throw new AppError('unavailable', 'simulated loss of the reply');
    },
    watch: (prefix, listener) => memory.watch(prefix, listener),
    async lease(ctx, ttlMs, id) {
      check();
      const lease = await memory.lease(ctx, ttlMs, id);
      leases.push(lease);
      return lease;
    },
    close: () => memory.close(),
  };
  return state;
}
