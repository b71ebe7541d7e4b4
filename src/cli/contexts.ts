/**
 * `context update` makes Docker contexts, so that `docker --context web2` uses the engine of host web2, and
 * `--context openebs` all.
 */
import { appendFile, lstat, mkdir, readdir, readFile, realpath, rm, stat } from 'node:fs/promises';
import path from 'node:path';
import {
  CONTEXTS,
  type DockerContext,
  FOLLOWED_FOLDERS,
  planContexts,
} from '../cluster/docker-api/docker-contexts.js';
import { CLUSTER_SOCKET } from '../cluster/docker-api/socket-name.js';
import { exists, writeFileAtomic } from '../lib/files.js';
import { socketFolder } from './cluster-engine.js';
import { exitCodes, Failure, type Run } from './command.js';
import { table } from './output/table.js';
import type { contextsJson } from './json/cluster.js';
import type { JsonOf } from './json/shape.js';

/** The bits of a mode that let other users write. A symbolic link has them too. */
const WRITABLE_BY_OTHERS = 0o022;

export const updateContexts: Run<unknown, JsonOf<typeof contextsJson>> = async (call, context) => {
  const { dockerConfig } = context;
  const made = await writeContexts(dockerConfig, socketFolder(call));
  await followContexts(dockerConfig, socketFolder(call)).catch((reason: unknown) => {
    context.printError(`${(reason as Error).message}\n`);
  });
  const rows = made.map(({ name, socket, isForeign }) => [
    name,
    isForeign ? 'not changed: this context belongs to somebody else' : `unix://${socket}`,
  ]);
  return { document: { contexts: made }, text: table(['CONTEXT', 'ENGINE'], rows) };
};

/**
 * Writes a context for each host and one for all, and removes those of hosts that have left the cluster.
 * @param sockets the directory of the plugin's sockets
 * @throws Failure if the plugin does not serve Docker's API
 */
export async function writeContexts(
  dockerConfig: string,
  sockets: string,
): Promise<readonly DockerContext[]> {
  const hosts = await findHosts(sockets);
  const folder = await makeFolder(dockerConfig);
  const existing = (await readdir(folder)).map((id) =>
    readFile(path.join(folder, id, 'meta.json'), 'utf8').catch(() => ''),
  );
  const { contexts, remove, write } = planContexts(await Promise.all(existing), sockets, hosts);
  for (const file of remove) await rm(path.dirname(path.join(folder, file)), { recursive: true });
  for (const { name, content } of write) {
    await mkdir(path.dirname(path.join(folder, name)), { recursive: true, mode: 0o755 });
    await writeFileAtomic(path.join(folder, name), content);
  }
  return contexts;
}

/**
 * Lets the plugin update these contexts whenever it starts, and when a host joins or leaves. Does nothing
 * without CLUSTER_API.
 * @param list the file in which the plugin finds the folders
 * @param top the last of the parent directories that are checked
 * @throws Failure if another user could replace the folder: the plugin would then write as root wherever a
 * link of that user points
 */
export async function followContexts(
  dockerConfig: string,
  sockets: string,
  list = FOLLOWED_FOLDERS,
  top = '/',
): Promise<void> {
  if (!(await exists(path.join(sockets, CLUSTER_SOCKET)))) return;
  await makeFolder(dockerConfig);
  const folder = await realpath(dockerConfig);
  const open = await findOpenDirectory(path.join(folder, CONTEXTS), top);
  if (open !== null)
    throw new Failure(
      exitCodes.failed,
      `the plugin will not update the contexts in ${dockerConfig}, because other users can change ${open}: ` +
        'run "docker openebs context update" after a host has joined or left',
    );
  const known = await readFile(list, 'utf8').catch(() => '');
  if (!known.split('\n').includes(folder)) await appendFile(list, `${folder}\n`, { mode: 0o600 });
}

/**
 * Finds the first of a directory and its parents that is a link, or that another user can change. That
 * includes /tmp, whose contents expire.
 */
async function findOpenDirectory(directory: string, top: string): Promise<string | null> {
  const { mode, uid } = await lstat(directory);
  if (![0, process.getuid?.()].includes(uid) || (mode & WRITABLE_BY_OTHERS) !== 0) return directory;
  return directory === top ? null : findOpenDirectory(path.dirname(directory), top);
}

async function findHosts(sockets: string): Promise<readonly string[]> {
  const cluster = path.join(sockets, CLUSTER_SOCKET);
  if (!(await exists(cluster)))
    throw new Failure(
      exitCodes.failed,
      `${cluster} does not exist: set CLUSTER_API=on, for example with "sudo docker openebs set CLUSTER_API=on"`,
    );
  const files = await readdir(path.join(sockets, 'hosts')).catch(() => []);
  return files.map((file) => path.basename(file, '.sock'));
}

/**
 * Creates the folder of the contexts, and returns its path.
 * @throws Failure if the configuration belongs to another user, as it can with `sudo`: that user could no
 * longer use it
 */
async function makeFolder(dockerConfig: string): Promise<string> {
  const found = (await stat(dockerConfig).catch(() => null)) ?? (await stat(path.dirname(dockerConfig)));
  if (found.uid !== process.getuid?.()) {
    const text = `${dockerConfig} belongs to another user: run the command with "sudo -H", or set DOCKER_CONFIG`;
    throw new Failure(exitCodes.failed, text);
  }
  const folder = path.join(dockerConfig, CONTEXTS);
  await mkdir(folder, { recursive: true, mode: 0o700 });
  return folder;
}
