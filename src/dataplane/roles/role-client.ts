/** The directory that a role container gets as /spec, with the socket on which it answers, also while the engine does not. */
import { createHash } from 'node:crypto';
import { readFile } from 'node:fs';
import { mkdir, readdir, rm } from 'node:fs/promises';
import net from 'node:net';
import path from 'node:path';
import { promisify } from 'node:util';
import { z } from 'zod';
import type { Ctx } from '../../context.js';
import { AppError, hasCode } from '../../errors.js';
import { exists, unlessMissing, writeFileAtomic } from '../../lib/files.js';
import { sleep } from '../../lib/sleep.js';
import { quote } from '../../lib/text.js';
import type { HostPaths } from '../host-paths.js';

/**
 * The file `spec` has one setting per line; secrets are in separate files. Its last line is a checksum of the settings and the
 * secrets, to detect truncated or manually changed files.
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

/** The roles know the hash of their spec under this name. It has nothing to do with the generation of a replica. */
const HASH_KEY = 'generation';

/** Returns a hash of the spec. A role that reports it has applied exactly this spec. */
export function specHashOf(spec: RoleSpec): string {
  return createHash('sha256').update(JSON.stringify(spec)).digest('hex').slice(0, 16);
}

/**
 * Returns the content of the file `spec`, without its checksum.
 * @throws `internal` for control characters: the role, which runs as root, would read a value with a line break as two settings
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

/** Returns the settings of a spec, or null if there is none. Omits its hash if the checksum is wrong, so that `writeSpec` replaces the spec. */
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
  for (const entry of await readdir(directory, { withFileTypes: true })) {
    if (!NOT_SECRETS.has(entry.name) && entry.isFile())
      files.set(entry.name, (await readText(path.join(directory, entry.name))) ?? '');
  }
  return files;
}

function sumOf(text: string, files: ReadonlyMap<string, string>): string {
  const all = [text, ...[...files].sort(([one], [other]) => (one < other ? -1 : 1))];
  return createHash('sha256').update(JSON.stringify(all)).digest('hex').slice(0, 16);
}

/** Needs no FileHandle object, unlike the function in node:fs/promises: each mount reads dozens of these files. */
const readSmallFile = promisify(readFile);

/** Returns the content of a file, or null if it does not exist. @throws `internal` if it is unreadable */
async function readText(file: string): Promise<string | null> {
  return readSmallFile(file, 'utf8').catch((reason: unknown) => {
    if ((reason as NodeJS.ErrnoException).code === 'ENOENT') return null;
    throw AppError.from(reason, 'internal', `cannot read ${file}`);
  });
}

/** Removes files that the new spec does not use, such as the secrets of earlier attachments. */
async function removeOthers(directory: string, keep: ReadonlySet<string>): Promise<void> {
  for (const file of await readdir(directory)) {
    if (!keep.has(file)) await rm(path.join(directory, file), { recursive: true, force: true });
  }
}

export const KEEPER_NAME = 'openebs-keeper';

/** The start of the names of the containers that grow a file system (file-systems/grower.ts). */
export const GROWER_PREFIX = 'openebs-grower-';

/** Returns the name of the container that serves a volume. */
export function targetName(volumeId: string): string {
  return `openebs-target-${volumeId}`;
}

/** Returns the name of the container that connects this host to a volume. */
export function initiatorName(volumeId: string): string {
  return `openebs-initiator-${volumeId}`;
}

/** Returns the role and the volume in the name of a container; null for a container that belongs to no volume, such as etcd's. */
export function parseRoleName(name: string): { role: 'initiator' | 'target'; volumeId: string } | null {
  const [, role, volumeId] = /^openebs-(initiator|target)-(.+)$/.exec(name) ?? [];
  if (volumeId === undefined) return null;
  return { role: role === 'target' ? 'target' : 'initiator', volumeId };
}

/** The status that a role container reports (plugin/roles/Role.pm). */
const reportedStatus = z.looseObject({
  role: z.string(),
  state: z.enum(['starting', 'ready', 'draining', 'error']),
  error: z.string(),
  /**
   * Tells the errors apart on which the plugin acts: `port_taken`, `same_node_id`, `file_missing`, or `file_changed` if a target's file is not as it
   * was when its initiator last used it.
   */
  code: z.string().nullish(),
  /** Hash of the spec that the role has applied. */
  [HASH_KEY]: z.string(),
  /** The image that its container runs. */
  image: z.string(),
  /** Target: names of the logged-in initiators. */
  initiators: z.array(z.string()).optional(),
  /** Target: name of the initiator that may log in. */
  admitted: z.string().nullish(),
  /** Target: CHAP account of that initiator. */
  account: z.string().nullish(),
  /** Target: the name under which tgtd has opened its file. */
  opened: z.string().nullish(),
  /**
   * Target: identifies disk.img in the directory that it had at its start, as in store/file/identity.ts. Empty: there is none, or the
   * target serves a deleted file. Null: unknown.
   */
  file: z.string().nullish(),
  /** Target: last change of the file that it serves, Unix time in seconds. */
  changed: z.number().nullish(),
  /** Initiator: path of the block device, while it is usable. */
  device: z.string().nullish(),
  /** Initiator: `yes` while it mounts or unmounts the file system. */
  holding: z.string().optional(),
  /** etcd: how often in a row it has stopped soon after its start. */
  crashes: z.number().optional(),
  /** etcd: the line of its log with the reason for the last crash; null if it gave none. */
  fatal: z.string().nullish(),
});
const roleStatus = reportedStatus.transform(({ [HASH_KEY]: specHash, ...status }) => ({
  ...status,
  specHash,
}));
export type RoleStatus = z.infer<typeof roleStatus>;

