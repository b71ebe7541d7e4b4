/**
 * What users choose when they create a volume: `docker volume create -o NAME=VALUE`. The size and a few
 * others can change later.
 *
 * To add an option, add an entry to `volumeOptions`. That entry defines the validation of the value, the
 * field of the volume's record (cluster/state/records.ts), the comparison when the volume is created again,
 * `docker volume inspect`, `-o help` and the table in docs/volumes.md. The functions get the options
 * of services as a parameter. Their values are further fields of the same objects.
 */
import { isDeepStrictEqual } from 'node:util';
import { z } from 'zod';
import { accessModes, type FileSystem, fileSystems, poolPattern, sizeLimits } from '../values.js';
import { AppError } from '../../errors.js';
import { formatSize, parseSize, sizeSyntax, roundSize, UP_TO_DISK } from '../../lib/size.js';
import { SNAPSHOT_NAME } from '../../lib/snapshot-names.js';
import { nearest, quote } from '../../lib/text.js';
import { describeMkfsOptions, parseMkfsOptions, type SectorBytes, sectorBytesFor } from './mkfs-options.js';
import { describeMountOptions, parseMountOptions } from './mount-options.js';
import { type Description, otherOptions } from './other-options.js';
import { option, type ServiceOptions, type VolumeOption } from './volume-option.js';

const readNumber = (text: string) => (/^(0|[1-9]\d{0,14})$/.test(text) ? Number(text) : null);

/** 2^32 - 1 is not allowed: for chown, (uid_t)-1 means "do not change". */
const maxOwner = 2 ** 32 - 2;
const owner = z.int().min(0).max(maxOwner);

function showSize(bytes: number): string {
  const { text, isExact } = roundSize(bytes);
  return isExact ? text : `${String(bytes)} bytes`;
}

function isOrigin(text: string): boolean {
  const [, volume, snapshot] = /^([a-zA-Z0-9][a-zA-Z0-9_.-]{1,254})(?:@(.*))?$/s.exec(text) ?? [];
  return text === '' || (volume !== undefined && (snapshot === undefined || SNAPSHOT_NAME.test(snapshot)));
}

const provisions = ['thin', 'thick'] as const;

