/**
 * Decides to take the whole cluster down. Rejects this while containers use volumes. Without `force`, also rejects it while a
 * host is unavailable, because its containers may use volumes. The decision has three steps: write a request with a lease,
 * check the volumes again, confirm the request. While a request exists, no host can attach a volume, so the check misses none.
 */
import { randomUUID } from 'node:crypto';
import { rm } from 'node:fs/promises';
import { z } from 'zod';
import { type Ctx, withDeadline } from '../context.js';
import type { HostPaths } from '../dataplane/host-paths.js';
import type { RoleContainers } from '../dataplane/roles/role-container.js';
import { deleteBacking } from '../dataplane/store/file/file-store.js';
import { requirePool } from '../dataplane/store/file/pools.js';
import { AppError } from '../errors.js';
import { failPoint } from '../lib/fail-points.js';
import { readJsonFile } from '../lib/files.js';
import { sleep } from '../lib/sleep.js';
import { keys } from '../state/keys.js';
import { readNames } from '../state/node-names.js';
import { records, type TeardownRecord } from '../state/records.js';
import { type Operation, pauseUntilChange, type State } from '../state/state.js';
import { unchanged } from '../state/transaction.js';
import { ETCD_CONTAINER } from './members/member-container.js';
import { readable } from './readable.js';
import { listNames } from './requests/nodes.js';
import { decideTransition } from './transition.js';

export interface TeardownOptions {
  readonly purge: boolean;
  /** ID of the cluster; required for `purge`. */
  readonly confirm?: string | undefined;
  /** Continue although hosts are unavailable; they keep their data. */
  readonly force: boolean;
}

export type Teardown = Awaited<ReturnType<typeof decideTeardown>>;

const REQUEST_TTL_MS = 15_000;

/** If it is decided already, returns the progress. @throws `in_use` with the volumes, `unavailable` with the hosts */
export async function decideTeardown(ctx: Ctx, state: State, options: TeardownOptions) {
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
  { purge, force }: TeardownOptions,
): Promise<TeardownRecord> {
  const { alive, away } = await findHosts(ctx, state);
  if (away.length > 0 && !force)
    throw new AppError(
      'unavailable',
      `${away.join(', ')} ${away.length > 1 ? 'are' : 'is'} unavailable: start each unavailable host again, or remove it with "docker openebs cluster ` +
        'remove-node". With --force, the other hosts are taken down, and hosts that are unavailable keep their data',
    );
  // With `force`, ignores containers on hosts that are unavailable or were removed.
  const counts = force ? (node: string) => alive.includes(node) : () => true;
  await rejectIfInUse(ctx, state, counts);
  const key = keys.teardown;
  const decided = { schema: 1, id: randomUUID(), cluster, purge, nodes: alive, decided: true } as const;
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

/** `alive`: node IDs. `away`: names for messages. */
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

/** @throws `in_use` with the volumes that containers use on nodes for which `counts` returns true */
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
    `containers use ${String(used.length)} volume(s): ${listNames(names, 20)}. Stop these containers first. Nothing was changed`,
  );
}

async function readTeardown(ctx: Ctx, state: State): Promise<TeardownRecord | null> {
  const entry = await state.get(ctx, keys.teardown);
  return entry && records.teardown.decode(entry.key, entry.value);
}

