/** The real file store, and the fake with which the volume service is tested, pass the same suite. */
import { execFileSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, rmSync, truncateSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Ctx } from '../../src/context.js';
import { createHostPaths } from '../../src/dataplane/host-paths.js';
import { createFileStore } from '../../src/dataplane/store/file/file-store.js';
import { backingDirectory, backingFile } from '../../src/dataplane/store/file/layout.js';
import { createLog } from '../../src/log.js';
import { createFakeDataPlane } from '../fakes/data-plane.js';
import { describeStore } from './store-contract.js';
import { storeMounter } from '../fakes/mounter.js';

const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };

describeStore('of files', ctx, () => {
  const root = mkdtempSync(join(tmpdir(), 'store-'));
  const paths = createHostPaths(root, '/mnt');
  const pool = paths.view(paths.pool('default'));
  mkdirSync(pool, { recursive: true });
  execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=512M', 'pool', pool]);
  // Lazy, because a lab host that has started meanwhile has a copy of the mount.
  const unmount = () => execFileSync('sh', ['-c', '! mountpoint -q "$0" || umount -l "$0"', pool]);
  return {
    store: createFileStore({ paths, mounter: storeMounter }),
    lose(replica) {
      rmSync(paths.view(backingDirectory(paths, replica)), { recursive: true });
    },
    truncate(replica, sizeBytes) {
      truncateSync(paths.view(backingFile(paths, replica)), sizeBytes);
    },
    hidePool: unmount,
    fillPool: () => execFileSync('mount', ['-o', 'remount,size=1M', pool]),
    close() {
      unmount();
      rmSync(root, { recursive: true });
    },
  };
});

describeStore('in memory', ctx, () => {
  const { store, world } = createFakeDataPlane();
  return {
    store,
    lose: ({ volumeId }) => world.backing.delete(volumeId),
    truncate: ({ volumeId }, sizeBytes) => world.backing.set(volumeId, sizeBytes),
    hidePool: () => (world.emptyPool = true),
    fillPool: () => (world.fullPool = true),
    close: () => undefined,
  };
});
