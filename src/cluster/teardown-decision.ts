/**
 * Decides to take the whole cluster down. Rejects this while containers use volumes. Without `force`, also
 * rejects it while a host is unavailable, because its containers may use volumes. The decision has three
 * steps: write a request with a lease, check the volumes again, confirm the request. While a request exists,
 * no host can attach a volume, so the check misses none.
 */
import { randomUUID } from 'node:crypto';
import type { Ctx } from '../context.js';
import { AppError } from '../errors.js';
import { keys } from './state/keys.js';
import { readNames } from './state/node-names.js';
import { records, type TeardownRecord } from './state/records.js';
import type { State } from './state/state.js';
import { listNames } from './requests/nodes.js';

export interface TeardownOptions {
  readonly purge: boolean;
  /** ID of the cluster; required for `purge`. */
  readonly confirm?: string | undefined;
  /** Continue although hosts are unavailable; they keep their data. */
  readonly force: boolean;
  /** Only checks. */
  readonly isPreview?: boolean | undefined;
}

/** The progress of a teardown. */
export interface Teardown {
  readonly cluster: string;
  readonly purge: boolean;
  /** The nodes that still serve volumes. */
  readonly waitingFor: readonly string[];
}

const REQUEST_TTL_MS = 15_000;

/**
 * Decides to take the cluster down. If it is decided already, returns the progress.
 * @throws `in_use` with the volumes, `unavailable` with the hosts
 */
export async function decideTeardown(ctx: Ctx, state: State, options: TeardownOptions): Promise<Teardown> {
  const entry = await state.get(ctx, keys.cluster);
  if (entry === null) throw new AppError('not_found', 'the cluster has no ID yet: try again in a moment');
  const { id: cluster } = records.cluster.decode(entry.key, entry.value);
  checkConfirmed(cluster, options);
  const existing = await readTeardown(ctx, state);
  const teardown = existing?.decided === true ? existing : await decide(ctx, state, cluster, options);
  if (teardown.purge !== options.purge)
    throw new AppError(
      'conflict',
      `the cluster is already being taken down ${teardown.purge ? 'and its data is being removed' : 'without removing its data'}`,
    );
  return { cluster, purge: teardown.purge, waitingFor: await findUnfinishedNodes(ctx, state, teardown) };
}

function checkConfirmed(cluster: string, { purge, confirm }: TeardownOptions): void {
  if (confirm === undefined ? !purge : confirm === cluster) return;
  throw new AppError(
    'invalid_argument',
    purge
      ? `this removes all volumes of cluster ${cluster} and their data: to confirm, add --confirm ${cluster}`
      : `${JSON.stringify(confirm?.slice(0, 64))} is not the ID of this cluster, which is ${cluster}. Nothing was changed`,
  );
}

async function decide(
  ctx: Ctx,
  state: State,
  cluster: string,
  { purge, force, isPreview = false }: TeardownOptions,
): Promise<TeardownRecord> {
  const { alive, away } = await findHosts(ctx, state);
  if (away.length > 0 && !force)
    throw new AppError(
      'unavailable',
      `${away.join(', ')} ${away.length > 1 ? 'are' : 'is'} unavailable: start each unavailable host again, or remove it with "docker openebs ` +
        'host rm". With --force, the other hosts are taken down, and hosts that are unavailable keep the data on their own disks',
    );
  // With `force`, ignores containers on hosts that are unavailable or were removed.
  const counts = force ? (node: string) => alive.includes(node) : () => true;
  await rejectIfInUse(ctx, state, counts);
  const key = keys.teardown;
  const decided = { schema: 1, id: randomUUID(), cluster, purge, nodes: alive, decided: true } as const;
  if (isPreview) return decided;
  const value = records.teardown.encode({ ...decided, decided: false });
  const lease = await state.lease(ctx, REQUEST_TTL_MS);
  try {
    const asked = await state.transact(ctx, {
      if: [{ key, absent: true }],
      then: [{ put: key, value, lease }],
    });
    if (asked.ok) {
      await rejectIfInUse(ctx, state, counts);
      const { ok } = await state.transact(ctx, {
        if: [{ key, modRevision: asked.revision }],
        then: [{ put: key, value: records.teardown.encode(decided) }],
      });
      if (ok) return decided;
    }
    throw new AppError(
      'conflict',
      'another request to take the cluster down is in progress: check the cluster, and try again',
    );
  } finally {
    // The confirmed record no longer depends on the lease.
    await lease.revoke(ctx).catch(() => undefined);
  }
}

/** Returns the node IDs of the hosts that are alive, and for messages the names of the others. */
async function findHosts(ctx: Ctx, state: State): Promise<{ alive: string[]; away: string[] }> {
  const [nodes, living] = await Promise.all([state.range(ctx, keys.nodes), state.range(ctx, keys.allAlive)]);
  const nameOf = await readNames(ctx, state);
  const aliveKeys = new Set(living.entries.map(({ key }) => key));
  const found: { alive: string[]; away: string[] } = { alive: [], away: [] };
  for (const entry of nodes.entries) {
    const node = entry.key.slice(keys.nodes.length);
    if (aliveKeys.has(keys.alive(node))) found.alive.push(node);
    else found.away.push(`host ${nameOf(node)}`);
  }
  return found;
}

/**
 * Checks that no container uses a volume on the nodes for which `counts` returns true.
 * @throws `in_use` with the volumes that they use
 */
async function rejectIfInUse(ctx: Ctx, state: State, counts: (node: string) => boolean): Promise<void> {
  const { entries } = await state.range(ctx, keys.attachments);
  const used = entries
    .map(({ key, value }) => records.attachment.decode(key, value))
    .filter(({ node }) => counts(node));
  if (used.length === 0) return;
  const nameOf = await readNames(ctx, state);
  const names = used.map(({ volume, node }) => `${volume} (on host ${nameOf(node)})`);
  throw new AppError(
    'in_use',
    `containers use ${String(used.length)} volume(s): ${listNames(names, 20)}. Stop these containers first. Nothing was changed. ` +
      'A protected project uses its converted directories also while it is down: run "docker openebs project unprotect"',
  );
}

/** Reads the request or the decision; null if there is none. */
export async function readTeardown(ctx: Ctx, state: State): Promise<TeardownRecord | null> {
  const entry = await state.get(ctx, keys.teardown);
  return entry && records.teardown.decode(entry.key, entry.value);
}

/** Lists the nodes that still serve volumes, without those that were removed from the cluster. */
export async function findUnfinishedNodes(
  ctx: Ctx,
  state: State,
  { id, nodes }: TeardownRecord,
): Promise<string[]> {
  const [known, finished] = await Promise.all([
    state.range(ctx, keys.nodes),
    state.range(ctx, keys.finishedTeardowns),
  ]);
  const reports = finished.entries.map(({ key, value }) => records.finishedTeardown.decode(key, value));
  return nodes.filter(
    (node) =>
      known.entries.some(({ key }) => key === keys.node(node)) &&
      !reports.some((report) => report.node === node && report.teardown === id),
  );
}
