/** Keeps the plugin's image and its etcd available, and the record of the cluster in that etcd. */
import type { Ctx } from '../../context.js';
import { type Intervals, untilDue } from '../../lib/recurring.js';
import { backoffMs } from '../../lib/retry.js';
import { InterruptiblePause, sleep } from '../../lib/sleep.js';
import type { NodeIdentity } from '../startup/node-identity.js';
import { keys } from '../../cluster/state/keys.js';
import { records } from '../../cluster/state/records.js';
import type { State } from '../../cluster/state/state.js';
import type { TaskResults } from './task-results.js';
import type { Host } from '../host.js';
import type { ClusterState } from '../cluster-state.js';

export interface EtcdTasksDeps {
  readonly host: Host;
  readonly cluster: ClusterState;
  readonly results: TaskResults;
  readonly intervals: Intervals;
  readonly isIdle: () => boolean;
}

const FIRST_RETRY_MS = 400;

/** Repeats these tasks in their order. Each runs only if those before it have succeeded. */
export class EtcdTasks {
  readonly #deps: EtcdTasksDeps;
  readonly #pause = new InterruptiblePause();
  readonly #firstAttempt = Promise.withResolvers<undefined>();
  readonly #firstAnswer = Promise.withResolvers<undefined>();

  constructor(deps: EtcdTasksDeps) {
    this.#deps = deps;
  }

  /** Resolves after the first attempt to start etcd, whatever its result. */
  get firstAttempt(): Promise<undefined> {
    return this.#firstAttempt.promise;
  }

  /** Resolves when etcd has answered for the first time, which may never happen. */
  get firstAnswer(): Promise<undefined> {
    return this.#firstAnswer.promise;
  }

  /** Ends the regular pause. Call it when somebody has removed etcd's container. */
  checkNow(): void {
    this.#pause.request();
  }

  /** Runs until the signal aborts. */
  async run({ signal }: Ctx): Promise<void> {
    const { intervals, isIdle } = this.#deps;
    // The start of the plugin waits for etcd, so only then are the first retries quick.
    const backoff = { minMs: FIRST_RETRY_MS, maxMs: intervals.fastMs };
    let hasSucceeded = false;
    for (let attempts = 1; !signal.aborted; attempts += 1) {
      if (await this.#runOnce()) {
        hasSucceeded = true;
        await this.#pause.during((paused) => untilDue(intervals, isIdle, paused), signal);
      } else {
        // If etcd's container cannot start, each attempt replaces the container. The event of that removal
        // must not end this pause, or the next attempt would follow at once.
        await sleep(hasSucceeded ? backoff.maxMs : backoffMs(backoff, attempts), signal);
      }
    }
  }

  async #runOnce(): Promise<boolean> {
    const { cluster, host, results } = this.#deps;
    const { engine, identity, shared } = host;
    const isAvailable =
      (await results.attempt({ name: 'image', run: (ctx) => engine.ensureImage(ctx) })) &&
      (await results.attempt({ name: 'etcd', run: (ctx) => shared.ensureAvailable(ctx) }));
    this.#firstAttempt.resolve(undefined);
    const hasAnswered =
      isAvailable &&
      (await results.attempt({ name: 'cluster', run: (ctx) => recordCluster(ctx, cluster.state, identity) }));
    if (!hasAnswered) return false;
    this.#firstAnswer.resolve(undefined);
    return results.attempt({ name: 'old images', run: (ctx) => engine.removeOlderImages(ctx) });
  }
}

/**
 * Writes the ID of the cluster if there is none.
 * @throws `conflict` if a newer version wrote it, or for another cluster
 */
export async function recordCluster(ctx: Ctx, state: State, { cluster }: NodeIdentity): Promise<void> {
  const [existing] = (await state.range(ctx, keys.cluster)).entries;
  if (existing) {
    records.cluster.decode(existing.key, existing.value);
    return;
  }
  const value = records.cluster.encode({ schema: 1, id: cluster, createdAt: new Date().toISOString() });
  await state.transact(ctx, {
    if: [{ key: keys.cluster, absent: true }],
    then: [{ put: keys.cluster, value }],
  });
}
