import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { keys } from '../../../src/cluster/state/keys.js';
import { readCachedEntries, seedCache } from '../../../src/cluster/state/record-cache.js';
import { records } from '../../../src/cluster/state/records.js';
import { applyTransition, decideTransition, type TransitionParts } from '../../../src/cluster/transition.js';
import { createHostPaths } from '../../../src/dataplane/host-paths.js';
import { ctx } from '../../fakes/volume-host.js';
import { stub } from '../../support/stub.js';

it.each([
  ['keeps the cache for a state backup of the same cluster', 'present', true],
  ['drops the cache for a state backup of another cluster', 'former', false],
])('a restore %s', async (_what, cluster, isKept) => {
  const root = mkdtempSync(join(tmpdir(), 'transition-'));
  onTestFinished(() => {
    rmSync(root, { recursive: true });
  });
  const paths = createHostPaths(root, '/mnt');
  const file = paths.view(paths.recordCache);
  mkdirSync(paths.view(paths.cache), { recursive: true });
  await seedCache(file, [
    { key: keys.cluster, value: records.cluster.encode({ schema: 1, id: 'present', createdAt: '' }) },
    { key: keys.volume('db'), value: '{}' },
  ]);
  await decideTransition(paths, { kind: 'recover', cluster, backup: '/var/lib/backup', rescue: 'rescue' });
  const keepCluster = vi.fn(() => Promise.resolve());
  await applyTransition(ctx, stub<TransitionParts>({ paths, keepCluster }));
  expect(keepCluster).toHaveBeenCalledWith(cluster);
  expect((await readCachedEntries(file, keys.volumes)) !== null).toBe(isKept);
});
