/** Carries out `cluster down` on this host, after teardown-decision.ts has decided it. */
import { rm } from 'node:fs/promises';
import { type Ctx, withDeadline } from '../context.js';
import type { HostPaths } from '../dataplane/host-paths.js';
import type { RoleContainers } from '../dataplane/roles/role-container.js';
import { deleteFromTrash, listTrash } from '../dataplane/pools/file/trash.js';
import { deleteBacking } from '../dataplane/pools/file/backing-file.js';
import { readPoolNames, requireDirectory } from '../dataplane/pools/file/pool-directory.js';
import type { Pools } from '../dataplane/pools/pools.js';
import { AppError, hasCode } from '../errors.js';
import { failPoint } from '../lib/fail-points.js';
import { readJsonFile } from '../lib/formats/json-file.js';
import { sleep } from '../lib/sleep.js';
import { keys } from './state/keys.js';
import { records, type TeardownRecord } from './state/records.js';
import { type Operation, pauseUntilChange, type State } from './state/state.js';
import { unchanged } from './state/transaction.js';
import { cephPoolRecord } from './state/ceph-pool-record.js';
import type { ClusterExtension } from './extension.js';
import { ETCD_CONTAINER } from './members/etcd-container.js';
import { readable } from './readable.js';
import { decideTransition, teardownMarkFormat } from './transition.js';
import { readTeardown, findUnfinishedNodes } from './teardown-decision.js';

export interface HostTeardownDeps {
  readonly node: string;
  readonly state: State;
  readonly paths: HostPaths;
  /** Only for shared pools: the teardown deletes the directories of this host directly. */
  readonly pools: Pools;
  readonly roles: RoleContainers;
  readonly extensions?: readonly ClusterExtension[];
  readonly restart: (why: string) => void;
  readonly paceMs?: number;
  readonly graceMs?: number;
  readonly silenceMs?: number;
}

const PACE_MS = 1000;
/** A watch announces a teardown. In case that watch has become silent, the record is also read this often. */
const IDLE_MS = 60_000;
const STEP_TIMEOUT_MS = 30_000;
/** etcd keeps running for this time, so that all hosts and the command can read the result. */
const GRACE_MS = 5000;
/**
 * If etcd does not answer for this long after this host has reported, the other hosts have finished and
 * stopped etcd.
 */
const SILENCE_MS = 30_000;
const DRAIN_SECONDS = 5;

/**
 * This host's part in taking its cluster down. While etcd still runs, the host removes its targets and
 * initiators, and reports that. When all hosts have reported, the plugin restarts, and the next process
 * (transition.ts) removes etcd and disables the plugin. When the plugin is enabled again, the decision is
 * still in etcd. Then the first host that has carried it out deletes it.
 */
