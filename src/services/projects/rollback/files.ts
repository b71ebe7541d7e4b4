/** The part of a rollback that restores the Compose files, the env files and the mounted settings. */
import path from 'node:path';
import { z } from 'zod';
import type { Ctx } from '../../../context.js';
import type { UserDisk } from '../../../dataplane/user-files/disk.js';
import { changedLinkError } from '../../../dataplane/user-files/saved-files.js';
import { type SavedFile, savedFileShape } from '../../../dataplane/user-files/shapes.js';
import { treeOfFile } from '../../../dataplane/user-files/trees.js';
import { AppError, hasCode } from '../../../errors.js';
import { differingFiles } from '../comparison.js';
import type { ProjectDeps } from '../deps.js';
import { isOutside } from '../model/deployment.js';
import type { RollbackStates } from '../model/manifest.js';
import type { FileConsent } from '../project-requests.js';

/** No snapshot has a larger file. */
const MAX_BYTES = 2 * 2 ** 20;

/** What the host of a project asks of the host that has its files. */
export const filesToRestoreShape = z.strictObject({
  files: z.array(savedFileShape),
  /** The versions that the snapshot of the newer state has. */
  newer: z.array(savedFileShape),
});
export type FilesToRestore = z.infer<typeof filesToRestoreShape>;

const restoredFilesShape = z.object({
  /** One line for each file that is not restored. */
  problems: z.array(z.string()),
  /** The paths at which it has found a version that no snapshot has. */
  setAside: z.array(z.string()),
});
export type RestoredFiles = z.infer<typeof restoredFilesShape>;

/** Returns the files of the snapshot that the project had changed when the rollback began. */
export function changedFiles({ kept, target }: RollbackStates): SavedFile[] {
  const { files } = target.deployment;
  const differing = differingFiles(files, kept.deployment.files);
  return files.filter((file) => differing.includes(file.path));
}

/**
 * Restores the files, on any host. It can be repeated. A failure does not end it, because the application is
 * down meanwhile.
 */
export async function restoreFiles(
  ctx: Ctx,
  deps: ProjectDeps,
  rollback: RollbackStates,
  { agreedPaths = [], home = deps.node }: FileConsent,
): Promise<RestoredFiles> {
  const { deployment } = rollback.target;
  // Other projects and the host itself can use a file outside of the project's directory.
  const isAllowed = (file: SavedFile) => !isOutside(file, deployment) || agreedPaths.includes(file.realPath);
  const changed = changedFiles(rollback);
  const refusals = changed
    .filter((file) => !isAllowed(file))
    .map(({ realPath }) => `${realPath} (it is outside of the project, and the plan has not shown it)`);
  // Not only the changed ones: a volume or a directory can have brought another version of a file.
  const request = { files: deployment.files.filter(isAllowed), newer: rollback.kept.deployment.files };
  const { problems, setAside } = await restoreOn(ctx, deps, home, request).catch((reason: unknown) => {
    ctx.signal.throwIfAborted();
    return { problems: changed.filter(isAllowed).map((file) => describeFailure(file, reason)), setAside: [] };
  });
  return { problems: [...refusals, ...problems], setAside };
}

async function restoreOn(
  ctx: Ctx,
  { forwarding, node, userDisk }: ProjectDeps,
  home: string,
  request: FilesToRestore,
): Promise<RestoredFiles> {
  if (home === node) return restoreHere(ctx, userDisk, request);
  const route = { method: 'POST', path: '/v1/projects/restore-files' } as const;
  return restoredFilesShape.parse(await forwarding.call(ctx, home, route, request));
}

/** Gives each file of this host its former content, owner and mode, and deletes those that did not exist. */
export async function restoreHere(
  ctx: Ctx,
  disk: UserDisk,
  { files, newer }: FilesToRestore,
): Promise<RestoredFiles> {
  const restored: RestoredFiles = { problems: [], setAside: [] };
  for (const file of files)
    try {
      if (await hasContent(ctx, disk, file)) continue;
      await rejectChangedLink(disk, file);
      const tree = treeOfFile(file);
      const saved = newer.filter((one) => one.path === file.path).flatMap((one) => treeOfFile(one).items);
      if ((await disk.place(ctx, tree, { saved })).outcome !== 'kept') continue;
      await disk.place(ctx, tree, 'set aside');
      restored.setAside.push(file.realPath);
    } catch (reason) {
      ctx.signal.throwIfAborted();
      restored.problems.push(describeFailure(file, reason));
    }
  return restored;
}

async function hasContent(ctx: Ctx, disk: UserDisk, file: SavedFile): Promise<boolean> {
  const now = await disk.readFile(ctx, file.path, MAX_BYTES).catch((reason: unknown) => {
    if (hasCode(reason, 'conflict')) return null;
    throw reason;
  });
  return now !== null && now.copy?.base64 === file.copy?.base64;
}

/** Compose would not read the restored file. A new link in place of no file is just deleted. */
async function rejectChangedLink(disk: UserDisk, file: SavedFile): Promise<void> {
  const partOf = (whole: string) => (file.copy === null ? path.dirname(whole) : whole);
  const now = await disk.targetOf(partOf(file.path));
  if (now === null) throw new AppError('unavailable', 'its disk does not answer');
  if (now !== partOf(file.realPath)) throw changedLinkError(file.realPath);
}

function describeFailure(file: SavedFile, reason: unknown): string {
  return `${file.path} (${AppError.from(reason).message.trim()})`;
}
