/** The record of the networks of all hosts, and of the Swarm that carries them. */
import { isDeepStrictEqual } from 'node:util';
import { z } from 'zod';
import { codec } from '../../cluster/state/codec.js';
import { keys } from '../../cluster/state/keys.js';
import { changeRecord } from '../../cluster/state/change-record.js';
import type { Ctx } from '../../context.js';
import { decodeAll } from '../../volumes/records/known-volumes.js';
import type { Core } from '../core.js';

export const NETWORKS_KEY = `${keys.root}networks`;

/** Docker's rule for the networks of a Swarm. The name becomes a part of that of a container. */
export const networkName = z.string().regex(/^[a-zA-Z0-9]([\w.-]{0,61}[a-zA-Z0-9])?$/);

const networkShape = z.object({
  name: networkName,
  /** The smallest one of the hosts' network. Docker subtracts its header. */
  mtu: z.int().min(576),
  isInternal: z.boolean(),
  isEncrypted: z.boolean(),
});
export type ClusterNetwork = z.infer<typeof networkShape>;

const ownSwarmShape = z.object({
  /** Tells it from earlier Swarms of the cluster. */
  key: z.string(),
  /** The node that creates it; null once that is done. */
  founder: z.string().nullable(),
  addressPool: z.cidrv4(),
});
export type OwnSwarm = z.infer<typeof ownSwarmShape>;

const fields = {
  /** Null if the Swarm is the user's: then the plugin changes none of its nodes. */
  swarm: ownSwarmShape.nullable(),
  /** When it is empty, the record stays, so that a host that was down leaves the Swarm too. */
  networks: z.array(networkShape).readonly(),
};
export const networksRecord = codec('networks', fields);
export type NetworksRecord = z.infer<z.ZodObject<typeof fields>>;

export class NetworkRecords {
  readonly #deps: Pick<Core, 'cache' | 'ownState'>;

  constructor(deps: Pick<Core, 'cache' | 'ownState'>) {
    this.#deps = deps;
  }

  /** Answers from memory. Null if the cluster has never had such a network. */
  known(): NetworksRecord | null {
    return decodeAll(networksRecord, this.#deps.cache.list(NETWORKS_KEY))[0] ?? null;
  }

  /** Like `known`, but asks shared state. */
  async fetch(ctx: Ctx): Promise<NetworksRecord | null> {
    return networksRecord.decodeToReplace(await this.#deps.cache.refresh(ctx, NETWORKS_KEY));
  }

  /** @param change can be called several times */
  async change(ctx: Ctx, change: (now: NetworksRecord) => NetworksRecord): Promise<NetworksRecord> {
    const { cache, ownState: state } = this.#deps;
    const none = { swarm: null, networks: [] };
    const place = { state, cache, key: NETWORKS_KEY, codec: networksRecord };
    const changed = await changeRecord(ctx, place, (now) => {
      const after = change(now ?? none);
      return isDeepStrictEqual(after, now ?? none) ? now : { ...after, schema: 1 };
    });
    return changed ?? none;
  }
}
