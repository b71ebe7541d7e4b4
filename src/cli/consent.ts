import { joinLines } from '../lib/text.js';
import { type CommandContext, exitCodes, Failure, type Output, printLines } from './command.js';
import type { planJson } from './json/common.js';
import type { JsonOf } from './json/shape.js';

/** What a command asks before it goes on. */
export interface Question {
  /** Ends with a question mark. */
  readonly question: string;
  /** Begins each refusal, such as `nothing was changed`. */
  readonly outcome: string;
}

export const QUESTION_END = ' [y/N] ';

/**
 * Resolves if the user agrees, or has given `--yes`.
 * @throws Failure if the user declines, or cannot be asked
 */
export async function requireConsent(
  context: Pick<CommandContext, 'input' | 'printError'>,
  { yes }: { readonly yes: boolean },
  { outcome, question }: Question,
): Promise<void> {
  if (yes) return;
  if (!context.input.isTerminal)
    throw new Failure(exitCodes.usage, `${outcome}: read the lines above, and add --yes`);
  context.printError(question + QUESTION_END);
  if (!/^y(es)?$/i.test((await context.input.readLine())?.trim() ?? ''))
    throw new Failure(exitCodes.failed, outcome);
}

export interface YesOption {
  readonly yes: boolean;
}

/** The options of each command that stops or replaces something. */
export interface PlanOptions extends YesOption {
  readonly dryRun: boolean;
}

export type PlanOutput = Output<JsonOf<typeof planJson>>;

/** Returns the result of `--dry-run`. */
export function outputOfPlan(plan: readonly string[]): PlanOutput {
  return { document: { plan }, text: `${joinLines(plan)}\n` };
}

/**
 * For a command whose own words agree to its stop, such as `project move` or `--restart`: a person sees the
 * plan and is asked, and a script goes on. Returns the output of a dry run, or null if the command may act.
 * @param question null if this call stops nothing
 * @throws Failure if the user declines; what `makePlan` throws
 */
export async function reviewPlan(
  context: Pick<CommandContext, 'input' | 'printError'>,
  options: PlanOptions,
  question: string | null,
  makePlan: () => Promise<readonly string[]> | readonly string[],
): Promise<PlanOutput | null> {
  if (options.dryRun) return outputOfPlan(await makePlan());
  if (question === null || options.yes || !context.input.isTerminal) return null;
  printLines(context, await makePlan());
  await requireConsent(context, options, { question, outcome: 'nothing was changed' });
  return null;
}
