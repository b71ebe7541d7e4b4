/**
 * Client for managed plugins in Docker's API. Each method rejects with a Failure that has Docker's error
 * message.
 */
import { stat } from 'node:fs/promises';
import { setTimeout as delay } from 'node:timers/promises';
import { engineReports } from '../../docker/error-texts.js';
import { parseDuration } from '../../lib/duration.js';
import { askEngine } from '../engine-client.js';
import type { SocketRequest } from '../socket-request.js';
import { type CommandContext, exitCodes, Failure } from '../command.js';

/** The fields of the installed plugin that the installer reads. */
export interface ManagedPlugin {
  readonly Id: string;
  readonly Enabled: boolean;
  /** The registry and name that it was installed from. */
  readonly PluginReference?: string;
  readonly Settings: { readonly Env: readonly string[] | null };
  readonly Config: {
    readonly Env?: readonly { readonly Name: string }[];
    readonly rootfs?: { readonly diff_ids?: readonly string[] };
  };
}

/** Manages the plugin openebs in the engine. */
export interface Plugins {
  /** Inspects the plugin. Resolves to null if it is not installed. */
  find(): Promise<ManagedPlugin | null>;
  /** Installs the plugin from a registry, without enabling it. */
  pull(reference: string): Promise<void>;
  /** Replaces the installed plugin, which must be disabled. */
  upgrade(reference: string): Promise<void>;
  /** Changes settings, each written as `NAME=VALUE`. */
  set(settings: readonly string[]): Promise<unknown>;
  enable(): Promise<void>;
  /** Disables the plugin, even if containers use its volumes. */
  disable(): Promise<unknown>;
  /** Waits until Docker has cleaned up after a failed start, so that the plugin can be started again. */
  settle(): Promise<void>;
  remove(): Promise<unknown>;
}

const NAME = 'openebs';
/** This is enough for Docker to unpack 200 MB on a slow disk. */
const TIMEOUT_MS = 600_000;
const SETTLE_MS = 30_000;
const QUIET_MS = 1000;

/**
 * Returns the client for the engine that the command uses.
 * @throws Failure `usage` unless the user is root, and the engine is on this host
 */
export function pluginsOf({ engine, isRoot }: CommandContext): Plugins {
  if (!isRoot)
    throw new Failure(
      exitCodes.usage,
      'only root can install or change the plugin: run the command with sudo',
    );
  if (engine.socketPath === null)
    throw new Failure(
      exitCodes.usage,
      `docker uses the engine at ${engine.endpoint}: run the command on that host`,
    );
  return createPlugins(engine.socketPath);
}

/** Creates the client for the engine at this socket. */
export function createPlugins(socketPath: string): Plugins {
  /** Resolves to the body of the answer; null if the object of a GET does not exist. */
  async function ask(method: SocketRequest['method'], path: string, sent?: unknown): Promise<string | null> {
    const body = sent === undefined ? {} : { body: JSON.stringify(sent) };
    const answer = await askEngine(socketPath, { method, path, ...body }, TIMEOUT_MS).catch(
      (reason: unknown) => {
        const text = `Docker does not answer at ${socketPath} (${(reason as Error).message}): start Docker, then run the command again`;
        throw new Failure(exitCodes.unreachable, text, { cause: reason });
      },
    );
    if (answer.status === 404 && method === 'GET') return null;
    const error = answer.status >= 400 ? messageOf(answer.text) : downloadError(answer.text);
    if (error !== undefined) throw new Failure(exitCodes.failed, error);
    return answer.text;
  }

  async function find(): Promise<ManagedPlugin | null> {
    const found = await ask('GET', `/plugins/${NAME}/json`);
    return found === null ? null : (JSON.parse(found) as ManagedPlugin);
  }

  /** Downloads a plugin, and grants the privileges that it needs. */
  async function download(path: string, reference: string): Promise<void> {
    const remote = `remote=${encodeURIComponent(reference)}`;
    const privileges = JSON.parse((await ask('GET', `/plugins/privileges?${remote}`)) ?? '[]') as unknown;
    await ask('POST', `${path}?name=${NAME}&${remote}`, privileges);
  }

  return {
    find,
    pull: (reference: string) => download('/plugins/pull', reference),
    upgrade: (reference: string) => download(`/plugins/${NAME}/upgrade`, reference),
    set: (settings: readonly string[]) => ask('POST', `/plugins/${NAME}/set`, settings),
    async enable() {
      const timeout = String(callSeconds((await find())?.Settings.Env ?? []));
      await retryWhileBusy(() => ask('POST', `/plugins/${NAME}/enable?timeout=${timeout}`));
    },
    disable: () => ask('POST', `/plugins/${NAME}/disable?force=1`),
    async settle() {
      const plugin = await find();
      if (plugin) await untilGone(`/run/docker/plugins/${plugin.Id}`);
    },
    remove: () => ask('DELETE', `/plugins/${NAME}?force=1`),
  };
}

/** How long Docker waits for an answer of the plugin: longer than the plugin takes for a mount. */
function callSeconds(settings: readonly string[]): number {
  const text = settings.find((setting) => setting.startsWith('MOUNT_TIMEOUT=')) ?? '';
  const mountMs = parseDuration(text.slice('MOUNT_TIMEOUT='.length)) ?? 0;
  return mountMs > 27_000 ? 120 : 30;
}

/**
 * Waits until Docker has cleaned up after a failed start. Docker retries such a start once, and stops the
 * plugin some seconds later, even if it works by then. The cleanup is complete when the directory of the
 * plugin's socket has been missing for a second.
 */
async function untilGone(directory: string): Promise<void> {
  const end = performance.now() + SETTLE_MS;
  let seenAt = performance.now();
  while (performance.now() < end && performance.now() - seenAt < QUIET_MS) {
    if (await stat(directory).catch(() => null)) seenAt = performance.now();
    await delay(100);
  }
}

/**
 * After a failed start, Docker needs some seconds to clean up. Retries while it refuses to start the plugin.
 */
async function retryWhileBusy(enable: () => Promise<unknown>): Promise<void> {
  for (let left = 20; ; left -= 1) {
    try {
      await enable();
      return;
    } catch (reason) {
      if (engineReports(reason, 'plugin_enabled')) return;
      if (left === 0 || !engineReports(reason, 'plugin_busy')) throw reason;
      await delay(1500);
    }
  }
}

function messageOf(body: string): string {
  try {
    return (JSON.parse(body) as { message: string }).message;
  } catch {
    return body.trim();
  }
}

/** A failed download has a success status: the error is in a line of the body. */
function downloadError(body: string): string | undefined {
  const line = body.split('\n').find((text) => text.startsWith('{"error') || text.includes('"errorDetail"'));
  return line === undefined ? undefined : (JSON.parse(line) as { error?: string }).error;
}
