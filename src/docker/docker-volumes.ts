/**
 * What the Docker engine knows about the volumes of all drivers.
 *
 * The engine keeps labels and options for itself, and takes them only from a create of a name that it has not looked up since its
 * start. Inspecting a volume is such a lookup, and listing is not.
 */
import type Docker from 'dockerode';
import type { Ctx } from '../context.js';
import { AppError } from '../errors.js';
import { asList, asObject, asText } from '../lib/json.js';
import { call, openEngine, request } from './engine-call.js';

/** What a create has told the engine about a volume. */
export interface VolumeMetadata {
  readonly labels: Readonly<Record<string, string>>;
  readonly options: Readonly<Record<string, string>>;
}

/** A volume as the engine lists it. */
export interface ListedVolume extends VolumeMetadata {
  readonly name: string;
  readonly driver: string;
  /** For a local volume, the path of its files on the host. */
  readonly directory: string;
}

/** Lists the volumes of the engine, and gives it the labels of the plugin's. */
export interface DockerVolumes {
  /** Lists the volumes of all drivers. Of two with the same name, it has the one that containers get. */
  list(ctx: Ctx): Promise<ListedVolume[]>;
  /**
   * Gives a volume that the plugin has created by itself its labels and options, unless the engine knows the volume already.
   * @throws `conflict` if a local volume has the name
   */
  register(ctx: Ctx, name: string, metadata: VolumeMetadata): Promise<void>;
}

/** Creates the client for the engine at this socket. */
export function createDockerVolumes(socketPath: string): DockerVolumes {
  const docker = openEngine(socketPath);
  return {
    list: (ctx) => list(ctx, docker),
    register: (ctx, name, metadata) => register(ctx, docker, name, metadata),
  };
}

async function list(ctx: Ctx, docker: Docker): Promise<ListedVolume[]> {
  const found = await call(ctx, 'list the volumes', (signal) => request(docker, '/volumes', signal));
  return asList(asObject(found)['Volumes'])
    .map(asObject)
    .map(({ Name, Driver, Mountpoint, Labels, Options }) => ({
      name: asText(Name),
      driver: asText(Driver),
      directory: asText(Mountpoint),
      labels: asTexts(Labels),
      options: asTexts(Options),
    }));
}

function asTexts(value: unknown): Record<string, string> {
  return Object.fromEntries(Object.entries(asObject(value)).map(([key, text]) => [key, asText(text)]));
}

async function register(ctx: Ctx, docker: Docker, name: string, metadata: VolumeMetadata): Promise<void> {
  // The plugin can be installed under any name.
  const driver = (await list(ctx, docker)).find((one) => one.name === name)?.driver;
  if (driver === undefined) throw new AppError('unavailable', `Docker does not list volume ${name} yet`);
  if (driver === 'local')
    throw new AppError('conflict', `Docker has a local volume ${name}: remove it, or choose another name`);
  const body = { Name: name, Driver: driver, Labels: metadata.labels, DriverOpts: metadata.options };
  await call(ctx, `register volume ${name}`, (signal) =>
    request(docker, '/volumes/create?', signal, { method: 'POST', options: { _query: {}, _body: body } }),
  );
}
