/** Offers a repository at the end of `project protect`. */
import { type CommandContext, printLines } from '../../../cli/command.js';
import { addFirstRepository } from './repositories.js';

/** Does nothing if there is one, or if the project needs none. */
export async function offerRepository(
  context: CommandContext,
  options: Readonly<Record<string, string>>,
): Promise<void> {
  const { repositories } = await context.admin.get('/v1/repositories');
  if (repositories.length > 0 || options['backup'] === 'none') return;
  printLines(context, [
    '',
    'Its snapshots are on the same disk as its data, so it also needs backups.',
    'For S3, SFTP or a REST server, press Enter, and see "docker openebs backup repo add --help".',
  ]);
  context.printError('Directory for backups, on another disk or a NAS (Enter: later): ');
  const directory = await context.input.readLine();
  if (directory !== null) await addFirstRepository(context, directory);
}
