/** Installs or upgrades the plugin from a release archive. */
import { cp, readlink, rename, rm } from 'node:fs/promises';
import path from 'node:path';
import { COMMAND_FILE, COMMAND_LINK, LINK_BY_HAND } from '../../lib/command-files.js';
import { exists } from '../../lib/files.js';
import type { CommandContext, Run } from '../command.js';
import { settingsOf } from '../engine-client.js';
import { LOG_COMMAND } from '../../lib/finding.js';
import { type Archive, readArchive } from './archive.js';
import { installCephClient, removeOtherCephClients } from './ceph-client.js';
import { pluginsOf } from './plugins.js';
import { requireDataDirectory, requireSuitableHost } from './preflight.js';
import { finishStart, PLUGIN_COPY, replacePlugin } from './replace.js';
import { checkSettings } from './settings.js';
import type { installedJson } from '../json/maintenance.js';
import type { JsonOf } from '../json/shape.js';

interface InstallOptions {
  readonly cephClient: string | undefined;
  readonly skipChecks: boolean;
}

export const installPlugin: Run<InstallOptions, JsonOf<typeof installedJson>> = async (call, context) => {
  const [folder = '', ...settings] = call.names;
  const plugins = pluginsOf(context);
  const archive = await readArchive(path.resolve(folder));
  checkSettings(archive.settings, settings);
  await requireDataDirectory(settings);
  const before = await plugins.find();
  if (!call.options.skipChecks) await requireSuitableHost(context, settings, before);
  const setup = {
    folder: archive.folder,
    named: call.options.cephClient,
    root: '/',
    isRunning: (await context.engine.ask('/containers/openebs-ceph/json').catch(() => null)) !== null,
  };
  const client = await installCephClient(setup);
  if (client !== null) context.printError('the Ceph client is installed\n');
  await replacePlugin({ context, plugins, archive, settings }, before);
  await keepArchive(archive).catch(async (reason: unknown) => {
    await rm(`${PLUGIN_COPY}.new`, { recursive: true, force: true });
    context.printError(
      `cannot save a copy of the plugin in ${PLUGIN_COPY}: ${(reason as Error).message}. ` +
        'Without this copy, a failed upgrade cannot return to this version: fix the error, then run the command again\n',
    );
  });
  if (client !== null) {
    // The plugin may have mounted DATA_DIR over the first copy.
    if (!(await exists(client))) await installCephClient(setup);
    await removeOtherCephClients(client);
  }
  const { health } = await finishStart(call, context);
  if (settingsOf(await plugins.find()).get('REGISTER_COMMAND') !== 'no') await warnWithoutCommand(context);
  return { document: { version: health.version }, text: await describeInstalled(context, health.version) };
};

/** The plugin registers the command, and reports a failure only in its log. */
async function warnWithoutCommand(context: CommandContext): Promise<void> {
  if (!(await exists(COMMAND_FILE)))
    context.printError(
      `warning: the plugin has not installed the command "docker openebs". Its log says why: ${LOG_COMMAND}\n`,
    );
  else if ((await readlink(COMMAND_LINK).catch(() => null)) !== COMMAND_FILE)
    context.printError(
      `warning: the plugin cannot create ${COMMAND_LINK}. To get the command "docker openebs", ${LINK_BY_HAND}\n`,
    );
}

/**
 * Warns of each problem of the pools, such as a state directory in memory, and returns the last line of the
 * output.
 */
export async function describeInstalled(context: CommandContext, version: string): Promise<string> {
  const answer = await context.admin.get('/v1/pools/problems').catch(() => null);
  const problems = answer?.findings ?? [];
  for (const { what } of problems) context.printError(`warning: ${what}\n`);
  const running = `the plugin openebs ${version} is running`;
  return problems.length > 0
    ? `${running}, but its pools have problems: see above\n`
    : `${running}. To create a volume: docker volume create -d openebs -o size=10G NAME\n`;
}

async function keepArchive({ folder }: Archive): Promise<void> {
  if (folder === PLUGIN_COPY) return;
  await rm(`${PLUGIN_COPY}.new`, { recursive: true, force: true });
  await cp(folder, `${PLUGIN_COPY}.new`, { recursive: true });
  await rm(PLUGIN_COPY, { recursive: true, force: true });
  await rename(`${PLUGIN_COPY}.new`, PLUGIN_COPY);
}
