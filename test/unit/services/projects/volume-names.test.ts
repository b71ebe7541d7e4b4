/** A rollback gives the name `db` back to the volume `former`, while the volume `newer` has it. */
import { expect, it } from 'vitest';
import { createLog } from '../../../../src/log.js';
import type { ProjectDeps } from '../../../../src/services/projects/deps.js';
import type { Manifest } from '../../../../src/services/projects/model/manifest.js';
import type { SavedVolume } from '../../../../src/services/projects/model/definition.js';
import {
  restoreVolumeNames,
  setAsideVolumes,
} from '../../../../src/services/projects/rollback/volume-names.js';
import type { VolumeRecord } from '../../../../src/cluster/state/records.js';
import { asEngine, MemoryEngine } from '../../../fakes/memory-engine.js';
import { noPathMounts } from '../../../fakes/path-mounter.js';
import { stub } from '../../../support/stub.js';

const ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
const saved = (id: string, name: string) => stub<SavedVolume>({ id, name, spec: {} });
const target = stub<Manifest>({ name: 'good', volumes: [saved('former', 'db')] });
const kept = stub<Manifest>({
  name: 'kept',
  volumes: [saved('newer', 'db')],
  incoming: [saved('former', 'db-good')],
});

/** @param names by volume ID; the renames change them */
function restoreNames(names: Record<string, string>): Promise<void> {
  const volumes = () => Object.entries(names).map(([id, name]) => stub<VolumeRecord>({ id, name }));
  const volume = (wanted: string) => volumes().find(({ name }) => name === wanted) ?? null;
  const deps = stub<ProjectDeps>({
    pathMounts: noPathMounts(),
    records: stub<ProjectDeps['records']>({
      volume,
      volumesById: () => new Map(volumes().map((one) => [one.id, one])),
      fetch: (_ctx, name) => Promise.resolve(volume(name)),
    }),
    engine: asEngine(new MemoryEngine()),
    volumes: stub({
      rename(_ctx, { id }, name) {
        if (volume(name) !== null) return Promise.reject(new Error(`volume ${name} already exists`));
        names[id] = name;
        return Promise.resolve();
      },
    }),
  });
  return restoreVolumeNames(ctx, deps, { target, kept }, stub({}));
}

it.each([
  ['before the first rename', { former: 'db-good', newer: 'db' }],
  ['between the two renames', { former: 'db-good', newer: 'db-kept' }],
  ['after both', { former: 'db', newer: 'db-kept' }],
])('has the same result if it begins %s', async (_when, names) => {
  await restoreNames(names);
  expect(names).toEqual({ former: 'db', newer: 'db-kept' });
});

it('leaves the name to the newer volume if somebody has removed the former one', async () => {
  const names = { newer: 'db' };
  await expect(restoreNames(names)).rejects.toMatchObject({ code: 'conflict' });
  expect(names).toEqual({ newer: 'db' });
});

it('sets no volume aside for one that does not come back', () => {
  expect(setAsideVolumes({ target, kept })).toEqual([{ name: 'db', newName: 'db-kept' }]);
  expect(setAsideVolumes({ target, kept: { ...kept, incoming: [] } })).toEqual([]);
});
