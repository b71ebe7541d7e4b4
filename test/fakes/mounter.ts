/**
 * Stands in for the program openebs-mounter in tests of a file pool. It passes contract/mounter-contract.ts.
 */
import { access } from 'node:fs/promises';
import { mustRun } from '../../src/dataplane/command.js';
import type { FilePoolOptions } from '../../src/dataplane/pools/file/file-pool.js';

/** Knows no loop devices. */
export const poolMounter: FilePoolOptions['mounter'] = {
  fileOf: () => Promise.resolve({ identity: '' }),
  countBlocks: () => Promise.resolve({ written: 0, unwritten: 0, shared: 0 }),
  unshareSingleBlocks: () => Promise.resolve(),
  canShareBlocks: () => Promise.resolve(false),
  measureFile: () => Promise.reject(new Error('snapshots need the real program: see support/keeper.ts')),
  lockFile: () => Promise.reject(new Error('rollbacks need the real program: see support/keeper.ts')),
  async growFile(ctx, file, sizeBytes) {
    await access(file);
    await mustRun(ctx, 'truncate', ['--no-create', '--size', `>${String(sizeBytes)}`, file]);
  },
  async trimFile(ctx, file) {
    await access(file);
    await mustRun(ctx, 'truncate', ['--no-create', '--size', '+0', file]);
  },
};
