/** Requests about one node of the cluster: remove it, or change its settings. */
import { type Ctx, withDeadline } from '../../context.js';
import { AppError } from '../../errors.js';
import type { Codec } from '../../state/codec.js';
import { keys } from '../../state/keys.js';
import { readNames } from '../../state/node-names.js';
import { type NodeSettingsRecord, records } from '../../state/records.js';
import type { Entry, Operation, State } from '../../state/state.js';
import { maxOperations, unchanged } from '../../state/transaction.js';

const JOURNAL_MS = 20_000;

/** A change of the settings of a node. */
export interface NodeChange {
  /** Null removes the label. */
  readonly labels?: Readonly<Record<string, string | null>> | undefined;
  readonly drained?: boolean | undefined;
}

/** The requests about one node. They also work if the plugin does not run its own etcd. */
export interface NodeRequests {
  removeNode(node: string, options: { force: boolean }): Promise<void>;
  setNode(node: string, options: NodeChange): Promise<NodeSettingsRecord>;
}

/**
 * Creates the requests about one node.
 * @param ctx of the plugin, because a request continues after its caller has disconnected
 */
export function createNodeRequests(
  ctx: Ctx,
  { node: self, state }: { readonly node: string; readonly state: State },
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
      await forgetNode(ctx, state, node);
    },
    async setNode(node: string, options: NodeChange): Promise<NodeSettingsRecord> {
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
    },
  };
}

/** Deletes the records and events of the node, but no records of volumes. If its plugin still runs, it registers again. */
export async function forgetNode(ctx: Ctx, state: State, node: string): Promise<void> {
  const obsolete = [
    keys.peer(node),
    keys.duty(node),
    keys.node(node),
    keys.nodeSettings(node),
    keys.alive(node),
    keys.rotationProgress(node),
    keys.arrival(node),
    keys.inventory(node),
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

/** Records of volumes only have the ID of their host. Without this, nobody could tell where the data of a lost volume is. */
async function keepName(ctx: Ctx, state: State, node: string): Promise<Operation[]> {
  const [entry, targets, attachments] = await Promise.all([
    state.get(ctx, keys.node(node)),
    state.range(ctx, keys.targets),
    state.range(ctx, keys.attachments),
  ]);
  const hostname = entry && records.node.decodeOrNull(entry)?.hostname;
  const volumes = [
    ...volumesOf(node, records.target, targets.entries),
    ...volumesOf(node, records.attachment, attachments.entries),
  ];
  if (!hostname || volumes.length === 0) return [];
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
  return new AppError('not_found', `host ${node} does not exist: "docker openebs node ls" lists all hosts`);
}

const MOVE = 'Copy the data to volumes on other hosts, or remove the volumes';
const RESCUE =
  'The host is unavailable, and no other host has this data. If the host or its disk can be repaired, bring it back instead of removing it';

/**
 * Checks that no volume needs a node. With `isLost`, the host does not come back, so others can take over the volumes that it
 * used.
 * @throws `in_use`
 */
export async function rejectIfNodeInUse(
  ctx: Ctx,
  state: Pick<State, 'range'>,
  { node, isLost }: { readonly node: string; readonly isLost: boolean },
): Promise<void> {
  const [targets, attachments, volumes] = await Promise.all([
    state.range(ctx, keys.targets),
    state.range(ctx, keys.attachments),
    state.range(ctx, keys.volumes),
  ]);
  const removed = records.volume.decodeAll(volumes.entries).filter(({ status }) => status === 'removing');
  const stored = volumesOf(node, records.target, targets.entries).filter(
    (volume) => !isLost || !removed.some(({ name }) => name === volume),
  );
  const used = isLost ? [] : volumesOf(node, records.attachment, attachments.entries);
  const problems: string[] = [];
  if (used.length > 0)
    problems.push(
      `its containers use ${String(used.length)} volume(s): ${listNames(used)}. Stop these containers`,
    );
  if (stored.length > 0)
    problems.push(
      `it stores the data of ${String(stored.length)} volume(s): ${listNames(stored)}. ${isLost ? RESCUE : MOVE}. ` +
        'With --force, the cluster loses these volumes and their data; "docker volume rm" then frees their names',
    );
  if (problems.length === 0) return;
  const host = await nameOf(ctx, state, node);
  throw new AppError('in_use', `host ${host} is still needed: ${problems.join('. Also, ')}`);
}

/** Returns the key of a record that this version cannot read, if it mentions the node. */
function volumesOf(
  node: string,
  codec: Codec<{ readonly node: string; readonly volume: string }>,
  entries: readonly Entry[],
): string[] {
  return entries.flatMap((entry) => {
    const record = codec.decodeOrNull(entry) ?? {
      node: entry.value.includes(node) ? node : '',
      volume: entry.key,
    };
    return record.node === node ? [record.volume] : [];
  });
}

/** Lists names in order, up to a limit, for messages. */
export function listNames(names: readonly string[], max = 50): string {
  return names.toSorted().slice(0, max).join(', ') + (names.length > max ? ', ...' : '');
}
