/** What `snapshot rollback` and `snapshot ls` of a project print. */
import { beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { adminClientOf } from '../../../../../src/admin/client.js';
import { type CommandContext, exitCodes } from '../../../../../src/cli/command.js';
import * as images from '../../../../../src/cli/images.js';
import { type RollbackOptions, rollBackProject } from '../../../../../src/services/projects/cli/rollback.js';
import {
  defaultSnapshot,
  earlierChoice,
  lastPoint,
} from '../../../../../src/services/projects/rollback/target.js';
import type { Startup } from '../../../../../src/docker/startup.js';
import { listProjectSnapshots } from '../../../../../src/services/projects/cli/snapshots.js';
import type {
  BegunRollback,
  ListedSnapshot,
  RollbackPlan,
} from '../../../../../src/services/projects/project-requests.js';
import { stub } from '../../../../support/stub.js';

const good: ListedSnapshot = {
  name: 'good',
  kind: 'manual',
  sequence: 1,
  createdAt: '2026-01-01T00:00:00Z',
  notes: [],
  volumes: ['data', 'files'],
  images: ['db:1'],
  version: 'old',
  leftBehind: [],
  directories: [],
  boundPaths: [],
  files: [],
  usable: 'yes',
  blockers: [],
  whyKept: ['never expires'],
  warnings: [],
  intactParts: ['data@good'],
  pullable: [],
};
const rollback: BegunRollback = {
  operation: 'op',
  preparations: [],
  volumes: ['data'],
  unchangedVolumes: ['logs'],
  skippedVolumes: ['files'],
  setAside: [{ name: 'data', newName: 'data-kept' }],
  keptAs: 'kept',
  changedFiles: [],
  started: ['shop-db'],
  missingServices: [],
};
const plan: RollbackPlan = {
  project: 'shop',
  snapshot: good,
  keepData: false,
  dataOnly: false,
  warnings: [],
  running: null,
  updates: [],
  services: [],
  started: ['shop-db'],
  files: [],
  volumes: ['data'],
  directories: [],
  unchanged: [],
  refusals: [],
};
const UP: Startup = { failed: [], starting: [], unchecked: [], ended: [] };

interface Plugin {
  readonly begun?: Partial<BegunRollback>;
  readonly planned?: Partial<RollbackPlan>;
  /** One for each time that the command asks. */
  readonly startups?: Startup[];
  /** The user's answer. Without it, there is no terminal. */
  readonly typed?: string;
  readonly isSavingUpdate?: boolean;
  /** Why the plugin makes no plan now. */
  readonly refusal?: () => string | undefined;
  /** The snapshots after the first one. */
  readonly later?: readonly ListedSnapshot[];
}

let printed: string;
let calls: { readonly path: string; readonly input: unknown }[];

beforeEach(() => {
  [printed, calls] = ['', []];
});

function contextWith(
  snapshot: Partial<ListedSnapshot>,
  { begun, isSavingUpdate, later = [], planned, refusal, startups = [], typed }: Plugin = {},
): CommandContext {
  const project = {
    name: 'shop',
    source: { files: [] },
    home: 'here',
    version: 'new',
    containers: ['db'],
    snapshots: [{ ...good, ...snapshot }, ...later],
    damaged: [],
    isSavingUpdate,
  };
  const operation = { id: 'op', state: 'succeeded', step: '', error: '', remarks: [], progress: null };
  const answers: Record<string, unknown> = {
    '/v1/projects': { names: [project.name] },
    '/v1/project-snapshots': { project },
    '/v1/project-hosts/:name': { node: 'here', self: 'here', host: 'web1' },
    '/v1/project-reports': { host: 'web1', projects: [] },
    '/v1/projects/read-files': { source: project.source, files: [] },
    '/v1/projects/:name': project,
    '/v1/projects/rollbacks': { ...rollback, ...begun },
    '/v1/projects/rollback-plans': { ...plan, ...planned },
    '/v1/operations': { operations: [operation] },
  };
  const admin = adminClientOf(({ path, input }) => {
    calls.push({ path, input });
    if (path === '/v1/projects/startup') return Promise.resolve(startups.shift() ?? UP);
    const refused = path === '/v1/projects/rollback-plans' ? refusal?.() : undefined;
    return refused === undefined ? Promise.resolve(answers[path]) : Promise.reject(new Error(refused));
  });
  return stub<CommandContext>({
    admin,
    input: { isTerminal: typed !== undefined, readLine: () => Promise.resolve(typed ?? null) },
    printError: (text) => (printed += text),
  });
}

const rollBack = (context: CommandContext, options: Partial<RollbackOptions> = { yes: true }) =>
  rollBackProject(
    { names: ['shop'], options: { yes: false, dryRun: false, keepData: false, dataOnly: false, ...options } },
    context,
  );
const callsOf = (route: string) => calls.filter(({ path }) => path === `/v1/projects/${route}`);
const list = (context: CommandContext, ...names: string[]) =>
  listProjectSnapshots({ names, options: { filter: [], quiet: false, why: false } }, context);

it.each([
  ['without a terminal', undefined, exitCodes.usage],
  ['after the answer no', 'n', exitCodes.failed],
])('rolls nothing back %s', async (_when, typed, exitCode) => {
  await expect(rollBack(contextWith({}, { ...(typed && { typed }) }), {})).rejects.toMatchObject({
    exitCode,
  });
  expect(callsOf('rollbacks')).toEqual([]);
});

it('chooses no older snapshot while that of an update is being saved', async () => {
  await expect(rollBack(contextWith({}, { isSavingUpdate: true }))).rejects.toThrow('still being saved');
  expect(callsOf('rollbacks')).toEqual([]);
});

describe('a rollback to an image that a prune has taken', () => {
  function open(isOk: boolean, pullable = ['db@sha256:1']) {
    const pull = vi
      .spyOn(images, 'dockerImage')
      .mockResolvedValue({ isOk, output: '', lastLines: ['denied'] });
    onTestFinished(() => {
      pull.mockRestore();
    });
    const refusal = () => (pull.mock.calls.length === 0 ? 'it was removed' : undefined);
    return { pull, context: contextWith({ pullable }, { refusal }) };
  }

  it('pulls it by its digest', async () => {
    const { context, pull } = open(true);
    expect(await rollBack(context)).toMatchObject({ exitCode: exitCodes.ok });
    expect(pull.mock.calls.map(([, ...args]) => args)).toEqual([['pull', '--quiet', 'db@sha256:1']]);
  });

  it('changes nothing if the pull fails, and says why', async () => {
    await expect(rollBack(open(false).context)).rejects.toThrow(/db@sha256:1 .*\(denied\)\. Log in/);
    expect(callsOf('rollbacks')).toEqual([]);
  });

  it.each([
    ['in a dry run', { dryRun: true }, undefined],
    ['if no registry has it', { yes: true }, []],
  ])('pulls nothing %s', async (_when, options, pullable) => {
    const { context, pull } = open(true, pullable);
    await expect(rollBack(context, options)).rejects.toThrow('it was removed');
    expect(pull).not.toHaveBeenCalled();
  });
});

const withoutData: ListedSnapshot = {
  ...good,
  name: 'failed',
  kind: 'update',
  createdAt: new Date(Date.now() - 3_600_000).toISOString(),
  update: { services: ['db'], isLate: true, failure: 'the pool was full' },
};

it('skips the snapshot of an update without data, and says so, unless it keeps the data', async () => {
  const context = contextWith({}, { later: [withoutData] });
  const { text } = await rollBack(context, { dryRun: true });
  expect(text).toMatch(/^skipped +failed \(update of db, without data, .* ago\): .*the pool was full$/m);
  await rollBack(context, { dryRun: true, keepData: true });
  const options = { yes: false, dryRun: true, keepData: false, dataOnly: false };
  await rollBackProject({ names: ['shop', '1m'], options }, context);
  const chosen = ['good', 'failed', 'good'].map((snapshot) => ({ input: { snapshot } }));
  expect(callsOf('rollback-plans')).toMatchObject(chosen);
});

it('rolls nothing back if no snapshot has data', async () => {
  await expect(rollBack(contextWith(withoutData))).rejects.toThrow('--keep-data starts the former software');
  expect(callsOf('rollbacks')).toEqual([]);
});

it('says what a snapshot lacks of the data only if the data goes back', async () => {
  const snapshot = {
    notes: ['not kept: bind mount', 'not kept: an image'],
    notesOnPlaces: ['not kept: bind mount'],
  };
  const notesWith = async (keepData: boolean) => {
    const { notes = [] } = await rollBack(contextWith(snapshot, { planned: { keepData } }), {
      yes: true,
      keepData,
    });
    return notes.filter((note) => snapshot.notes.includes(note));
  };
  expect(await notesWith(false)).toEqual(snapshot.notes);
  expect(await notesWith(true)).toEqual(['not kept: an image']);
});

it('lists only the files that existed', async () => {
  const file = (path: string, isAbsent: boolean) => ({ path, realPath: path, isOutside: false, isAbsent });
  const files = [file('/compose.yaml', false), file('/compose.override.yaml', true)];
  expect((await list(contextWith({ files }), 'shop')).document[0]?.files).toEqual([files[0]]);
});

it('only returns the plan with --dry-run', async () => {
  expect((await rollBack(contextWith({}), { dryRun: true, yes: true })).document).toEqual({
    ...plan,
    running: undefined,
    isBegun: false,
  });
  expect(callsOf('rollbacks')).toEqual([]);
});

it('shows one plan, asks once, and reads the files again after the answer', async () => {
  vi.setSystemTime(new Date(2026, 0, 1, 17, 30));
  onTestFinished(() => void vi.useRealTimers());
  const createdAt = new Date(2026, 0, 1, 3, 0).toISOString();
  const snapshot = {
    name: 'good',
    kind: 'update' as const,
    createdAt,
    update: { services: ['web'], isLate: true },
  };
  const image = (reference: string, id: string) => ({ reference, id: `sha256:${id}` });
  const planned: Partial<RollbackPlan> = {
    snapshot,
    updates: [snapshot],
    services: [
      { service: 'web', now: image('web:2', 'b'), after: image('web:1', 'a') },
      { service: 'db', now: image('db', 'd'), after: image('db', 'c') },
      { service: 'mail', now: image('mail', 'e'), after: image('mail', 'e') },
      { service: 'cache', now: image('cache', 'f'), after: null },
    ],
    files: [{ path: '/srv/shop/.env', realPath: '/srv/shop/.env', isOutside: false, action: 'write' }],
    directories: ['/srv/shop/config'],
    unchanged: ['/srv/photos'],
  };
  await rollBack(contextWith({}, { planned, typed: 'y' }), {});
  expect(printed.split('[y/N]')[0]).toBe(
    [
      'project      shop',
      'back to      2026-01-01 03:00, 14 h ago',
      'snapshot     good (during update of web)',
      'warning      the new containers may have written to its data already',
      'undoes       the update of web, 14 h ago',
      'services     web: web:2 -> web:1',
      '             db: db (d) -> db (c)',
      '             mail: its former configuration',
      '             cache: cache -> no container',
      'files        restores /srv/shop/.env',
      'sets aside   all that was written since then to data, /srv/shop/config',
      'keeps        the present data of /srv/photos',
      'warning      older software may not read data that a newer version has migrated, or may damage it',
      'way back     the present state becomes a snapshot, and the rollback prints the command that returns to it',
      'instead      --keep-data takes back only the images and files',
      'Roll shop back, and set aside its data of the last 14 h? ',
    ].join('\n'),
  );
  expect(printed.split('[y/N]')).toHaveLength(2);
  expect(callsOf('read-files')).toHaveLength(2);
});

it('waits for the containers, and fails with the ways on if one does not come up', async () => {
  const failed = [{ name: 'shop-db', fault: 'is unhealthy' }];
  const startups = [
    { ...UP, starting: ['shop-db'] },
    { ...UP, failed },
  ];
  const context = contextWith({}, { planned: { keepData: true }, startups });
  const { exitCode, notes = [] } = await rollBack(context, { keepData: true, yes: true });
  expect(exitCode).toBe(exitCodes.failed);
  expect(notes.slice(-3)).toEqual([
    'container shop-db is unhealthy. To see why: docker logs shop-db',
    expect.stringMatching(/rollback -p shop --at good$/),
    expect.stringMatching(/rollback -p shop --at kept --keep-data$/),
  ]);
});

it('needs a deleted small directory only if it keeps the data', async () => {
  const context = contextWith({ directories: ['/no/such/config'], boundPaths: ['/no/such/config'] });
  expect((await rollBack(context)).exitCode).toBe(exitCodes.ok);
  await expect(rollBack(context, { keepData: true, yes: true })).rejects.toThrow('no longer exists');
});

it('agrees to a file outside of the project only after a question that shows its real path', async () => {
  const [path, realPath] = ['/srv/shop/link/shared.env', '/etc/shared.env'];
  const asking = contextWith(
    {},
    { planned: { files: [{ path, realPath, isOutside: true, action: 'delete' }] } },
  );
  await expect(rollBack(asking, {})).rejects.toMatchObject({ exitCode: exitCodes.usage });
  expect(printed).toContain(`deletes ${realPath}, OUTSIDE`);
  await rollBack(asking);
  await rollBack(contextWith({ files: [{ path, realPath, isOutside: true }] }));
  expect(callsOf('rollbacks')).toMatchObject([
    { input: { agreedPaths: [realPath] } },
    { input: { agreedPaths: [] } },
  ]);
});

/**
 * Each line has the kind, the version, and the hours before the time 0. A rollback also has the index of its
 * target, and its option.
 */
function snapshotsOf(history: readonly string[]): ListedSnapshot[] {
  return history.map((line, index) => {
    const [kind, version = '', hours, detail, option] = line.split(' ');
    const createdAt = new Date(-Number(hours) * 3_600_000).toISOString();
    const update = kind === 'update' ? { services: ['db'], isLate: detail === 'late' } : undefined;
    const halves = { keepData: option === '--keep-data', dataOnly: option === '--data-only' };
    const rollback = kind === 'rollback' && detail ? { snapshot: detail, ...halves } : undefined;
    const name = String(index);
    return { ...good, name, kind: kind as ListedSnapshot['kind'], version, createdAt, update, rollback };
  });
}

it.each([
  ['the newest one if nothing was updated', 'a', ['manual a 9', 'schedule a 2', 'schedule a 1'], 2],
  [
    'the last one before a recent update',
    'b',
    ['manual a 9', 'schedule a 3', 'schedule b 2', 'schedule b 1'],
    1,
  ],
  ['that of an update six days ago', 'b', ['update a 144', 'schedule b 30', 'schedule b 1'], 0],
  ['the newest one a week after an update', 'b', ['update a 170', 'schedule b 30', 'schedule b 1'], 2],
  ['that of the last of several updates', 'c', ['update a 3', 'update b 2', 'schedule c 1'], 1],
  [
    'that of an update after an undone one',
    'c',
    ['update a 4', 'rollback b 3 0', 'update a 2', 'schedule c 1'],
    2,
  ],
  ['no older update if it is repeated', 'b', ['update a 3', 'update b 2', 'rollback c 1 1'], 1],
  ['one that the user has taken after an update', 'b', ['schedule a 3', 'manual b 2', 'schedule b 1'], 2],
  ['the one before a migration that has replaced no container', 'a', ['update a 2', 'schedule a 1'], 0],
  [
    'the one before a late snapshot',
    'b',
    ['manual a 9', 'schedule a 3', 'update a 2 late', 'schedule b 1'],
    1,
  ],
  ['the one before several late ones', 'd', ['update a 9', 'update b 3 late', 'update c 2 late'], 0],
  ['no state that the user has given up', 'c', ['update a 9', 'rollback b 8 0', 'update a 2 late'], 0],
  ['no late one after a week', 'b', ['manual a 900', 'update a 800 late'], 0],
  ['none if all are late', 'b', ['update a 2 late'], -1],
  ['the same one again after a rollback', 'a', ['schedule a 3', 'schedule b 2', 'rollback b 1 0'], 0],
  [
    'never the update that a rollback has undone',
    'a',
    ['schedule a 4', 'schedule b 3', 'rollback b 2 0', 'schedule a 1'],
    3,
  ],
  ['none with former containers and migrated data', 'b', ['update a 2', 'schedule a 1.5'], 0],
  ['none between a migration and a late up', 'b', ['update a 5', 'schedule a 4', 'update a 2 late'], 0],
  [
    'one of containers that have run on for weeks',
    'b',
    ['update a 500', 'schedule a 4', 'update a 2 late'],
    1,
  ],
  ['the newest one weeks after a job', 'a', ['update a 500', 'schedule a 400', 'schedule a 1'], 2],
  [
    'one after an undone migration',
    'b',
    ['update a 9', 'rollback a 8 0', 'schedule a 4', 'update a 2 late'],
    2,
  ],
  ['no undone release', 'c', ['update a 9', 'schedule b 8', 'rollback b 7 0', 'update a 2 late'], 0],
  [
    'no release that --keep-data has undone',
    'c',
    ['update a 9', 'schedule b 8', 'rollback b 7 0 --keep-data', 'update a 2 late'],
    0,
  ],
  ['no release that --at has skipped', 'a', ['update a 9', 'update b 8', 'rollback c 7 0'], 0],
  [
    'a release to which the user has returned',
    'c',
    ['update a 9', 'rollback b 8 0', 'rollback a 7 1', 'update b 2 late'],
    1,
  ],
  ['that of the update again after the way back', 'b', ['update a 9', 'rollback b 8 0', 'rollback a 7 1'], 0],
  [
    'none before an unknown target',
    'c',
    ['update a 9', 'schedule b 8', 'rollback b 7', 'update a 2 late'],
    -1,
  ],
  [
    'that of the update after --data-only',
    'b',
    ['update a 9', 'schedule b 8', 'rollback b 7 1 --data-only', 'schedule b 1'],
    0,
  ],
  [
    'no data that --data-only has given up',
    'b',
    ['schedule a 10', 'update a 9', 'rollback b 7 0 --data-only', 'schedule b 1'],
    0,
  ],
])('without a name, a rollback takes %s', (_title, version, history, index) => {
  const snapshots = snapshotsOf(history);
  expect(defaultSnapshot({ snapshots, version }, 0)).toBe(snapshots[index]);
});

it('undoes an update of any age if it keeps the data', () => {
  const snapshots = snapshotsOf(['update a 2000', 'schedule b 1']);
  expect(lastPoint({ snapshots, version: 'b' }, 0, true)).toBe(snapshots[0]);
});

it.each([
  ['the first update of that day', ['update a 50', 'update b 4', 'update c 3', 'update d 2'], 1],
  ['no update that was undone', ['update a 5', 'rollback b 4 0', 'update a 3', 'update c 2'], 2],
  ['an update before --data-only', ['update a 5', 'rollback b 4 0 --data-only', 'update b 2'], 0],
  ['no update of another day', ['update a 50', 'update b 2'], -1],
  ['the last update beside a later snapshot', ['update a 900', 'update b 800', 'schedule c 2'], 1],
  ['no update whose snapshot was late', ['update a 9 late', 'update b 3', 'update c 2'], 1],
])('the plan suggests %s', (_title, history, index) => {
  const snapshots = snapshotsOf(history);
  expect(earlierChoice(snapshots, snapshots.at(-1)!)).toBe(snapshots[index]);
});

it('says which volumes a rollback has set aside, rolled back and skipped', async () => {
  const { notes, exitCode } = await rollBack(contextWith({}));
  expect(exitCode).toBe(0);
  expect(notes).toEqual([
    expect.stringContaining('it is now data-kept'),
    'rolled back volume data',
    expect.stringContaining('kept as snapshot data@kept'),
    expect.stringContaining('volume logs has the data that it had last'),
    expect.stringContaining('not rolled back: volume files'),
    expect.stringContaining('docker openebs snapshot rollback -p shop --at kept'),
  ]);
});

it('only waits for a rollback that an earlier command has begun, without a question', async () => {
  const { document } = await rollBack(contextWith({}, { planned: { running: rollback } }), {});
  expect(document).toMatchObject({ keptAs: 'kept' });
  expect(callsOf('rollbacks')).toEqual([]);
});

it('marks a snapshot that cannot be used, and names the way to its data', async () => {
  const context = contextWith({ usable: 'no', blockers: ['its image was removed'] });
  const { text, notes } = await list(context, 'shop');
  expect(text).toMatch(/^good .* manual +no /m);
  expect(notes).toEqual([
    'good: its image was removed',
    expect.stringContaining('snapshot rollback --restart data@good'),
  ]);
});

it.each([
  [false, 'before update', []],
  [true, 'during update', [expect.stringContaining('may have written')]],
])('lists the snapshot of an update that is late (%s) as "%s"', async (isLate, label, notes) => {
  const listed = await list(contextWith({ kind: 'update', update: { services: ['db'], isLate } }), 'shop');
  expect(listed).toMatchObject({ text: expect.stringContaining(label) as string, notes });
});

it('calls a snapshot unusable whose containers mount a path that is gone', async () => {
  const context = contextWith({ boundPaths: ['/no/such/path'] });
  expect((await list(context, 'shop')).document).toMatchObject([{ usable: 'no' }]);
  await expect(rollBack(context)).rejects.toThrow('/no/such/path, which no longer exists');
});
