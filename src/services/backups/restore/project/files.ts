/**
 * Writes the small files of a project to the paths that root has agreed to, through no link. It replaces a
 * file only when its successor is on the disk, and keeps the former one.
 */
import { rename, rmdir } from 'node:fs/promises';
import path from 'node:path';
import type { Ctx } from '../../../../context.js';
import type { HostDisk } from '../../../../dataplane/user-files/disk.js';
import { localRules, pathIn, type PathRules } from '../../../../dataplane/user-files/open-path.js';
import { openDirectory, readSavedFile } from '../../../../dataplane/user-files/saved-files.js';
import { AppError } from '../../../../errors.js';
import { failPoint } from '../../../../lib/fail-points.js';
import { type FileRights, syncPath, writeFileAtomic } from '../../../../lib/files.js';
import { few } from '../../../../lib/text.js';
import { defaultOverrideOf, hasDefaultName } from '../../../../docker/compose-names.js';
import { overrideText } from '../../../../docker/compose-override.js';
import type { RestoredProject } from '../restore-requests.js';
import type { AgreedFile } from './request.js';
import { hasEntry, isEmptyDirectory, setAside } from './staging.js';

type Copy = NonNullable<RestoredProject['files'][number]['copy']>;
type Action = 'none' | 'wrote' | 'replaced' | 'kept';

/**
 * Can be repeated. Returns what the user should know.
 * @throws `conflict`, after it has removed the directories that it has created for the file that has failed
 */
export async function writeProjectFiles(
  ctx: Ctx,
  disk: HostDisk,
  project: RestoredProject,
  files: readonly AgreedFile[],
): Promise<string[]> {
  const saved = withRestoredVolumes(project).files;
  const targets: Record<Action, string[]> = { none: [], wrote: [], replaced: [], kept: [] };
  for (const file of files) {
    const { index, target } = file;
    const copy = saved[index]?.copy;
    if (!copy) throw new AppError('conflict', `the backup has no file for ${target}: repeat the command`);
    const action = await disk.access(ctx, 'write', target, ({ root }) => writeOrCleanUp(root, file, copy));
    targets[action].push(target);
  }
  const { kept, replaced, wrote } = targets;
  const notes: string[] = [];
  if (wrote.length > 0) notes.push(`wrote ${few(wrote)}`);
  if (replaced.length > 0)
    notes.push(`replaced ${few(replaced)}; each former file is kept beside it as NAME.before-restore-TIME`);
  if (kept.length > 0) notes.push(`kept ${few(kept)} as in the backup of its directory`);
  return notes;
}

async function writeOrCleanUp(root: string, file: AgreedFile, copy: Copy): Promise<Action> {
  const missing = await missingParents(root, file.target);
  try {
    return await write(root, file, copy);
  } catch (cause) {
    for (const directory of missing) await removeIfEmpty(root, directory).catch(() => undefined);
    throw new AppError('conflict', `cannot write ${file.target}: ${AppError.from(cause).message}`, { cause });
  }
}

async function write(root: string, { ifDifferent, target }: AgreedFile, copy: Copy): Promise<Action> {
  const content = Buffer.from(copy.base64, 'base64');
  const present = await readSavedFile(target, content.length, followingLinks(root));
  if (present?.copy?.base64 === content.toString('base64')) return 'none';

  await using directory = await openDirectory(path.dirname(target), limited(copy.directory), root);
  const file = pathIn(directory, path.basename(target));
  // Docker creates an empty directory where a container mounts a file that is missing.
  const isTaken = (await hasEntry(file)) && !(await isEmptyDirectory(file));
  if (isTaken && ifDifferent === 'keep') return 'kept';
  if (isTaken && ifDifferent === 'fail') throw new AppError('conflict', 'somebody has created it meanwhile');

  const successor = `${file}.openebs-restore`;
  await writeFileAtomic(successor, content, limited(copy));
  const kept = await setAside(directory, path.basename(target), new Date());
  await failPoint('before file swap');
  await rename(successor, file);
  await syncPath(pathIn(directory));
  return kept === null ? 'wrote' : 'replaced';
}

/** Returns the directories above a path that do not exist, the deepest first. */
async function missingParents(root: string, file: string): Promise<string[]> {
  const parent = path.dirname(file);
  return (await hasEntry(path.join(root, parent))) ? [] : [parent, ...(await missingParents(root, parent))];
}

async function removeIfEmpty(root: string, directory: string): Promise<void> {
  await using parent = await openDirectory(path.dirname(directory), undefined, root);
  await rmdir(pathIn(parent, path.basename(directory)));
}

/** Only for comparisons: nothing is written where these rules lead. */
function followingLinks(root: string): PathRules {
  return { ...localRules(), root };
}

/** Adds a Compose file that gives the services their restored anonymous volumes. */
export function withRestoredVolumes(project: RestoredProject): RestoredProject {
  const { files, source, unnamedVolumes: mounted = [] } = project;
  const first = files.find((file) => file.path === source.files[0])?.copy;
  if (mounted.length === 0 || !first) return project;
  const isDefault = source.files.length === 1 && hasDefaultName(source);
  const file = isDefault ? defaultOverrideOf(source) : path.join(source.directory, 'compose.restored.yaml');
  const comment = [
    '# Written by "docker openebs backup restore". Without it, Compose would give these services empty volumes.',
  ];
  const base64 = Buffer.from(overrideText({ comment, mounted })).toString('base64');
  return {
    ...project,
    source: { ...source, files: [...source.files.filter((one) => one !== file), file] },
    files: [
      ...files.filter((one) => one.path !== file),
      { path: file, realPath: file, copy: { ...first, base64 } },
    ],
  };
}

/** Drops setuid and the like. */
export function limited({ mode, uid, gid }: FileRights): FileRights {
  return { mode: mode & 0o777, uid, gid };
}
