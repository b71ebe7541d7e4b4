/** When the schedule of a project takes a snapshot. Its snapshots 1 and 2 are old, and it keeps two. */
import { beforeEach, expect, it, vi } from 'vitest';
import type { OperationRecord } from '../../../../src/cluster/state/records.js';
import { AppError } from '../../../../src/errors.js';
import type { ScheduledAttempt } from '../../../../src/operations/schedules.js';
import type { ProjectDeps } from '../../../../src/services/projects/deps.js';
import type { ProjectRecord } from '../../../../src/services/projects/hosts/records.js';
import type { Manifest } from '../../../../src/services/projects/model/manifest.js';
import type { Protection } from '../../../../src/services/projects/model/state.js';
import type { ProjectLocks } from '../../../../src/services/projects/project-locks.js';
import type { BegunSnapshot } from '../../../../src/services/projects/project-requests.js';
import type { ProjectService } from '../../../../src/services/projects/snapshots/project-service.js';
import { ProjectSnapshotSchedules } from '../../../../src/services/projects/snapshots/schedules.js';
import { BareProject, namesOf } from '../../../fakes/services/projects/bare-project.js';
import { ctx } from '../../../fakes/volume-host.js';
import { stub } from '../../../support/stub.js';

const BOTH = { db: 10, mail: 10 };

let shop: BareProject;
let schedules: ProjectSnapshotSchedules;
/** The operation of the project that runs. */
let running: OperationRecord | undefined;
let backups: OperationRecord[];
/** The volume whose pool has no room. */
let full: string;
/** Stands for the operation that takes the snapshot. */
let takeSnapshot: () => OperationRecord['state'];

const protectionOf = (snapshots: string) => stub<Protection>({ since: '', options: { snapshots } });
const recordOf = (name: string, fields: Partial<ProjectRecord> = {}) =>
  stub<ProjectRecord>({
    name,
    node: 'one',
    hasContainers: true,
    protection: protectionOf('daily:2'),
    ...fields,
  });

function succeed(): OperationRecord['state'] {
  shop.take(BOTH);
  shop.change('3', { createdAt: new Date().toISOString() });
  return 'succeeded';
}

beforeEach(async () => {
  shop = new BareProject();
  [running, full, takeSnapshot] = [undefined, '', succeed];
  backups = [];
  shop.take(BOTH, BOTH);
  shop.state = { ...shop.state, protection: protectionOf('daily:2') };
  await shop.addContainer('app', 'shop', 'db', 'mail');
  await shop.addContainer('done', 'shop');
  await shop.engine.stopContainer(ctx, 'done');
  await shop.addContainer('other', 'blog');
  const operations = stub<ProjectDeps['operations']>({
    running: () => Promise.resolve(backups),
    awaitEnd: () => Promise.resolve(stub<OperationRecord>({ state: takeSnapshot(), error: '' })),
  });
  const tracker = stub<ProjectDeps['tracker']>({
    protectedProjects: () => [
      recordOf('down', { hasContainers: false }),
      recordOf('without', { protection: protectionOf('none') }),
      recordOf('wiki'),
      recordOf('shop', shop.state),
    ],
    change: (_ctx, _name, change) => Promise.resolve(void (shop.state = change(shop.state))),
  });
  const snapshots = stub<ProjectDeps['snapshots']>({
    ...stub<object>(shop.deps.snapshots),
    checkRoutineSpace: (_ctx, volume) =>
      volume === full ? Promise.reject(new AppError('no_space', 'the pool is full')) : Promise.resolve(),
  });
  schedules = new ProjectSnapshotSchedules(
    stub<ProjectService>({
      deps: stub<ProjectService['deps']>({ ...shop.deps, operations, tracker, snapshots }),
      locks: stub<ProjectLocks>({
        running: () => Promise.resolve(running),
        run: (_ctx, _name, work) => work(),
      }),
      snapshot: () => Promise.resolve(stub<BegunSnapshot>({ operation: 'id' })),
    }),
  );
});

/** Returns the outcome, and the snapshots after the run. */
async function run(): Promise<string> {
  const outcome = await schedules.dueRun('shop')!.run(ctx, stub<ScheduledAttempt>({}));
  return `${outcome}: ${namesOf(shop.manifests)}`;
}

it('follows only the projects that have containers and a schedule', () => {
  expect(schedules.subjects()).toEqual(['wiki', 'shop']);
  expect(schedules.dueRun('down')).toBeNull();
});

it('takes one snapshot a day, which makes the oldest one expire', async () => {
  expect([await run(), await run()]).toEqual(['done: 2 3', 'done: 2 3']);
});

it.each<Partial<Manifest>>([{ kind: 'manual' }, { state: 'draft' }])(
  'does not count a snapshot of today with %j',
  async (fields) => {
    shop.change('2', { createdAt: new Date().toISOString(), ...fields });
    expect(await run()).toBe('done: 1 2 3');
  },
);

it('follows a number that the user has raised during the snapshot', async () => {
  takeSnapshot = () => {
    shop.state = { ...shop.state, protection: protectionOf('daily:3') };
    return succeed();
  };
  expect(await run()).toBe('done: 1 2 3');
});

it.each<[string, string, () => unknown]>([
  ['no container of the project runs', 'done', () => shop.engine.stopContainer(ctx, 'app')],
  ['an operation of the project runs', 'postponed', () => (running = stub<OperationRecord>({}))],
  ['the pool of its first volume is full', 'failed', () => (full = 'db')],
  ['the pool of its second volume is full', 'failed', () => (full = 'mail')],
  ['the snapshot fails', 'failed', () => (takeSnapshot = () => 'failed')],
  ['the snapshot is canceled', 'failed', () => (takeSnapshot = () => 'canceled')],
])('removes nothing if %s, even beyond a lowered number', async (_why, outcome, cause) => {
  shop.state = { ...shop.state, protection: protectionOf('daily:1') };
  await cause();
  expect(await run()).toBe(`${outcome}: 1 2`);
});

it.each([
  ['in_use', ['postponed', 'postponed']],
  ['unavailable', ['postponed', 'failed']],
] as const)('ends two runs that fail with %s as %j', async (code, outcomes) => {
  takeSnapshot = () => {
    throw new AppError(code, 'not now');
  };
  expect([await run(), await run()]).toEqual(outcomes.map((outcome) => `${outcome}: 1 2`));
});

it('tries again soon if a backup or an update has stopped the project', async () => {
  const backupOf = (project: string) =>
    stub<OperationRecord>({ node: 'one', parameters: { project }, volumes: [] });
  await shop.engine.stopContainer(ctx, 'app');
  backups = [backupOf('shop')];
  expect(await run()).toBe('postponed: 1 2');
  backups = [backupOf('blog')];
  expect(await run()).toBe('done: 1 2');
  const listed = await shop.engine.list(ctx, 'containers');
  vi.spyOn(shop.engine, 'list').mockResolvedValue(
    listed.map((one) => ({ ...one, Created: Date.now() / 1000 })),
  );
  expect(await run()).toBe('postponed: 1 2');
});

it('reports a skipped snapshot until one succeeds', async () => {
  full = 'db';
  await run();
  expect(shop.state.snapshotSkip).toBeDefined();
  full = '';
  await run();
  expect(shop.state.snapshotSkip).toBeUndefined();
});