/** The declaration of each option, by its field in the volume's record. */
export const volumeOptions = {
  sizeBytes: option({
    name: 'size',
    otherNames: ['capacity'],
    meaning: 'size',
    allowed: `${sizeSyntax}, e.g. 10G or 1.5GiB; from ${formatSize(sizeLimits.minBytes.ext4)} to ${formatSize(sizeLimits.maxBytes)}`,
    record: z.int().min(1).max(sizeLimits.maxBytes),
    fallback: null,
    read: (text) => parseSize(text, sizeLimits.multipleBytes),
    show: showSize,
    isInspected: true,
    inClone: 'default',
  }),
  autogrowBytes: option({
    name: 'autogrow',
    otherNames: ['maxsize', 'autoresize'],
    meaning: 'the volume grows by half whenever it is 90 % full, up to this size',
    allowed:
      'a size, e.g. 100G, that is at least the option size; disk: always as large as the disk of its pool; 0: never',
    record: z.int().min(0).max(sizeLimits.maxBytes),
    fallback: 0,
    read: (text) => (text === 'disk' ? UP_TO_DISK : parseSize(text, sizeLimits.multipleBytes)),
    show: showAutogrow,
    isChangeable: true,
    isInspected: true,
  }),
  fs: option({
    name: 'fs',
    otherNames: ['fstype', 'filesystem', 'filesystemtype', 'type'],
    meaning: 'file system',
    allowed: fileSystems.join(', '),
    record: z.enum(fileSystems),
    fallback: null,
    isInspected: true,
    inClone: 'same',
  }),
  mkfsOptions: option({
    name: 'mkfs',
    otherNames: ['fsopts', 'mkfsopts'],
    meaning: 'options for mkfs, such as "-m 0 -i 16384"',
    allowed: 'see below',
    record: z.array(z.string().regex(/^[A-Za-z0-9^_.,=-]{1,400}$/)).readonly(),
    fallback: [],
    read: (text, fs) => parseMkfsOptions(fs, text),
    show: (options) => options.join(' '),
    inClone: 'same',
  }),
  mountOptions: option({
    name: 'mount',
    otherNames: ['o', 'mountopts', 'mountoptions'],
    meaning: 'mount options, such as "noatime,commit=30"',
    allowed: 'see below',
    record: z.array(z.string().regex(/^[a-z0-9_=:-]{1,80}$/)).readonly(),
    fallback: [],
    read: (text, fs) => parseMountOptions(fs, text),
    show: (options) => options.join(','),
    inClone: 'default',
  }),
  uid: option({
    name: 'uid',
    otherNames: ['fsowner'],
    meaning: 'owner of the root directory',
    allowed: `a number from 0 to ${String(maxOwner)}`,
    record: owner,
    fallback: 0,
    read: readNumber,
    inClone: 'same',
  }),
  gid: option({
    name: 'gid',
    meaning: 'group of the root directory',
    allowed: `a number from 0 to ${String(maxOwner)}`,
    record: owner,
    fallback: 0,
    read: readNumber,
    inClone: 'same',
  }),
  mode: option({
    name: 'mode',
    otherNames: ['fsmode'],
    meaning: 'permissions of the root directory',
    allowed: 'four octal digits, e.g. 0755 or 1777 (in YAML in quotes: "0755")',
    record: z.int().min(0).max(0o7777),
    fallback: 0o755,
    // Requires four digits, because YAML turns an unquoted 0777 into 511, which would be another valid mode.
    read: (text) => (/^(0o)?[0-7]{4}$/.test(text) ? Number.parseInt(text.slice(-4), 8) : null),
    show: (mode) => mode.toString(8).padStart(4, '0'),
    inClone: 'same',
  }),
  pool: option({
    name: 'pool',
    otherNames: ['storagepool'],
    meaning: 'pool that stores the volume',
    allowed: 'up to 63 lower case letters, digits, "_", "." and "-", starting with a letter or a digit',
    record: z.string().regex(poolPattern),
    fallback: null,
    isInspected: true,
    inClone: 'same',
  }),
  access: option({
    name: 'access',
    meaning: 'how the host that stores the volume attaches it; auto: directly',
    allowed: accessModes.join(', '),
    record: z.enum(accessModes),
    fallback: 'auto',
    inClone: 'default',
  }),
  provision: option({
    name: 'provision',
    otherNames: ['provisioning', 'thinprovisioned'],
    meaning: 'thin: takes disk space when data is written; thick: takes all at once',
    allowed: provisions.join(', '),
    record: z.enum(provisions),
    fallback: 'thin',
    isInspected: true,
  }),
  from: option({
    name: 'from',
    otherNames: ['clone', 'source', 'origin'],
    meaning: 'the volume begins as a copy of another volume, or of its snapshot',
    allowed: 'VOLUME or VOLUME@SNAPSHOT',
    record: z.string().refine(isOrigin),
    fallback: '',
    isInspected: true,
  }),
};

/** The checked values of all options of a volume. */
export type VolumeOptions = {
  readonly [Field in keyof typeof volumeOptions]: z.output<(typeof volumeOptions)[Field]['record']>;
};

/** The settings DEFAULT_SIZE, DEFAULT_FS and DEFAULT_POOL. */
export type OptionDefaults = Pick<VolumeOptions, 'sizeBytes' | 'fs' | 'pool'>;

/**
 * The options of the volume's root directory. Docker replaces them when it copies an image's directory into
 * the empty volume. The plugin then sets those again that the user gave (volumes/using/kept-owners.ts).
 */
export const directoryOptions = ['uid', 'gid', 'mode'] as const;

export type DirectoryOption = (typeof directoryOptions)[number];

/** The options with which a volume is created. */
export interface VolumeSpec extends VolumeOptions {
  /** The sector size of its device. Its file system is made for that size, so it never changes. */
  readonly sectorBytes: SectorBytes;
  /** Which of `directoryOptions` the user gave. */
  readonly given?: readonly DirectoryOption[] | undefined;
  /** Another program has made its file system, in the RBD image of this name. */
  readonly importedImage?: string | undefined;
}

type Entry = readonly [field: string, option: VolumeOption<unknown>];

function entriesOf(ofServices: ServiceOptions): Entry[] {
  return [...Object.entries(volumeOptions), ...Object.entries(ofServices)];
}

/**
 * The codec of a volume's record does not check the options of services, so one may be missing or damaged. It
 * then counts as its default: a damaged value would get into a backup, and its restore would reject it.
 */
function valueOf(values: object, [field, { fallback, record }]: Entry): unknown {
  const value: unknown = Reflect.get(values, field);
  const isValid = Object.hasOwn(volumeOptions, field) || record.safeParse(value).success;
  return isValid ? (value ?? fallback) : fallback;
}

