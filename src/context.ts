import { timeLimitSignal } from './lib/overload.js';
import type { Log } from './log.js';

/** First parameter of each operation: its log, its signal to abort, and the ID of its request. */
export interface Ctx {
  readonly log: Log;
  readonly signal: AbortSignal;
  readonly requestId: string;
  /**
   * True for work that must keep pace with an update, so that it does not yield to its hold
   * (lib/overload.ts).
   */
  readonly isUrgent?: boolean;
}

/** Adds a deadline, which comes later while the process is overloaded. The caller's signal still applies. */
export function withDeadline(ctx: Ctx, ms: number): Ctx {
  return { ...ctx, signal: AbortSignal.any([ctx.signal, timeLimitSignal(ms)]) };
}
