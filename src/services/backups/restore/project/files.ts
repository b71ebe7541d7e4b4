/** Writes the small files of a project to the paths that root has agreed to, and keeps the former ones. */
import type { Ctx } from '../../../../context.js';
import type { HostDisk } from '../../../../dataplane/user-files/disk.js';
import { localRules } from '../../../../dataplane/user-files/open-path.js';
import type { Placement } from '../../../../dataplane/user-files/place.js';
import { readSavedFile } from '../../../../dataplane/user-files/saved-files.js';
import { treeOfFile } from '../../../../dataplane/user-files/trees.js';
import { AppError } from '../../../../errors.js';
import { few } from '../../../../lib/text.js';
import type { RestoredProject } from '../restore-requests.js';
import type { AgreedFile } from './request.js';

type Copy = NonNullable<RestoredProject['files'][number]['copy']>;

/**
 * Can be repeated. Returns what the user should know.
 * @throws `conflict`
 */
export async function writeProjectFiles(
  ctx: Ctx,
  disk: HostDisk,
  project: RestoredProject,
  files: readonly AgreedFile[],
): Promise<string[]> {
  const targets: Record<Placement['outcome'], string[]> = { placed: [], 'set aside': [], kept: [] };
  for (const { ifDifferent, index, target } of files) {
    const copy = project.files[index]?.copy;
    if (!copy) throw new AppError('conflict', `the backup has no file for ${target}: repeat the command`);
    if (await hasContent(ctx, disk, target, copy)) continue;
    const ifPresent = ifDifferent === 'replace' ? 'set aside' : ifDifferent;
    const { outcome } = await disk.place(ctx, treeOfFile({ realPath: target, copy }), ifPresent);
    targets[outcome].push(target);
  }
  const { kept, placed: wrote, 'set aside': replaced } = targets;
  const notes: string[] = [];
  if (wrote.length > 0) notes.push(`wrote ${few(wrote)}`);
  if (replaced.length > 0)
    notes.push(`replaced ${few(replaced)}; each former file is kept beside it as NAME.before-restore-TIME`);
  if (kept.length > 0) notes.push(`kept ${few(kept)} as in the backup of its directory`);
  return notes;
}

/** Follows any link, because nothing is written where it leads. */
function hasContent(ctx: Ctx, disk: HostDisk, target: string, { base64 }: Copy): Promise<boolean> {
  return disk.access(ctx, 'write', target, async ({ root }) => {
    const present = await readSavedFile(target, base64.length, { ...localRules(), root });
    return present?.copy?.base64 === base64;
  });
}