export class HostTeardown {
  readonly #deps: HostTeardownDeps;
  #current: TeardownRecord | null = null;
  #hasReported = false;
  /**
   * Purging shared pools can exceed the time limit of a step. If each step repeated it, this host would never
   * report.
   */
  #hasPurgedShared = false;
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
    return this.#execute(ctx, found);
  }

  /** If a teardown ended before this host had reported, the host serves its volumes again. */
  async #resume(): Promise<false> {
    if (!this.#hasReported) this.#current = null;
    this.#hasPurgedShared = false;
    const { paths } = this.#deps;
    await rm(paths.view(paths.finishedTeardown), { force: true });
    this.#isIdle = !this.#hasReported;
    return false;
  }

  async #execute(ctx: Ctx, found: TeardownRecord): Promise<boolean> {
    const { extensions = [], node, paths, state } = this.#deps;
    if (this.#current === null)
      ctx.log.warn({ cluster: found.cluster, purge: found.purge }, 'taking the cluster down');
    this.#current = found;
    await this.#stopServing(ctx);
    if (found.purge) {
      await deleteVolumes(ctx, this.#deps);
      if (!this.#hasPurgedShared) await deleteSharedVolumes(ctx, this.#deps, found);
      this.#hasPurgedShared = true;
      // Deleting the shared volumes has restarted the Ceph client.
      await this.#stopServing(ctx);
      for (const extension of extensions) await extension.purge?.(ctx, state, paths);
    }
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
    const { paths, restart, graceMs = GRACE_MS } = this.#deps;
    const teardown = this.#current;
    if (teardown === null) return;
    await sleep(graceMs, ctx.signal);
    if (ctx.signal.aborted) return;
    const { cluster, id, purge } = teardown;
    await decideTransition(paths, { kind: 'teardown', cluster, id, purge });
    restart('the cluster is being taken down');
  }

  /**
   * Logs each new problem once. Without a teardown, other parts of the plugin already log that etcd does not
   * answer.
   */
  #logFailure(ctx: Ctx, failure: AppError): void {
    if (this.#current === null || failure.message === this.#lastProblem || ctx.signal.aborted) return;
    this.#lastProblem = failure.message;
    ctx.log.warn({ err: failure }, 'taking the cluster down failed on this host; retrying');
  }
}

/**
 * Deletes the data of the volumes that this host stores, and its trash. Data without a record stays: it may
 * be somebody's only copy.
 */
async function deleteVolumes(ctx: Ctx, { node, state, paths }: HostTeardownDeps): Promise<void> {
  const { entries } = await state.range(ctx, keys.volumes);
  for (const { record } of readable(ctx, records.volume, entries, 'the data of its volume is not deleted')) {
    for (const replica of record.replicas.filter((one) => one.node === node)) {
      // Fails if the pool's directory is missing. If the directory exists, but the pool's disk is not mounted
      // there, this finds nothing to delete: the data stays on that disk, without a record.
      if (record.status === 'ready') await requireDirectory(paths, replica.pool);
      await deleteBacking(paths, { pool: replica.pool, volumeId: record.id });
    }
  }
  for (const pool of await readPoolNames(paths))
    for (const deleted of await listTrash(paths, pool).catch(() => [])) await deleteFromTrash(paths, deleted);
}

/**
 * Deletes the recorded data in shared pools, including their trash. Each host tries it, because any other
 * host may be unavailable. If a deletion fails, the data stays in its pool: a teardown cannot be canceled, so
 * it must finish. Skips the volumes in use by a host that does not take part.
 */
async function deleteSharedVolumes(
  ctx: Ctx,
  { pools, state }: HostTeardownDeps,
  { nodes }: TeardownRecord,
): Promise<void> {
  const read = async (prefix: string) => (await state.range(ctx, prefix)).entries;
  const attachments = records.attachment.decodeAll(await read(keys.attachments));
  const kept = new Set(
    attachments.filter(({ node }) => !nodes.includes(node)).map(({ volumeId }) => volumeId),
  );
  const volumes = records.volume.decodeAll([...(await read(keys.volumes)), ...(await read(keys.trash))]);
  // The daemons of a replicated pool have stopped, and its service deletes the whole pool.
  const replicated = cephPoolRecord.decodeAll(await read(keys.cephPools)).filter((pool) => pool.replicated);
  const silentPools = new Set(replicated.map(({ name }) => name));
  for (const { id: volumeId, name, replicas } of volumes.filter(({ id }) => !kept.has(id)))
    for (const { pool } of replicas.filter((one) => one.node === null && !silentPools.has(one.pool)))
      await pools
        .of(pool)
        .delete({ pool, volumeId })
        .catch((err: unknown) => {
          if (hasCode(err, 'unavailable')) silentPools.add(pool);
          ctx.log.warn(
            { volume: name, volumeId, pool, err },
            'cannot delete data from a Ceph pool: see "rbd ls"',
          );
        });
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

/** ID of the last teardown that this host has carried out. */
async function readFinishedTeardown({ paths }: Pick<HostTeardownDeps, 'paths'>): Promise<string | null> {
  const damaged = `${paths.finishedTeardown}, in which the plugin notes that this host was taken down with its cluster, is damaged: remove this file`;
  return (await readJsonFile(paths.view(paths.finishedTeardown), teardownMarkFormat, damaged))?.id ?? null;
}
