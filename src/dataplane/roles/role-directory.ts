/**
 * The directory that a role container gets as /spec. The plugin writes the spec there, and observes the role
 * through it. The role can write to it too, so no file in it is trusted (lib/untrusted-files.ts).
 */
import { createHash } from 'node:crypto';
import { mkdir, readdir } from 'node:fs/promises';
import path from 'node:path';
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { exists, removeUnlessDirectory, unlessMissing, writeFileAtomic } from '../../lib/files.js';
import { quote } from '../../lib/text.js';
import { hasEntry, readUntrusted } from '../../lib/untrusted-files.js';
import type { HostPaths } from '../host-paths.js';
import { type RoleStatus, askRole, HASH_KEY } from './role-client.js';

/**
 * The file `spec` has one setting per line; secrets are in separate files. Its last line is a checksum of the
 * settings and the secrets, to detect truncated or manually changed files.
 */
export interface RoleSpec {
  readonly lines: readonly (readonly [key: string, value: string])[];
  /** File name -> content; never shown. */
  readonly secrets: Readonly<Record<string, string>>;
}

/** Exists while the role is asleep. Contains the image of its container, as soon as that is created. */
export const SLEEP_MARKER = 'asleep';
/** Files in the directory that are not secrets. The role creates all of them except the first two. */
const NOT_SECRETS = new Set(['spec', SLEEP_MARKER, 'callers', 'ctl', 'device', 'peers', 'served', 'writer']);
/** Far more than any role needs. Anything beyond these limits is not read, so the spec counts as damaged. */
const MAX_FILE_BYTES = 65_536;
const MAX_SECRETS = 32;

/** Returns a hash of the spec. A role that reports it has applied exactly this spec. */
export function specHashOf(spec: RoleSpec): string {
  return createHash('sha256').update(JSON.stringify(spec)).digest('hex').slice(0, 16);
}

/**
 * Returns the content of the file `spec`, without its checksum.
 * @throws `internal` for control characters: the role, which runs as root, would read a value with a line
 * break as two settings
 */
export function specText(spec: RoleSpec, specHash: string): string {
  const lines = [[HASH_KEY, specHash] as const, ...spec.lines];
  const invalid = lines.find(([key, value]) => !/^[a-z]+$/.test(key) || /\p{Cc}/u.test(value));
  if (invalid)
    throw new AppError(
      'internal',
      `invalid setting ${quote(invalid[0])} for one of the plugin's own containers: keys are lowercase letters, values have no control characters`,
    );
  return lines.map(([key, value]) => `${key} ${value}\n`).join('');
}

/**
 * Writes the spec and its secrets if they have changed.
 * @returns `existed`: there was a spec before. `rewritten`: a running role must reload its spec
 */
export async function writeSpec(
  directory: string,
  spec: RoleSpec,
  specHash: string,
): Promise<{ existed: boolean; rewritten: boolean }> {
  const before = await readSpec(directory);
  if (before?.get(HASH_KEY) === specHash) return { existed: true, rewritten: false };
  const text = specText(spec, specHash);
  await mkdir(directory, { recursive: true, mode: 0o700 });
  for (const [file, content] of Object.entries(spec.secrets)) {
    await writeFileAtomic(path.join(directory, file), content);
  }
  const files = new Map(Object.entries(spec.secrets));
  await writeFileAtomic(path.join(directory, 'spec'), `${text}sum ${sumOf(text, files)}\n`);
  await removeOthers(directory, new Set([...NOT_SECRETS, ...files.keys()]));
  return { existed: before !== null, rewritten: before !== null };
}

/**
 * Returns the settings of a spec, or null if there is none. Omits its hash if the checksum is wrong, so that
 * `writeSpec` replaces the spec.
 */
async function readSpec(directory: string): Promise<Map<string, string> | null> {
  const text = await readText(path.join(directory, 'spec'));
  if (text === null) return null;
  const lines = text.split('\n').filter((line) => line.includes(' '));
  const settings = new Map(
    lines.map((line) => [line.slice(0, line.indexOf(' ')), line.slice(line.indexOf(' ') + 1)]),
  );
  const body = text.slice(0, text.lastIndexOf('sum '));
  if (settings.get('sum') !== sumOf(body, await readSecrets(directory))) settings.delete(HASH_KEY);
  settings.delete('sum');
  return settings;
}

