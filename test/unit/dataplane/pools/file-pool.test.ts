import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { createHostPaths } from '../../../../src/dataplane/host-paths.js';
import { createFilePools } from '../../../../src/dataplane/pools/file/file-pool.js';
import { backingDirectory } from '../../../../src/dataplane/pools/file/layout.js';
import type { ReplicaKey } from '../../../../src/dataplane/pools/pool.js';
import { poolMounter } from '../../../fakes/mounter.js';

/**
 * Returns a function that verifies a replica of the pool `default`, on a host that has only these empty
 * directories.
 */
function verifierWith(...directories: readonly ReplicaKey[]): (volumeId: string) => Promise<void> {
  const root = mkdtempSync(join(tmpdir(), 'file-store-'));
  onTestFinished(() => {
    rmSync(root, { recursive: true });
  });
  const paths = createHostPaths(root, '/mnt');
  for (const replica of directories)
    mkdirSync(paths.view(backingDirectory(paths, replica)), { recursive: true });
  const pools = createFilePools({ paths, mounter: poolMounter });
  return (volumeId) =>
    pools.of('default').verify({ pool: 'default', volumeId, sizeBytes: 1, generation: 1, isThick: false });
}

const older = { pool: 'default', volumeId: 'volder0000' };

it('a volume whose directory was moved to another pool names the way back', async () => {
  await expect(verifierWith(older, { pool: 'fast', volumeId: 'v111111111' })('v111111111')).rejects.toThrow(
    '"mv /var/lib/openebs/pools/fast/v111111111 /var/lib/openebs/pools/default/"',
  );
});

it('a volume whose directory is missing can be forgotten, unlike one that only lacks its file', async () => {
  const verify = verifierWith(older);
  await expect(verify('vnewer0000')).rejects.toThrow(
    /restored this host.*docker openebs volume forget NAME$/,
  );
  await expect(verify(older.volumeId)).rejects.toThrow(/then restore the file$/);
});
