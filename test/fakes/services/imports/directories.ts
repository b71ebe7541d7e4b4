/**
 * The directories of a host in memory, for imports. They pass the same contract as the real ones
 * (contract/services/imports/directories-contract.ts).
 *
 * A directory has one file with a text, or none if the text is empty. Texts that differ only in their case
 * have the same size and time, as after a write through a mapping.
 */
import { basename, dirname } from 'node:path';
import type { Ctx } from '../../../../src/context.js';
import { AppError } from '../../../../src/errors.js';
import type {
  Comparison,
  CopyPair,
  Directories,
  Equality,
} from '../../../../src/services/imports/directories.js';

export interface DirectoryWorld {
  /** Path on the host -> what the directory holds. */
  readonly directories: Map<string, string>;
  /** Path on the host -> what tells its directory from others, if that is not the path. */
  readonly identities: Map<string, string>;
  /** Path on the host -> the mountpoints below it. */
  readonly mounts: Map<string, string[]>;
  /** The directories that are immutable. */
  readonly guards: ReadonlySet<string>;
}

export const HIDING_PLACE = '/var/lib/openebs-originals';

/** Runs the work of a method. It can fail before or after that. */
export type RunJob = <T>(method: keyof Directories, ctx: Ctx, work: () => T, pair?: CopyPair) => Promise<T>;

const isEqual = (one: string, other: string, equality: Equality) =>
  equality === 'times' ? one.toLowerCase() === other.toLowerCase() : one === other;

/** @param copies volume ID -> what the volume holds. Its path is `ID/data`, in any directory. */
export function createFakeDirectories(
  { directories, guards, identities, mounts }: DirectoryWorld,
  copies: Map<string, string>,
  job: RunJob,
  idOfVolume: (name: string) => string = (name) => name,
): Directories {
  const read = (directory: string) => {
    const content = directories.get(directory);
    if (content === undefined) throw new AppError('not_found', `the directory ${directory} does not exist`);
    return content;
  };
  const idOf = ({ to }: CopyPair) => basename(dirname(to));
  const rename = (from: string, to: string) => {
    if (guards.has(from) || guards.has(to)) throw new AppError('internal', 'operation not permitted');
    if ((directories.get(to) ?? '') !== '')
      throw new AppError('conflict', `${to} has other files now: move them away`);
    directories.set(to, read(from)).delete(from);
    identities.set(to, identities.get(from) ?? from).delete(from);
  };
  const inspect = (directory: string) => {
    if (!directories.has(directory)) return null;
    const below = mounts.get(directory) ?? [];
    const identity = [identities.get(directory) ?? directory, ...below].join();
    return { identity, isEmpty: read(directory) === '', mounts: below };
  };
  const readOrigin = ({ from }: CopyPair) => {
    if (from.isVolumeItself) return copies.get(idOfVolume(from.directory)) ?? '';
    if (inspect(from.directory)?.identity !== from.identity)
      throw new AppError('not_found', 'another directory');
    return read(from.directory);
  };
  const readCopy = (pair: CopyPair) =>
    pair.from.isVolumeItself ? read(pair.to) : (copies.get(idOf(pair)) ?? '');
  // No file here has a time of its last change, so each counts as changed.
  const differs = (pair: CopyPair, comparison: Comparison) =>
    !isEqual(readCopy(pair), readOrigin(pair), comparison === 'times' ? 'times' : 'contents');
  return {
    inSeries: (_ctx, _series, work) => work(),
    inspect: (ctx, directory) => job('inspect', ctx, () => inspect(directory)),
    measure: (ctx, directory) => job('measure', ctx, () => ({ bytes: read(directory).length, files: 1 })),
    copy: (ctx, pair, comparison) =>
      job('copy', ctx, () => {
        // No file here is large.
        if (!differs(pair, comparison === 'contents' ? 'contents' : 'times')) return;
        if (pair.from.isVolumeItself) directories.set(pair.to, readOrigin(pair));
        else copies.set(idOf(pair), readOrigin(pair));
      }),
    compare: (ctx, pair, equality) =>
      job('compare', ctx, () => (differs(pair, equality) ? 'file' : null), pair),
    hasChanged: (ctx, pair) => job('compare', ctx, () => differs(pair, 'contents')),
    flush: (ctx, directory, isVolume) =>
      job('flush', ctx, () => {
        if (isVolume !== true) read(directory);
      }),
    create: (ctx, directory) =>
      job('create', ctx, () => void directories.set(directory, directories.get(directory) ?? '')),
    discard: (ctx, directory) => job('discard', ctx, () => void directories.delete(directory)),
    hidingPlaceOf: () => Promise.resolve(HIDING_PLACE),
    hide: (ctx, { from, to }) =>
      job('hide', ctx, () => {
        if (directories.has(from) && !directories.has(to)) rename(from, to);
      }),
    rename: (ctx, { from, to }) =>
      job('rename', ctx, () => {
        if (directories.has(from)) rename(from, to);
      }),
    setAside: (ctx, { from, to }) =>
      job('setAside', ctx, () => {
        if (directories.has(from)) rename(from, to);
      }),
    putBack: (ctx, { from, to }) =>
      job('putBack', ctx, () => {
        if (directories.has(from) && directories.get(to) === '') directories.delete(to);
        if (directories.has(to)) rename(to, from);
        return directories.has(from);
      }),
    syncVolumes: (ctx) => job('syncVolumes', ctx, () => undefined),
  };
}