/** The fields of the volume's record. */
export const recordedOptions = Object.fromEntries(
  entriesOf({}).map(([field, { record, fallback }]) => [
    field,
    fallback === null ? record : record.default(fallback),
  ]),
) as { [Field in keyof VolumeOptions]: z.ZodType<VolumeOptions[Field]> };

function fallbackOf(entry: Entry, defaults: OptionDefaults): unknown {
  const [, { fallback }] = entry;
  return fallback ?? valueOf(defaults, entry);
}

function textOf<T>(option: VolumeOption<T>, value: T): string {
  return option.show ? option.show(value) : String(value);
}

/** Name, default, meaning and allowed values of each option, for `-o help` and docs/volumes.md. */
export function optionTable(
  defaults: OptionDefaults,
  ofServices: ServiceOptions = {},
): (readonly [name: string, fallback: string, meaning: string, allowed: string])[] {
  return [
    ...entriesOf(ofServices).map((entry) => {
      const [, option] = entry;
      const { name, meaning, allowed } = option;
      return [name, textOf(option, fallbackOf(entry, defaults)), meaning, allowed] as const;
    }),
    ...otherOptions.map(
      ({ name, fallback, meaning, allowed }) => [name, fallback, meaning, allowed] as const,
    ),
  ];
}

/** The answer to `-o help`. */
function describeOptions(defaults: OptionDefaults, ofServices: ServiceOptions): string[] {
  const rows = [['OPTION', 'DEFAULT', 'MEANING', 'ALLOWED'] as const, ...optionTable(defaults, ofServices)];
  const widths = [0, 1, 2].map((column) => Math.max(...rows.map((row) => row[column]?.length ?? 0)));
  const lines = rows.map((row) => row.map((cell, column) => cell.padEnd(widths[column] ?? 0)).join('  '));
  const lists = fileSystems.flatMap((fs) => [
    `mkfs for ${fs}: ${describeMkfsOptions(fs)}`,
    `mount for ${fs}: ${describeMountOptions(fs)}`,
    `size for ${fs}: at least ${formatSize(sizeLimits.minBytes[fs])}`,
  ]);
  return ['options of the driver (nothing was created):', ...lines, '', ...lists];
}

function rejection(name: string, text: string, allowed: string): AppError {
  return new AppError(
    'invalid_argument',
    `option ${name}: ${quote(text)} is not allowed; allowed: ${allowed}`,
  );
}

/** Leaves the value out: the option may be meant for another driver, and have its password. */
function unknownOption(
  name: string,
  described: readonly Pick<Description, 'name' | 'otherNames'>[],
): AppError {
  const names = [...new Set(described.map((option) => option.name))];
  const same = described.find(({ otherNames }) => otherNames?.includes(name.toLowerCase()));
  const near = same?.name ?? nearest(name, names);
  const hint = near === undefined ? '' : `; did you mean ${near}?`;
  return new AppError(
    'invalid_argument',
    `there is no option ${quote(name)}${hint}; allowed: ${names.join(', ')}. "-o help" explains them`,
  );
}

/**
 * @param ofCommand the names of further options that the user's command takes
 * @throws AppError `invalid_argument` with the most similar name
 */
export function rejectUnknownOptions(
  names: readonly string[],
  ofServices: ServiceOptions,
  ofCommand: readonly string[] = [],
): void {
  const ofVolumes = [...entriesOf(ofServices).map(([, option]) => option), ...otherOptions];
  const described = [...ofCommand.map((name) => ({ name })), ...ofVolumes];
  // `node` is Swarm's word for the option `host`.
  const unknown = names.find((name) => name !== 'node' && !described.some((known) => known.name === name));
  if (unknown !== undefined) throw unknownOption(unknown, described);
}

function parseValue<T>(option: VolumeOption<T>, text: string, fs: FileSystem): T {
  const parsed = option.record.safeParse(readText(option, text, fs));
  if (parsed.success) return parsed.data;
  throw rejection(option.name, text, option.allowed);
}

/** The errors of `read` name only the wrong item of a list, so this adds the complete text. */
function readText<T>(option: VolumeOption<T>, text: string, fs: FileSystem): unknown {
  try {
    return option.read ? option.read(text, fs) : text;
  } catch (reason) {
    const { code, message } = AppError.from(reason);
    throw new AppError(code, `${message} (given: ${quote(text, 200)})`, { cause: reason });
  }
}

