/**
 * Which containers and local volumes exist on each host of the cluster, and which volumes the containers
 * have. Each host keeps one record (reporter.ts), also while it is switched off.
 *
 * A record can be older than the newest container. A caller that needs a current list asks first: every
 * running host then reports again.
 */
import type { Ctx } from '../../context.js';
import type { ListedContainer } from '../../docker/containers.js';
import { AppError } from '../../errors.js';
import { keys } from '../state/keys.js';
import { type InventoryRecord, records } from '../state/records.js';
import type { Entry, State } from '../state/state.js';

/** What one host has reported. */
export interface HostInventory {
  readonly containers: readonly ListedContainer[];
  readonly localVolumes: InventoryRecord['localVolumes'];
  /** True if the list contains all containers that existed at the request (see `ask`). */
  readonly isCurrent: (request: number) => boolean;
}

/** Reads what the hosts have reported, and asks them for new reports. */
export interface Inventory {
  /**
   * Returns the last report of a host. Null if it has never reported, or if this version cannot read its
   * record.
   */
  read(ctx: Ctx, node: string): Promise<HostInventory | null>;
  /**
   * Asks all hosts to report.
   * @returns the request, for `isCurrent`
   */
  ask(ctx: Ctx): Promise<number>;
}

/** Creates the reader of the records of all hosts. */
export function createInventory(state: Pick<State, 'get' | 'transact'>): Inventory {
  return {
    async read(ctx, node) {
      const entry = await state.get(ctx, keys.inventory(node));
      const record = entry && records.inventory.decodeOrNull(entry);
      if (!record) return null;
      const isFinal = record.isFinal && (await hasNotRunSince(ctx, state, node, entry));
      const { containers, localVolumes } = record;
      return {
        containers,
        localVolumes,
        isCurrent: (request) => isFinal || isNewerThan(entry, record, request),
      };
    },
    async ask(ctx) {
      const value = records.inventoryRequest.encode({ schema: 1 });
      const asked = await state.transact(ctx, { if: [], then: [{ put: keys.inventoryRequest, value }] });
      if (asked.ok) return asked.revision;
      throw new AppError('internal', 'etcd rejected a request without a condition');
    },
  };
}

/** The last report of a host, for users. */
export interface ListedInventory extends Pick<InventoryRecord, 'containers' | 'localVolumes' | 'stoppedAt'> {
  readonly node: string;
}

/**
 * Returns the last report of each host, also of those that are unavailable. Skips records that this version
 * cannot read.
 */
export async function listInventories(ctx: Ctx, state: Pick<State, 'range'>): Promise<ListedInventory[]> {
  const { entries } = await state.range(ctx, keys.inventories);
  return entries.flatMap((entry) => {
    const record = records.inventory.decodeOrNull(entry);
    if (!record) return [];
    const node = entry.key.slice(keys.inventories.length);
    const { containers, localVolumes, stoppedAt } = record;
    return { node, containers, localVolumes, stoppedAt };
  });
}

/**
 * True if the plugin has not run on the host since it wrote its final list. Call it after reading the list,
 * so that a start in between is noticed. If the plugin crashed before its first report, only a change of the
 * host's record shows that it has run.
 */
async function hasNotRunSince(
  ctx: Ctx,
  state: Pick<State, 'get'>,
  node: string,
  { modRevision }: Entry,
): Promise<boolean> {
  const alive = await state.get(ctx, keys.alive(node));
  if (alive && records.alive.decodeOrNull(alive)?.isPluginStopped !== true) return false;
  const host = await state.get(ctx, keys.node(node));
  return host !== null && host.modRevision < modRevision;
}

/**
 * True if the host listed its containers after the request. If the list claims a higher revision than its own
 * record, etcd was replaced and its revisions have restarted: such a list proves nothing.
 */
export function isNewerThan(
  { modRevision }: Pick<Entry, 'modRevision'>,
  { listedAt }: Pick<InventoryRecord, 'listedAt'>,
  request: number,
): boolean {
  return listedAt >= request && listedAt < modRevision;
}
