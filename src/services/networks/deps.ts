import type { Ctx } from '../../context.js';
import type { Core } from '../core.js';
import type { HostFile } from './host-file.js';
import type { Interface } from './interfaces.js';
import type { Ping } from './ping.js';
import type { NetworkRecords } from './record.js';

export interface NetworkDeps extends Core {
  readonly networks: NetworkRecords;
  readonly file: HostFile;
  /** The setting CLUSTER_API. A manager of a Swarm can run anything on its nodes. */
  readonly sharesEngine: boolean;
  /** Returns null if other hosts cannot reach this one. */
  readonly ownInterface: () => Promise<Interface | null>;
  /** Starts the pin of a network, unless it runs. Returns true if it had to. */
  readonly startPin: (ctx: Ctx, network: string) => Promise<void>;
  readonly removePin: (ctx: Ctx, network: string) => Promise<void>;
  readonly ping: Ping;
  /** The pause between two questions to the Swarm. */
  readonly pollMs: number;
}
