/**
 * Finds data and containers of volumes that have no record, and data that belongs to another node: all that
 * this host does not adopt (adoption/verdict.ts). They are reported and never removed, because they may hold
 * the only copy of a user's data.
 */
import path from 'node:path';
import type { Ctx } from '../../context.js';
import type { HostPaths } from '../../dataplane/host-paths.js';
import type { Access } from '../../dataplane/access/access.js';
import type { HostPathOf } from '../../dataplane/mounts/host-mounts.js';
import { findWrittenMountpoints } from '../../dataplane/mounts/mountpoints.js';
import { type RoleContainers, targetName, parseRoleName } from '../../dataplane/roles/role-container.js';
import { COPY_OUT } from '../../dataplane/pools/file/identity.js';
import { BACKING_FILE, movedDirectory, snapshotsDirectory } from '../../dataplane/pools/file/layout.js';
import type { Pools } from '../../dataplane/pools/pools.js';
import type { Targets } from '../../dataplane/vsm/targets.js';
import { VOLUME_ID } from '../../dataplane/volume-id.js';
import type { Engine } from '../../docker/engine.js';
import { few } from '../../lib/text.js';
import type { TargetRecord, VolumeRecord } from '../../cluster/state/records.js';
import type { Adoption } from '../adoption/adoption.js';
import { isUnavailable, type Liveness } from '../records/liveness.js';
import type { VolumeRecords } from '../records/volume-records.js';
import { storingNode } from '../records/volume.js';
import { advice, adviceOf, type AdvicePart, command, type Remedy } from '../../lib/remedy.js';

/** Something that users have to inspect and remove themselves. */
export interface OrphanedItem {
  /** A directory of the host, or the name of a data-plane container. */
  readonly what: string;
  /** What users can do about it. */
  readonly hint: string;
  /** The commands in `hint` that end the problem. */
  readonly remedies?: readonly Remedy[];
  /** Why it is reported. Without this field, the reason is that it belongs to no volume. */
  readonly why?: string;
}

export interface OrphanedItemDeps {
  readonly node: string;
  readonly paths: HostPaths;
  readonly hostPathOf: HostPathOf;
  readonly roles: RoleContainers;
  readonly records: VolumeRecords;
  readonly liveness: Liveness;
  readonly access: Access;
  readonly pools: Pools;
  readonly targets: Targets;
  readonly engine: Engine;
  readonly adoption: Pick<Adoption, 'explain'>;
}

function hintOf(part: AdvicePart): Pick<OrphanedItem, 'hint' | 'remedies'> {
  const { remedies, todo } = adviceOf(part);
  return { hint: todo, ...(remedies.length > 0 && { remedies }) };
}

/** Searches the pools, the role containers and the mountpoints of this host. */
export async function findOrphanedItems(ctx: Ctx, deps: OrphanedItemDeps): Promise<OrphanedItem[]> {
  const data = await orphanedData(ctx, deps);
  return [
    ...data,
    ...(await lastCopies(deps)),
    ...(await orphanedContainers(deps, data)),
    ...(await orphanedFiles(deps)),
  ];
}

/**
 * Finds the old data of moved volumes that this host does not delete by itself (services/moves/leftovers.ts).
 */
async function lastCopies({ paths, pools, records }: OrphanedItemDeps): Promise<OrphanedItem[]> {
  // The old data in a shared pool becomes the volume again, or `orphanedData` reports it.
  return (await pools.collect('host', (pool) => pool.listMoved())).flatMap((moved) => {
    const { volumeId } = moved;
    const volume = records.trash.get(volumeId)?.volume ?? records.volumesById().get(volumeId);
    const host = volume ? storingNode(volume) : records.readableTarget(volumeId)?.node;
    if (host === null || (host !== undefined && records.isOfCluster(host))) return [];
    return {
      what: movedDirectory(paths, moved),
      why: 'is the data of a volume from before its move, and may be the last copy: the volume or its new host was removed',
      hint: `copy the files you need from ${BACKING_FILE}. Then delete the directory, and ${snapshotsDirectory(paths, moved)} if it exists`,
    };
  });
}

async function orphanedFiles({ hostPathOf, paths }: OrphanedItemDeps): Promise<OrphanedItem[]> {
  return (await findWrittenMountpoints(paths)).map((directory) => ({
    what: hostPathOf(directory),
    why: 'has files that are in no volume: a container has used it as a bind mount while the volume was not mounted',
    hint: 'let that container mount the volume by its name. While no container uses the volume, move this directory away, then copy the files that you need into the volume',
  }));
}

async function orphanedData(ctx: Ctx, deps: OrphanedItemDeps): Promise<OrphanedItem[]> {
  const { access, pools, records } = deps;
  const orphanedItems: OrphanedItem[] = [];
  const used = new Set(await access.list());
  const stored = await pools.collect('all', (pool) => pool.list());
  for (const { pool, volumeId: id, location: what } of stored) {
    const refused = deps.adoption.explain({ pool, volumeId: id });
    if (refused !== null) {
      orphanedItems.push({ what, why: refused.why, ...hintOf(refused.advice) });
      continue;
    }
    const misplaced = explainMisplaced(deps, pool, id);
    if (misplaced !== null) orphanedItems.push({ what, ...misplaced });
    if (!records.hasRecordOf(id))
      orphanedItems.push({
        what,
        ...hintOf(await hintFor(ctx, deps, { pool, id, what, isUsedHere: used.has(id) })),
      });
  }
  return orphanedItems;
}

/**
 * Explains data of a volume that a host stores elsewhere according to the records. Null for any other data.
 */
