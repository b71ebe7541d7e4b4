/** Asks for the cluster ID before a change that cannot be undone. */
import { quote } from '../../lib/text.js';
import { type Call, type CommandContext, exitCodes, Failure } from '../command.js';
import type { PlanOptions } from '../consent.js';

export interface ConfirmOption extends PlanOptions {
  readonly confirm: string | undefined;
}

/**
 * Asks the user to type the cluster ID, or takes it from `--confirm`. `--yes` and `--dry-run` take the known
 * one.
 * @param what sentences that describe the consequences
 * @param id null if this program does not know it: the plugin then checks the typed ID
 * @throws Failure `usage` if the ID is wrong, or if there is no terminal and no `--confirm`
 */
export async function confirmClusterId(
  call: Call<ConfirmOption>,
  context: CommandContext,
  what: string,
  id: string | null,
): Promise<string> {
  const { confirm, dryRun, yes } = call.options;
  const given = confirm ?? (yes || dryRun ? id : null) ?? (await ask(context, what, id));
  if (id !== null && given !== id)
    throw new Failure(exitCodes.usage, `${quote(given)} is not the cluster ID ${id}: nothing was changed`);
  return given;
}

async function ask(context: CommandContext, what: string, id: string | null): Promise<string> {
  if (!context.input.isTerminal)
    throw new Failure(
      exitCodes.usage,
      `${what} Confirm this: run the command in a terminal, or add --confirm ${id ?? 'ID'}`,
    );
  context.printError(`${what}\n`);
  context.printError(`Type the cluster ID${id === null ? '' : ` ${id}`} to continue: `);
  const line = await context.input.readLine();
  if (line === null) throw new Failure(exitCodes.usage, 'no cluster ID was typed: nothing was changed');
  return line;
}
