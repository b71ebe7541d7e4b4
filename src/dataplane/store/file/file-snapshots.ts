/** The snapshots of the file store. */
import { AppError } from '../../../errors.js';
import type { Snapshots } from '../snapshots.js';

/** Creates the snapshots for the pools of this host. They cannot take any yet. */
export function createFileSnapshots(): Snapshots {
  const refuse = () => Promise.reject(new AppError('internal', 'the file store cannot take snapshots yet'));
  return {
    sharesBlocks: () => Promise.resolve(false),
    estimate: refuse,
    capture: refuse,
    commit: refuse,
    discard: () => Promise.resolve(),
    list: () => Promise.resolve([]),
    delete: () => Promise.resolve(),
    prepareRollBack: refuse,
    discardRollBack: () => Promise.resolve(),
    rollBack: refuse,
    clone: refuse,
  };
}
