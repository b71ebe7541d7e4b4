/** When the places of the project `shop` are scanned for databases. */
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import type { Place } from '../../../../src/services/projects/model/place.js';
import type { Project } from '../../../../src/services/projects/model/project.js';
import { scanNewPlaces } from '../../../../src/services/projects/places/new-places.js';
import type { ProjectTracker } from '../../../../src/services/projects/tracker.js';
import { ctx } from '../../../fakes/volume-host.js';
import { stub } from '../../../support/stub.js';

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

const mounts = [{ service: 'db', target: '/data', isReadOnly: false }];

it.each([
  ['a new directory', true, ['/old', '/new'], 3],
  ['the same directories', true, ['/old'], 0],
  ['a new directory, and no protection', false, ['/old', '/new'], 0],
])('scans after an update with %s', async (_case, isProtected, keys, expected) => {
  let scans = 0;
  let report: (name: string, project: Project) => void = () => undefined;
  const inspected = (directories: string[]) => {
    const places = directories.map((key) => stub<Place>({ kind: 'directory', key, mounts }));
    report('shop', stub({ places, state: stub({ protection: isProtected ? stub({}) : undefined }) }));
  };
  const tracker = stub<ProjectTracker>({
    onInspection(listener) {
      report = listener;
    },
    inspect(_ctx, _name, options) {
      if (options?.scans) scans += 1;
      inspected(keys);
      return Promise.resolve(null);
    },
  });
  scanNewPlaces(ctx, tracker);
  inspected(['/old']);
  inspected(keys);
  await vi.advanceTimersByTimeAsync(3_600_000);
  expect(scans).toBe(expected);
});
