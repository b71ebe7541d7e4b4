/** Holds the lease (../leases.ts) without which the plugin removes the copy of a command. */
import { randomBytes } from 'node:crypto';
import { type CommandContext, Failure, printProgress } from '../../../cli/command.js';

export interface Lease {
  readonly id: string;
  /** Aborts when the user interrupts the command. */
  readonly signal: AbortSignal;
  /** Adds work that runs at the end of the lease, also after an interruption. */
  atEnd(work: () => Promise<void>): void;
}

const RENEW_MS = 3000;
export const REMOVAL_TIMEOUT_MS = 5 * 60_000;
const SIGNALS = ['SIGHUP', 'SIGINT', 'SIGTERM'] as const;

/**
 * @param updated the project that the command updates. Only one command at a time can do that
 * @throws Failure if another one does
 */
export async function withLease<Result>(
  context: CommandContext,
  updated: string | undefined,
  work: (lease: Lease) => Promise<Result>,
): Promise<Result> {
  const { admin } = context;
  const id = randomBytes(4).toString('hex');
  const renew = () => admin.post('/v1/copies/renew', { id, updated });
  await renew();
  // A plugin that restarts misses some renewals.
  const timer = setInterval(() => void renew().catch(() => undefined), RENEW_MS);
  const interruption = new AbortController();
  const finishers: (() => Promise<void>)[] = [];
  const finish = async () => {
    for (const finisher of finishers) await finisher();
    clearInterval(timer);
    await admin.post('/v1/copies/release', { id }, REMOVAL_TIMEOUT_MS).catch((reason: unknown) => {
      if (!(reason instanceof Failure)) throw reason;
      context.printError(`the plugin removes what is left of the copy later: ${reason.message}\n`);
    });
    for (const signal of SIGNALS) process.off(signal, interrupt);
  };
  let finishing: Promise<void> | undefined;
  function interrupt(signal: NodeJS.Signals): void {
    if (interruption.signal.aborted) return;
    interruption.abort();
    printProgress(context, 'interrupted: cleaning up');
    void (finishing ??= finish()).then(() => process.kill(process.pid, signal));
  }
  for (const signal of SIGNALS) process.on(signal, interrupt);
  try {
    return await work({ id, signal: interruption.signal, atEnd: (finisher) => finishers.push(finisher) });
  } finally {
    await (finishing ??= finish());
  }
}
