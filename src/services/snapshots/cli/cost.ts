/** Tells users what a snapshot costs, and asks before it holds writers for long. */
import type { SnapshotCost } from '../../../dataplane/pools/snapshots.js';
import { type CommandContext, exitCodes, Failure } from '../../../cli/command.js';
import type { YesOption } from '../../../cli/consent.js';
import { size, span } from '../../../cli/output/table.js';

/** Writers may wait for this long without the user's consent. */
export const UNASKED_HOLD_MS = 5000;
/** An instant snapshot that takes less than this is not mentioned. */
const NOTICEABLE_MS = 1000;

/**
 * Prints the cost unless it is negligible, and asks if writers would wait for more than 5 s.
 * @param subject such as `volume db`
 * @returns the `maxHoldMs` for the request: a container may start before the snapshot begins
 * @throws Failure if the user declines, or cannot be asked
 */
export async function confirmSnapshotCost(
  context: CommandContext,
  subject: string,
  cost: SnapshotCost,
  { yes }: YesOption,
): Promise<number | undefined> {
  if (!cost.isInstant || cost.holdMs >= NOTICEABLE_MS) context.printError(`${describeCost(subject, cost)}\n`);
  if (yes) return undefined;
  if (cost.holdMs <= UNASKED_HOLD_MS) return UNASKED_HOLD_MS;
  if (!context.input.isTerminal) {
    const text = `no snapshot was taken, because writers would wait for more than 5 s: add --yes, or stop the containers first`;
    throw new Failure(exitCodes.usage, text);
  }
  context.printError('Continue? [y/N] ');
  if (/^y(es)?$/i.test((await context.input.readLine())?.trim() ?? '')) return undefined;
  throw new Failure(exitCodes.failed, 'no snapshot was taken');
}

/** Says how much a snapshot copies, and how long writers wait. */
export function describeCost(subject: string, { isInstant, copyBytes, holdMs }: SnapshotCost): string {
  const work = isInstant
    ? `The snapshot of ${subject} is instant: it shares the blocks of the data.`
    : `The snapshot of ${subject} is a copy of ${size(copyBytes)}.`;
  if (holdMs === 0) return `${work} No container has to wait.`;
  const time = holdMs < 1000 ? 'less than 1 s' : `about ${span(Math.ceil(holdMs / 1000))}`;
  return `${work} Writers will wait for ${time}.`;
}
