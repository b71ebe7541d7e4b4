/** Offers a repository before `project protect` changes anything. */
import { existsSync } from 'node:fs';
import path from 'node:path';
import { type CommandContext, exitCodes, Failure, printLines } from '../../../cli/command.js';
import { offer } from '../../../cli/offer.js';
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
    'For S3, SFTP or a REST server, first press Ctrl-C, and see "docker openebs backup repo add --help".',
  ]);
  await offer(context, 'Directory for backups, on another disk or a NAS', async (directory) => {
    if (!existsSync(directory))
      throw new Failure(exitCodes.failed, `${directory} does not exist: mount its disk, or create it`);
    await addFirstRepository(context, path.resolve(directory));
  });
}
