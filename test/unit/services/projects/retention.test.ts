/**
 * Which snapshots of a project without volumes go because of their number. Each is named by the hour in which
 * it was taken.
 */
import { expect, it } from 'vitest';
import { OwnEvents } from '../../../../src/docker/own-events.js';
import { createLog } from '../../../../src/log.js';
import type { ProjectDeps } from '../../../../src/services/projects/deps.js';
import type { Manifest } from '../../../../src/services/projects/model/manifest.js';
import { removeOldUpdates } from '../../../../src/services/projects/snapshots/retention.js';
import { asEngine, MemoryEngine } from '../../../fakes/memory-engine.js';
import { stub } from '../../../support/stub.js';

const ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };

const at = (hour: number, fields: Partial<Manifest> = {}) =>
  stub<Manifest>({
    project: 'shop',
    name: String(hour),
    createdAt: new Date(Date.UTC(2026, 2, 1, hour)).toISOString(),
    kind: 'update',
    state: 'complete',
    volumes: [],
    networks: [],
    containers: [],
    deployment: stub<Manifest['deployment']>({ images: [] }),
    ...fields,
  });

it.each<[string, number, Manifest[], string[]]>([
  ['only those beyond the number', 2, [at(0), at(10), at(20), at(30)], ['0', '10']],
  ['not the first of a series with pauses of six hours', 1, [at(0), at(7), at(13), at(19)], ['0', '13']],
  ['none that a rollback has kept', 1, [at(0, { kind: 'rollback' }), at(10), at(20)], ['10']],
  ['none for a manual one', 1, [at(0), at(10, { kind: 'manual' })], []],
  ['none for one that is being removed', 1, [at(0), at(10, { state: 'removing' })], []],
])('removes %s', async (_which, keep, manifests, expected) => {
  const removed: string[] = [];
  const store = stub<ProjectDeps['store']>({
    findState: () => Promise.resolve(stub({ protection: stub({ options: { updates: String(keep) } }) })),
    findDefinition: () => Promise.resolve(null),
    list: () => Promise.resolve({ manifests, damaged: [] }),
    save: () => Promise.resolve(),
    delete: (_project, name) => Promise.resolve(void removed.push(name)),
  });
  const deps = stub<ProjectDeps>({ store, engine: asEngine(new MemoryEngine()), events: new OwnEvents() });
  await removeOldUpdates(ctx, deps, 'shop');
  expect(removed).toEqual(expected);
});