async function readSecrets(directory: string): Promise<Map<string, string>> {
  const files = new Map<string, string>();
  const entries = await readdir(directory, { withFileTypes: true });
  const secrets = entries.filter((entry) => !NOT_SECRETS.has(entry.name) && entry.isFile());
  for (const { name } of secrets.slice(0, MAX_SECRETS))
    files.set(name, (await readText(path.join(directory, name))) ?? '');
  return files;
}

function sumOf(text: string, files: ReadonlyMap<string, string>): string {
  const all = [text, ...[...files].sort(([one], [other]) => (one < other ? -1 : 1))];
  return createHash('sha256').update(JSON.stringify(all)).digest('hex').slice(0, 16);
}

/**
 * Returns the content of a file, or null if it does not exist.
 * @throws `internal` if it is unreadable
 */
async function readText(file: string): Promise<string | null> {
  const content = await readUntrusted(file, MAX_FILE_BYTES).catch((cause: unknown) => {
    const text = `cannot read a file of one of the plugin's own containers: ${AppError.from(cause).message}`;
    throw new AppError('internal', text, { cause });
  });
  return content?.toString() ?? null;
}

/** Removes files that the new spec does not use, such as the secrets of earlier attachments. */
async function removeOthers(directory: string, keep: ReadonlySet<string>): Promise<void> {
  for (const file of await readdir(directory)) {
    if (!keep.has(file)) await removeUnlessDirectory(path.join(directory, file));
  }
}

/** The state of one role container. */
export interface RoleObservation {
  /** The role has a directory: it was started, and not removed since. */
  readonly present: boolean;
  /** The hash of its spec; null if the spec is missing or damaged. */
  readonly specHash: string | null;
  /** The settings in its spec; empty if it has none. */
  readonly settings: ReadonlyMap<string, string>;
  /** Null if the role is not running. */
  readonly status: RoleStatus | null;
  /**
   * True if the role is running, but the engine reports its container as exited or missing (role-checks.ts).
   */
  readonly forgotten?: boolean;
}

/**
 * Reports the state of this host's role containers. It never asks the Docker engine, which does not answer
 * while it starts.
 */
export interface RoleObserver {
  /** Reads the role's spec, and asks it for its status. */
  readonly observe: (ctx: Ctx, name: string) => Promise<RoleObservation>;
  /**
   * Reads a file that the role keeps beside its spec. Returns null if it does not exist.
   * @throws `internal` if it is unreadable
   */
  readonly readRoleFile: (name: string, file: string) => Promise<string | null>;
  /** Returns true if the plugin has stopped the role because nobody needs it. */
  readonly isAsleep: (name: string) => Promise<boolean>;
  /** Returns the names of all roles that are present. */
  readonly list: () => Promise<string[]>;
}

/**
 * Creates the observer.
 * @param forgotten the names of the roles that the engine has lost track of (role-checks.ts), which the
 * caller keeps up to date
 */
export function createRoleObserver(paths: HostPaths, forgotten: ReadonlySet<string>): RoleObserver {
  const directoryOf = (name: string) => paths.view(paths.container(name));
  return {
    async observe(ctx: Ctx, name: string): Promise<RoleObservation> {
      const directory = directoryOf(name);
      const settings = await readSpec(directory);
      return {
        present: settings !== null || (await exists(directory)),
        specHash: settings?.get(HASH_KEY) ?? null,
        settings: settings ?? new Map<string, string>(),
        status: settings && (await askRole(ctx, directory, 'status')),
        forgotten: forgotten.has(name),
      };
    },
    readRoleFile: (name: string, file: string) => readText(path.join(directoryOf(name), file)),
    isAsleep: (name: string) => hasEntry(path.join(directoryOf(name), SLEEP_MARKER)),
    list: async () => (await unlessMissing(readdir(paths.view(paths.containers)))) ?? [],
  };
}
