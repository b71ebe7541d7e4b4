import { mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { keys } from '../../../src/cluster/state/keys.js';
import { readCachedEntries, seedCache } from '../../../src/cluster/state/record-cache.js';
import { records } from '../../../src/cluster/state/records.js';
import { applyTransition, decideTransition, type TransitionParts } from '../../../src/cluster/transition.js';
import { createHostPaths } from '../../../src/dataplane/host-paths.js';
import { loadPlugins } from '../../../src/services/list.js';
import { ctx } from '../../fakes/volume-host.js';
import { stub } from '../../support/stub.js';

function makePaths() {
  const root = mkdtempSync(join(tmpdir(), 'transition-'));
  onTestFinished(() => {
    rmSync(root, { recursive: true });
  });
  return createHostPaths(root, '/mnt');
}

it.each([
  ['keeps the cache for a state backup of the same cluster', 'present', true],
  ['drops the cache for a state backup of another cluster', 'former', false],
])('a restore %s', async (_what, cluster, isKept) => {
  const paths = makePaths();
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

const services = await loadPlugins();

it("a purge deletes the files of the services, but not a copy of a pool or a project, the note of a Swarm, the list of originals, or a user's file", async () => {
  const paths = makePaths();
  const state = paths.view(paths.state);
  const names = [...services.flatMap(({ files = [] }) => files), 'operations', 'pool-claims', 'of-a-user'];
  for (const name of names) {
    mkdirSync(join(state, name), { recursive: true });
    writeFileSync(join(state, name, 'file'), '');
  }
  for (const file of ['shop/originals.json', 'shop/state.json', 'blog/state.json']) {
    mkdirSync(dirname(join(state, 'projects', file)), { recursive: true });
    writeFileSync(join(state, 'projects', file), '');
  }
  await decideTransition(paths, { kind: 'teardown', cluster: 'ours', id: 'last', purge: true });
  const life = new AbortController();
  const parts = stub<TransitionParts>({
    paths,
    services,
    roles: stub({ list: () => Promise.resolve([]) }),
    removePins: () => Promise.resolve(),
    disable() {
      setImmediate(() => {
        life.abort(new Error('SIGTERM'));
      });
      return Promise.resolve();
    },
  });
  await expect(applyTransition({ ...ctx, signal: life.signal }, parts)).rejects.toThrow('SIGTERM');
  const kept = ['copies', 'networks.json', 'of-a-user', 'projects', 'replicated', 'trials'].filter((name) =>
    names.includes(name),
  );
  expect(readdirSync(state).sort()).toEqual(kept);
  expect(readdirSync(join(state, 'projects'), { recursive: true })).toEqual(['shop', 'shop/originals.json']);
});
