/** Freezes in memory. They pass the same contract as the real ones (contract/freezer-contract.ts). */
import { type Freezer, InterruptedError } from '../../src/dataplane/file-systems/freezer.js';
import { AppError } from '../../src/errors.js';
import type { Effect } from './snapshots.js';

export interface FreezeWorld {
  /**
   * volume id -> whose freeze it has. Delete an entry to thaw behind the plugin's back, or add one for
   * another program.
   */
  readonly frozen: Map<string, symbol>;
}

export function createFakeFreezer({ frozen }: FreezeWorld, effect: Effect): Freezer {
  return {
    thawLeftovers: () => Promise.resolve(),
    open(_ctx, { id, name }) {
      const own = Symbol(name);
      let isClosed = false;
      const isOwn = () => frozen.get(id) === own;
      return Promise.resolve({
        sync: () => effect(`sync ${id}`, () => undefined),
        async freeze() {
          if (frozen.has(id)) throw new AppError('conflict', 'another program has frozen it');
          await effect(`freeze ${id}`, () => frozen.set(id, own));
        },
        renew() {
          if (isClosed) throw new InterruptedError(name, 'the process that holds its freeze has ended');
        },
        async thaw() {
          if (!isOwn()) throw new InterruptedError(name, 'another program has thawed its file system');
          await effect(`thaw ${id}`, () => frozen.delete(id));
        },
        close() {
          isClosed = true;
          if (isOwn()) frozen.delete(id);
          return Promise.resolve();
        },
      });
    },
  };
}
