/** What a host remembers in /var/lib/openebs/networks.json, also after it has left its cluster. */
import { z } from 'zod';
import { endpointShape } from '../../docker/shapes.js';
import type { SwarmState } from '../../docker/swarm-control.js';
import { Format } from '../../lib/formats/format.js';
import { readJsonFile, writeJsonFile } from '../../lib/formats/json-file.js';

export const HOST_FILE = 'networks.json';

const connectionShape = z.object({
  network: z.string(),
  /** A bridge that takes the place of an internal network must not give its containers a way out. */
  isInternal: z.boolean(),
  container: z.string(),
  endpoint: endpointShape,
});
export type Connection = z.infer<typeof connectionShape>;

const shape = z.object({
  /**
   * Set from before the plugin lets the engine join a Swarm until that has left it. `nodeId` is empty until
   * the engine has one.
   */
  joined: z.object({ cluster: z.string(), key: z.string(), nodeId: z.string() }).nullable(),
  /** The networks that have a pin. */
  pinned: z.array(z.string()).readonly(),
  /** The containers in these networks. Docker forgets them when a user makes it leave the Swarm. */
  connected: z.array(connectionShape).readonly(),
  /** Saved before the plugin disconnects these containers, and dropped when it has connected them again. */
  disconnected: z.array(connectionShape).readonly(),
});
export type HostState = z.infer<typeof shape>;
export const hostFormat = new Format('host networks', shape);

const NOTHING: HostState = { joined: null, pinned: [], connected: [], disconnected: [] };

export function isEmpty({ disconnected, joined, pinned }: HostState): boolean {
  return joined === null && pinned.length + disconnected.length === 0;
}

/**
 * Returns null if the engine is another node than the one that the plugin has made: its Swarm is the user's.
 */
export function joinedAs({ joined }: HostState, { nodeId }: SwarmState): HostState['joined'] {
  return nodeId !== '' && joined !== null && ![nodeId, ''].includes(joined.nodeId) ? null : joined;
}

export class HostFile {
  readonly #file: string;
  #state: HostState | null = null;

  constructor(file: string) {
    this.#file = file;
  }

  /** Only the first call reads the disk. */
  async read(): Promise<HostState> {
    const damaged = `/var/lib/openebs/${HOST_FILE} is damaged: remove it`;
    return (this.#state ??= (await readJsonFile(this.#file, hostFormat, damaged)) ?? NOTHING);
  }

  async change(changes: Partial<HostState>): Promise<void> {
    const state = { ...(await this.read()), ...changes };
    await writeJsonFile(this.#file, hostFormat, isEmpty(state) ? null : state);
    this.#state = state;
  }
}
