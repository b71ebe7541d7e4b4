/** `backup restore --all`: first the set-up of the former hosts, and then each of their repositories. */
import { type CommandContext, exitCodes, Failure, type Output, printLines } from '../../../../cli/command.js';
import { type PlanOptions, requireConsent } from '../../../../cli/consent.js';
import type { JsonOf } from '../../../../cli/json/shape.js';
import { table } from '../../../../cli/output/table.js';
import { splitLines } from '../../../../lib/text.js';
import type { RestorePlan, RestoreRequest } from '../../restore/restore-requests.js';
import type { restorationJson } from '../json.js';
import { READ_TIMEOUT_MS } from '../time-limits.js';

export type RestoreOutput = Output<JsonOf<typeof restorationJson>>;

/** Restores from one repository. */
type RestoreFrom = (request: RestoreRequest, onPlan: (plan: RestorePlan) => void) => Promise<RestoreOutput>;

/** Takes from each repository what no other one has a newer backup of. */
export async function restoreAll(
  context: CommandContext,
  request: RestoreRequest,
  options: PlanOptions,
  restoreFrom: RestoreFrom,
): Promise<RestoreOutput> {
  const { notes, repository: first } = await offerSetup(context, request, options);
  const repositories = new Set([first]);
  const outputs: RestoreOutput[] = [];
  const failures: string[] = [];
  // An ID names a backup of one repository.
  const isOneOfAll = (request.repository === undefined && request.ids.length === 0) || undefined;
  const onPlan = ({ otherRepositories = [] }: RestorePlan) => {
    for (const other of otherRepositories) repositories.add(other);
  };
  for (const repository of repositories)
    try {
      outputs.push(await restoreFrom({ ...request, repository, isOneOfAll }, onPlan));
    } catch (reason) {
      if (repository === first || !(reason instanceof Failure)) throw reason;
      failures.push(`nothing is restored from repository ${repository}: ${reason.message}`);
    }
  const documents = outputs.map(({ document }) => document);
  const problems = [...documents.flatMap((one) => one.problems), ...failures];
  return {
    document: { ...joined(documents, options), problems },
    text: outputs.map(({ text }) => text).join(''),
    notes: [...notes, ...outputs.flatMap((one) => one.notes ?? []), ...failures.flatMap(splitLines)],
    exitCode: problems.length > 0 ? exitCodes.failed : exitCodes.ok,
  };
}

function joined(documents: readonly RestoreOutput['document'][], { dryRun }: PlanOptions) {
  const plans = documents.filter((one) => 'restores' in one);
  const results = documents.filter((one) => 'restored' in one);
  return dryRun
    ? {
        restores: plans.flatMap(({ restores }) => restores),
        directories: plans.flatMap(({ directories }) => directories),
        files: plans.flatMap(({ files }) => files),
      }
    : {
        restored: results.flatMap(({ restored }) => restored),
        projects: results.flatMap(({ projects }) => projects),
      };
}

interface RestoredSetup {
  /** The one that the restore reads first. The default may have changed since. */
  readonly repository: string;
  readonly notes: readonly string[];
}

/** The data comes back also if root does not want the set-up, as for a test on another machine. */
async function offerSetup(
  context: CommandContext,
  request: RestoreRequest,
  options: PlanOptions,
): Promise<RestoredSetup> {
  const { admin } = context;
  const plan = await admin.post('/v1/restores/setup-plan', request, READ_TIMEOUT_MS);
  const { backup, repository, rows } = plan;
  if (backup === null) return plan;
  printLines(context, table(['SET-UP OF THE FORMER HOSTS', 'VALUE'], rows));
  if (options.dryRun) return { repository, notes: [] };
  try {
    await requireConsent(context, options, {
      question: 'Send backups and notifications to these places from now on?',
      outcome: 'the set-up of the former hosts is not restored',
    });
  } catch (reason) {
    if (!(reason instanceof Failure)) throw reason;
    return { repository, notes: [reason.message] };
  }
  const { notes } = await admin.post('/v1/restores/setup', { repository, backup }, READ_TIMEOUT_MS);
  // A later question may end the command.
  printLines(context, notes);
  return { repository, notes: [] };
}
