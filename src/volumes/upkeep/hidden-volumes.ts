/**
 * Finds volumes that Docker's own volumes hide on this host.
 *
 * If a container starts while the plugin does not answer, Docker creates an empty local volume with the name
 * of the plugin's volume. From then on, containers on this host use the local one, and Docker says nothing
 * about it.
 */
import type { Ctx } from '../../context.js';
import type { Engine } from '../../docker/engine.js';
import { few } from '../../lib/text.js';
import type { VolumeRecords } from '../records/volume-records.js';

export interface HiddenVolumesDeps {
  readonly node: string;
  readonly engine: Engine;
  readonly records: VolumeRecords;
}

/** Keeps the result of the last search. */
export class HiddenVolumes {
  readonly #deps: HiddenVolumesDeps;
  #problems: ReadonlyMap<string, string> = new Map<string, string>();

  constructor(deps: HiddenVolumesDeps) {
    this.#deps = deps;
  }

  /** Compares the engine's local volumes with the records. A timer calls it. */
  async find(ctx: Ctx): Promise<void> {
    const { engine, node, records } = this.#deps;
    const local = await engine.localVolumes(ctx);
    const host = records.nodeName(node);
    this.#problems = new Map(
      records.volumes().flatMap(({ name, populating }): [string, string][] => {
        // During an import, the local volume is the original.
        const directory = populating === undefined ? local.get(name)?.directory : undefined;
        return directory === undefined ? [] : [[name, describe(name, host, directory)]];
      }),
    );
  }

  /** Returns the problem with its remedy, or null if the volume is not hidden. */
  of(name: string): string | null {
    return this.#problems.get(name) ?? null;
  }

  /**
   * Returns a short report for the other hosts, without the remedy, which works only on this host. Null if no
   * volume is hidden.
   */
  summary(): string | null {
    if (this.#problems.size === 0) return null;
    return (
      `containers there use local volumes of Docker instead of the cluster's volumes with the same names (${few([...this.#problems.keys()])}). ` +
      '"docker openebs status" on that host shows the way back'
    );
  }
}

/**
 * Describes the problem and its remedy. Users may repeat the command, or run it later or on another host. So
 * the command must match only the local volume: once that is gone, "docker volume rm" alone would delete the
 * volume of the cluster.
 */
function describe(name: string, host: string, directory: string): string {
  return (
    `host ${host} has a local volume of Docker with the same name, and its containers use that one instead. On that host, look at its files: ` +
    `sudo ls -la ${directory}. Copy what you need, and remove the containers that use it, if there are any. Then remove only the local volume: ` +
    `docker volume ls -qf driver=local | grep -xF ${name} | xargs -r docker volume rm`
  );
}