/** The target rejects an initiator, because another host with the same node ID uses the volume. */
export class SameNodeIdError extends AppError {}

/** A role cannot listen on its port. Another port may work. */
export class PortTakenError extends AppError {
  constructor(message: string) {
    super('conflict', message);
  }
}

export const NO_ANSWER =
  'is not ready: its container does not answer. Check its log (docker logs). If it is paused, resume it ' +
  '(docker unpause); otherwise restart it (docker restart)';
const TIMEOUT_MS = 5000;
const END_POLL_MS = 10;
const MAX_ANSWER_BYTES = 65_536;

/**
 * Sends a command to a role over the control socket in its directory, and returns the role's status. Null if the role is not
 * running. This works without the Docker engine, which does not answer while it starts.
 */
export async function askRole(
  ctx: Ctx,
  directory: string,
  command: 'status' | 'wait' | 'reload' | 'abandon' | 'end',
): Promise<RoleStatus | null> {
  const socketPath = path.join(directory, 'ctl');
  const socket = net.connect(socketPath).setEncoding('utf8');
  socket.setTimeout(TIMEOUT_MS, () => {
    socket.destroy(new AppError('deadline_exceeded', `${path.basename(directory)} ${NO_ANSWER}`));
  });
  const abort = () => {
    socket.destroy(new AppError('canceled', 'the request took too long or was canceled'));
  };
  ctx.signal.addEventListener('abort', abort, { once: true });
  socket.write(`${command}\n`);
  try {
    const answer = await readAnswer(socket, socketPath);
    return answer === '' ? null : parseStatus(answer, socketPath);
  } catch (cause) {
    const { code = '' } = cause as NodeJS.ErrnoException;
    if (['ENOENT', 'ECONNREFUSED', 'ECONNRESET', 'EPIPE'].includes(code)) return null;
    throw AppError.from(cause, 'internal', `cannot connect to ${socketPath}`);
  } finally {
    ctx.signal.removeEventListener('abort', abort);
    socket.destroy();
  }
}

/** Returns the first line; empty if the connection ends without one. */
function readAnswer(socket: net.Socket, socketPath: string): Promise<string> {
  return new Promise((resolve, reject) => {
    let answer = '';
    socket.on('data', (part: string) => {
      answer += part;
      if (answer.length > MAX_ANSWER_BYTES) {
        const text = `the answer from ${socketPath} exceeds ${String(MAX_ANSWER_BYTES)} bytes`;
        reject(new AppError('internal', text));
      } else if (answer.endsWith('\n')) resolve(answer);
    });
    socket.on('error', reject).on('close', () => {
      resolve(answer);
    });
  });
}

/**
 * Stops a role over its control socket, and resolves when it has stopped. For containers that the Docker engine cannot stop.
 * @throws `deadline_exceeded` if the role is still stopping, for example because it writes its data to disk; `unavailable` if
 * it does not stop
 */
export async function endRole(ctx: Ctx, directory: string): Promise<void> {
  try {
    while (await isStopping(ctx, directory)) {
      ctx.signal.throwIfAborted();
      await sleep(END_POLL_MS, ctx.signal);
    }
  } catch (cause) {
    const name = path.basename(directory);
    if (ctx.signal.aborted) throw new AppError('deadline_exceeded', `${name} is still stopping`, { cause });
    const text = `${name} is still running, but the Docker engine cannot stop it: restart this host when you can`;
    throw new AppError('unavailable', text, { cause });
  }
}

/** A role that is stopping may not answer in time, so a timeout counts as still running. */
async function isStopping(ctx: Ctx, directory: string): Promise<boolean> {
  return askRole(ctx, directory, 'end').then(
    (status) => status !== null,
    (reason: unknown) => {
      if (hasCode(reason, 'deadline_exceeded')) return true;
      throw AppError.from(reason);
    },
  );
}

function parseStatus(line: string, socketPath: string): RoleStatus {
  try {
    return roleStatus.parse(JSON.parse(line));
  } catch (cause) {
    const text = `invalid answer from the plugin's own container at ${socketPath}: see its log (docker logs)`;
    throw new AppError('internal', text, { cause });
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
  /** True if the role is running, but the engine reports its container as exited or missing (role-checks.ts). */
  readonly forgotten?: boolean;
}

/** Tells what the role containers of this host do. It never asks the Docker engine, which does not answer while it starts. */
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
 * @param forgotten the names of the roles that the engine has lost track of (role-checks.ts), which the caller keeps up to date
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
    isAsleep: (name: string) => exists(path.join(directoryOf(name), SLEEP_MARKER)),
    list: async () => (await unlessMissing(readdir(paths.view(paths.containers)))) ?? [],
  };
}
