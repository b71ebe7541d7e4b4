/**
 * The directory of a copy.
 *
 * INVARIANTS
 * - The plugin deletes a directory only while it has the marker with the ID of the copy, or is empty. So the
 *   marker is the first file, and the last.
 * - Only its owner can enter it, because it has secrets.
 */
import path from 'node:path';
import type { Ctx } from '../../context.js';
import { textOf } from '../../dataplane/user-files/shapes.js';
import type { Tree } from '../../dataplane/user-files/trees.js';
import type { TarItem } from '../../docker/tar.js';
import { AppError } from '../../errors.js';
import type { FileRights } from '../../lib/files.js';
import { isWithin } from '../../lib/paths.js';
import { plain } from '../../lib/text.js';
import type { CopyDeps } from './deps.js';
import type { CopyRecord } from './record.js';

export const ROOT = { uid: 0, gid: 0 };
const MARKER = '.openebs-copy';
const EMPTY = `cd /copy; find . -xdev -mindepth 1 ! -path ./${MARKER} -delete; rm ${MARKER}`;

/**
 * Returns the real path for a new copy.
 * @throws `conflict` if it has files, or belongs to something else
 */
export async function checkDirectory(
  ctx: Ctx,
  { store, userDisk }: CopyDeps,
  wanted: string,
): Promise<string> {
  const directory = await userDisk.realPathOf(ctx, wanted);
  const refusal = (why: string) =>
    new AppError(
      'conflict',
      `the copy cannot be in ${plain(directory)}, because ${why}: choose another --directory`,
    );
  if (!(await userDisk.isFree(ctx, directory))) throw refusal('that exists already');
  if ((await userDisk.mountpoints()).includes(directory)) throw refusal('that is a mountpoint');
  const other = (await store.all()).find((one) => isWithin(directory, one.directory));
  if (other) throw refusal(`that belongs to copy ${other.name}`);
  return directory;
}

/** Describes a new, empty directory of root. */
export function directoryItem(name: string, mode: number): TarItem {
  const entry = { ...ROOT, name, type: 'directory', mode, mtime: new Date(), linkname: null };
  return { entry, content: Buffer.alloc(0) };
}

/** What the directory gets. */
export interface CopyFiles {
  readonly composeFile?: string;
  readonly trees: readonly Tree[];
  readonly owner: Pick<FileRights, 'gid' | 'uid'>;
}

export async function writeDirectory(
  ctx: Ctx,
  { userDisk }: CopyDeps,
  { directory, id }: Pick<CopyRecord, 'directory' | 'id'>,
  { composeFile, owner, trees }: CopyFiles,
): Promise<void> {
  const top = path.basename(directory);
  const itemOf = (name: string, type: string, mode: number, text = ''): TarItem => ({
    entry: { ...owner, name, type, mode, mtime: new Date(), linkname: null },
    content: Buffer.from(text),
  });
  const items = [
    itemOf(top, 'directory', 0o700),
    itemOf(`${top}/${MARKER}`, 'file', 0o600, id),
    ...(composeFile === undefined ? [] : [itemOf(`${top}/compose.yaml`, 'file', 0o600, composeFile)]),
  ];
  await userDisk.place(ctx, { realPath: directory, items }, 'fail');
  for (const tree of trees) await userDisk.place(ctx, tree, 'overwrite');
}

/** @throws `conflict` if something is mounted in it */
export async function removeDirectory(
  ctx: Ctx,
  deps: CopyDeps,
  { directory, id }: Pick<CopyRecord, 'directory' | 'id'>,
): Promise<void> {
  const { jobs, userDisk } = deps;
  if ((await userDisk.kindOf(ctx, directory)) === 'missing') return;
  if (textOf((await userDisk.readFile(ctx, path.join(directory, MARKER), 100)) ?? undefined) === id) {
    const mounted = (await userDisk.mountpoints()).find((one) => isWithin(one, directory));
    if (mounted !== undefined)
      throw new AppError('conflict', `cannot delete ${plain(directory)}: unmount ${plain(mounted)} first`);
    const { code, errors } = await userDisk.withMount(
      ctx,
      { source: directory, target: '/copy', isReadOnly: false },
      (mount) =>
        jobs.run(ctx, {
          name: `remove-copy-${id}`,
          command: ['sh', '-ec', EMPTY],
          mounts: [mount],
          capabilities: ['DAC_OVERRIDE', 'FOWNER'],
          isUrgent: true,
        }),
    );
    if (code !== 0)
      throw new AppError('conflict', `cannot delete ${plain(directory)}: ${plain(errors[0] ?? '')}`);
  }
  if (await userDisk.isFree(ctx, directory))
    await userDisk.place(ctx, { realPath: directory, items: [] }, { saved: [] });
}
