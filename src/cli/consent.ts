import { type CommandContext, exitCodes, Failure } from './command.js';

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
