import { mkdirSync, mkdtempSync, realpathSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, expect, it } from 'vitest';
import { createHostPaths } from '../../../../src/dataplane/host-paths.js';
import { parseMountInfo } from '../../../../src/lib/mount-info.js';
import { rejectFailedPool } from '../../../../src/dataplane/pools/file/pool-directory.js';

const top = realpathSync(mkdtempSync(join(tmpdir(), 'pools-')));
const paths = createHostPaths(top, '/mnt');
for (const pool of ['fast', 'faster']) mkdirSync(paths.view(paths.pool(pool)), { recursive: true });

afterAll(() => {
  rmSync(top, { recursive: true });
});

it.each(['ro', 'rw,emergency_ro', 'rw,shutdown'])(
  'only the pool on a file system with "%s" has failed',
  async (options) => {
    const lines = [
      `1 0 8:1 / ${top} rw - ext4 /dev/sda1 rw,errors=remount-ro`,
      `2 1 8:17 / ${paths.view(paths.pool('fast'))} rw - ext4 /dev/sdb1 ${options}`,
    ];
    const read = () => Promise.resolve(parseMountInfo(lines.join('\n')));
    await expect(rejectFailedPool(paths, 'fast', read)).rejects.toThrow('pool fast has failed');
    await rejectFailedPool(paths, 'faster', read);
  },
);
