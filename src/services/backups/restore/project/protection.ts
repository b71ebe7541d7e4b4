import type { Ctx } from '../../../../context.js';
import { inDirectory, parseProjectName } from '../../../projects/front.js';
import { openBackup, readProjectDescription } from '../descriptions.js';
import type { ProjectFilesRequest } from '../restore-requests.js';
import type { BackupDeps } from '../../deps.js';

/**
 * Gives a restored project its schedules and the answers of its user back, unless this host has a protection
 * for it.
 * @param request `directory` is where its files are now
 */
export async function adoptProject(
  ctx: Ctx,
  deps: BackupDeps,
  request: ProjectFilesRequest & { readonly directory: string },
): Promise<void> {
  const open = await openBackup(ctx, deps, request.repository, request.backup);
  const { configuration, lineage, protection: former } = await readProjectDescription(ctx, open);
  if (lineage === undefined) return;
  const protection = former && {
    ...inDirectory({ ...former, directory: configuration.source.directory }, request.directory),
    since: new Date().toISOString(),
  };
  const repository = protection?.options['backup-repo'];
  if (protection && repository && !deps.repositories.known().some(({ name }) => name === repository))
    protection.options = { ...protection.options, 'backup-repo': request.repository };
  await deps.projects.changeState(ctx, parseProjectName(request.backup.name), (now) =>
    now.protection ? now : { ...now, lineage, protection },
  );
}
