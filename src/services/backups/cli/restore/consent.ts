/**
 * Asks the user before a restore writes files to paths from a backup. Anybody with the repository's password
 * can forge these paths.
 */
import type { FileRights } from '../../../../lib/files.js';
import { type CommandContext, exitCodes, Failure, printLines } from '../../../../cli/command.js';
import { table } from '../../../../cli/output/table.js';
import { isWithin } from '../../../../lib/paths.js';
import { plain } from '../../../../lib/text.js';
import type { FilesPlan, PlannedFile } from './compose-files.js';
import type { PlannedDirectory } from './project-directories.js';
import type { PlannedPath } from './project-paths.js';

/** The options that answer the question. */
export interface ConsentOptions {
  readonly yes: boolean;
  readonly filesIn: string | undefined;
}

/**
 * Shows the files, and resolves if they may be written. It does nothing if there are none, or if the user has
 * named their directory.
 * @throws Failure if the user declines, or cannot be asked
 */
export async function confirmFiles(
  context: Pick<CommandContext, 'input' | 'printError'>,
  plans: readonly FilesPlan[],
  { filesIn, yes }: ConsentOptions,
  planned: readonly PlannedDirectory[] = [],
  paths: readonly PlannedPath[] = [],
): Promise<void> {
  const writing = filesIn === undefined ? plans.filter(({ files }) => files.length > 0) : [];
  // `--files-in` says nothing about a local volume, whose name comes from the backup.
  const places = planned.filter(
    ({ place, replaces }) => filesIn === undefined || (place.kind === 'local volume' && replaces),
  );
  const mounts = filesIn === undefined ? paths : [];
  if (writing.length + places.length + mounts.length === 0) return;
  const rows = [
    ...writing.flatMap(({ files }) => files.map(rowOf)),
    ...places.map(rowOfDirectory),
    ...mounts.map(rowOfPath),
  ];
  printLines(context, table(['FILE', 'ACTION', 'OWNER AND MODE', 'OF ITS DIRECTORY, IF NEW'], rows));
  if (yes) return;
  // The question repeats all directories, because a long list of files may scroll one off the screen.
  const targets = [...writing.flatMap(({ files }) => files), ...places, ...mounts].map(
    ({ target }) => target,
  );
  const own = writing.map(({ directory }) => directory);
  const directories = [...own, ...targets.filter((target) => !own.some((one) => isWithin(target, one)))].join(
    ', ',
  );
  const otherwise = 'choose the directory yourself with "--files-in DIRECTORY"';
  if (!context.input.isTerminal)
    throw new Failure(
      exitCodes.usage,
      `nothing was restored, because the backup asks for files in ${directories}: check the list above and add --yes, or ${otherwise}`,
    );
  context.printError(`The backup asks for these files in ${directories}. Write them? [y/N] `);
  if (/^y(es)?$/i.test((await context.input.readLine())?.trim() ?? '')) return;
  throw new Failure(exitCodes.failed, `nothing was restored: ${otherwise}`);
}

function rowOf({ directoryRights, rights, state, target }: PlannedFile): string[] {
  return [target, state === 'missing' ? 'create' : 'replace', textOf(rights), textOf(directoryRights)];
}

function rowOfDirectory({ fillsIn, place, replaces, target }: PlannedDirectory): string[] {
  const name = place.kind === 'local volume' ? `volume ${target}` : `${target}${place.isFile ? '' : '/'}`;
  const action = replaces ? 'replace' : 'create';
  return [name, fillsIn ? 'add missing files' : action, 'as in the backup', ''];
}

function rowOfPath({ replaces, target, volume }: PlannedPath): string[] {
  if (volume === null) return [`${target}/`, 'keep empty', '', ''];
  return [
    `${target}/`,
    `${replaces ? 'replace with' : 'mount'} volume ${plain(volume)}`,
    'as in the backup',
    '',
  ];
}

function textOf({ gid, mode, uid }: FileRights): string {
  return `${String(uid)}:${String(gid)} ${mode.toString(8).padStart(4, '0')}`;
}
