/** Finds a path in the snapshots of a project and of its volumes, and copies it out. No snapshot changes. */
import { randomBytes } from 'node:crypto';
import { posix } from 'node:path';
import type { VolumeRecord } from '../../../../cluster/state/records.js';
import type { Ctx } from '../../../../context.js';
import type { Job } from '../../../../dataplane/jobs/jobs.js';
import { treeOfFile } from '../../../../dataplane/user-files/trees.js';
import { readEntries, type TarItem } from '../../../../docker/tar.js';
import { AppError } from '../../../../errors.js';
import { isWithin, literalPattern } from '../../../../lib/paths.js';
import { plain } from '../../../../lib/text.js';
import { isReachableFrom, poolOf, replicaOf, storingNode } from '../../../../volumes/records/volume.js';
import type { Manifest } from '../../../projects/front.js';
import type { BackupDeps } from '../../deps.js';
import { DATA_PATH } from '../../format.js';
import { CANNOT_MOUNT, imageAccessOf, MOUNTER, unreadableImageError } from '../../restic/image.js';
import type { Located, Version } from './model.js';

export interface SnapshotVersion {
  readonly version: Version;
  /** Writes it to a new path, in a directory that only root can enter. */
  readonly copyTo: (ctx: Ctx, target: string) => Promise<void>;
}

export interface SnapshotVersions {
  readonly found: SnapshotVersion[];
  readonly problems: string[];
}

/** A job mostly waits for its container. */
const JOBS_AT_ONCE = 4;
const TYPES: Readonly<Record<string, string>> = { f: 'file', d: 'dir', l: 'symlink', directory: 'dir' };

/** @param only the name of a snapshot */
export async function findInSnapshots(
  ctx: Ctx,
  deps: BackupDeps,
  located: Located,
  only: string | undefined,
): Promise<SnapshotVersions> {
  const isWanted = ({ name }: { readonly name: string }) => only === undefined || name === only;
  const result: SnapshotVersions = { found: [], problems: [] };
  const { place, project } = located;
  const volume = place?.kind === 'volume' ? deps.records.readableVolume(place.source) : null;
  if (volume !== null && !isReachableFrom(volume, deps.node)) {
    const host = deps.records.nodeName(storingNode(volume) ?? '');
    result.problems.push(`the snapshots of volume ${volume.name} are on host ${host}: run the command there`);
  } else if (volume !== null) {
    const waiting = (await deps.snapshots.list(ctx, volume.name)).filter(isWanted);
    const work = async () => {
      for (let snapshot = waiting.pop(); snapshot; snapshot = waiting.pop())
        try {
          result.found.push(...(await findInVolume(ctx, deps, { volume, snapshot, path: located.path })));
        } catch (reason) {
          ctx.signal.throwIfAborted();
          result.problems.push(`cannot read snapshot ${snapshot.name}: ${AppError.from(reason).message}`);
        }
    };
    await Promise.all(Array.from({ length: JOBS_AT_ONCE }, work));
  }
  for (const manifest of (await deps.projects.listSnapshots(project)).filter(isWanted))
    if (!result.found.some(({ version }) => version.id === manifest.name))
      result.found.push(...(await findInManifest(deps, manifest, located)));
  return result;
}

/** A project snapshot has copies of the Compose files and of the small directories. */
async function findInManifest(
  { userDisk }: BackupDeps,
  { createdAt, deployment, directories = [], name }: Manifest,
  { hostPath = '' }: Located,
): Promise<SnapshotVersion[]> {
  const directory = directories.find(({ archive, path }) => archive !== null && isWithin(hostPath, path));
  const file = deployment.files.find(({ copy, path }) => copy !== null && path === hostPath);
  let items: readonly TarItem[] = file ? treeOfFile(file).items : [];
  let top = items[0]?.entry.name ?? '';
  if (directory) {
    items = await readEntries(Buffer.from(directory.archive ?? '', 'base64'));
    top = posix.join(posix.basename(directory.realPath), posix.relative(directory.path, hostPath));
  }
  const [first, ...below] = items.filter(({ entry }) => isWithin(entry.name, top));
  if (first === undefined) return [];
  const { mtime, type } = first.entry;
  const version: Version = {
    source: 'snapshot',
    id: name,
    time: createdAt,
    type: TYPES[type] ?? type,
    sizeBytes: first.content.length,
    modifiedAt: directory && mtime.toISOString(),
  };
  const copyTo = async (ctx: Ctx, realPath: string) => {
    const renamed = [first, ...below].map(({ content, entry }) => ({
      content,
      entry: { ...entry, name: posix.join(posix.basename(realPath), posix.relative(top, entry.name)) },
    }));
    await userDisk.place(ctx, { realPath, items: renamed }, 'fail');
  };
  return [{ version, copyTo }];
}

