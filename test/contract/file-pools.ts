/** Gives file pools to the suites of snapshots and transfers. */
import { rmSync, statfsSync } from 'node:fs';
import { join } from 'node:path';
import { type PoolHost, run } from '../support/real-pools.js';
import type { SnapshotsUnderTest } from './snapshots-contract.js';

/** Leaves half of the pool's reserve. */
function fillPool(host: PoolHost, pool: string): Disposable {
  const filler = join(host.directoryOf(pool), 'filler');
  const { bavail, bsize } = statfsSync(host.directoryOf(pool));
  run('fallocate', '--length', String(bavail * bsize - 2 ** 26), filler);
  return {
    [Symbol.dispose]() {
      run('truncate', '-s', '0', filler);
      rmSync(filler);
      // btrfs counts the space as free only after a sync.
      run('sync', '--file-system', host.directoryOf(pool));
    },
  };
}

/** Returns a pool of a plugin that has just started. It is named after its file system. */
export function startFiles(host: PoolHost, pool: string): SnapshotsUnderTest {
  return {
    pool: host.startPools().of(pool),
    sharesBlocks: pool !== 'ext4',
    write: (replica, text) => {
      host.write(replica, text);
    },
    read: (replica) => host.read(replica),
    use: (replica) => host.mounter.lockFile(host.ctx, host.fileOf(replica)),
    fillPool: () => fillPool(host, pool),
    restart: () => host.startPools().of(pool),
  };
}
