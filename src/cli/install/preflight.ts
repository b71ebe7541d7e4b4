/** Checks the host before the installer changes anything. */
import path from 'node:path';
import { planDataMount } from '../../config/data-directory.js';
import { splitPair } from '../../lib/text.js';
import { type CommandContext, exitCodes, Failure, printLines } from '../command.js';
import { checkHost, describeProblems } from '../doctor/doctor.js';
import { settingsOf } from '../engine-client.js';
import type { ManagedPlugin } from './plugins.js';

/**
 * Runs the checks of `doctor` with the settings that the plugin will have, and prints the problems. They do
 * not stop an upgrade, because the upgrade may fix them.
 * @param given each written as `NAME=VALUE`
 * @param before the installed plugin; null if there is none
 * @throws Failure if a check fails on a host without the plugin
 */
export async function requireSuitableHost(
  context: CommandContext,
  given: readonly string[],
  before: ManagedPlugin | null,
): Promise<void> {
  const checks = await checkHost(context, new Map([...settingsOf(before), ...given.map(splitPair)]));
  for (const problem of describeProblems(checks)) printLines(context, problem);
  if (before === null && checks.some(({ state }) => state === 'fail'))
    throw new Failure(
      exitCodes.failed,
      'volumes would not work on this host, so nothing was installed: fix what has failed above. To install anyway, add --skip-checks',
    );
}

/**
 * Checks a new value of DATA_DIR. The plugin would reject it too, but only after it has stopped.
 * @throws Failure `usage`
 */
export async function requireDataDirectory(given: readonly string[]): Promise<void> {
  const directory = new Map(given.map(splitPair)).get('DATA_DIR')?.replace(/(?<=.)\/$/, '') ?? '';
  if (directory === '') return;
  const refuse = (text: string) => new Failure(exitCodes.usage, `${text}. Nothing was changed`);
  if (!path.isAbsolute(directory))
    throw refuse(`DATA_DIR=${directory} is not a full path: write it like /mnt/disk/openebs`);
  await planDataMount((file) => file, directory).catch((reason: unknown) => {
    throw refuse((reason as Error).message);
  });
}
