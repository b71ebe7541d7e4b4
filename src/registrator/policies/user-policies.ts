/**
 * Reads policies and their configurations from a directory of the host:
 *
 *     NAME.js              a policy, an ES module
 *     NAME.json            the configuration of the instance NAME of policy NAME
 *     NAME/INSTANCE.json   the configuration of the instance INSTANCE of policy NAME
 *
 * A missing directory counts as empty. While the directory cannot be read, the loaded policies stay as they
 * are.
 */
import { readdir, readFile, stat } from 'node:fs/promises';
import path from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { z } from 'zod';
import { objectKinds } from '../../docker/objects.js';
import { AppError } from '../../errors.js';
import type { MergeRule } from '../backends/common.js';
import { invalidArgument, isMergeRule, type PolicyDefinition, type Subject } from './policy.js';
import type { Sandbox, SandboxExports } from './sandbox.js';

/** The content of the directory of policies. */
export interface PolicyFiles {
  /** By name of the policy. */
  readonly modules: ReadonlyMap<string, FoundText>;
  /** By `POLICY/INSTANCE`. */
  readonly instances: ReadonlyMap<string, FoundText>;
  /** Skipped files: the reason by path. */
  readonly problems: ReadonlyMap<string, string>;
}

/** The text of a policy or a configuration, with its origin. */
export interface FoundText {
  readonly text: string;
  /** The file, or the key in shared state, that contains the text. For messages. */
  readonly from: string;
}

/** Reads the directory of policies. */
export interface PolicyDirectory {
  /**
   * Reads all files of the directory. Returns null if nothing has changed since the last call.
   * @throws AppError `unavailable` if the directory cannot be read now
   */
  read(): Promise<PolicyFiles | null>;
}

/** For the names of policies and instances, which are part of keys and messages. */
export const policyName = /^[A-Za-z0-9][A-Za-z0-9_.-]{0,62}$/;

/** The problem of a file or key whose name is not allowed. */
export const noPolicyName =
  'names of policies and instances may have up to 63 letters, digits, "_", "." and "-", and begin with a letter or digit';
const MAX_BYTES = 256 * 1024;

/**
 * Creates the reader of a directory with policies.
 * @param shown the directory's path on the host, for messages, if this process sees it under another path
 */
export function createPolicyDirectory(directory: string, shown = directory): PolicyDirectory {
  let last: PolicyFiles | null = null;
  return {
    async read(): Promise<PolicyFiles | null> {
      try {
        const found = await readAll(directory, shown);
        if (isDeepStrictEqual(found, last)) return null;
        last = found;
        return found;
      } catch (cause) {
        throw AppError.from(cause, 'unavailable', `cannot read the policies in ${shown}`);
      }
    },
  };
}

/**
 * Files in subdirectories come before those in the directory itself: of two files for one instance, the last
 * one counts.
 */
async function listFiles(directory: string): Promise<string[]> {
  const top = await namesIn(directory);
  const inside = await Promise.all(
    top.map(async (name) =>
      (await namesIn(path.join(directory, name))).map((inner) => path.join(name, inner)),
    ),
  );
  return [...inside.flat(), ...top];
}

/** Returns an empty list if the path is a file, not a directory. */
async function namesIn(directory: string): Promise<string[]> {
  const all = await orIfAbsent(readdir(directory), []);
  return all.filter((name) => !name.startsWith('.')).toSorted();
}

/**
 * The result of the operation, or `otherwise` if the file does not exist, or was removed since it was listed.
 */
async function orIfAbsent<T, A>(operation: Promise<T>, otherwise: A): Promise<T | A> {
  try {
    return await operation;
  } catch (reason) {
    // ELOOP: a symbolic link to itself counts as missing too.
    if (['ENOENT', 'ENOTDIR', 'ELOOP'].includes((reason as NodeJS.ErrnoException).code ?? ''))
      return otherwise;
    throw reason;
  }
}

async function readAll(directory: string, shown: string): Promise<PolicyFiles> {
  const found = {
    modules: new Map<string, FoundText>(),
    instances: new Map<string, FoundText>(),
    problems: new Map<string, string>(),
  };
  for (const name of await listFiles(directory)) {
    const fileRole = fileRoleOf(name);
    if (!fileRole) continue;
    const file = path.join(directory, name);
    const stats = await orIfAbsent(stat(file), null);
    if (!stats?.isFile()) continue;
    const from = path.join(shown, name);
    const problem = problemOf(fileRole, stats.size);
    if (problem !== null) {
      found.problems.set(from, problem);
      continue;
    }
    const text = await orIfAbsent(readFile(file, 'utf8'), null);
    if (text === null) continue;
    if ('module' in fileRole) found.modules.set(fileRole.module, { text, from });
    else found.instances.set(`${fileRole.policy}/${fileRole.instance}`, { text, from });
  }
  return found;
}

type FileRole = { readonly module: string } | { readonly policy: string; readonly instance: string };

/**
 * Returns null for a file that is neither a policy nor a configuration, for example a backup file of an
 * editor.
 */
