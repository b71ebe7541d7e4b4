/** Which blockers of a scheduled snapshot of a project are problems. */
import { expect, it } from 'vitest';
import { AppError } from '../../../../src/errors.js';
import type { ScheduledAttempt } from '../../../../src/operations/schedules.js';
import type { ProjectDeps } from '../../../../src/services/projects/deps.js';
import type { ProjectRecord } from '../../../../src/services/projects/hosts/records.js';
import type { Protection } from '../../../../src/services/projects/model/state.js';
import { ProjectBusyError, type ProjectLocks } from '../../../../src/services/projects/project-locks.js';
import type { ProjectService } from '../../../../src/services/projects/snapshots/project-service.js';
import { ProjectSnapshotSchedules } from '../../../../src/services/projects/snapshots/schedules.js';
import { ctx } from '../../../fakes/volume-host.js';
import { stub } from '../../../support/stub.js';

const protection = stub<Protection>({ since: '', options: { snapshots: 'hourly:2' } });
const shop: ProjectRecord = {
  node: 'one',
  name: 'shop',
  id: 'id',
  lineage: 'id',
  hasContainers: true,
  places: [],
  protection,
};

it.each([
  [
    'a rollback that has just begun',
    new ProjectBusyError('conflict', 'it is still running'),
    'postponed',
    [],
  ],
  ['a full pool', new AppError('no_space', 'the pool is full'), 'failed', ['shop']],
])('handles %s', async (_, error, outcome, reported) => {
  const changed: string[] = [];
  const store = stub<ProjectDeps['store']>({ list: () => Promise.reject(error) });
  const tracker = stub<ProjectDeps['tracker']>({
    protectedProjects: () => [shop],
    change: (_ctx, name) => Promise.resolve(void changed.push(name)),
  });
  const schedules = new ProjectSnapshotSchedules(
    stub<ProjectService>({
      deps: stub<ProjectService['deps']>({ node: 'one', store, tracker }),
      locks: stub<ProjectLocks>({ running: () => Promise.resolve(undefined) }),
    }),
  );
  expect(await schedules.dueRun('shop')?.run(ctx, stub<ScheduledAttempt>({}))).toBe(outcome);
  expect(changed).toEqual(reported);
});
