/** Installs or upgrades the plugin and this command from a release archive. */
import { chmod, copyFile, cp, mkdir, rename, rm } from 'node:fs/promises';
import path from 'node:path';
import { isSea } from 'node:sea';
import { quote } from '../../lib/text.js';
import type { ClusterMessage, HealthMessage } from '../../admin/messages.js';
import { type CommandContext, exitCodes, Failure, type Run } from '../command.js';
import { socketFolder } from '../cluster-engine.js';
import { followContexts, writeContexts } from '../contexts.js';
import { readLog, stillWaits } from '../unreachable.js';
import { waitFor } from '../wait.js';
import { type Archive, readArchive, whileServed } from './archive.js';
import { createPlugins, type ManagedPlugin, type Plugins } from './plugins.js';

/** Copy of the installed plugin, to restore it if an upgrade fails. */
const PLUGIN_COPY = '/var/lib/openebs/plugin';
const COMMANDS = '/usr/local/lib/docker/cli-plugins';
const START_MS = 60_000;
/** Long enough for the plugin to import its image on a slow disk. */
const USABLE_MS = 180_000;

export const installPlugin: Run = async (call, context) => {
  const [folder = '', ...settings] = call.names;
  const { socketPath } = context.engine;
  if (!context.isRoot)
    throw new Failure(exitCodes.usage, 'only root can install the plugin: run the command with sudo');
  if (socketPath === null)
    throw new Failure(
      exitCodes.usage,
      `docker uses the engine at ${context.engine.endpoint}: run the command on that host`,
    );
  const archive = await readArchive(path.resolve(folder));
  checkSettings(archive, settings);
  const plugins = createPlugins(socketPath);
  const before = await plugins.find();
  warnBeforeInterruption(context);
  await replace({ context, plugins, archive, settings }, before);
  await keepArchive(archive).catch(async (reason: unknown) => {
    await rm(`${PLUGIN_COPY}.new`, { recursive: true, force: true });
    context.printError(
      `cannot save a copy of the plugin in ${PLUGIN_COPY}: ${(reason as Error).message}. ` +
        'Without this copy, a failed upgrade cannot return to this version: fix the error, then run the command again\n',
    );
  });
  await installCommand();
  const { health } = await untilUsable(context);
  // They only exist with CLUSTER_API=on.
  await followContexts(context.dockerConfig, socketFolder(call)).catch(() => undefined);
  await writeContexts(context.dockerConfig, socketFolder(call)).catch(() => undefined);
  const text = `the plugin openebs ${health.version} is running. To create a volume: docker volume create -d openebs -o size=10G NAME\n`;
  return { document: { version: health.version }, text };
};

/**
 * If the command is interrupted while it replaces the plugin, the plugin can stay disabled. So the first signal only prints a
 * warning.
 */
function warnBeforeInterruption(context: CommandContext): void {
  // The terminal may be closed: ignore write errors.
  process.stderr.on('error', () => undefined);
  // Ignore every SIGHUP, not only the first: when a terminal closes, the shell sends one, and the kernel sends another when the
  // shell ends.
  process.on('SIGHUP', () => undefined);
  for (const signal of ['SIGINT', 'SIGTERM'] as const)
    process.once(signal, () => {
      context.printError(
        'this command is replacing the plugin, and containers with openebs volumes cannot start until the command ' +
          'ends: please wait. A second Ctrl-C or signal stops the command, and can leave the plugin disabled: then run the command again\n',
      );
    });
}

interface Installer {
  readonly context: CommandContext;
  readonly plugins: Plugins;
  readonly archive: Archive;
  /** `NAME=VALUE` */
  readonly settings: readonly string[];
}

function checkSettings({ settings: known }: Archive, given: readonly string[]): void {
  const invalid = given.find((text) => !known.includes(text.split('=')[0] ?? '') || !text.includes('='));
  if (invalid !== undefined)
    throw new Failure(
      exitCodes.usage,
      `invalid setting ${quote(invalid)}: use NAME=VALUE, where NAME is one of ${known.join(', ')}`,
    );
}

function isSame(plugin: ManagedPlugin | null, { layers }: Archive): boolean {
  return JSON.stringify(plugin?.Config.rootfs?.diff_ids) === JSON.stringify(layers);
}

async function replace(installer: Installer, before: ManagedPlugin | null): Promise<void> {
  const { context, plugins, archive, settings } = installer;
  const isInstalled = isSame(before, archive);
  if (before === null) {
    context.printError('installing the plugin openebs\n');
    await whileServed(archive, (reference) => plugins.pull(reference));
  } else if (isInstalled) {
    context.printError('this version of the plugin is already installed\n');
    if (before.Enabled && settings.length === 0) return;
  } else context.printError('upgrading the plugin openebs; containers keep their volumes\n');
  if (before?.Enabled === true) await plugins.disable();
  try {
    if (before !== null && !isInstalled)
      await whileServed(archive, (reference) => plugins.upgrade(reference));
    await start(context, plugins, settings);
  } catch (reason) {
    throw await rollBack(installer, before, reason as Error);
  }
}

