import type { Ctx } from '../../context.js';
import type { Engine } from '../../docker/engine.js';
import type { Core } from '../core.js';
import type { HostFile } from './host-file.js';
import type { Interface } from './interfaces.js';
import type { NetworkRecords } from './record.js';

export interface NetworkDeps extends Pick<Core, 'clusterId' | 'etcdHosts' | 'isBeingTakenDown' | 'node'> {
  readonly engine: Pick<
    Engine,
    'answers' | 'connect' | 'create' | 'disconnect' | 'inspect' | 'list' | 'remove' | 'swarm'
  >;
  readonly link: Pick<Core['link'], 'request'>;
  readonly liveness: Pick<Core['liveness'], 'unavailableMs'>;
  readonly records: Pick<Core['records'], 'current' | 'nodeName' | 'nodeRecords'>;
  readonly events: Pick<Core['events'], 'note'>;
  readonly networks: NetworkRecords;
  readonly file: Pick<HostFile, 'change' | 'read'>;
  /** The setting CLUSTER_API. A manager of a Swarm can run anything on its nodes. */
  readonly sharesEngine: boolean;
  /** Returns null if other hosts cannot reach this one. */
  readonly ownInterface: () => Promise<Interface | null>;
  /** Starts the pin of a network, unless it runs. Returns true if it had to. */
  readonly startPin: (ctx: Ctx, network: string) => Promise<void>;
  readonly removePin: (ctx: Ctx, network: string) => Promise<void>;
  /** Tells the core whose containers wait if they cannot attach. */
  readonly awaitNetworks: (names: readonly string[]) => void;
  /** The pause between two questions to the Swarm. */
  readonly pollMs: number;
}
