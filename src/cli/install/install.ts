/** Installs or upgrades the plugin and this command from a release archive. */
import { chmod, copyFile, cp, mkdir, rename, rm } from 'node:fs/promises';
import path from 'node:path';
import { isSea } from 'node:sea';
import type { ClusterMessage, HealthMessage, PoolProblemsMessage } from '../../admin/messages.js';
import { asList, asObject, asText } from '../../lib/json.js';
import { quote } from '../../lib/text.js';
import { type CommandContext, exitCodes, Failure, type Run } from '../command.js';
import { socketFolder } from '../cluster-engine.js';
import { followContexts, writeContexts } from '../contexts.js';
import { waitFor } from '../wait.js';
import { type Archive, readArchive } from './archive.js';
import { installCephClient, removeOtherCephClients } from './ceph-client.js';
import { createPlugins } from './plugins.js';
import { PLUGIN_COPY, replacePlugin } from './replace.js';

const COMMANDS = '/usr/local/lib/docker/cli-plugins';
/** This is long enough for the plugin to import its image on a slow disk. */
const USABLE_MS = 180_000;
const IMAGE_VARIABLE = 'OPENEBS_IMAGE=';

interface InstallOptions {
  readonly cephClient: string | undefined;
}

/** Runs `install`. */
export const installPlugin: Run<InstallOptions> = async (call, context) => {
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
  const client = await installCephClient({
    folder: archive.folder,
    named: call.options.cephClient,
    root: '/',
  });
  if (client !== null) context.printError('the Ceph client is installed\n');
  warnBeforeInterruption(context);
  await replacePlugin({ context, plugins, archive, settings }, before);
  await keepArchive(archive).catch(async (reason: unknown) => {
    await rm(`${PLUGIN_COPY}.new`, { recursive: true, force: true });
    context.printError(
      `cannot save a copy of the plugin in ${PLUGIN_COPY}: ${(reason as Error).message}. ` +
        'Without this copy, a failed upgrade cannot return to this version: fix the error, then run the command again\n',
    );
  });
  if (client !== null) await removeOtherCephClients(client);
  await installCommand();
  const { health } = await untilUsable(context);
  // Contexts exist only with CLUSTER_API=on, so a failure is normal.
  await followContexts(context.dockerConfig, socketFolder(call)).catch(() => undefined);
  await writeContexts(context.dockerConfig, socketFolder(call)).catch(() => undefined);
  return { document: { version: health.version }, text: await describeInstalled(context, health.version) };
};

/** Warns of each problem of the pools, such as a state directory in memory, and returns the last line of the output. */
export async function describeInstalled(context: CommandContext, version: string): Promise<string> {
  const answer = await context.admin.get<PoolProblemsMessage>('/v1/pools/problems').catch(() => null);
  const problems = answer?.problems ?? [];
  for (const problem of problems) context.printError(`warning: ${problem}\n`);
  const running = `the plugin openebs ${version} is running`;
  return problems.length > 0
    ? `${running}, but its pools have problems: see above\n`
    : `${running}. To create a volume: docker volume create -d openebs -o size=10G NAME\n`;
}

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

function checkSettings({ settings: known }: Archive, given: readonly string[]): void {
  const invalid = given.find((text) => !known.includes(text.split('=')[0] ?? '') || !text.includes('='));
  if (invalid !== undefined)
    throw new Failure(
      exitCodes.usage,
      `invalid setting ${quote(invalid)}: use NAME=VALUE, where NAME is one of ${known.join(', ')}`,
    );
}

interface PluginState {
  /** The name of the image that etcd's container runs; null if the host has no such container. */
  readonly etcdImage: string | null;
  readonly cluster: ClusterMessage;
  readonly health: HealthMessage;
}

/**
 * Waits until volumes can be created and mounted. If etcd is unavailable, the new plugin stays: the old one would not help.
 */
export function untilUsable(context: CommandContext): Promise<PluginState> {
  return waitFor(context, {
    timeoutMs: USABLE_MS,
    poll: async (pollMs) => ({
      // First: if the old container is gone by now, only the new one can answer the next question.
      etcdImage: await readEtcdImage(context),
      cluster: await context.admin.get<ClusterMessage>('/v1/cluster', {}, pollMs),
      health: await context.admin.get<HealthMessage>('/v1/health', {}, pollMs),
    }),
    missing(state) {
      const { cluster, health } = state;
      // In a cluster, and after an upgrade, etcd answers long before the image is ready.
      if ((health.image?.state ?? 'ready') !== 'ready')
        return 'waiting for Docker to import the image of the plugin';
      if (isEtcdAboutToRestart(state)) return 'waiting for etcd to restart with the new image';
      return cluster.etcd.usable ? null : 'waiting for etcd to start';
    },
    reason: ({ cluster, health }) => Object.values(health.problems)[0] ?? cluster.etcd.problem,
  });
}

async function readEtcdImage({ engine }: CommandContext): Promise<string | null> {
  const container = await engine.ask('/containers/openebs-etcd/json').catch(() => null);
  const variables = asList(asObject(asObject(container)['Config'])['Env']).map(asText);
  return variables.find((text) => text.startsWith(IMAGE_VARIABLE))?.slice(IMAGE_VARIABLE.length) ?? null;
}

/** A host that runs alone replaces its etcd as soon as it has the new image. In a cluster, the other members answer meanwhile. */
function isEtcdAboutToRestart({ etcdImage, cluster, health }: PluginState): boolean {
  return cluster.formation?.role === 'alone' && etcdImage !== null && etcdImage !== health.image?.current;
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
