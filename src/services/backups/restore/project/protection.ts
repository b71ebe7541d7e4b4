import type { Ctx } from '../../../../context.js';
import { few, plain } from '../../../../lib/text.js';
import { rolledBackIn } from '../../format.js';
import { afterReturnTo, inDirectory, parseProjectName } from '../../../projects/front.js';
import { changeResult } from '../../projects/summaries.js';
import { type OpenBackup, openBackup, readProjectDescription } from '../descriptions.js';
import type { ProjectFilesRequest } from '../restore-requests.js';
import { repositoryNamesOf } from '../../backup-plan.js';
import type { BackupDeps } from '../../deps.js';
import type { Outcome } from './request.js';

/**
 * Gives a restored project its schedules and the answers of its user back, unless this host has a protection
 * for it.
 * @param request `directory` is where its files are now. `isReturn`: it has the data of the backup again
 * @param agreed the paths that root has agreed to restore. To keep a path also accepts it, so a backup
 * may keep no other one
 */
export async function adoptProject(
  ctx: Ctx,
  deps: BackupDeps,
  {
    isReturn = false,
    ...request
  }: ProjectFilesRequest & { readonly directory: string; readonly isReturn?: boolean },
  agreed: readonly string[] = [],
): Promise<Outcome> {
  const open = await openBackup(ctx, deps, request.repository, request.backup);
  const { configuration, lineage, protection: former } = await readProjectDescription(ctx, open);
  if (lineage === undefined) return {};
  const protection = former && {
    ...inDirectory({ ...former, directory: configuration.source.directory }, request.directory),
    since: new Date().toISOString(),
  };
  const named = repositoryNamesOf(protection).filter(Boolean);
  const known = named.filter((one) => deps.repositories.known().some(({ name }) => name === one));
  if (protection && known.length < named.length)
    protection.options = {
      ...protection.options,
      'backup-repo': [...new Set([...known, request.repository])].join(','),
    };
  const { excluded = [], kept = [] } = protection ?? {};
  const dropped = kept.filter((key) => key.startsWith('/') && !agreed.includes(key));
  if (protection) protection.kept = kept.filter((key) => !dropped.includes(key));

  const name = parseProjectName(request.backup.name);
  let notes: string[] = [];
  await deps.projects.changeState(ctx, name, (before) => {
    // The restore has filled a replaced local volume. The next inspection finds any other loss again.
    const now = { ...before, losses: undefined };
    const { backup } = request;
    const rolledBack = afterReturnTo(backup.time, now.rolledBack ?? rolledBackIn(backup), new Date());
    if (now.protection) return isReturn ? { ...now, rolledBack } : now;
    notes = notesOn(name, excluded, dropped);
    return { ...now, lineage, protection, ...(isReturn && { rolledBack }) };
  });
  await noteLastBackup(ctx, deps, open, lineage);
  return { notes };
}

/** On a new host, `status` would say that the project has no backup. */
async function noteLastBackup(
  ctx: Ctx,
  deps: BackupDeps,
  { backup, repository }: OpenBackup,
  lineage: string,
): Promise<void> {
  const state = await deps.projects.findState(backup.name);
  if (state?.lineage !== lineage) return;
  const last = { id: backup.id, repository: repository.name, at: backup.time };
  await changeResult(ctx, deps, { ...state, name: backup.name }, repository.name, (now) =>
    now.last ? now : { ...now, last, lost: undefined, repositoryId: repository.id },
  );
}

function notesOn(project: string, excluded: readonly string[], dropped: readonly string[]): string[] {
  const notes: string[] = [];
  if (excluded.length > 0)
    notes.push(`as its backup says, the protection of project ${project} leaves out ${few(excluded)}`);
  if (dropped.length > 0)
    notes.push(
      `the answer "--keep" is not restored for ${few(dropped)}: if it was yours, repeat it with "docker openebs project protect ${project}"`,
    );
  return notes.map((note) => plain(note));
}