interface InVolume {
  readonly volume: VolumeRecord;
  readonly snapshot: { readonly name: string; readonly createdAt: string };
  /** Begins with `/`. */
  readonly path: string;
}

async function findInVolume(ctx: Ctx, deps: BackupDeps, where: InVolume): Promise<SnapshotVersion[]> {
  const source = posix.resolve(DATA_PATH, `.${where.path}`);
  // Unlike `stat`, this follows no link on the way. It enters only the directories above the path.
  const command = ['find', DATA_PATH, '-path', literalPattern(source), '-printf', '%y %s %T@\n', '-quit'];
  for (let above = posix.dirname(source); above !== '/'; above = posix.dirname(above))
    command.push('-o', '-path', literalPattern(above));
  const [line] = await runInSnapshot(ctx, deps, where, { command: [...command, '-o', '-prune'] });
  if (line === undefined) return [];
  const [letter = '', size, seconds] = line.split(' ');
  const version: Version = {
    source: 'snapshot',
    id: where.snapshot.name,
    time: where.snapshot.createdAt,
    type: TYPES[letter] ?? 'special',
    sizeBytes: letter === 'f' ? Number(size) : 0,
    modifiedAt: new Date(Number(seconds) * 1000).toISOString(),
  };
  const copyTo = async (caller: Ctx, target: string) => {
    const wanted = { source: posix.dirname(target), target: '/target', isReadOnly: false };
    await deps.userDisk.withMount(caller, wanted, (mount) =>
      runInSnapshot(caller, deps, where, {
        command: ['cp', '--archive', '-T', '--', source, posix.join(mount.target, posix.basename(target))],
        mounts: [mount],
        capabilities: ['CHOWN', 'FOWNER', 'FSETID'],
      }),
    );
  };
  return [{ version, copyTo }];
}

/** Runs a program that sees the files of the snapshot at `/data`, and returns its lines. */
function runInSnapshot(
  ctx: Ctx,
  { jobs, pools }: BackupDeps,
  { snapshot, volume }: InVolume,
  { capabilities = [], command, mounts = [] }: Pick<Job, 'capabilities' | 'command' | 'mounts'>,
): Promise<string[]> {
  const { fs, gid, mode, sectorBytes, uid } = volume;
  return poolOf(pools, volume).snapshots.read(ctx, replicaOf(volume), snapshot.name, async (file) => {
    const image = imageAccessOf({ file, fs, sectorBytes, isFormatted: false, owner: { uid, gid, mode } });
    const lines: string[] = [];
    const { code, errors } = await jobs.run(ctx, {
      name: `read-${randomBytes(6).toString('hex')}`,
      command: [...image.prefix, MOUNTER, 'confine', ...command],
      mounts: [...image.mounts.map((one) => ({ ...one, isReadOnly: true })), ...mounts],
      mountsImages: true,
      capabilities: ['SYS_ADMIN', 'MKNOD', 'SETPCAP', 'DAC_OVERRIDE', ...capabilities],
      onLine: (line) => lines.push(line),
    });
    if (code === CANNOT_MOUNT) throw unreadableImageError(errors);
    if (code !== 0) throw new AppError('conflict', plain(errors.at(-1) ?? `${command[0] ?? ''} has failed`));
    return lines;
  });
}
