/**
 * The second part of the start: opens what this host knows about its cluster. It works while etcd is
 * unavailable.
 */
import {
  type DuplicateNode,
  findDuplicateAtStart,
  readAddresses,
  readBoot,
  rejectWritesOfClone,
} from './background/duplicate-node.js';
import type { Ctx } from '../context.js';
import { createInventory, type Inventory } from '../cluster/inventory/inventory.js';
import type { HostLink } from '../cluster/link/host-link.js';
import { LocalRequests } from '../operations/local-requests.js';
import { Operations } from '../operations/operations.js';
import { openLink } from './startup/open-link.js';
import { openRecords } from './startup/shared-state.js';
import type { RecordCache } from '../cluster/state/record-cache.js';
import type { LinkRecord } from '../cluster/state/node-records.js';
import type { State } from '../cluster/state/state.js';
import { Liveness } from '../volumes/records/liveness.js';
import { VolumeRecords } from '../volumes/records/volume-records.js';
import type { Host } from './host.js';
import type { ClusterExtension } from '../cluster/extension.js';

/** The records of the cluster, and the link to its other hosts. */
export interface ClusterState {
  /** Shared state. Calls fail if it belongs to another cluster than the volumes that this host knows. */
  readonly state: State;
  /** Like `state`, but it rejects writes if this host is a clone. */
  readonly ownState: State;
  readonly cache: RecordCache;
  readonly records: VolumeRecords;
  readonly operations: Operations;
  readonly localRequests: LocalRequests;
  readonly liveness: Liveness;
  readonly inventory: Inventory;
  readonly link: HostLink;
  readonly linkRecord: LinkRecord | null;
  /** Identifies this boot of the host. */
  readonly boot: string;
  /** True if no other host can use shared state. */
  readonly isAlone: boolean;
  readonly duplicate: DuplicateNode;
  readonly extensions: readonly ClusterExtension[];
}

/**
 * Loads the cache of records, and starts to follow shared state. The caller closes `liveness` and `cache`.
 */
export async function openClusterState(
  ctx: Ctx,
  host: Host,
  extensions: readonly ClusterExtension[],
): Promise<ClusterState> {
  const { config, identity, paths, shared } = host;
  const { node } = identity;
  const { state, cache } = await openRecords(ctx, { node, paths, shared }, extensions);
  const boot = await readBoot(paths);
  const self = { id: node, boot, addresses: readAddresses() };
  // Without an advertised address, the plugin's etcd listens only on loopback. `cluster init` and `join`
  // restart the plugin.
  const isAlone = shared.location.none === true || shared.cluster?.membership().advertise === null;
  const duplicate = isAlone ? { host: null, isChecked: true } : await findDuplicateAtStart(ctx, state, self);
  const ownState = rejectWritesOfClone(state, duplicate, self);
  const records = new VolumeRecords(ownState, cache);
  const localRequests = new LocalRequests(paths.view(paths.operations));
  const operations = new Operations({ node, state: ownState, records, localRequests });
  const liveness = new Liveness(state);
  const inventory = createInventory(state);
  const { link, linkRecord } = await openLink(ctx, { node, config, cache, cluster: shared.cluster });
  return {
    state,
    ownState,
    cache,
    records,
    operations,
    localRequests,
    liveness,
    inventory,
    link,
    linkRecord,
    boot,
    isAlone,
    duplicate,
    extensions,
  };
}
