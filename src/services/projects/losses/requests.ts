/** What root can do about a loss. Each request first inspects the project, and acts on what it finds. */
import type { Ctx } from '../../../context.js';
import { changedLinkError } from '../../../dataplane/user-files/saved-files.js';
import { treeOfFile } from '../../../dataplane/user-files/trees.js';
import type { ProjectDeps } from '../deps.js';
import { requireProject } from '../inspection.js';
import { describeLoss, findLosses } from './findings.js';

/** All projects of a host share one record. */
const MAX_ACCEPTED = 20;

/**
 * Accepts the losses with these IDs, and returns the others.
 * @throws as `requireProject`
 */
export async function acceptLosses(
  ctx: Ctx,
  deps: ProjectDeps,
  project: string,
  ids: readonly string[],
): Promise<{ readonly id: string; readonly what: string }[]> {
  const { node, records, reports, tracker } = deps;
  await requireProject(ctx, deps, project, {});
  const record = reports.known().find((one) => one.node === node && one.name === project);
  const losses = record ? findLosses(records, record) : [];
  const accepted = losses.map(({ id }) => id).filter((id) => ids.includes(id));
  if (accepted.length > 0)
    await tracker.change(ctx, project, (now) => ({
      ...now,
      acceptedLosses: [...(now.acceptedLosses ?? []).slice(-MAX_ACCEPTED), ...accepted],
    }));
  return losses
    .filter(({ id }) => !accepted.includes(id))
    .map((loss) => ({ id: loss.id, what: describeLoss(loss) }));
}

/**
 * Writes these deleted files again, as Compose has last used them, and returns the other deleted ones. It
 * replaces nothing.
 * @throws as `requireProject`; `conflict` if a path leads elsewhere now, or cannot be written
 */
export async function restoreFiles(
  ctx: Ctx,
  deps: ProjectDeps,
  project: string,
  paths: readonly string[],
): Promise<string[]> {
  const { tracker, userDisk } = deps;
  const { definition, state } = await requireProject(ctx, deps, project, {});
  const deleted = (state.losses ?? []).filter(({ kind }) => kind === 'deleted file').map(({ key }) => key);
  const wanted = definition.deployment.files.filter(
    ({ path }) => deleted.includes(path) && paths.includes(path),
  );
  for (const file of wanted) {
    if ((await userDisk.targetOf(file.path)) !== file.realPath) throw changedLinkError(file.realPath);
    await userDisk.place(ctx, treeOfFile(file), 'keep');
  }
  if (wanted.length > 0) await tracker.inspect(ctx, project);
  return deleted.filter((path) => !paths.includes(path));
}
