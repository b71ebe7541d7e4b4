/** Stops a trial before it takes the space that its original needs. */
import { once } from 'node:events';
import type { Ctx } from '../../context.js';
import { takingHalfOfPool } from '../../dataplane/pools/half-of-pool.js';
import { type AppError, hasCode } from '../../errors.js';
import { poolOf, storingNode } from '../../volumes/records/volume.js';
import { removeContainers } from './containers.js';
import type { CopyDeps } from './deps.js';
import type { CopyRecord } from './record.js';

const RULE = 'a trial takes at most half of it. Make room, and repeat the command';

export class TrialSpace {
  readonly #life: Ctx;
  readonly #deps: CopyDeps;
  /** By the ID of a copy. */
  readonly #trials = new Map<string, { readonly end: AbortController; shortage?: AppError }>();

  constructor(life: Ctx, deps: CopyDeps) {
    this.#life = life;
    this.#deps = deps;
  }

  /** Watches the pools of the copy that this host can measure, until `end`. */
  watch(copy: CopyRecord): void {
    const { engine, node, pools, records } = this.#deps;
    const trial: { end: AbortController; shortage?: AppError } = { end: new AbortController() };
    this.#trials.set(copy.id, trial);
    const ctx = { ...this.#life, signal: AbortSignal.any([this.#life.signal, trial.end.signal]) };
    const volumes = copy.volumes.flatMap((name) => records.volume(name) ?? []);
    const near = volumes.filter((one) => storingNode(one) === node || poolOf(pools, one).isRemote);
    const untilAborted = async ({ signal }: Ctx) => {
      if (!signal.aborted) await once(signal, 'abort');
      signal.throwIfAborted();
    };
    for (const name of new Set(near.map((one) => poolOf(pools, one).name))) {
      const space = { pool: pools.of(name), host: records.nodeName(node), bytes: 0, rule: RULE };
      takingHalfOfPool(ctx, space, untilAborted)
        .catch(async (reason: unknown) => {
          if (!hasCode(reason, 'no_space')) throw reason;
          trial.shortage = reason;
          await removeContainers(ctx, engine, copy);
        })
        .catch((err: unknown) => {
          if (!ctx.signal.aborted)
            ctx.log.warn({ copy: copy.name, err }, 'cannot limit the space of a trial');
        });
    }
  }

  /** Returns why the trial was stopped, if it was. */
  end(id: string): AppError | undefined {
    const trial = this.#trials.get(id);
    this.#trials.delete(id);
    trial?.end.abort();
    return trial?.shortage;
  }
}
