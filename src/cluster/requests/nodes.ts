/** Requests about one node of the cluster: remove it, or change its settings. */
import { type Ctx, withDeadline } from '../../context.js';
import { AppError } from '../../errors.js';
import { keys } from '../state/keys.js';
import { readNames } from '../state/node-names.js';
import { type NodeSettingsRecord, records, type VolumeRecord } from '../state/records.js';
import type { Operation, State } from '../state/state.js';
import { maxOperations, unchanged } from '../state/transaction.js';
import type { ClusterExtension } from '../extension.js';

const JOURNAL_MS = 20_000;

export interface NodeChange {
  /** The labels to change. The value null removes a label. */
  readonly labels?: Readonly<Record<string, string | null>> | undefined;
  readonly drained?: boolean | undefined;
}

/** The requests about one node. They also work if the plugin does not run its own etcd. */
export interface NodeRequests {
  removeNode(node: string, options: { force: boolean }): Promise<void>;
  setNode(node: string, options: NodeChange): Promise<NodeSettingsRecord>;
}

export interface NodeRequestsDeps {
  /** This host. */
  readonly node: string;
  readonly state: State;
  readonly extensions: readonly ClusterExtension[];
  readonly operations: { endAllOf(ctx: Ctx, node: string): Promise<void> };
}

/**
 * Creates the requests about one node.
 * @param ctx of the plugin, because a request continues after its caller has disconnected
 */
export function createNodeRequests(
  ctx: Ctx,
  { node: self, state, extensions, operations }: NodeRequestsDeps,
): NodeRequests {
  return {
    async removeNode(node: string, { force }: { force: boolean }): Promise<void> {
      const host = await nameOf(ctx, state, node);
      if (node === self)
        throw new AppError(
          'conflict',
          `${host} is this host: run "docker openebs cluster leave" to take it out of the cluster`,
        );
      const signs = [keys.peer(node), keys.node(node), keys.alive(node)];
      const [peer, record, alive] = await Promise.all(signs.map((key) => state.get(ctx, key)));
      if (!peer && !record) throw unknownNode(node);
      if (alive && !force)
        throw new AppError(
          'in_use',
          `host ${host} is alive: run "docker openebs cluster leave" on that host. If it has just failed, its heartbeat ends within 15 s, rarely 5 minutes. --force removes the host anyway, but the host then registers again`,
        );
      if (!force) await rejectIfNodeInUse(ctx, state, { node, isLost: true });
      await forgetNode(ctx, state, node, extensions);
      // A host that is alive registers again, and continues its operations.
      if (!alive) await operations.endAllOf(ctx, node);
    },
    setNode: (node, options) => changeNodeSettings(ctx, state, node, options),
  };
}

/** @throws `not_found`; `conflict` if another request changes them at the same time */
export async function changeNodeSettings(
  ctx: Ctx,
  state: State,
  node: string,
  options: NodeChange,
): Promise<NodeSettingsRecord> {
  const key = keys.nodeSettings(node);
  const [entry, known] = await Promise.all([state.get(ctx, key), state.get(ctx, keys.node(node))]);
  if (known === null) throw unknownNode(node);
  const before = entry
    ? records.nodeSettings.decode(key, entry.value)
    : { schema: 1 as const, labels: {}, drained: false };
  const merged = Object.entries({ ...before.labels, ...options.labels });
  const labels = Object.fromEntries(merged.filter((pair): pair is [string, string] => pair[1] !== null));
  const after = { ...before, labels, drained: options.drained ?? before.drained };
  const { ok } = await state.transact(ctx, {
    if: [unchanged(key, entry)],
    then: [{ put: key, value: records.nodeSettings.encode(after) }],
  });
  if (!ok)
    throw new AppError(
      'conflict',
      `another request has just changed the settings of host ${await nameOf(ctx, state, node)}: check them, and try again`,
    );
  return after;
}

/**
 * Deletes the records and events of the node, but no records of volumes. If its plugin still runs, it
 * registers again.
 */
export async function forgetNode(
  ctx: Ctx,
  state: State,
  node: string,
  extensions: readonly ClusterExtension[],
): Promise<void> {
  const obsolete = [
    keys.peer(node),
    keys.duty(node),
    keys.node(node),
    keys.nodeSettings(node),
    keys.alive(node),
    keys.rotationProgress(node),
    keys.pendingJoin(node),
    keys.inventory(node),
    ...extensions.flatMap((one) => one.keysOfHost?.(node) ?? []),
  ];
  const deletions = obsolete.map((key): Operation => ({ delete: key }));
  await state.transact(ctx, { if: [], then: [...deletions, ...(await keepName(ctx, state, node))] });
  await deleteJournal(withDeadline(ctx, JOURNAL_MS), state, node).catch((err: unknown) => {
    ctx.log.warn(
      { node, err },
      'the events of a removed host stay in etcd: they could not be deleted in time',
    );
  });
}

/**
 * Keeps the name of a removed host. Volume records have only its node ID, so users could not tell otherwise
 * where the data of a lost volume is.
 */
async function keepName(ctx: Ctx, state: State, node: string): Promise<Operation[]> {
  const [entry, stored, used] = await Promise.all([
    state.get(ctx, keys.node(node)),
    readStoredVolumes(ctx, state, node),
    readAttachedVolumes(ctx, state, node),
  ]);
  const hostname = entry && records.node.decodeOrNull(entry)?.hostname;
  if (!hostname || stored.length + used.length === 0) return [];
  return [
    { put: keys.formerNode(node), value: records.formerNode.encode({ schema: 1, id: node, hostname }) },
  ];
}