/** Restores the previous state after a failed start. Resolves to a failure that describes the error and the present state. */
async function rollBack(installer: Installer, before: ManagedPlugin | null, cause: Error): Promise<Failure> {
  const now = await restore(installer, before).catch(
    (another: unknown) =>
      `Restoring the previous state failed too: ${(another as Error).message}. Run the command again`,
  );
  const { settings } = installer;
  const given = settings.length === 0 ? '' : ` with ${settings.join(' ')}`;
  const log = `The plugin's log shows the reason: ${readLog}`;
  const hint = cause.message.includes('already in use') ? `Note: ${stillWaits}` : log;
  const text = `the plugin does not start${given}: ${cause.message}. ${now}. ${hint}`;
  return new Failure(exitCodes.failed, text, { cause });
}

async function restore(installer: Installer, before: ManagedPlugin | null): Promise<string> {
  const { context, plugins, archive, settings } = installer;
  if (before === null) {
    await plugins.remove();
    return 'The command has removed the plugin, and kept the volumes in /var/lib/openebs';
  }
  context.printError('restoring the previous state\n');
  await plugins.disable().catch(() => undefined);
  await plugins.settle();
  await restorePlugin(plugins, before);
  // Restores only the settings that this command has changed, because Docker keeps the others.
  const nameOf = (setting: string) => setting.split('=')[0];
  const names = settings.map(nameOf);
  const changed = (before.Settings.Env ?? []).filter((setting) => names.includes(nameOf(setting)));
  if (before.Enabled) await start(context, plugins, changed);
  else if (changed.length > 0) await plugins.set(changed);
  const what = isSame(before, archive) ? 'settings are' : 'plugin is';
  return before.Enabled
    ? `The previous ${what} restored`
    : `The previous ${what} restored, and the plugin is disabled as before. To enable it: docker plugin enable openebs`;
}

/** Uses the copy on this host, or else the registry that the plugin came from. */
async function restorePlugin(plugins: Plugins, before: ManagedPlugin): Promise<void> {
  const now = await plugins.find();
  if (JSON.stringify(now?.Config.rootfs) === JSON.stringify(before.Config.rootfs)) return;
  const kept = await readArchive(PLUGIN_COPY).catch(() => null);
  if (kept && isSame(before, kept)) await whileServed(kept, (reference) => plugins.upgrade(reference));
  else await plugins.upgrade(before.PluginReference ?? '');
}

async function start(context: CommandContext, plugins: Plugins, settings: readonly string[]): Promise<void> {
  if (settings.length > 0) await plugins.set(settings);
  await plugins.enable();
  await waitFor(context, {
    timeoutMs: START_MS,
    poll: (pollMs) => context.admin.get('/v1/health', {}, pollMs),
    missing: () => null,
    isUndone: true,
  });
}

/**
 * Waits until volumes can be created and mounted. If etcd is unavailable, the new plugin stays: the old one would not help.
 */
export function untilUsable(context: CommandContext) {
  return waitFor(context, {
    timeoutMs: USABLE_MS,
    poll: async (pollMs) => ({
      cluster: await context.admin.get<ClusterMessage>('/v1/cluster', {}, pollMs),
      health: await context.admin.get<HealthMessage>('/v1/health', {}, pollMs),
    }),
    missing({ cluster, health }) {
      // In a cluster, and after an upgrade, etcd answers long before that.
      if ((health.image?.state ?? 'ready') !== 'ready')
        return 'waiting for Docker to import the image of the plugin';
      return cluster.etcd.usable ? null : 'waiting for etcd to start';
    },
    reason: ({ cluster, health }) => Object.values(health.problems)[0] ?? cluster.etcd.problem,
  });
}

async function keepArchive({ folder }: Archive): Promise<void> {
  if (folder === PLUGIN_COPY) return;
  await rm(`${PLUGIN_COPY}.new`, { recursive: true, force: true });
  await cp(folder, `${PLUGIN_COPY}.new`, { recursive: true });
  await rm(PLUGIN_COPY, { recursive: true, force: true });
  await rename(`${PLUGIN_COPY}.new`, PLUGIN_COPY);
}

/** Replaces the program atomically, because somebody may be running the old one. */
async function installCommand(): Promise<void> {
  const program = isSea() ? process.execPath : (process.argv[1] ?? '');
  const [target, fresh] = [path.join(COMMANDS, 'docker-openebs'), path.join(COMMANDS, '.docker-openebs.new')];
  if (program === target) return;
  await mkdir(COMMANDS, { recursive: true });
  await copyFile(program, fresh);
  await chmod(fresh, 0o755);
  await rename(fresh, target);
}