function explainMisplaced(
  deps: OrphanedItemDeps,
  pool: string,
  id: string,
): Omit<OrphanedItem, 'what'> | null {
  const { liveness, node, pools, records } = deps;
  const target = records.readableTarget(id);
  if (target === null || isOtherReplica(records.readableVolume(target.volume), { node, pool, id }))
    return null;
  const host = records.nodeName(target.node);
  if (pools.of(pool).hasHost)
    return target.node === node ? null : ofFormerNode(target, host, !isUnavailable(liveness, target.node));
  return {
    why: `is what a move has left of volume ${target.volume}, which host ${host} stores`,
    hint: 'if the volume works, delete the image with "rbd snap purge" and "rbd rm"',
  };
}

/** True if the volume has a replica besides the active one, and this data is that replica. */
function isOtherReplica(
  volume: VolumeRecord | null,
  { node, pool, id }: { readonly node: string; readonly pool: string; readonly id: string },
): boolean {
  const others = volume?.id === id ? volume.replicas.slice(1) : [];
  return others.some((replica) => replica.pool === pool && (replica.node ?? node) === node);
}

interface OrphanedData {
  readonly pool: string;
  readonly id: string;
  readonly what: string;
  readonly isUsedHere: boolean;
}

/**
 * Returns the advice for data without a record. It never advises to delete what containers still use, here or
 * on another host.
 */
async function hintFor(
  ctx: Ctx,
  deps: OrphanedItemDeps,
  { pool, id, what, isUsedHere }: OrphanedData,
): Promise<AdvicePart> {
  const target = targetName(id);
  const deleted = deps.records.trash.get(id)?.volume;
  if (deleted && isOtherReplica(deleted, { node: deps.node, pool, id }))
    return `second copy of the deleted volume ${deleted.name}, which an operation has left. If you no longer need that volume, delete the directory`;
  const restore = command`docker openebs volume restore ${id}`;
  if (deleted)
    return advice`data of volume ${deleted.name}, which the records call deleted, because they are older than its restore. Restore it again: ${restore}`;
  if (isUsedHere) return hintForUsed(ctx, deps, target, 'on this host');
  const adopt = command`docker openebs volume import NAME --rbd-image ${path.basename(what)} -o pool=${pool}`;
  if (!deps.pools.of(pool).hasHost)
    return advice`RBD image of a volume without a record. To use it again: ${adopt}. To delete it, import it, and remove that volume`;
  const initiators = await deps.targets.observe(ctx, { pool, volumeId: id }).then(
    ({ status }) => status?.initiators ?? [],
    // A target that does not answer, for example because it is paused, tells nothing about its users.
    () => [],
  );
  if (initiators.length > 0) return hintForUsed(ctx, deps, target, 'on another host');
  return (
    'data of a volume without a record. If containers on other hosts use it, which may be disconnected now, copy its files out of them and stop ' +
    `them. Otherwise copy the files you need from ${BACKING_FILE}. Then run "docker rm -f ${target}", and delete the directory and ` +
    path.join(deps.paths.containers, target)
  );
}

async function hintForUsed(
  ctx: Ctx,
  { engine, records }: OrphanedItemDeps,
  target: string,
  where: string,
): Promise<string> {
  // The target's container knows the name that the volume had. A new volume can have the same name.
  const name = (await engine.ownContainers(ctx)).get(target)?.volume ?? '';
  const users = name === '' || records.volume(name) ? [] : await engine.volumeUsers(ctx, name);
  const who = users.length > 0 ? few(users) : where;
  const volume = name === '' ? 'a volume' : `volume ${name}`;
  return `containers (${who}) still write to ${volume}, which has no record any more: copy its files out of them, then stop them: ${COPY_OUT}`;
}

/**
 * Explains data that the records assign to another node. A reinstalled host has a new ID. So has a cloned
 * one, which must not take the volumes of the original.
 */
function ofFormerNode(
  { volume, node }: TargetRecord,
  host: string,
  isAlive: boolean,
): Omit<OrphanedItem, 'what'> {
  // The former heartbeat of a reinstalled host lasts for up to 5 minutes.
  const remedy = isAlive
    ? 'look again in 5 minutes'
    : advice`run "${command`docker openebs host rm --force ${node}`}": this host then adopts the volume`;
  return {
    why: `is the data of volume ${volume}, which host ${host} stores according to the records`,
    ...hintOf(
      advice`if this is a copy, delete the directory. If it is the disk of the other host, or this host was reinstalled, ${remedy}`,
    ),
  };
}

/**
 * An initiator without a record remains only while containers use its device (leftovers.ts), so users must
 * not remove it.
 */
async function orphanedContainers(
  { paths, roles, records }: OrphanedItemDeps,
  data: readonly OrphanedItem[],
): Promise<OrphanedItem[]> {
  return (await roles.list()).flatMap((name) => {
    const parsed = parseRoleName(name);
    if (!parsed || !VOLUME_ID.test(parsed.volumeId) || records.hasRecordOf(parsed.volumeId)) return [];
    const isReported = data.some(({ what }) => path.basename(what) === parsed.volumeId);
    if (parsed.role === 'target' && isReported) return [];
    const hint =
      parsed.role === 'initiator'
        ? 'containers on this host still use a volume that has no record any more: copy its files out of them, then remove them. ' +
          `After that, the plugin removes the device. To copy: ${COPY_OUT}`
        : advice`container of a volume without a record and data: run "${command`docker rm -f ${name}`}", then delete ${path.join(paths.containers, name)}`;
    return [{ what: name, ...hintOf(hint) }];
  });
}
