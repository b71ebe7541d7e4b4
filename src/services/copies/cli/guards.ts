/** The refusals and the questions that come before a copy starts. */
import { type CommandContext, exitCodes, Failure, printLines } from '../../../cli/command.js';
import { type PlanOptions, requireConsent, type YesOption } from '../../../cli/consent.js';
import { few } from '../../../lib/text.js';
import type { Present } from '../update-hazards.js';
import { type NextVersion, SLOW_MS } from './next-version.js';

/** @throws Failure if Compose would take a default, or nothing, for a value that the containers have */
export function requireShellVariables(
  { env }: CommandContext,
  project: string,
  { shellVariables }: Present,
): void {
  const unset = shellVariables.filter((name) => env[name] === undefined);
  if (unset.length === 0) return;
  throw new Failure(
    exitCodes.failed,
    `project ${project} was not updated, because it has got ${few(unset, 20)} from a shell, and this command has no such value: add each to the env file of the project, usually .env`,
  );
}

/**
 * Returns the warnings that a person must read before the update.
 * @throws Failure if there is one, and nobody would be asked
 */
export async function checkMounts(
  { admin }: CommandContext,
  project: string,
  { model }: NextVersion,
  { dryRun, yes }: PlanOptions,
): Promise<string[]> {
  const { lost } = await admin.post('/v1/updates/lost-mounts', { project, next: model }, SLOW_MS);
  if (lost.length === 0 || dryRun || !yes) return lost.map((clause) => `WARNING: ${clause}`);
  throw new Failure(exitCodes.failed, [
    `project ${project} was not updated, because it would run without its data:`,
    ...lost.map((clause) => `  ${clause}`),
    'Correct its files, and write a path with ~ or a variable in full. If you mean this change, run the command at a terminal without --yes',
  ]);
}

/** @throws Failure if the copy would have a network, and the user does not agree */
export async function confirmNetwork(
  context: CommandContext,
  project: string,
  options: YesOption & { readonly allowNetwork: boolean },
): Promise<void> {
  if (!options.allowNetwork) return;
  printLines(context, [
    `WARNING: the copy has the passwords of ${project}. With a network, it changes and migrates each database, bucket`,
    'or mailbox outside of the project, sends mail, and joins its tunnel, where it takes real requests. No snapshot undoes that.',
  ]);
  await requireConsent(context, options, {
    question: 'Give the copy a network?',
    outcome: 'no copy was made',
  });
}