/** IDs of the nodes that still serve volumes, without those that were removed from the cluster. */
async function findUnfinishedNodes(ctx: Ctx, state: State, { id, nodes }: TeardownRecord): Promise<string[]> {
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

export interface HostTeardownDeps {
  readonly node: string;
  readonly state: State;
  readonly paths: HostPaths;
  readonly roles: Pick<RoleContainers, 'list' | 'remove'>;
  readonly restart: (why: string) => void;
  readonly paceMs?: number;
  readonly lingerMs?: number;
  readonly silenceMs?: number;
}

const PACE_MS = 1000;
/** Without a teardown, a watch tells of the next one. This is for a watch that has become silent. */
const IDLE_MS = 60_000;
const STEP_TIMEOUT_MS = 30_000;
/** etcd keeps running for this time, so that all hosts and the command can read the result. */
const LINGER_MS = 5000;
/** If etcd does not answer for this long after this host has reported, the other hosts have finished and stopped etcd. */
const SILENCE_MS = 30_000;
const DRAIN_SECONDS = 5;

/**
 * This host's part in taking its cluster down. While etcd still runs, the host removes its targets and initiators, and reports that.
 * When all hosts have reported, the plugin restarts, and the next process (transition.ts) removes etcd and disables the plugin.
 * When the plugin is enabled again, the decision is still in etcd. Then the first host that has carried it out deletes it.
 */
export class HostTeardown {
  readonly #deps: HostTeardownDeps;
  #current: TeardownRecord | null = null;
  #hasReported = false;
  #isIdle = false;
  #lastProblem = '';

  constructor(deps: HostTeardownDeps) {
    this.#deps = deps;
  }

  /** True during a teardown: this host must not start containers that serve volumes. */
  get hasBegun(): boolean {
    return this.#current !== null;
  }

  /** Watches for a teardown and carries it out. Runs until the signal aborts. Never rejects. */
  async run(ctx: Ctx): Promise<void> {
    const { paceMs = PACE_MS, silenceMs = SILENCE_MS } = this.#deps;
    let answeredAt = performance.now();
    const pause = pauseUntilChange(ctx, this.#deps.state, [keys.teardown]);
    while (!ctx.signal.aborted) {
      this.#isIdle = false;
      try {
        const isDone = await this.#step(withDeadline(ctx, STEP_TIMEOUT_MS));
        answeredAt = performance.now();
        if (isDone) {
          await this.#restart(ctx);
          return;
        }
      } catch (err) {
        this.#logFailure(ctx, AppError.from(err));
        if (this.#hasReported && performance.now() - answeredAt > silenceMs) return this.#restart(ctx);
      }
      await pause.sleep(this.#pauseMs(paceMs), ctx.signal);
    }
  }

  #pauseMs(paceMs: number): number {
    return this.#isIdle ? IDLE_MS : paceMs;
  }

  async #step(ctx: Ctx): Promise<boolean> {
    const { node, state } = this.#deps;
    const found = await readTeardown(ctx, state);
    // Another host has finished the teardown and is running again, so all hosts had reported.
    if (found === null && this.#hasReported) return true;
    if (found?.decided !== true) return this.#resume();
    // The teardown was decided while this host was unavailable, so this host keeps its volumes and data.
    if (!found.nodes.includes(node)) return false;
    if ((await readFinishedTeardown(this.#deps)) === found.id) {
      await deleteDecision(ctx, state, found);
      return false;
    }
    return this.#carryOut(ctx, found);
  }

  /** If a teardown ended before this host had reported, the host serves its volumes again. */
  async #resume(): Promise<false> {
    if (!this.#hasReported) this.#current = null;
    const { paths } = this.#deps;
    await rm(paths.view(paths.finishedTeardown), { force: true });
    this.#isIdle = !this.#hasReported;
    return false;
  }

  async #carryOut(ctx: Ctx, found: TeardownRecord): Promise<boolean> {
    const { node, state } = this.#deps;
    if (this.#current === null)
      ctx.log.warn({ cluster: found.cluster, purge: found.purge }, 'taking the cluster down');
    this.#current = found;
    await this.#stopServing(ctx);
    if (found.purge) await deleteVolumes(ctx, this.#deps);
    if (!this.#hasReported) {
      await failPoint('before teardown report');
      const value = records.finishedTeardown.encode({ schema: 1, node, teardown: found.id });
      await state.transact(ctx, { if: [], then: [{ put: keys.finishedTeardown(node), value }] });
      this.#hasReported = true;
    }
    return (await findUnfinishedNodes(ctx, state, found)).length === 0;
  }

  /** Stops initiators first: they release their devices while the targets still answer. */
  async #stopServing(ctx: Ctx): Promise<void> {
    const { roles } = this.#deps;
    const names = (await roles.list()).filter((name) => name !== ETCD_CONTAINER);
    const initiators = names.filter((name) => name.includes('-initiator-'));
    for (const name of [...initiators, ...names.filter((other) => !initiators.includes(other))])
      await roles.remove(ctx, name, DRAIN_SECONDS);
  }

  async #restart(ctx: Ctx): Promise<void> {
    const { paths, restart, lingerMs = LINGER_MS } = this.#deps;
    const teardown = this.#current;
    if (teardown === null) return;
    await sleep(lingerMs, ctx.signal);
    if (ctx.signal.aborted) return;
    const { cluster, id, purge } = teardown;
    await decideTransition(paths, { kind: 'teardown', cluster, id, purge });
    restart('the cluster is being taken down');
  }

  /** Logs each new problem once. Without a teardown, other parts of the plugin already log that etcd does not answer. */
  #logFailure(ctx: Ctx, failure: AppError): void {
    if (this.#current === null || failure.message === this.#lastProblem || ctx.signal.aborted) return;
    this.#lastProblem = failure.message;
    ctx.log.warn({ err: failure }, 'taking the cluster down failed on this host; retrying');
  }
}

/** Deletes the data of the volumes that this host stores. Data without a record stays: it may be somebody's only copy. */
async function deleteVolumes(ctx: Ctx, { node, state, paths }: HostTeardownDeps): Promise<void> {
  const { entries } = await state.range(ctx, keys.volumes);
  for (const { record } of readable(ctx, records.volume, entries, 'the data of its volume is not deleted')) {
    for (const replica of record.replicas.filter((one) => one.node === node)) {
      // Fails if the pool's directory is missing. If the directory exists, but the pool's disk is not mounted there, this finds
      // nothing to delete: the data stays on that disk, without a record.
      if (record.status === 'ready') await requirePool(paths, replica.pool);
      await deleteBacking(paths, { pool: replica.pool, volumeId: record.id });
    }
  }
}

/** Deletes the decision from shared state. Only a host that has carried it out may do that. */
async function deleteDecision(ctx: Ctx, state: State, teardown: TeardownRecord): Promise<void> {
  const entry = await state.get(ctx, keys.teardown);
  if (entry === null || records.teardown.decode(entry.key, entry.value).id !== teardown.id) return;
  const { entries } = await state.range(ctx, keys.finishedTeardowns);
  const then = [entry, ...entries].map(({ key }): Operation => ({ delete: key }));
  const { ok } = await state.transact(ctx, { if: [unchanged(keys.teardown, entry)], then });
  if (ok) ctx.log.info({ cluster: teardown.cluster }, 'the cluster runs again after it was taken down');
}

const marker = z.looseObject({ id: z.string() });

/** ID of the last teardown that this host has carried out. */
async function readFinishedTeardown({ paths }: Pick<HostTeardownDeps, 'paths'>): Promise<string | null> {
  const damaged = `${paths.finishedTeardown}, in which the plugin notes that this host was taken down with its cluster, is damaged: remove this file`;
  return (await readJsonFile(paths.view(paths.finishedTeardown), marker, damaged))?.id ?? null;
}
