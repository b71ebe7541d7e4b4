/** Looks after the pool between commands. In a cluster without one, it does nothing. */
import { type Finding, wrong } from '../../lib/finding.js';
import { type Ctx, withDeadline } from '../../context.js';
import { runRecurring } from '../../lib/recurring.js';
import { copiesOf, osdOf } from './ceph/state.js';
import type { ChangeDeps } from './changes/change.js';
import { NEARLY_FULL, type PoolView, viewOf } from './health.js';
import type { MemberFile } from './member/member-file.js';
import { COPIES, COPIES_FOR_WRITE, isOfNode, type PoolRecord } from './record.js';
import type { PoolObservation } from './observation.js';
import { advice, command } from '../../lib/remedy.js';

/** The answer of `GET /v1/replicated-pool`. */
export interface ReplicationMessage {
  /** Null if the cluster has none. */
  readonly pool: PoolView | null;
  /** About a copy on this host that the cluster's pool does not use. */
  readonly findings: readonly Finding[];
}

const PACE = { fastMs: 10_000, slowMs: 60_000 };
/** A scrape gets the last view, and asks for a new one if that is older. */
const SCRAPE_REUSE_MS = 10_000;
const OPERATIONS_MS = 2000;

export class PoolWatch {
  readonly #life: Ctx;
  readonly #deps: ChangeDeps;
  #last: { readonly view: PoolView; readonly atMs: number } | null = null;
  /** Callers share an observation that is in progress. */
  #asking: Promise<{
    readonly observation: PoolObservation;
    readonly view: PoolView;
    readonly isChanging: boolean;
  }> | null = null;
  #isRunning = false;
  constructor(life: Ctx, deps: ChangeDeps) {
    this.#life = life;
    this.#deps = deps;
  }

  /** Starts the regular checks if the cluster has a pool now. They end with the pool. */
  wake(): void {
    const { pool } = this.#deps;
    if (this.#isRunning || pool.known() === null) return;
    this.#isRunning = true;
    void runRecurring(this.#life, {
      what: 'check the replicated pool',
      every: PACE,
      waitsFirst: true,
      isIdle: () =>
        this.#last === null ||
        (this.#last.view.copies === COPIES && this.#last.view.usedShare < NEARLY_FULL - 0.1),
      isDone: () => pool.known() === null,
      run: () => this.#check(),
    }).then(() => (this.#isRunning = false));
  }

  async report(): Promise<ReplicationMessage> {
    const record = this.#deps.pool.known();
    const [own, asked] = await Promise.all([this.#deps.ownFile(), record && this.#ask(record)]);
    return {
      pool: asked?.view ?? null,
      findings: own ? findingsOnCopy(own, this.#deps.node, asked?.observation ?? null) : [],
    };
  }

  /** Answers from memory. */
  lastView(): PoolView | null {
    const record = this.#deps.pool.known();
    if (record === null) return null;
    if (performance.now() - (this.#last?.atMs ?? -Infinity) > SCRAPE_REUSE_MS)
      this.#ask(record).catch(() => undefined);
    return this.#last?.view ?? null;
  }

  #ask(record: PoolRecord) {
    const ask = async () => {
      const [observation, change] = await Promise.all([
        this.#deps.pool.observe(this.#life, record),
        this.#runningChange(),
      ]);
      const { cephPools, records } = this.#deps;
      const volumes = records
        .volumes()
        .filter(({ replicas }) => replicas.some(({ pool }) => pool === record.name));
      const promisedBytes = volumes.reduce((sum, { wantedBytes }) => sum + wantedBytes, 0);
      const [etcdHost, ...others] = this.#deps.etcdHosts();
      const soleEtcdHost =
        etcdHost !== undefined && others.length === 0 ? records.nodeName(etcdHost) : undefined;
      const isRegistered = cephPools.has(record.name);
      const view = viewOf(observation, { isRegistered, change, promisedBytes, soleEtcdHost });
      this.#last = { view, atMs: performance.now() };
      return { observation, view, isChanging: change !== null };
    };
    return (this.#asking ??= ask().finally(() => (this.#asking = null)));
  }

  async #runningChange(): Promise<string | null> {
    const running = await this.#deps.operations
      .running(withDeadline(this.#life, OPERATIONS_MS))
      .catch(() => []);
    return running.find(({ kind }) => kind.startsWith('pool '))?.kind ?? null;
  }

  /** Only the first member that is up does it. */
  async #check(): Promise<void> {
    const [ctx, deps] = [this.#life, this.#deps];
    const record = deps.pool.known();
    const isUp = (node: string | null) =>
      node !== null && deps.liveness.unavailableMs(node) === 0 && !deps.liveness.isStopped(node);
    const first = record?.members.map((member) => deps.pool.nodeOf(member)).find(isUp);
    if (record === null || first !== deps.node || deps.isBeingTakenDown()) return;
    const { isChanging, observation } = await this.#ask(record);
    const { ceph } = observation;
    if (ceph === null) return;
    await deps.pool.noteMembers(ctx, record.fsid, ceph);
    const admin = await deps.pool.admin(record);
    if (ceph.copiesForWrite < COPIES_FOR_WRITE && (copiesOf(ceph) ?? 0) >= COPIES_FOR_WRITE)
      await admin.setCopiesForWrite(ctx, COPIES_FOR_WRITE);
    // A host that was about to leave has stayed.
    for (const osd of ceph.osds) if (osd.isUp && !osd.isIn && !isChanging) await admin.setIn(ctx, osd, true);
  }
}

/** @param observation of the cluster's pool */
function findingsOnCopy(own: MemberFile, node: string, observation: PoolObservation | null): Finding[] {
  const { name } = own.pool;
  const remove = command`docker openebs pool rm --old-copy ${name}`;
  const repair = command`docker openebs pool repair ${name}`;
  if (!isOfNode(own, node))
    return [
      wrong(
        'replicated-old-copy',
        `pool ${name}`,
        'this host has the copy of the host from which it was cloned',
        remove,
      ),
    ];
  if (observation === null)
    return [
      wrong(
        'replicated-old-copy',
        `pool ${name}`,
        'this host has a copy of it, but its cluster has no record of it',
        advice`if the records were lost, let all hosts of the pool join one cluster, and run "${repair}". If the pool no longer needs this host: ${remove}`,
      ),
    ];
  const { ceph, record } = observation;
  const isJoining = own.daemons.osd === undefined;
  const isOld =
    record.fsid !== own.pool.fsid || (ceph !== null && !isJoining && osdOf(ceph, own)?.uuid !== own.osdUuid);
  return isOld
    ? [
        wrong(
          'replicated-old-copy',
          `pool ${name}`,
          'this host has an old copy, which no pool of its cluster uses',
          remove,
        ),
      ]
    : [];
}
