/**
 * Reads labels such as `traefik.http.routers.web.rule` into a tree of typed values, by the rules of Traefik's
 * Docker provider.
 */
import { AppError } from '../../errors.js';
import type { JsonObject } from '../../lib/json.js';
import { few, nearest, quote } from '../../lib/text.js';
import { type Fields, options, type OptionType } from './options.js';
import { mayBeAtLeast, missingRelease, type Version } from './versions.js';

/** One part of a label's name, with everything below it. */
interface Part {
  readonly name: string;
  /** The first label that has this part, for messages. */
  readonly label: string;
  value?: string;
  /** By name in lower case: Traefik ignores the case. */
  readonly parts: Map<string, Part>;
}

/** YAML allows 1,024 characters for a name, and the escape of one character takes six. */
export const MAX_NAME = 150;
const MAX_DEPTH = 24;
const MAX_MIDDLEWARES = 50;
/** Traefik reads labels that begin like this, and ignores all others. */
const READ = /^(enable$|docker\.|http|tcp|udp|tls\.stores\.default)/i;
/**
 * Labels that are meant for Traefik although it ignores them: those for files, those of Traefik 1, and
 * mistyped ones.
 */
const MEANT =
  /^(tls\.|enabled$|frontend|backend|port$|protocol$)|(^|\.)(routers?|services?|middlewares?|frontend)\./i;

/**
 * True for a label such as `traefik.constraint-label`, which users invent to select containers.
 * @param name without the prefix
 */
export function isInvented(name: string): boolean {
  return !READ.test(name) && !MEANT.test(name);
}

export interface ReadLabels {
  /** The values, under the names that Traefik documents. */
  readonly tree: JsonObject;
  /** Why labels that are meant for Traefik have no effect. */
  readonly problems: string[];
}

/**
 * Builds the tree of a container's labels, and checks it against the options that this version of Traefik
 * knows.
 * @param labels by name without the prefix
 * @param prefix `traefik.`, for messages
 * @throws AppError `invalid_argument` that names the first label that is wrong
 */
export function readLabels(
  labels: Readonly<Record<string, string>>,
  prefix: string,
  version: Version,
): ReadLabels {
  const root: Part = { name: '', label: prefix, parts: new Map() };
  const reader = new Reader(version);
  for (const [name, value] of Object.entries(labels).toSorted(([a], [b]) => (a < b ? -1 : 1))) {
    if (READ.test(name)) partOf(root, name, `${prefix}${name}`).value = value;
    else if (!isInvented(name)) reader.ignored.push(`${prefix}${name}`);
  }
  const tree = reader.fields(root, options);
  const ignored = few(reader.ignored.map((label) => quote(label, 200)));
  const problems = ignored === '' ? [] : [`Traefik ignores ${ignored}: correct or remove it`];
  return { tree, problems: [...problems, ...reader.leftOut] };
}

function partOf(root: Part, path: string, label: string): Part {
  const names = path.split(/\.|(?<=[^.])(?=\[\d+\])/);
  const isValid = (name: string) => name.length <= MAX_NAME && /^(\[\d+\]|[^[\]\p{Cc}\p{Cs}]+)$/u.test(name);
  if (names.length > MAX_DEPTH || !names.every(isValid))
    throw wrong(
      { label },
      `each of its up to ${String(MAX_DEPTH)} parts needs 1 to ${String(MAX_NAME)} printable characters`,
    );
  return names.reduce((parent, name) => {
    const part = parent.parts.get(name.toLowerCase()) ?? { name, label, parts: new Map() };
    parent.parts.set(name.toLowerCase(), part);
    return part;
  }, root);
}

function wrong({ label }: Pick<Part, 'label'>, why: string): AppError {
  return new AppError('invalid_argument', `the label ${quote(label, 200)} is wrong: ${why}`);
}

const isIndex = ({ name }: Part) => name.startsWith('[');

