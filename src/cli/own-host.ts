/**
 * `docker openebs` manages the host on which it runs, whatever engine docker uses. So it refuses to run if
 * the user has pointed docker at another host: `docker --context web2 openebs cluster leave` must not take
 * this host out of the cluster.
 */
import { realpath } from 'node:fs/promises';
import { hostname } from 'node:os';
import path from 'node:path';
import { CLUSTER_SOCKET } from '../cluster/docker-api/socket-name.js';
import { asObject, asText } from '../lib/json.js';
import { DEFAULT_SOCKET } from './admin-client.js';
import { DEFAULT_ENGINE } from './command-line/docker-globals.js';
import { type EngineClient, exitCodes, Failure } from './command.js';
import { createEngineClient, findPlugin } from './engine-client.js';

/** What identifies the host on which the command runs. */
export interface OwnHost {
  readonly hostname: string;
  /** The engine at Docker's default socket. */
  readonly engine: EngineClient;
  /** Directory of the plugin's sockets. */
  readonly sockets: string;
}

function thisHost(): OwnHost {
  return {
    hostname: hostname(),
    engine: createEngineClient(DEFAULT_ENGINE),
    sockets: path.dirname(DEFAULT_SOCKET),
  };
}

/**
 * Returns the engine of this host. If docker uses one of the plugin's own sockets, returns the default
 * engine, because those sockets close when the plugin stops.
 * @param chosen the engine that docker uses
 * @throws Failure `unreachable` if that engine is not known to be the one of this host
 */
export async function requireOwnEngine(chosen: EngineClient, own = thisHost()): Promise<EngineClient> {
  const refusal = (target: string, there: string) =>
    new Failure(
      exitCodes.unreachable,
      `docker uses ${target}, but docker openebs can manage only the host on which it runs: run the command on ${there}, ` +
        `or run "docker --context default openebs ..." to manage ${own.hostname}`,
    );
  const elsewhere = (detail = '') =>
    refusal(`the engine at ${chosen.endpoint}${detail}`, 'the host of that engine');
  if (chosen.endpoint === own.engine.endpoint) return chosen;
  if (chosen.socketPath === null) throw elsewhere();

  const socket = await resolved(chosen.socketPath);
  const sockets = await resolved(own.sockets);
  if (socket === (await resolved(own.engine.socketPath ?? ''))) return chosen;
  if (socket === path.join(sockets, CLUSTER_SOCKET)) return own.engine;
  if (path.dirname(socket) === path.join(sockets, 'hosts')) {
    // If two hosts have the same hostname, no socket has that name.
    const host = path.basename(socket, '.sock');
    if (host === own.hostname) return own.engine;
    throw refusal(`the engine of host ${host}`, host);
  }

  // Any other socket can be the end of a tunnel, such as that of `ssh -L`.
  const info = await chosen.ask('/info').then(asObject, (reason: unknown) => {
    throw elsewhere(`, which does not answer (${(reason as Error).message})`);
  });
  if (info['Name'] !== own.hostname) throw refusal(`the engine at ${chosen.endpoint}`, asText(info['Name']));
  if (await isPluginInOtherEngine(own.engine, asText(info['ID']))) throw elsewhere();
  return chosen;
}

/** Follows symbolic links, also if the file itself does not exist: /var/run is a link on most hosts. */
async function resolved(file: string): Promise<string> {
  const parent = path.dirname(file);
  return realpath(file).catch(async () =>
    parent === file ? file : path.join(await resolved(parent), path.basename(file)),
  );
}

/**
 * True if the plugin is installed in another engine than the chosen one. Compares engine IDs, because host
 * names are not unique, and a host can have several engines.
 */
async function isPluginInOtherEngine(defaultEngine: EngineClient, chosenId: string): Promise<boolean> {
  try {
    if ((await findPlugin(defaultEngine)) === null) return false;
    return asObject(await defaultEngine.ask('/info'))['ID'] !== chosenId;
  } catch {
    return false;
  }
}
