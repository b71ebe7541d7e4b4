/** Replaces the installed plugin, and restores the previous one if the new one does not start. */
import { readRejectedSettings } from '../../config/rejected-settings.js';
import { engineReports } from '../../docker/error-texts.js';
import { socketFolder } from '../cluster-engine.js';
import { type Call, type CommandContext, exitCodes, Failure } from '../command.js';
import { followContexts, writeContexts } from '../contexts.js';
import { STUCK_PLUGIN_HINT } from '../unreachable.js';
import { LOG_COMMAND } from '../../lib/finding.js';
import { waitFor } from '../wait.js';
import { watchActivity } from './activity.js';
import { type Archive, readArchive, whileServed } from './archive.js';
import type { ManagedPlugin, Plugins } from './plugins.js';
import { type PluginState, untilUsable } from './usable.js';
import { splitLines } from '../../lib/text.js';

/** Where a copy of the installed plugin is kept, to restore it if an upgrade fails. */
export const PLUGIN_COPY = '/var/lib/openebs/plugin';

/** Without any progress. A start on a small or busy machine can take many minutes. */
const START_MS = 60_000;

interface Installer {
  readonly context: CommandContext;
  readonly plugins: Plugins;
  /** Null: only the settings change. */
  readonly archive: Archive | null;
  /** The settings to change, each written as `NAME=VALUE`. */
  readonly settings: readonly string[];
}

function isSame(plugin: ManagedPlugin | null, archive: Archive | null): boolean {
  return (
    archive === null || JSON.stringify(plugin?.Config.rootfs?.diff_ids) === JSON.stringify(archive.layers)
  );
}

/**
 * Installs or upgrades the plugin, applies the settings and starts it.
 * @param before the installed plugin; null if there is none
 * @throws Failure if the plugin does not start, after the previous state has been restored
 */
export async function replacePlugin(installer: Installer, before: ManagedPlugin | null): Promise<void> {
  const { context, plugins, archive, settings } = installer;
  const isInstalled = isSame(before, archive);
  warnBeforeInterruption(context);
  if (archive === null) context.printError('restarting the plugin openebs; containers keep their volumes\n');
  else if (before === null) {
    context.printError('installing the plugin openebs\n');
    await whileServed(archive, (reference) => plugins.pull(reference));
  } else if (isInstalled) {
    context.printError('this version of the plugin is already installed\n');
    if (before.Enabled && settings.length === 0) return;
  } else context.printError('upgrading the plugin openebs; containers keep their volumes\n');
  if (before?.Enabled === true) await plugins.disable();
  try {
    if (archive !== null && before !== null && !isInstalled)
      await whileServed(archive, (reference) => plugins.upgrade(reference));
    await start(context, plugins, settings);
  } catch (reason) {
    throw await rollBack(installer, before, reason as Error);
  }
}

/** Waits until the plugin is usable, and updates Docker's contexts, which depend on its settings. */
export async function finishStart(call: Call, context: CommandContext): Promise<PluginState> {
  const state = await untilUsable(context);
  // Contexts exist only with CLUSTER_API=on, so a failure is normal.
  await followContexts(context.dockerConfig, socketFolder(call)).catch(() => undefined);
  await writeContexts(context.dockerConfig, socketFolder(call)).catch(() => undefined);
  return state;
}

/**
 * If the command is interrupted while it replaces the plugin, the plugin can stay disabled. So the first
 * signal only prints a warning.
 */
function warnBeforeInterruption(context: CommandContext): void {
  // The terminal may be closed: ignore write errors.
  process.stderr.on('error', () => undefined);
  // Ignore every SIGHUP, not only the first: when a terminal closes, the shell sends one, and the kernel
  // sends another when the shell ends.
  process.on('SIGHUP', () => undefined);
  for (const signal of ['SIGINT', 'SIGTERM'] as const)
    process.once(signal, () => {
      context.printError(
        'this command is replacing the plugin, and containers with openebs volumes cannot start until the command ' +
          'ends: please wait. A second Ctrl-C or signal stops the command, and can leave the plugin disabled: then run the command again\n',
      );
    });
}

/**
 * Restores the previous state after a failed start. Resolves to a failure that describes the error and the
 * present state.
 */
async function rollBack(installer: Installer, before: ManagedPlugin | null, cause: Error): Promise<Failure> {
  // Read this first, because the next start removes the file.
  const rejected = await readRejectedSettings();
  const now = await restore(installer, before).catch(
    (another: unknown) =>
      `Restoring the previous state failed too: ${(another as Error).message}. Run the command again`,
  );
  const { settings } = installer;
  const given = settings.length === 0 ? '' : ` with ${settings.join(' ')}`;
  const log = `The plugin's log shows the reason: ${LOG_COMMAND}`;
  const hint = engineReports(cause, 'plugin_stuck') ? `Note: ${STUCK_PLUGIN_HINT}` : log;
  const text =
    rejected === null
      ? `the plugin does not start${given}: ${cause.message}. ${now}. ${hint}`
      : `the plugin does not start${given}. ${now}. It has reported ${rejected}`;
  return new Failure(exitCodes.failed, splitLines(text), { cause });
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
    progress: watchActivity((await plugins.find())?.Id ?? 'no plugin'),
    isUndone: true,
  });
}