class Reader {
  readonly ignored: string[] = [];
  /** A problem for each label that this Traefik may not know. */
  readonly leftOut: string[] = [];
  readonly #version: Version;

  constructor(version: Version) {
    this.#version = version;
  }

  fields(parent: Part, fields: Fields): JsonObject {
    const names = Object.keys(fields);
    const entries = [...parent.parts].map(([lower, part]): [string, unknown] => {
      const name = names.find((known) => known.toLowerCase() === lower) ?? '';
      const type = fields[name];
      if (type) return [name, this.#read(part, type)];
      const similar = nearest(part.name, names);
      const remedy = similar === undefined ? `use ${few(names, 8)}` : `did you mean ${similar}?`;
      throw wrong(part, `Traefik has no option ${quote(part.name)} there; ${remedy}`);
    });
    return withoutUndefined(entries);
  }

  /** Reads the value of an option. Undefined if the option is off, or has nothing that counts. */
  #read(part: Part, type: OptionType): unknown {
    const missing = missingRelease(this.#version, type.since);
    if (missing !== null) this.#skipUnsupported(part, type, missing);
    else if (type.kind === 'ignored') this.ignored.push(part.label);
    else if (type.kind === 'any') return pluginOptions(part);
    else if ('fields' in type)
      return this.#group(part, type.fields, type.kind === 'switch' && this.#has(type.switchSince));
    else if ('of' in type) return this.#items(part, type.of, type.kind === 'list');
    else return readValue(part, type.kind);
    return undefined;
  }

  #has(release: Version | undefined): boolean {
    return release === undefined || missingRelease(this.#version, [release]) === null;
  }

  /**
   * An option that Traefik does not know would make it reject the file, with the routes of all containers.
   */
  #skipUnsupported(part: Part, { isDispensable = false }: OptionType, missing: Version): void {
    const cause = `it needs Traefik ${missing}, but the policy's option "version" is ${this.#version}`;
    if (!mayBeAtLeast(this.#version, missing)) throw wrong(part, cause);
    const why = `${cause}: set it to the full version that "traefik version" prints`;
    if (!isDispensable) throw wrong(part, why);
    this.leftOut.push(`the label ${quote(part.label, 200)} has no effect, because ${why}`);
  }

  #group(part: Part, fields: Fields, isSwitch: boolean): unknown {
    if (isSwitch && !/^(true)?$/i.test(part.value ?? '')) return undefined;
    if (!isSwitch && part.parts.size === 0)
      throw wrong(part, `its name is incomplete: continue it with ${few(Object.keys(fields), 8)}`);
    const found = this.fields(part, fields);
    // In a file, Traefik refuses an empty group.
    return isSwitch || Object.keys(found).length > 0 ? found : undefined;
  }

  #items(part: Part, type: OptionType, isList: boolean): unknown {
    const parts = [...part.parts.values()];
    if (parts.length === 0 || parts.some((one) => isIndex(one) !== isList))
      throw wrong(
        part,
        `${quote(part.name)} must be followed by ${isList ? 'an index such as [0]' : 'a dot and a name'}`,
      );
    const entries = parts.map((one): [string, unknown] => [one.name, this.#read(one, type)]);
    if (isList) return entries.flatMap(([, item]) => item ?? []);
    // A router whose only label is tls=false still exists.
    return Object.fromEntries(entries.map(([name, item]) => [name, item ?? {}]));
  }
}

function withoutUndefined(entries: readonly [string, unknown][]): JsonObject {
  return Object.fromEntries(entries.filter(([, value]) => value !== undefined));
}

/** Each returns undefined for a text that is not of its type. */
const valueTypes = {
  text: { read: (value: string) => value, wanted: 'a text' },
  texts: {
    read: (value: string) => (value === '' ? [] : value.split(',').map((one) => one.trim())),
    wanted: 'a list',
  },
  boolean: { read: readBoolean, wanted: 'true or false' },
  integer: { read: readInteger, wanted: 'a whole number' },
  poolSize: {
    read: (value: string) => (/^(0|[1-9]\d{0,3})$/.test(value) ? Number(value) : undefined),
    wanted: 'a number from 0 to 9999',
  },
  duration: { read: readDuration, wanted: 'a duration such as 10s or 1m30s' },
};

function readValue(part: Part, kind: keyof typeof valueTypes): unknown {
  const [below] = part.parts.values();
  if (below) throw wrong(below, `its name must end with ${quote(part.name)}`);
  const { read, wanted } = valueTypes[kind];
  const value = read(textOf(part));
  if (value === undefined) throw wrong(part, `its value must be ${wanted}, not ${quote(part.value ?? '')}`);
  if (Array.isArray(value) && /^middlewares$/i.test(part.name) && value.length > MAX_MIDDLEWARES)
    throw wrong(part, `it has more than ${String(MAX_MIDDLEWARES)} middlewares`);
  return value;
}

function textOf(part: Part): string {
  const { value = '' } = part;
  // Traefik joins the items of lists with this character, and then takes the text for a list.
  if (/[\p{Cs}║]/u.test(value)) throw wrong(part, 'its value has "║" or an incomplete Unicode character');
  return value;
}

/** Reads a boolean in the spellings that Go accepts. Returns undefined for any other text. */
export function readBoolean(value: string): boolean | undefined {
  if (/^(1|t|T|true|True|TRUE)$/.test(value)) return true;
  return /^(0|f|F|false|False|FALSE)$/.test(value) ? false : undefined;
}

/**
 * Reads an integer without leading zeros, which mean octal to Traefik. A number that JavaScript would round
 * stays a text.
 */
function readInteger(value: string): number | string | undefined {
  if (!/^[+-]?(0|[1-9]\d{0,18})$/.test(value) || BigInt.asIntN(64, BigInt(value)) !== BigInt(value))
    return undefined;
  return Number.isSafeInteger(Number(value)) ? Number(value) : value;
}

const SECONDS: Readonly<Record<string, number>> = {
  ns: 1e-9,
  us: 1e-6,
  µs: 1e-6,
  ms: 1e-3,
  s: 1,
  m: 60,
  h: 3600,
};
/** Go counts nanoseconds in 63 bits. */
const MAX_SECONDS = 9e9;

function readDuration(value: string): string | undefined {
  const text = /^[+-]?\d+$/.test(value) ? `${value}s` : value;
  const amounts = text.length > 60 ? [] : [...text.matchAll(/(\d+\.?\d*|\.\d+)(ns|us|µs|ms|s|m|h)/g)];
  const seconds = amounts.reduce(
    (sum, [, number, unit = '']) => sum + Number(number) * (SECONDS[unit] ?? 0),
    0,
  );
  const isWhole =
    amounts.length > 0 && amounts.map(([found]) => found).join('') === text.replace(/^[+-]/, '');
  return isWhole && seconds <= MAX_SECONDS ? text : undefined;
}

/** A plugin defines its options itself. All values stay texts, as for the Docker provider. */
function pluginOptions(plugin: Part): unknown {
  const [first] = plugin.parts.values();
  if (first && isIndex(first))
    throw wrong(first, 'the name of a plugin must be followed by a dot and an option');
  return first ? pluginOption(plugin) : {};
}

function pluginOption(part: Part): unknown {
  const parts = [...part.parts.values()];
  if (parts.length === 0) return textOf(part);
  if (!parts.some(isIndex)) return Object.fromEntries(parts.map((one) => [one.name, pluginOption(one)]));
  const items = parts
    .toSorted((a, b) => parseInt(a.name.slice(1)) - parseInt(b.name.slice(1)))
    .map(pluginOption);
  const kinds = new Set(items.map((item) => typeof item));
  if (!parts.every(isIndex) || kinds.size > 1 || items.some(Array.isArray))
    throw wrong(part, `the items of the list ${quote(part.name)} must all be values, or all have options`);
  return items;
}
