/**
 * The one parser of Compose files, and their one merge. A container may have written a file, so only modules
 * that run in a worker process (lib/isolated-module.ts) may import this one.
 */
import { type Document, isMap, isNode, parseAllDocuments } from 'yaml';
import { AppError } from '../errors.js';
import { asList, asObject, asText, type JsonObject } from '../lib/json.js';
import { splitPair } from '../lib/text.js';

export interface ComposeModel {
  /** As it is written: aliases are resolved, but variables are not. */
  readonly model: JsonObject;
  /** False if it has errors, or tags such as `!reset`, whose effect the model does not show. */
  readonly isExact: boolean;
}

/** An entry of `volumes` in a service. */
export interface ComposeMount {
  /** A path, which can be relative, or the key of a volume. Empty for an anonymous volume and for tmpfs. */
  readonly source: string;
  readonly target: string;
  readonly isPath: boolean;
  readonly isReadOnly: boolean;
}

/** These can be a mapping, or a list of `NAME=value` or `NAME`. */
const MAPPINGS = ['environment', 'labels', 'networks'];
/** Nothing deeper than `services.NAME.build.additional_contexts.NAME` names a file. */
const MAX_TAG_DEPTH = 5;

/** The keys that lead to a value of a model, such as `services`, `web`, `volumes`. */
export type ModelPath = readonly string[];

/** One of the YAML documents of a file. Compose merges them as it merges files. */
export interface ComposeDocument extends ComposeModel {
  /** What its tags `!reset` and `!override` drop from the earlier documents and files. */
  readonly dropped: readonly ModelPath[];
  /** The line of its first error. The model may lack anything after that. */
  readonly errorLine: number | undefined;
}

/** @throws `invalid_argument` if its aliases or its nesting exceed a limit */
export function parseComposeFile(text: string): ComposeDocument[] {
  // The search for duplicate keys takes quadratic time.
  const documents = parseAllDocuments(text, { merge: true, logLevel: 'error', uniqueKeys: false });
  return documents.map((document) => {
    const { contents, errors, warnings } = document;
    if (errors.some(({ code }) => code === 'RESOURCE_EXHAUSTION'))
      throw new AppError('invalid_argument', 'it is nested too deeply');
    const dropped = applyTags(contents, []);
    const isExact = errors.length + warnings.length === 0;
    return { model: modelOf(document), isExact, dropped, errorLine: errors[0]?.linePos?.[0].line };
  });
}

/** Removes the values with `!reset`, and returns their paths with those of `!override`. */
function applyTags(node: unknown, path: ModelPath): ModelPath[] {
  if (!isMap(node) || path.length >= MAX_TAG_DEPTH) return [];
  const tagOf = (value: unknown) => (isNode(value) ? (value.tag ?? '') : '');
  const dropped = node.items.flatMap(({ key, value }) => {
    const inner = [...path, String(key)];
    return ['!reset', '!override'].includes(tagOf(value)) ? [inner] : applyTags(value, inner);
  });
  node.items = node.items.filter(({ value }) => tagOf(value) !== '!reset');
  return dropped;
}

function modelOf(document: Document): JsonObject {
  try {
    // Large files use one anchor for each of many services.
    const model: unknown = document.toJS({ maxAliasCount: 10_000 });
    // An alias can refer to a node that contains it.
    return asObject(JSON.parse(JSON.stringify(model ?? {})));
  } catch {
    throw new AppError('invalid_argument', 'its aliases are invalid, or expand too far');
  }
}

/** Returns a model without the value at this path. */
export function without(model: JsonObject, [first = '', ...rest]: ModelPath): JsonObject {
  if (!Object.hasOwn(model, first)) return model;
  const { [first]: value, ...others } = model;
  if (rest.length === 0) return others;
  // The short form of a value, such as the list for `environment`, has no keys.
  return asObject(value) === value ? { ...model, [first]: without(asObject(value), rest) } : model;
}

/**
 * Lets later files override earlier ones. In each service of the result, `environment`, `labels` and
 * `networks` are mappings, in which a name without a value has null.
 * @throws as `parseComposeFile`
 */
export function mergeComposeFiles(texts: readonly string[]): ComposeModel {
  const files = texts.flatMap(parseComposeFile);
  const services = new Map<string, JsonObject>();
  for (const { model, isExact } of files)
    for (const [name, service] of entriesOf(model, 'services')) {
      // A tag may have dropped any part of the earlier files.
      const earlier = isExact ? services.get(name) : undefined;
      const merged = asObject(merge(earlier, withMappings(service)));
      services.set(name, { ...merged, volumes: lastForEachTarget(asList(merged['volumes'])) });
    }
  const rest = files.map(({ model }) => ({ ...model, services: null })).reduce(merge, {});
  return {
    model: { ...asObject(rest), services: Object.fromEntries(services) },
    isExact: files.every(({ isExact }) => isExact),
  };
}

/** Lists a section of a model, such as `services`. */
export function entriesOf(model: JsonObject, section: string): [string, JsonObject][] {
  return Object.entries(asObject(model[section])).map(([name, value]) => [name, asObject(value)]);
}

/**
 * Reads the short or the long syntax.
 * @param fill replaces the variables in a text
 */
export function parseMount(written: unknown, fill = (text: string) => text): ComposeMount {
  if (typeof written !== 'string') {
    const { read_only, source, target, type } = asObject(written);
    return {
      source: fill(asText(source)),
      target: fill(asText(target)),
      isPath: type === 'bind',
      isReadOnly: read_only === true,
    };
  }
  const parts = fill(written).split(':');
  const [source = '', target = '', options = ''] = parts.length === 1 ? ['', ...parts] : parts;
  return { source, target, isPath: /^[./]/.test(source), isReadOnly: options.split(',').includes('ro') };
}

/** True if a variable can contain a colon of the short syntax, so that neither source nor target is known. */
export function isAmbiguousMount(written: unknown): boolean {
  return /^[^:]*\$/.test(asText(written));
}

function lastForEachTarget(mounts: readonly unknown[]): unknown[] {
  const byTarget = new Map<unknown, unknown>();
  for (const mount of mounts) {
    const key = isAmbiguousMount(mount) ? mount : parseMount(mount).target;
    // It must also follow the ambiguous mounts that it may replace.
    byTarget.delete(key);
    byTarget.set(key, mount);
  }
  return [...byTarget.values()];
}

function withMappings(service: JsonObject): JsonObject {
  const pairOf = (entry: string) => (entry.includes('=') ? splitPair(entry) : ([entry, null] as const));
  const mappings = MAPPINGS.filter((key) => Array.isArray(service[key])).map((key) => {
    const pairs = asList(service[key]).map(asText).map(pairOf);
    return [key, Object.fromEntries<string | null>(pairs)] as const;
  });
  return { ...service, ...Object.fromEntries(mappings) };
}

function merge(earlier: unknown, later: unknown): unknown {
  if (typeof earlier !== 'object' || earlier === null || typeof later !== 'object') return later;
  if (later === null) return earlier;
  if (Array.isArray(later)) return [...asList(earlier), ...asList(later)];
  const base = asObject(earlier);
  const overridden = Object.entries(later).map(([key, value]) => [key, merge(base[key], value)]);
  return { ...base, ...Object.fromEntries(overridden) };
}