function showAutogrow(bytes: number): string {
  if (bytes === UP_TO_DISK) return 'disk';
  return bytes === 0 ? '0' : showSize(bytes);
}

function rejectIfTooSmall({ sizeBytes, fs }: VolumeOptions, text = ''): void {
  const least = sizeLimits.minBytes[fs];
  if (sizeBytes >= least) return;
  const unitMissing = /^\d+$/.test(text) ? ` (did you mean ${text}G?)` : '';
  throw rejection('size', text, `at least ${formatSize(least)} for ${fs}${unitMissing}`);
}

function rejectIfAboveAutogrow({ sizeBytes, autogrowBytes }: VolumeOptions, text = ''): void {
  if (autogrowBytes === 0 || autogrowBytes >= sizeBytes) return;
  throw rejection('autogrow', text, `0, or at least the size of the volume, ${formatSize(sizeBytes)}`);
}

/**
 * Turns the strings of `-o key=value` into a spec.
 * @throws AppError `invalid_argument` with the option, its value and the allowed values; for `help`, with the
 * table of options
 */
export function parseOptions(
  options: Readonly<Record<string, string>>,
  defaults: OptionDefaults,
  ofServices: ServiceOptions = {},
): VolumeSpec {
  const entries = entriesOf(ofServices);
  const given = new Map(Object.entries(options));
  if (given.has('help')) throw new AppError('invalid_argument', describeOptions(defaults, ofServices));
  rejectUnknownOptions([...given.keys()], ofServices);
  const fs = parseValue(volumeOptions.fs, given.get('fs') ?? defaults.fs, defaults.fs);
  // A default that suits ext4 must not refuse an xfs, which `project protect` chooses by itself.
  const fitting = { ...defaults, sizeBytes: Math.max(defaults.sizeBytes, sizeLimits.minBytes[fs]) };
  const values = entries.map((entry) => {
    const [field, option] = entry;
    const text = given.get(option.name);
    return [field, text === undefined ? fallbackOf(entry, fitting) : parseValue(option, text, fs)] as const;
  });
  // The cast: TypeScript does not know that `fromEntries` returns all fields.
  const spec = Object.fromEntries(values) as unknown as VolumeOptions;
  rejectIfTooSmall(spec, given.get(volumeOptions.sizeBytes.name));
  rejectIfAboveAutogrow(spec, given.get(volumeOptions.autogrowBytes.name));
  const ofDirectory = directoryOptions.filter((field) => given.has(volumeOptions[field].name));
  const sectorBytes = sectorBytesFor(spec.fs, spec.mkfsOptions);
  return { ...spec, sectorBytes, ...(ofDirectory.length > 0 && { given: ofDirectory }) };
}

/**
 * Turns the strings of `volume update -o key=value` into the new values, by field.
 * @throws AppError `invalid_argument`, also for an option that cannot change
 */
export function parseChanges(
  options: Readonly<Record<string, string>>,
  volume: VolumeOptions,
  ofServices: ServiceOptions = {},
): Partial<VolumeOptions> {
  const changeable = entriesOf(ofServices).filter(([, { isChangeable }]) => isChangeable === true);
  const values = Object.entries(options).map(([name, text]) => {
    const entry = changeable.find(([, option]) => option.name === name);
    if (entry !== undefined) return [entry[0], parseValue(entry[1], text, volume.fs)] as const;
    const names = changeable.map(([, option]) => option.name).join(', ');
    const hint =
      name === volumeOptions.sizeBytes.name ? '. For the size, use "docker openebs volume resize"' : '';
    throw new AppError(
      'invalid_argument',
      `option ${quote(name)} cannot be changed; allowed: ${names}${hint}`,
    );
  });
  const changes: Partial<VolumeOptions> = Object.fromEntries(values);
  if (changes.autogrowBytes !== undefined)
    rejectIfAboveAutogrow({ ...volume, ...changes }, options[volumeOptions.autogrowBytes.name]);
  return changes;
}

/**
 * Checks the value of the option `from`, and returns it.
 * @throws AppError `invalid_argument`
 */
export function parseOrigin(text: string): string {
  return parseOption(volumeOptions.from, text);
}

/**
 * Checks the value of one option that does not depend on the file system, and returns it.
 * @throws AppError `invalid_argument`
 */
export function parseOption<T>(option: VolumeOption<T>, text: string): T {
  return parseValue(option, text, 'ext4');
}

