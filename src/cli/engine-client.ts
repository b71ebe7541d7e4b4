/** Client of the Docker engine's API, used for example to find out whether the plugin is enabled. */
import { type ApiVersions, apiPrefix } from '../docker/engine-api.js';
import type { HttpAnswer } from '../lib/http-call.js';
import { type EngineClient, exitCodes, Failure } from './command.js';
import { askSocket, type SocketRequest } from './socket-request.js';

const TIMEOUT_MS = 5000;
const UNIX = 'unix://';

/** @param endpoint the address that the docker command uses */
export function createEngineClient(endpoint: string): EngineClient {
  const socketPath = endpoint.startsWith(UNIX) ? endpoint.slice(UNIX.length) : null;
  return {
    endpoint,
    socketPath,
    ask: async (path: string) => {
      if (socketPath === null) throw new Failure(exitCodes.unreachable, `${endpoint} is no unix socket`);
      const { status, text } = await askEngine(socketPath, { method: 'GET', path }, TIMEOUT_MS);
      if (status !== 200)
        throw new Failure(exitCodes.failed, `GET ${path} returned status ${String(status)}`);
      return JSON.parse(text) as unknown;
    },
  };
}

/**
 * Sends a request to the engine, with a version of the API that the engine speaks. Rejects like `askSocket`.
 */
export async function askEngine(
  socketPath: string,
  request: SocketRequest,
  timeoutMs: number,
): Promise<HttpAnswer> {
  const { status, text } = await askSocket(socketPath, { method: 'GET', path: '/version' }, timeoutMs);
  const prefix = status === 200 ? apiPrefix(JSON.parse(text) as ApiVersions) : '';
  return askSocket(socketPath, { ...request, path: `${prefix}${request.path}` }, timeoutMs);
}

/** The fields of a managed plugin that this program reads from the engine's list. */
export interface InstalledPlugin {
  readonly Name: string;
  readonly Enabled: boolean;
  readonly Settings?: { readonly Env?: readonly string[] | null };
  readonly Config?: { readonly Interface?: { readonly Socket?: string } };
}

/**
 * Finds the openebs plugin under any name, preferring an enabled one. Resolves to null if it is not
 * installed.
 */
export async function findPlugin(engine: EngineClient): Promise<InstalledPlugin | null> {
  const ours = await listPlugins(engine);
  return ours.find(({ Enabled }) => Enabled) ?? ours[0] ?? null;
}

/** Lists all installations of the openebs plugin. */
export async function listPlugins(engine: EngineClient): Promise<InstalledPlugin[]> {
  const plugins = (await engine.ask('/plugins')) as readonly InstalledPlugin[] | null;
  return (plugins ?? []).filter(({ Config }) => Config?.Interface?.Socket === 'openebs.sock');
}

/** Returns the plugin's settings by name; none if it is not installed. */
export function settingsOf(plugin: Pick<InstalledPlugin, 'Settings'> | null): ReadonlyMap<string, string> {
  const env = plugin?.Settings?.Env ?? [];
  return new Map(
    env.map((line) => [line.slice(0, line.indexOf('=')), line.slice(line.indexOf('=') + 1)] as const),
  );
}
