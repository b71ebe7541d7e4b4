/** The command `project rm`. */
import {
  type CommandContext,
  exitCodes,
  Failure,
  NotFound,
  printLines,
  type Run,
} from '../../../cli/command.js';
import { outputOfPlan, type PlanOptions, requireConsent } from '../../../cli/consent.js';
import { type ForceOption, removeEach } from '../../../cli/inspect.js';
import type { JsonOf } from '../../../cli/json/shape.js';
import { timeSince } from '../../../cli/point-in-time.js';
import { count, few } from '../../../lib/text.js';
import type { CopyRecord } from '../record.js';
import type { removedCopiesJson } from './json.js';
import { REMOVAL_TIMEOUT_MS } from './lease.js';

export const removeCopies: Run<PlanOptions & ForceOption, JsonOf<typeof removedCopiesJson>> = async (
  call,
  context,
) => {
  const { admin } = context;
  const { names, options } = call;
  const { copies } = await admin.get('/v1/copies');
  const named = copies.filter(({ name }) => names.includes(name));
  if (options.dryRun) return outputOfPlan(named.map(describeRemoval));
  if (named.length > 0 && !options.force) {
    printLines(context, named.map(describeRemoval));
    const question = `Remove ${few(named.map(({ name }) => name))}?`;
    await requireConsent(context, options, { question, outcome: 'nothing was removed' });
  }
  return removeEach(call, async (name) => {
    const copy = named.find((one) => one.name === name);
    if (copy === undefined) throw await noCopyError(context, name, copies);
    return admin.post('/v1/copies/remove', { name, id: copy.id }, REMOVAL_TIMEOUT_MS);
  });
};

function describeRemoval({ createdAt, directory, name, original, volumes }: CopyRecord): string {
  return `deletes copy ${name} of ${original}, made ${timeSince(createdAt)} ago, for good: its containers, ${count(volumes.length, 'volume')}, and all files in ${directory}`;
}

async function noCopyError(
  { admin }: CommandContext,
  name: string,
  copies: readonly CopyRecord[],
): Promise<Failure> {
  if ((await admin.get('/v1/projects')).names.includes(name))
    return new Failure(
      exitCodes.failed,
      `project ${name} is no copy, and this command removes only copies: use "docker compose down"`,
    );
  const others = copies.length > 0 ? `it has ${few(copies.map((one) => one.name))}` : 'it has none';
  return new NotFound(`this host has no copy ${name}: ${others}`);
}
