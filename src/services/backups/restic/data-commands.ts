/** The commands of restic that read or write the files of a backup, with their mounts and rights. Pure. */
import path from 'node:path';
import type { JobMount } from '../../../dataplane/jobs/jobs.js';
import { AppError } from '../../../errors.js';
import {
  type Backup,
  type BackupIdentity,
  DATA_PATH,
  INCOMPLETE_TAG,
  NO_SPARSE_LIST_TAG,
  OWN_TAG,
  resticHostOf,
  tagsOf,
} from '../format.js';
import { measureWrapper, scanPartsWrapper, scanWrapper } from './backup-files.js';
import type { ResticCommand } from './commands.js';
import { imageAccessOf, imagesAccessOf } from './image.js';
import type { BackupRequest, ResticRestoreRequest, SharedRequest } from './restic.js';
import { originTagsOf, partTagOf, pathInPart, sharedHostOf, sharedTagsOf } from './shared-snapshots.js';

/** Where a repository has a backup. */
export interface Located {
  readonly snapshotId: string;
  /** Known if a list has shown it. */
  readonly type?: Backup['type'];
  /** Its name, if it shares the snapshot. */
  readonly part?: string;
  /** False also if that is unknown. */
  readonly hasNoSparseList?: boolean;
}

export const RESTORE_ROOT = '/target';
const READING = ['DAC_OVERRIDE'];
const WRITING = [...READING, 'CHOWN', 'FOWNER', 'FSETID', 'MKNOD', 'SETFCAP'];

export function pathBelow(top: string, pathInVolume: string): string {
  return path.resolve(top, `.${path.resolve('/', pathInVolume)}`);
}

/** Returns where a snapshot has the files of a backup, and where the job of a restore has them. */
export function dataPathsOf({ part }: Located): { readonly source: string; readonly target: string } {
  return part === undefined
    ? { source: DATA_PATH, target: `${RESTORE_ROOT}${DATA_PATH}` }
    : { source: pathInPart(part, DATA_PATH), target: `${RESTORE_ROOT}/${part}` };
}

function mountsOf({ dataDirectory, live }: BackupRequest): JobMount[] {
  if (live) return [live.mount];
  return dataDirectory === undefined ? [] : [{ source: dataDirectory, target: DATA_PATH, isReadOnly: true }];
}

export function backupCommand(request: BackupRequest): ResticCommand {
  const { dataDirectory, files, identity, image, live } = request;
  const tops = [
    ...((image ?? dataDirectory ?? live) === undefined ? [] : [DATA_PATH]),
    ...files.map((file) => file.path.split('/', 2).join('/')),
  ];
  const tags = [...tagsOf(identity), ...(live ? [NO_SPARSE_LIST_TAG] : [])].map((tag) => `--tag=${tag}`);
  const excludes = (live?.excludes ?? []).map((pattern) => `--exclude=${pattern}`);
  const hasOwners = files.some(({ gid = 0, uid = 0 }) => uid !== 0 || gid !== 0);
  return {
    words: ['backup', '--json', `--host=${resticHostOf(identity)}`, ...tags, ...excludes, ...new Set(tops)],
    files,
    mounts: mountsOf(request),
    ...(image && imageAccessOf(image)),
    ...(tops.includes(DATA_PATH) && {
      keepsAttributes: true,
      wrapper: live ? [] : scanWrapper(files.length),
    }),
    capabilities: READING.concat(hasOwners ? 'CHOWN' : [], image ? 'MKNOD' : []),
  };
}

/** Each part is a path of the snapshot, so restic compares it only with one that has them all. */
export function sharedCommand(common: BackupIdentity, { parts }: SharedRequest): ResticCommand {
  const inPart = ({ name }: BackupIdentity, one: string) => pathInPart(name, one);
  // A name would otherwise be left out of all parts.
  const asPath = (pattern: string) => (pattern.startsWith('/') ? pattern : `${DATA_PATH}/**/${pattern}`);
  const excludes = parts.flatMap(({ identity, live }) =>
    (live?.excludes ?? []).map((one) => `--exclude=${inPart(identity, asPath(one))}`),
  );
  const identities = parts.map(({ identity }) => identity);
  const ofType = common.type === 'volume' ? originTagsOf(identities) : [NO_SPARSE_LIST_TAG];
  const tags = [...sharedTagsOf(common), ...ofType].map((tag) => `--tag=${tag}`);
  const partTags = identities.map(partTagOf);
  const images = new Map(parts.flatMap(({ identity, image }) => (image ? [[identity.name, image]] : [])));
  const files = parts.flatMap((part) =>
    part.files.map((file) => ({ ...file, path: inPart(part.identity, file.path) })),
  );
  const tops = [...identities.map((identity) => inPart(identity, DATA_PATH)), '/openebs'];
  return {
    words: ['backup', '--json', `--host=${sharedHostOf(common)}`, ...tags, ...excludes, ...tops],
    files,
    mounts: parts.flatMap((part) =>
      mountsOf(part).map((mount) => ({ ...mount, target: inPart(part.identity, mount.target) })),
    ),
    ...(images.size > 0 && imagesAccessOf(images)),
    keepsAttributes: true,
    wrapper: common.type === 'volume' ? scanPartsWrapper(files.length, partTags) : measureWrapper(partTags),
    capabilities: READING.concat(images.size > 0 ? 'MKNOD' : []),
  };
}

/** The marker's host `_incomplete` is not a valid volume name, so it cannot collide with a backup. */
export function markCommand(id: string): ResticCommand {
  const tags = [OWN_TAG, `${INCOMPLETE_TAG}${id}`].map((tag) => `--tag=${tag}`);
  return {
    words: ['backup', '--json', '--host=_incomplete', ...tags, '/openebs'],
    files: [{ path: '/openebs/incomplete', content: `Snapshot ${id} lacks files.\n` }],
  };
}

/**
 * Restores `/data` itself, not only what is in it, so that the volume's root directory gets its owner and
 * mode back.
 * @param overwrite `if-changed` does not read a file that has the size and the time of its backup
 */
export function restoreCommand(
  request: ResticRestoreRequest,
  { part, snapshotId }: Located,
  overwrite: 'always' | 'if-changed' = 'always',
): ResticCommand {
  const { dataDirectory, deletesOthers = false, guards, paths = ['/'], verifies = false } = request;
  if (paths.length === 0) throw new AppError('invalid_argument', 'a restore needs at least one path');
  // In a shared snapshot, `/data` is the root and `/NAME` the directory, so that restic writes nothing above.
  const [source, top] =
    part === undefined ? [snapshotId, DATA_PATH] : [`${snapshotId}:${DATA_PATH}`, `/${part}`];
  const includes = paths.map((one) => `--include=${pathBelow(top, one).replaceAll(/[\\[\]*?]/g, '\\$&')}`);
  const options = [
    `--overwrite=${overwrite}`,
    `--target=${RESTORE_ROOT}`,
    `--delete=${String(deletesOthers)}`,
    `--verify=${String(verifies)}`,
  ];
  return {
    words: ['restore', '--json', '--sparse', ...options, ...includes, '--', source],
    mounts: [{ source: dataDirectory, target: `${RESTORE_ROOT}${top}`, isReadOnly: false, ...guards }],
    keepsAttributes: true,
    capabilities: WRITING,
    avoidsCache: verifies,
  };
}
