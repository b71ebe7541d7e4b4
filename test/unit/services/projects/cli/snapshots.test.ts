/** What `project rollback` and `project ls` print. */
import { existsSync, mkdtempSync, realpathSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { adminClientOf } from '../../../../../src/admin/client.js';
import { type CommandContext, exitCodes } from '../../../../../src/cli/command.js';
import { defaultSnapshot, rollBackProject } from '../../../../../src/services/projects/cli/rollback.js';
import { listProjectSnapshots } from '../../../../../src/services/projects/cli/snapshots.js';
import { listProjects } from '../../../../../src/services/projects/cli/list.js';
import type {
  BegunRollback,
  ListedSnapshot,
  OutsideChange,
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
};
const rollback: BegunRollback = {
  operation: 'op',
  lacksOnlyFiles: false,
  preparations: [],
  volumes: ['data'],
  unchangedVolumes: ['logs'],
  skippedVolumes: ['files'],
  setAside: [{ name: 'data', newName: 'data-kept' }],
  keptAs: 'kept',
  handover: 'restoring',
  lastStep: 'checking',
  files: [],
  missingServices: [],
};

/** A plugin whose rollback has failed for lack of its files, until the command confirms them. */
function contextWith(
  snapshot: Partial<ListedSnapshot>,
  begun: Partial<BegunRollback> = {},
  changes: OutsideChange[] = [],
  unrestorable: string[] = [],
): CommandContext {
  const project = {
    name: 'shop',
    source: { files: [] },
    home: 'here',
    version: 'new',
    containers: ['db'],
    snapshots: [{ ...good, ...snapshot }],
    damaged: [],
  };
  const operation = { id: 'op', state: 'failed', step: 'checking', error: 'no files', progress: null };
  const answers: Record<string, unknown> = {
    '/v1/projects': { projects: [project] },
    '/v1/project-hosts/:name': { node: 'here', self: 'here', host: 'web1' },
    '/v1/project-reports': { host: 'web1', projects: [] },
    '/v1/projects/read-files': { source: project.source, files: [] },
    '/v1/projects/:name': project,
    '/v1/projects/rollbacks': { ...rollback, ...begun },
    '/v1/projects/outside-changes': { changes },
    '/v1/projects/unrestorable-directories': { reasons: unrestorable },
    '/v1/operations': { operations: [operation] },
  };
  const admin = adminClientOf(({ path }) => {
    if (path === '/v1/projects/restored-files') operation.state = 'succeeded';
    return Promise.resolve(answers[path]);
  });
  return stub<CommandContext>({
    admin,
    input: { isTerminal: false, readLine: () => Promise.resolve(null) },
    printError: () => undefined,
  });
}

const rollBack = (context: CommandContext, yes = false) =>
  rollBackProject({ names: ['shop'], options: { yes } }, context);
const list = (context: CommandContext, ...names: string[]) =>
  (names.length > 0 ? listProjectSnapshots : listProjects)(
    { names, options: { filter: [], quiet: false, why: false } },
    context,
  );

it('asks before a rollback that leaves data behind', async () => {
  const context = contextWith({ leftBehind: ['/srv/shop/data'] });
  await expect(rollBack(context)).rejects.toThrow(
    'nothing was rolled back: read the lines above, and add --yes',
  );
  expect((await rollBack(context, true)).exitCode).toBe(0);
});

it('asks about a small directory only if the rollback cannot restore it', async () => {
  const snapshot = { directories: ['/no/such/config'], boundPaths: ['/no/such/config'] };
  expect((await rollBack(contextWith(snapshot))).exitCode).toBe(0);
  await expect(rollBack(contextWith(snapshot, {}, [], ['it has grown']))).rejects.toThrow('add --yes');
});

it('changes a file outside of the project only after a question that shows its real path', async () => {
  const directory = realpathSync(mkdtempSync(join(tmpdir(), 'shared-')));
  onTestFinished(() => {
    rmSync(directory, { recursive: true });
  });
  const [path, realPath] = [join(directory, 'link/shared.env'), join(directory, 'shared.env')];
  symlinkSync('.', join(directory, 'link'));
  writeFileSync(realPath, 'newer');
  const snapshot = { files: [{ path, realPath, isOutside: true }] };
  const begun = { files: [{ path, realPath, copy: null }] };
  const printed: string[] = [];
  const asking = contextWith(snapshot, begun, [{ path, realPath, action: 'delete' }]);
  Object.assign(asking, { printError: (text: string) => printed.push(text) });

  await expect(rollBack(asking)).rejects.toMatchObject({ exitCode: exitCodes.usage });
  expect(printed.join('')).toContain(realPath);
  // The file has changed only after the plugin compared it.
  expect((await rollBack(contextWith(snapshot, begun), true)).exitCode).toBe(exitCodes.failed);
  expect(existsSync(realPath)).toBe(true);
  expect((await rollBack(asking, true)).exitCode).toBe(exitCodes.ok);
  expect(existsSync(realPath)).toBe(false);
  expect((await rollBack(contextWith(snapshot, begun))).exitCode).toBe(exitCodes.ok);
});

it.each([
  ['the newest one if nothing was updated', 'a', ['manual a 9', 'schedule a 2', 'schedule a 1'], 2],
  [
    'the last one before a recent update',
    'b',
    ['manual a 9', 'schedule a 3', 'schedule b 2', 'schedule b 1'],
    1,
  ],
  ['the newest one a day after an update', 'b', ['schedule a 40', 'schedule b 30', 'schedule b 1'], 2],
  ['one that the user has taken after an update', 'b', ['schedule a 3', 'manual b 2', 'schedule b 1'], 2],
  ['none from months ago', 'b', ['update a 2000 1', 'schedule b 5 90', 'schedule b 1 91'], 2],
  ['the last one before an update, however old', 'b', ['schedule a 200 1', 'schedule b 1 2'], 0],
  ['the one before a migration that has replaced no container', 'a', ['update a 2', 'schedule a 1'], 0],
  ['the same one again after a rollback', 'a', ['schedule a 3', 'schedule b 2', 'rollback b 1'], 0],
  [
    'never the update that a rollback has undone',
    'a',
    ['schedule a 4', 'schedule b 3', 'rollback b 2', 'schedule a 1'],
    3,
  ],
])('without a name, a rollback takes %s', (_title, version, history, index) => {
  const snapshots = history.map((line) => {
    const [kind, ofSnapshot = '', hours, sequence] = line.split(' ');
    const createdAt = new Date(-Number(hours) * 3_600_000).toISOString();
    return {
      ...good,
      kind: kind as ListedSnapshot['kind'],
      version: ofSnapshot,
      createdAt,
      sequence: Number(sequence),
    };
  });
  expect(defaultSnapshot({ snapshots, version }, 0)).toBe(snapshots[index]);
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

it('does not claim to have rolled back volumes if it has restored only the files', async () => {
  const { notes, document } = await rollBack(contextWith({}, { lacksOnlyFiles: true }));
  expect(notes?.join()).not.toContain('rolled back volume');
  expect(document).toMatchObject({ volumes: [] });
});

it('marks a snapshot that cannot be used in both lists, and names the way to its data', async () => {
  const context = contextWith({ usable: 'no', blockers: ['its image was removed'] });
  expect((await list(context)).text).toContain('1 (1 unusable)');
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
  expect((await list(context, 'shop')).items).toMatchObject([{ usable: 'no' }]);
  await expect(rollBack(context)).rejects.toThrow('/no/such/path, which no longer exists');
});
