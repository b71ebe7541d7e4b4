/**
 * The `mkfs` option: which arguments users may pass to mkfs.ext4 and mkfs.xfs.
 *
 * Any user who may create volumes controls this string, and it becomes arguments of a root process. So only
 * listed flags and values are allowed.
 *
 * INVARIANTS
 * - No shell sees the string: it is split at blanks, without quoting.
 * - Accepted arguments contain no path, no device, and no size or offset of the file system. None forces the
 *   format, skips writing, or uses another device (-F -f -n -r -J device= -l logdev= -E offset= -U ...).
 * - Each flag appears at most once.
 *
 * Flags that the driver sets itself (ext4 -E and -q, xfs -K) are rejected, because they would override the
 * driver's values. For example, the driver disables the discard during mkfs, because discarding a large
 * volume takes longer than Docker waits.
 *
 * Combinations that only the tool rejects are accepted here: the first mount fails with the tool's message.
 */
import { AppError } from '../../errors.js';
import { quote } from '../../lib/text.js';
import { assignments, features, label, matching, oneOf, wholeNumber, type ValueRule } from './value-rule.js';
import type { FileSystem } from '../values.js';

/** The allowed flags, each with the rule for its value. */
type Flags = ReadonlyMap<string, ValueRule>;

const bit = oneOf('0', '1');

const ext4: Flags = new Map<string, ValueRule>([
  ['-m', matching(/^([0-4]?\d(\.\d{1,2})?|50)$/, 'a percentage from 0 to 50')],
  ['-i', wholeNumber(1024, 67_108_864)],
  ['-I', oneOf('256', '512', '1024')],
  ['-b', oneOf('1024', '2048', '4096')],
  ['-N', wholeNumber(16, 4_294_967_295)],
  ['-L', label(16)],
  ['-T', oneOf('default', 'small', 'big', 'huge', 'news', 'largefile', 'largefile4')],
  [
    '-O',
    features(
      '64bit',
      'dir_index',
      'dir_nlink',
      'ea_inode',
      'extra_isize',
      'fast_commit',
      'flex_bg',
      'has_journal',
      'huge_file',
      'inline_data',
      'large_dir',
      'large_file',
      'metadata_csum',
      'metadata_csum_seed',
      'orphan_file',
      'project',
      'quota',
      'resize_inode',
      'sparse_super',
      'uninit_bg',
      'verity',
    ),
  ],
]);

const xfs: Flags = new Map<string, ValueRule>([
  ['-m', assignments({ reflink: bit, finobt: bit, rmapbt: bit, bigtime: bit, inobtcount: bit })],
  [
    '-i',
    assignments({
      size: oneOf('512', '1024', '2048'),
      maxpct: wholeNumber(0, 100),
      sparse: bit,
      nrext64: bit,
    }),
  ],
  ['-n', assignments({ size: oneOf('4096', '8192', '16384', '32768', '65536') })],
  ['-s', assignments({ size: oneOf('512', '4096') })],
  ['-b', assignments({ size: oneOf('1024', '2048', '4096') })],
  ['-L', label(12)],
]);

const flagsOf: Readonly<Record<FileSystem, Flags>> = { ext4, xfs };

/** Lists the allowed flags of a file system's mkfs, for users. */
export function describeMkfsOptions(fs: FileSystem): string {
  return Array.from(flagsOf[fs].keys(), (flag) => `${flag} VALUE`).join(', ');
}

/** Splits `-m0` into flag and value. Returns other tokens unchanged. */
function splitFlag(flags: Flags, token: string): readonly string[] {
  const short = token.slice(0, 2);
  return token.length > 2 && flags.has(short) ? [short, token.slice(2)] : [token];
}

function rejection(fs: FileSystem, problem: string, allowed: string): AppError {
  return new AppError('invalid_argument', `option mkfs: ${problem} for ${fs}; allowed: ${allowed}`);
}

/**
 * Returns the arguments for mkfs, one token each.
 * @throws AppError `invalid_argument`
 */
export function parseMkfsOptions(fs: FileSystem, text: string): string[] {
  const flags = flagsOf[fs];
  const given = text.split(/[ \t]+/).filter((token) => token !== '');
  const tokens = given.flatMap((token) => splitFlag(flags, token));
  const seen = new Set<string>();
  const left = tokens.values();
  for (const flag of left) {
    const rule = flags.get(flag);
    if (rule === undefined) throw rejection(fs, `${quote(flag)} is not allowed`, describeMkfsOptions(fs));
    if (seen.has(flag)) throw rejection(fs, `${flag} is given twice`, 'each flag once');
    seen.add(flag);
    const value = left.next().value ?? '';
    if (!rule.accepts(value)) throw rejection(fs, `${flag} ${quote(value)} is not allowed`, rule.allowed);
  }
  return tokens;
}

/** The sector sizes of the devices of volumes. */
export const sectorSizes = [512, 4096] as const;

export type SectorBytes = (typeof sectorSizes)[number];

/**
 * Returns the sector size for a new volume: 4096, unless the options of mkfs may choose smaller blocks or
 * sectors. With 512, Linux drops direct I/O for a backing file that shares blocks with a snapshot.
 */
export function sectorBytesFor(fs: FileSystem, options: readonly string[]): SectorBytes {
  const valueOf = (flag: string) => options.find((_option, index) => options[index - 1] === flag);
  // With -T, the size of the volume decides about the size of its blocks.
  const chosen = [valueOf('-b') ?? (fs === 'ext4' ? valueOf('-T') : undefined), valueOf('-s')];
  return chosen.every((value) => value === undefined || value.endsWith('4096')) ? 4096 : 512;
}
