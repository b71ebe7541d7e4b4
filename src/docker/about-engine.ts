import type Docker from 'dockerode';
import type { Ctx } from '../context.js';
import { AppError } from '../errors.js';
import { splitPair } from '../lib/text.js';
import { type Owner, remappedRootOf } from './user-remap.js';
import { call, request } from './engine-call.js';
import { infoShape, versionShape } from './shapes.js';

/** What the plugin uses of `docker info`. */
export interface EngineInfo {
  readonly id: string;
  readonly hostname: string;
  readonly version: string;
  /** `dockerd --label` */
  readonly labels: Readonly<Record<string, string>>;
  /**
   * Facts for placement conditions, named as in Docker's classic Swarm: architecture, ostype,
   * operatingsystem, kernelversion, storagedriver.
   */
  readonly facts: Readonly<Record<string, string>>;
  /** Docker's data directory on the host. */
  readonly dataRoot: string;
  readonly processors: number;
  readonly runtimes: readonly string[];
  /** The built-in log drivers. */
  readonly logDrivers: readonly string[];
  /** These two can lack managed plugins, and other plugins that the engine has not called yet. */
  readonly networkDrivers: readonly string[];
  readonly volumeDrivers: readonly string[];
  /** The time on the engine's host, in milliseconds since 1970; NaN if the engine does not tell it. */
  readonly nowMs: number;
  /** Missing if the engine is in no Swarm. `managers` has their node IDs. */
  readonly swarm?: { readonly isManager: boolean; readonly managers: readonly string[] };
  /** The host's IDs of root in containers; missing without userns-remap. */
  readonly remappedRoot?: Owner;
  /** The plugins that decide which requests a user may send; missing if there are none. */
  readonly authorizationPlugins?: readonly string[];
}

/**
 * Asks the engine for its identity, its version and the facts about its host.
 * @throws `unavailable` while the API does not answer.
 */
export function readInfo(ctx: Ctx, docker: Docker): Promise<EngineInfo> {
  return call(ctx, 'query the Docker engine', async (signal) => {
    const info = infoShape.parse(await request(docker, '/info', signal));
    const version = versionShape.parse(await request(docker, '/version', signal));
    const remappedRoot = remappedRootOf(info);
    const managers = info.Swarm.RemoteManagers.map(({ NodeID }) => NodeID);
    const authorizationPlugins = info.Plugins.Authorization;
    return {
      id: info.ID,
      hostname: info.Name,
      version: version.Version,
      labels: Object.fromEntries(info.Labels.map(splitPair)),
      facts: {
        architecture: version.Arch,
        ostype: info.OSType,
        operatingsystem: info.OperatingSystem,
        kernelversion: info.KernelVersion,
        storagedriver: info.Driver,
      },
      dataRoot: info.DockerRootDir,
      processors: info.NCPU,
      runtimes: Object.keys(info.Runtimes),
      logDrivers: info.Plugins.Log,
      networkDrivers: info.Plugins.Network,
      volumeDrivers: info.Plugins.Volume,
      nowMs: Date.parse(info.SystemTime),
      ...(managers.length > 0 && { swarm: { isManager: info.Swarm.ControlAvailable, managers } }),
      ...(remappedRoot && { remappedRoot }),
      ...(authorizationPlugins.length > 0 && { authorizationPlugins }),
    };
  });
}

/**
 * True if an engine is in the Swarm with these managers. A worker lists a network of its Swarm only while a
 * container runs in it, but can use each.
 */
export function isInSwarmOf({ swarm }: Pick<EngineInfo, 'swarm'>, managers: readonly string[] = []): boolean {
  return swarm?.managers.some((id) => managers.includes(id)) === true;
}

/**
 * Checks that the engine is new enough. Docker 20.10 is the first engine that handles plugins, mounts and
 * restart policies as the driver needs them.
 * @throws `unavailable` for an engine that is too old. Accepts a version that it cannot parse.
 */
export function checkEngineVersion(version: string): void {
  const [, major, minor] = /^(\d+)\.(\d+)/.exec(version) ?? [];
  if (major === undefined || Number(major) > 20 || (major === '20' && Number(minor) >= 10)) return;
  throw new AppError(
    'unavailable',
    `the Docker engine of this host is ${version}: volumes need 20.10 or newer; upgrade the engine`,
  );
}
