/** What the choice of a standby needs of the Docker engine, besides project-engine.ts. */
import type { Ctx } from '../context.js';
import { asList, asObject, asText, type JsonObject } from '../lib/json.js';
import { call, openEngine, orAbsent, request } from './engine-call.js';

/** Only reads. */
export interface StandbyEngine {
  /** Lists all containers that have this label, with any value. */
  containersWith(ctx: Ctx, label: string): Promise<JsonObject[]>;
  networks(ctx: Ctx): Promise<JsonObject[]>;
  /** Returns what `docker info` shows. */
  info(ctx: Ctx): Promise<JsonObject>;
  /** Returns the names of the plugins that are enabled. */
  plugins(ctx: Ctx): Promise<string[]>;
  /** Lists the volumes of Docker's own driver. */
  localVolumes(ctx: Ctx): Promise<JsonObject[]>;
  /** Returns the paths of this host that running containers mount. */
  mountedPaths(ctx: Ctx): Promise<string[]>;
  /** Returns the memory that the processes of a container use, without the page cache; 0 if the engine does not measure it. */
  usedMemoryBytes(ctx: Ctx, container: string): Promise<number>;
}

/** Creates the client for the engine at this socket. */
export function createStandbyEngine(socket: string): StandbyEngine {
  const docker = openEngine(socket);
  const get = (ctx: Ctx, what: string, path: string, options: object) =>
    call(ctx, what, (signal) => orAbsent(() => request(docker, `${path}?`, signal, { options }), null));
  return {
    async containersWith(ctx, label) {
      const options = { all: true, filters: { label: [label] } };
      return asList(await get(ctx, 'list the containers', '/containers/json', options)).map(asObject);
    },
    networks: async (ctx) => asList(await get(ctx, 'list the networks', '/networks', {})).map(asObject),
    info: async (ctx) => asObject(await get(ctx, 'describe the engine', '/info', {})),
    async plugins(ctx) {
      const found = asList(await get(ctx, 'list the plugins', '/plugins', {})).map(asObject);
      return found.filter(({ Enabled }) => Enabled === true).map(({ Name }) => asText(Name));
    },
    async localVolumes(ctx) {
      const found = await get(ctx, 'list the volumes', '/volumes', { filters: { driver: ['local'] } });
      return asList(asObject(found)['Volumes']).map(asObject);
    },
    async mountedPaths(ctx) {
      const running = asList(await get(ctx, 'list the containers', '/containers/json', {})).map(asObject);
      return running.flatMap(({ Mounts }) => asList(Mounts).map((one) => asText(asObject(one)['Source'])));
    },
    async usedMemoryBytes(ctx, container) {
      const options = { stream: false, 'one-shot': true };
      const found = await get(
        ctx,
        `measure container ${container}`,
        `/containers/${container}/stats`,
        options,
      );
      // The first name is that of cgroup v2.
      const { anon, total_rss } = asObject(asObject(asObject(found)['memory_stats'])['stats']);
      return Number(anon ?? total_rss ?? 0);
    },
  };
}
