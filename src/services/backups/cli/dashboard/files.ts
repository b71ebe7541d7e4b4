/** The requests with which the dashboard browses a backup, and downloads a file. */
import { buffer } from 'node:stream/consumers';
import { type CommandContext, exitCodes, Failure } from '../../../../cli/command.js';
import type { Query } from '../../../../cli/dashboard/messages.js';
import { type Api, SLOW_MS } from '../../../../cli/dashboard/part.js';

/** The server and the browser both have the whole file in memory. */
const MAX_DOWNLOAD_BYTES = 100 * 2 ** 20;
const TOO_LARGE =
  'The dashboard downloads up to 100 MiB. Use "docker openebs backup restore" with --path and --to.';

export function createFilesApi(context: CommandContext): Api {
  const browse = ({ id = '', path, project, repository, volume }: Query) =>
    context.admin.post('/v1/backup-files', { repository, project, volume, ids: [id], path }, SLOW_MS);
  return {
    'GET /api/backup-files': async (query) => (await browse(query)).entries,
    async 'GET /api/backup-file'(query) {
      const listing = await browse(query);
      if ((listing.found?.sizeBytes ?? 0) > MAX_DOWNLOAD_BYTES)
        throw new Failure(exitCodes.failed, TOO_LARGE);
      const { withFile } = await import('../files.js');
      return withFile(context, listing, (file) => buffer(file.createReadStream({ end: MAX_DOWNLOAD_BYTES })));
    },
  };
}