async function nameOf(ctx: Ctx, state: Pick<State, 'range'>, node: string): Promise<string> {
  return (await readNames(ctx, state))(node);
}

async function deleteJournal(ctx: Ctx, state: State, node: string): Promise<void> {
  const { entries } = await state.range(ctx, keys.eventsOf(node));
  for (let first = 0; first < entries.length; first += maxOperations) {
    const group = entries.slice(first, first + maxOperations);
    await state.transact(ctx, { if: [], then: group.map(({ key }): Operation => ({ delete: key })) });
  }
}

function unknownNode(node: string): AppError {
  return new AppError('not_found', `host ${node} does not exist: "docker openebs host ls" lists all hosts`);
}

const MOVE =
  'Move them away, with its projects: "docker openebs cluster leave --to HOST". Or add --keep-volumes to take them along';
const RESCUE =
  'The host is unavailable, and no other host has this data. If the host or its disk can be repaired, bring it back instead of removing it. Otherwise "docker openebs backup ls" shows what you can restore afterwards';

/**
 * Checks that no volume needs a node. With `isLost`, the host does not come back, so others can take over the
 * volumes that it used.
 * @throws `in_use`
 */
export async function rejectIfNodeInUse(
  ctx: Ctx,
  state: Pick<State, 'range'>,
  { node, isLost }: { readonly node: string; readonly isLost: boolean },
): Promise<void> {
  const [replicas, used] = await Promise.all([
    readStoredVolumes(ctx, state, node),
    isLost ? [] : readAttachedVolumes(ctx, state, node),
  ]);
  const namesOf = (loss: Loss) => replicas.filter((one) => one.loss === loss).map(({ name }) => name);
  const stored = isLost ? namesOf('the data') : replicas.map(({ name }) => name);
  const unaccepted = isLost ? namesOf('the move') : [];
  const problems: string[] = [];
  if (used.length > 0)
    problems.push(
      `its containers use ${String(used.length)} volume(s): ${listNames(used)}. Stop these containers, or move their projects with --to HOST. ` +
        'A protected project uses its converted directories also while it is down: start it before the move, or unprotect it',
    );
  if (stored.length > 0)
    problems.push(
      `it stores the data of ${String(stored.length)} volume(s): ${listNames(stored)}. ${isLost ? RESCUE : MOVE}. ` +
        'With --force, the cluster loses these volumes and their data; "docker volume rm" then frees their names',
    );
  if (unaccepted.length > 0)
    problems.push(
      `it has not accepted ${String(unaccepted.length)} volume(s) that are moving to it: ${listNames(unaccepted)}. With --force, their old hosts take them back`,
    );
  if (problems.length === 0) return;
  const host = await nameOf(ctx, state, node);
  throw new AppError('in_use', `host ${host} is still needed: ${problems.join('. Also, ')}`);
}

/** What a volume loses if the node is removed. */
type Loss = 'the data' | 'the move' | 'nothing';

/** A volume that has a replica on a node. */
interface StoredVolume {
  readonly name: string;
  readonly loss: Loss;
}

/** The states of the replicas during a move are described in volumes/records/moving.ts. */
function lossOf({ replicas: [active, ...others], status }: VolumeRecord, node: string): Loss {
  if (status === 'removing') return 'nothing';
  if (active.state !== 'cutover') return active.node === node ? 'the data' : 'nothing';
  return (others[0] ?? active).node === node ? 'the data' : 'the move';
}

/**
 * A volume whose record this version cannot read counts too, if that record or the record of its target
 * mentions the node.
 */
async function readStoredVolumes(
  ctx: Ctx,
  state: Pick<State, 'range'>,
  node: string,
): Promise<StoredVolume[]> {
  const [volumes, targets] = await Promise.all([
    state.range(ctx, keys.volumes),
    state.range(ctx, keys.targets),
  ]);
  const served = records.target.decodeAll(targets.entries).filter((target) => target.node === node);
  return volumes.entries.flatMap((entry) => {
    const name = entry.key.slice(keys.volumes.length);
    const volume = records.volume.decodeOrNull(entry);
    const isStored = volume
      ? volume.replicas.some((replica) => replica.node === node)
      : entry.value.includes(node) || served.some((target) => target.volume === name);
    return isStored ? [{ name, loss: volume ? lossOf(volume, node) : 'the data' }] : [];
  });
}

/**
 * Returns the names of the volumes that the node has attached, and the keys of unreadable attachments that
 * mention it.
 */
async function readAttachedVolumes(ctx: Ctx, state: Pick<State, 'range'>, node: string): Promise<string[]> {
  const { entries } = await state.range(ctx, keys.attachments);
  return entries.flatMap((entry) => {
    const attachment = records.attachment.decodeOrNull(entry);
    if (attachment === null) return entry.value.includes(node) ? [entry.key] : [];
    return attachment.node === node ? [attachment.volume] : [];
  });
}

/** Lists names in order, up to a limit, for messages. */
export function listNames(names: readonly string[], max = 50): string {
  return names.toSorted().slice(0, max).join(', ') + (names.length > max ? ', ...' : '');
}
