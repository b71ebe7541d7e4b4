import { AppError } from '../../errors.js';
import { nearest, quote } from '../../lib/text.js';
import { matching, oneOf, wholeNumber, type ValueRule } from './value-rule.js';
import type { FileSystem } from '../values.js';

/**
 * The `mount` option: an allow-list, as in mkfs-options.ts. These options are excluded on purpose:
 * - options that name a device or a path (journal_path, logdev)
 * - options that skip recovery or checks (norecovery, nouuid)
 * - errors=panic, which stops the host
 * - `ro`, because the driver must create the volume's root directory. For read-only containers Docker has `-v
 *   NAME:/path:ro`.
 */
type Rules = ReadonlyMap<string, readonly (ValueRule | null)[]>; // null: without a value

/** Combines the `plain` options, which have no value, and the `valued` ones. An option can be in both. */
function rules(plain: readonly string[], valued: Readonly<Record<string, ValueRule>>): Rules {
  const map = new Map<string, readonly (ValueRule | null)[]>(plain.map((name) => [name, [null]]));
  for (const [name, rule] of Object.entries(valued)) map.set(name, [...(map.get(name) ?? []), rule]);
  return map;
}

const common = [
  'noatime',
  'relatime',
  'strictatime',
  'nodiratime',
  'lazytime',
  'nolazytime',
  'nosuid',
  'nodev',
  'noexec',
  'sync',
  'dirsync',
  'discard',
  'nodiscard',
];
const commitSeconds = wholeNumber(1, 900);

const rulesOf: Readonly<Record<FileSystem, Rules>> = {
  ext4: rules(
    [
      ...common,
      'barrier',
      'nobarrier',
      'delalloc',
      'nodelalloc',
      'auto_da_alloc',
      'noauto_da_alloc',
      'journal_checksum',
      'nojournal_checksum',
      'acl',
      'noacl',
      'user_xattr',
      'noinit_itable',
      'usrquota',
      'grpquota',
      'prjquota',
      'noquota',
    ],
    {
      barrier: oneOf('0', '1'),
      commit: commitSeconds,
      data: oneOf('ordered', 'journal', 'writeback'),
      errors: oneOf('continue', 'remount-ro'),
      init_itable: wholeNumber(1, 1000),
    },
  ),
  xfs: rules(
    [
      ...common,
      'inode32',
      'inode64',
      'largeio',
      'nolargeio',
      'filestreams',
      'swalloc',
      'noalign',
      'wsync',
      'usrquota',
      'grpquota',
      'prjquota',
      'uquota',
      'gquota',
      'pquota',
      'noquota',
    ],
    {
      allocsize: matching(/^(4|8|16|32|64|128|256|512)k$|^(1|2|4|8|16|32|64|128|256|512)m$|^1g$/, '4k to 1g'),
      logbsize: oneOf('32k', '64k', '128k', '256k'),
      logbufs: wholeNumber(2, 8),
    },
  ),
};

/** Lists the allowed mount options of a file system with their values, for users. */
export function describeMountOptions(fs: FileSystem): string {
  return Array.from(rulesOf[fs], ([name, forms]) => {
    const rule = forms.find((form) => form !== null);
    if (!rule) return name;
    return forms.includes(null) ? `${name}[=${rule.allowed}]` : `${name}=${rule.allowed}`;
  }).join(', ');
}

function parseOne(fs: FileSystem, item: string): string {
  const equals = item.indexOf('=');
  const name = equals < 0 ? item : item.slice(0, equals);
  const forms = rulesOf[fs].get(name);
  if (forms === undefined) {
    const near = nearest(name, [...rulesOf[fs].keys()]);
    const hint = near === undefined ? '' : ` (did you mean ${near}?)`;
    throw rejection(`${quote(item)} is not allowed for ${fs}${hint}`, describeMountOptions(fs));
  }
  const accepted = forms.some((form) =>
    form === null ? equals < 0 : equals >= 0 && form.accepts(item.slice(equals + 1)),
  );
  if (accepted) return name;
  const allowed = forms.map((form) => (form === null ? name : `${name}=${form.allowed}`)).join(' or ');
  throw rejection(`${quote(item)} is not allowed for ${fs}`, allowed);
}

function rejection(problem: string, allowed: string): AppError {
  return new AppError('invalid_argument', `option mount: ${problem}; allowed: ${allowed}`);
}

/**
 * Returns the mount options, one item each.
 * @throws AppError `invalid_argument`
 */
export function parseMountOptions(fs: FileSystem, text: string): string[] {
  if (text.trim() === '') return [];
  const items = text.split(',').map((item) => item.trim());
  const names = items.map((item) => parseOne(fs, item));
  const twice = names.find((name, index) => names.indexOf(name) !== index);
  if (twice !== undefined) throw rejection(`${twice} is given twice`, 'each option once');
  return items;
}
