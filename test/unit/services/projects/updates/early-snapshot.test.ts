/** How long the hold before an update may last, and which containers it must come before. */
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import type { ProjectDeps } from '../../../../../src/services/projects/deps.js';
import type { Project } from '../../../../../src/services/projects/model/project.js';
import { EarlySnapshot } from '../../../../../src/services/projects/updates/early-snapshot.js';
import type { UrgentSnapshot } from '../../../../../src/services/snapshots/snapshot-service.js';
import { ctx } from '../../../../fakes/volume-host.js';
import { stub } from '../../../../support/stub.js';

/** Returns a snapshot whose writers are not held yet. */
function begin() {
  const giveUp = vi.fn();
  const released = Promise.withResolvers<undefined>();
  const holding = Promise.withResolvers<undefined>();
  const deps = stub<ProjectDeps>({
    paths: stub({ view: () => '/no/such/directory' }),
    snapshots: stub({
      takeUrgent(_ctx, { onHeld }) {
        void holding.promise.then(onHeld).then(() => {
          released.resolve(undefined);
        });
        return stub<UrgentSnapshot>({ giveUp, released: released.promise });
      },
    }),
  });
  const definition = stub<Project['definition']>({
    project: 'shop',
    containers: [],
    volumes: [],
    deployment: stub({}),
  });
  const early = new EarlySnapshot(ctx, deps, stub<Project>({ definition, places: [] }), 'update');
  const hold = () => {
    holding.resolve(undefined);
    return early.released;
  };
  return { early, giveUp, hold };
}

beforeEach(() => {
  vi.useFakeTimers();
});

afterEach(() => {
  vi.useRealTimers();
});

it('gives up before Docker fails the stop of a killed container, but not for one that has ended', () => {
  const { early, giveUp } = begin();
  early.noteKill('1', 'shop-web');
  early.noteKill('2', 'shop-db');
  early.noteEnd('1');
  vi.advanceTimersByTime(9000);
  expect(giveUp).not.toHaveBeenCalled();
  vi.advanceTimersByTime(2000);
  expect(giveUp.mock.calls).toEqual([[expect.stringContaining('shop-db could not stop')]]);
});

it('takes more containers of the update during a long hold, and after it', async () => {
  const { early, hold } = begin();
  early.join('1');
  vi.advanceTimersByTime(19_000);
  expect(early.joinableMs).toBeGreaterThan(0);
  await hold();
  expect(early.joinableMs).toBeGreaterThan(0);
  vi.advanceTimersByTime(19_000);
  expect(early.joinableMs).toBe(0);
});

it.each([true, false])('is late only if a hook has started before the hold: %s', async (isHookFirst) => {
  const { early, hold } = begin();
  early.join('service');
  early.joinAsHook('hook');
  if (!isHookFirst) await hold();
  vi.advanceTimersByTime(10);
  early.noteStart('hook', Date.now());
  await hold();
  expect(early.isLateFor([{ id: 'service', startedAtMs: NaN }])).toBe(isHookFirst);
  expect(early.unjudged()).toEqual([]);
});
