/** `docker openebs set`: changes settings of the installed plugin, however it was installed. */
import { quote, splitPair } from '../../lib/text.js';
import { type Call, type CommandContext, exitCodes, Failure, type Run } from '../command.js';
import { requireDataDirectory } from './preflight.js';
import { pluginsOf } from './plugins.js';
import { finishStart, replacePlugin } from './replace.js';
import type { settingsJson } from '../json/maintenance.js';
import type { JsonOf } from '../json/shape.js';

export const setSettings: Run<unknown, JsonOf<typeof settingsJson>> = async (call, context) => {
  const settings = call.names;
  await changeSettings(call, context, settings);
  return { document: Object.fromEntries(settings.map(splitPair)), text: `${settings.join('\n')}\n` };
};

/** Sets CLUSTER_API=on, unless it is on. Only root can, because that changes the plugin. */
export async function turnClusterApiOn(call: Call, context: CommandContext): Promise<void> {
  const setting = 'CLUSTER_API=on';
  const plugin = await pluginsOf(context).find();
  if (plugin?.Settings.Env?.includes(setting) !== true) await changeSettings(call, context, [setting]);
}

async function changeSettings(
  call: Call,
  context: CommandContext,
  settings: readonly string[],
): Promise<void> {
  const plugins = pluginsOf(context);
  const before = await plugins.find();
  if (before === null)
    throw new Failure(
      exitCodes.unreachable,
      'this host has no plugin with the name openebs: "docker openebs doctor" says how to install it',
    );
  checkSettings(before.Config.Env?.map(({ Name }) => Name) ?? [], settings);
  await requireDataDirectory(settings);
  await replacePlugin({ context, plugins, archive: null, settings }, before);
  await finishStart(call, context);
}

/**
 * Checks the form and the names of settings. The plugin checks their values when it starts.
 * @throws Failure `usage`
 */
export function checkSettings(known: readonly string[], given: readonly string[]): void {
  const invalid = given.find((text) => !known.includes(text.split('=')[0] ?? '') || !text.includes('='));
  if (invalid !== undefined)
    throw new Failure(
      exitCodes.usage,
      `invalid setting ${quote(invalid)}: use NAME=VALUE, where NAME is one of ${known.join(', ')}`,
    );
}