function fileRoleOf(name: string): FileRole | null {
  const [first = '', second] = name.split('/');
  const base = second ?? first;
  const extension = path.extname(base);
  const stem = base.slice(0, base.length - extension.length);
  if (extension === '.json') return { policy: second === undefined ? stem : first, instance: stem };
  return extension === '.js' && second === undefined ? { module: stem } : null;
}

function problemOf(fileRole: FileRole, size: number): string | null {
  if (Object.values(fileRole).some((name: string) => !policyName.test(name))) return noPolicyName;
  if (size > MAX_BYTES) return `the file has ${String(size)} bytes; the limit is ${String(MAX_BYTES)}`;
  return null;
}

/** By name of the policy: options that apply if the configuration does not set them. */
export type PolicyPresets = Readonly<Partial<Record<string, Readonly<Record<string, unknown>>>>>;

/**
 * Parses the configuration of an instance.
 * @param preset options that apply if the configuration does not set them
 * @throws AppError `invalid_argument` for text that is not JSON
 */
export function parseInstance(text: string, preset: Readonly<Record<string, unknown>> = {}): unknown {
  try {
    const given = JSON.parse(text) as unknown;
    const isObject = typeof given === 'object' && given !== null && !Array.isArray(given);
    return isObject ? { ...preset, ...given } : given;
  } catch (cause) {
    throw AppError.from(cause, 'invalid_argument', 'the configuration is not JSON');
  }
}

const MAX_KEYS = 1000;
const MAX_SCHEMA_CHARS = 16 * 1024;

/**
 * Loads the source of a policy into the sandbox, and checks its exports.
 * @throws AppError like `Sandbox.load`, and `invalid_argument` for wrong exports
 */
export async function loadUserPolicy(
  sandbox: Pick<Sandbox, 'load' | 'run'>,
  name: string,
  source: string,
): Promise<PolicyDefinition> {
  const module = { file: `${name}.js`, source };
  const { kinds: functions, exports } = await sandbox.load(module);
  const kinds = objectKinds.filter((kind) => functions.includes(kind));
  if (kinds.length === 0)
    throw invalidArgument(
      `the policy exports no function for a kind of object: export at least one of ${objectKinds.join(', ')}`,
    );
  const run = (subject: Subject, config: unknown) =>
    sandbox.run(module, subject.kind, JSON.stringify([subject, config]));
  return {
    name,
    ...settingsOf(exports),
    config: schemaOf(exports['config'] ?? { additionalProperties: false }),
    takesConfig: Boolean(exports['config']),
    maxKeys: MAX_KEYS,
    functions: Object.fromEntries(kinds.map((kind) => [kind, run])),
  };
}

function settingsOf(exports: SandboxExports['exports']): { merge: MergeRule; overwrite: boolean } {
  const { merge = 'min', overwrite = false } = exports;
  if (!isMergeRule(merge))
    throw invalidArgument(
      `the policy exports merge = ${JSON.stringify(merge)}: use "min", "first" or "union"`,
    );
  if (typeof overwrite !== 'boolean')
    throw invalidArgument(`the policy exports overwrite = ${JSON.stringify(overwrite)}: use true or false`);
  return { merge, overwrite };
}

function schemaOf(declared: unknown): z.ZodType {
  if (
    typeof declared !== 'object' ||
    declared === null ||
    ((declared as { type?: unknown }).type ?? 'object') !== 'object'
  )
    throw invalidArgument('the exported config is not a JSON Schema of an object');
  refuseCostlySchema(declared);
  try {
    const schema = z.fromJSONSchema({ type: 'object', ...declared });
    // Some mistakes in a schema are found only when it is used.
    schema.safeParse({});
    return schema;
  } catch (cause) {
    throw AppError.from(cause, 'invalid_argument', 'the exported config is not a JSON Schema');
  }
}

/** A schema is converted and used in this thread, without the limits of the sandbox for time and memory. */
function refuseCostlySchema(declared: object): void {
  const text = JSON.stringify(declared, (name, value: unknown) => {
    if (name === 'type' && Array.isArray(value) && mayRepeatType(value))
      throw invalidArgument(
        'the exported config repeats a name in a list of types, or nests such lists: list each type once, in one list',
      );
    return value;
  });
  if (text.length > MAX_SCHEMA_CHARS)
    throw invalidArgument(
      `the exported config has ${String(text.length)} characters as JSON; the limit is ${String(MAX_SCHEMA_CHARS)}`,
    );
  for (const keyword of ['pattern', 'patternProperties', '$ref']) {
    if (text.includes(`${JSON.stringify(keyword)}:`))
      throw invalidArgument(
        `the exported config uses "${keyword}", which is not supported: remove it, and validate the value in the policy's function instead`,
      );
  }
}

/**
 * A list of types is the only place, apart from `$ref`, where the converter visits a nested schema twice:
 * once for each repetition of a name, also in a nested list. The work would grow exponentially with the depth
 * of the schema.
 */
function mayRepeatType(types: readonly unknown[]): boolean {
  return types.some((type) => Array.isArray(type)) || new Set(types).size < types.length;
}
