/**
 * Decides whether a cluster can take what a joining host brings. Pure functions, but for `readCluster`.
 *
 * A cluster can still have the records of a volume that its host has taken away with `leave --force`, or
 * whose host was reinstalled. The joining host has the data, so its records replace those.
 */
import type { Ctx } from '../../context.js';
import { namesOfHosts } from '../../lib/host-names.js';
import type { CarriedKind } from '../extension.js';
import type { BroughtNames, BroughtVolume } from '../join/protocol.js';
import { keys } from '../state/keys.js';
import { records } from '../state/records.js';
import { type Entry, readTogether, type State } from '../state/state.js';
import { bundlesOf, identityOf, isOfKind, listerOf, type VolumeBundle } from './selection.js';

/** The records of the cluster that decide. */
export class ClusterRecords {
  readonly entries: readonly Entry[];
  readonly #byKey: ReadonlyMap<string, Entry>;
  readonly #byId: ReadonlyMap<string, VolumeBundle>;

  constructor(entries: readonly Entry[]) {
    this.entries = entries;
    this.#byKey = new Map(entries.map((entry) => [entry.key, entry]));
    this.#byId = new Map(bundlesOf(listerOf(entries)).map((bundle) => [bundle.volume.id, bundle]));
  }

  get(key: string): Entry | null {
    return this.#byKey.get(key) ?? null;
  }

  /** Under any name. */
  volume(id: string): VolumeBundle | null {
    return this.#byId.get(id) ?? null;
  }

  hostName(node: string): string {
    return namesOfHosts(records.node.decodeAll(listerOf(this.entries)(keys.nodes)), [])(node);
  }
}

export async function readCluster(
  ctx: Ctx,
  state: State,
  kinds: readonly CarriedKind[],
): Promise<ClusterRecords> {
  const ofCore = [keys.volumes, keys.targets, keys.attachments, keys.trash, keys.nodes, keys.cephPools];
  const selections = [...ofCore, ...kinds.map(({ key }) => key)].map((prefix) => ({ prefix }));
  return new ClusterRecords((await readTogether(ctx, state, selections)).flat());
}

/** Returns why the cluster cannot take this volume of the node, with the remedy. Null if it can. */
export function conflictOf(brought: BroughtVolume, node: string, cluster: ClusterRecords): string | null {
  const { generation, id, name, pool } = brought;
  const known = cluster.volume(id);
  if (cluster.get(keys.volume(name)) !== null && known?.volume.name !== name)
    return `the cluster has another volume ${name}: remove one of the two. To keep its data, first copy it with "docker volume create -d openebs -o from=${name} NEW_NAME"`;
  if (cluster.get(keys.cephPool(pool)) !== null)
    return `volume ${name} is in pool ${pool}, and the cluster has a Ceph pool of that name: run "docker openebs volume move ${name} --pool POOL" on the joining host`;
  const deleted = cluster.get(keys.deletedVolume(id));
  const volume = known?.volume ?? (deleted && records.volume.decodeOrNull(deleted));
  if (!volume)
    return (deleted ?? cluster.get(keys.target(id))) === null
      ? null
      : `the cluster has an unreadable record of volume ${name}: see "docker openebs status" there`;
  const [active] = volume.replicas;
  const removeCopy = `remove volume ${name} on the joining host`;
  if (active.node === null || active.generation > generation)
    return `the cluster has a newer copy of volume ${name}: ${removeCopy}, or volume ${volume.name} in the cluster`;
  const host = cluster.hostName(active.node);
  if (active.node !== node && cluster.get(keys.node(active.node)) !== null)
    return `host ${host} stores volume ${name} too. If the joining host has the disk of that one, run "docker openebs host rm --force ${active.node}" in the cluster. If it has a copy, ${removeCopy}`;
  const user = known?.attachment?.node ?? node;
  if (user !== node && user !== active.node)
    return `host ${cluster.hostName(user)} still uses volume ${volume.name} as it was before: stop its containers there`;
  return null;
}

/** False for a host that brings nothing that any cluster could refuse. */
export function canConflict({ settings, volumes }: BroughtNames, kinds: readonly CarriedKind[]): boolean {
  const refusable = kinds.filter((kind) => 'conflict' in kind || 'objection' in kind);
  return volumes.length > 0 || settings.some((one) => refusable.some((kind) => isOfKind(one, kind)));
}

export interface JoinReview {
  /** Each refuses the join. */
  readonly conflicts: readonly string[];
  /** What changes for the joining host. */
  readonly notes: readonly string[];
}

export function reviewJoin(
  brought: BroughtNames,
  node: string,
  kinds: readonly CarriedKind[],
  cluster: ClusterRecords,
): JoinReview {
  const conflicts = brought.volumes.flatMap((volume) => conflictOf(volume, node, cluster) ?? []);
  const notes: string[] = [];
  const identities = new Map(brought.settings.map(({ identity, key }) => [key, identity]));
  for (const kind of kinds) {
    const objection = kind.objection?.(identities, cluster.entries);
    if (objection) conflicts.push(objection);
    const own = new Map([...identities].filter(([key]) => isOfKind({ key }, kind)));
    const differing = cluster.entries.filter(
      (entry) => isOfKind(entry, kind) && own.get(entry.key) !== identityOf(entry, kind),
    );
    const taken = differing.filter(({ key }) => own.has(key));
    conflicts.push(...taken.flatMap(({ key }) => kind.conflict?.(key.slice(kind.key.length)) ?? []));
    if (kind.note !== undefined && own.size > 0 && differing.length > 0) notes.push(kind.note);
  }
  return { conflicts, notes };
}