/**
 * Like `parseOptions` for a clone: options that the user has not given follow its origin.
 * @throws AppError `invalid_argument`
 */
export function parseCloneOptions(
  options: Readonly<Record<string, string>>,
  origin: VolumeSpec,
  ofServices: ServiceOptions = {},
): VolumeSpec {
  const inherited = entriesOf(ofServices)
    .filter(([, { name, inClone }]) => inClone !== undefined && !Object.hasOwn(options, name))
    .map((entry) => [entry[0], valueOf(origin, entry)] as const);
  const { sectorBytes, given, importedImage } = origin;
  const fixed = { sectorBytes, given, ...(importedImage !== undefined && { importedImage }) };
  return { ...parseOptions(options, origin, ofServices), ...Object.fromEntries(inherited), ...fixed };
}

/** Like `describeDifference`, but only for the options that a clone must share with its origin. */
export function describeCloneDifference(
  origin: VolumeOptions,
  clone: VolumeOptions,
  ofServices: ServiceOptions = {},
): string | undefined {
  const free = entriesOf(ofServices)
    .filter(([, { inClone }]) => inClone !== 'same')
    .map(([field]) => field);
  return describeDifference(origin, clone, free, ofServices);
}

/**
 * Describes the first different option, e.g. `fs is ext4, requested xfs`. Undefined: the options are equal.
 * Ignores `given`: an explicit value can equal the default.
 * @param ignored fields that may differ
 */
export function describeDifference(
  existing: VolumeOptions,
  wanted: VolumeOptions,
  ignored: readonly string[] = [],
  ofServices: ServiceOptions = {},
): string | undefined {
  const different = entriesOf(ofServices).find(
    (entry) =>
      !ignored.includes(entry[0]) && !isDeepStrictEqual(valueOf(existing, entry), valueOf(wanted, entry)),
  );
  if (different === undefined) return undefined;
  const [, option] = different;
  const [is, requested] = [valueOf(existing, different), valueOf(wanted, different)].map((value) => {
    const text = textOf(option, value);
    return Array.isArray(value) || text === '' ? quote(text, 200) : text;
  });
  return `${option.name} is ${is ?? ''}, requested ${requested ?? ''}`;
}

/** Like `describeDifference`, but only for the options with these names. */
export function describeDifferenceIn(
  names: readonly string[],
  existing: VolumeOptions,
  wanted: VolumeOptions,
  ofServices: ServiceOptions,
): string | undefined {
  const others = entriesOf(ofServices).flatMap(([field, { name }]) => (names.includes(name) ? [] : field));
  return describeDifference(existing, wanted, others, ofServices);
}

/** The options that `docker volume inspect` shows, by field. Leaves out empty texts. */
export function inspectedOptions(volume: VolumeOptions, ofServices: ServiceOptions): Partial<VolumeOptions> {
  const shown = entriesOf(ofServices).filter(([, { isInspected }]) => isInspected === true);
  const values = shown.map((entry) => [entry[0], valueOf(volume, entry)] as const);
  return Object.fromEntries(values.filter(([, value]) => value !== ''));
}

/** Returns the names of the options that `formatOptions` can return. */
export function formattedOptionNames(ofServices: ServiceOptions): string[] {
  return entriesOf(ofServices).flatMap(([field, { name }]) => (field === 'from' ? [] : name));
}

/**
 * Returns the texts of `-o` that create an equal volume. Leaves out what is the default on every host, and
 * the origin of a clone.
 */
export function formatOptions(spec: VolumeSpec, ofServices: ServiceOptions): Record<string, string> {
  // A resize by hand can pass the limit of `autogrow`, which a new volume would reject.
  const autogrowBytes = spec.autogrowBytes < spec.sizeBytes ? 0 : spec.autogrowBytes;
  const volume = { ...spec, autogrowBytes, from: '' };
  const given = new Set<string>(spec.given);
  const texts = entriesOf(ofServices).flatMap((entry) => {
    const [field, option] = entry;
    const value = valueOf(volume, entry);
    const isDefault = !given.has(field) && isDeepStrictEqual(value, option.fallback);
    return isDefault ? [] : [[option.name, textOf(option, value)] as const];
  });
  // `formatSize` appends "bytes" to an odd size, which `parseSize` does not accept.
  return Object.fromEntries(texts.map(([name, text]) => [name, text.replace(/^(\d+) bytes$/, '$1')]));
}
