/** The restore of a project as an operation of the plugin. Its crashes are in ../interruptions.ts. */
import { beforeEach, expect, it } from 'vitest';
import { AppError } from '../../../../../src/errors.js';
import { isRestoringFrom } from '../../../../../src/services/backups/restore/restore-kinds.js';
import type { ProjectDeps } from '../../../../../src/services/projects/deps.js';
import { ProjectLocks } from '../../../../../src/services/projects/project-locks.js';
import { stub } from '../../../../support/stub.js';
import { RestoreCluster } from '../../../../fakes/services/backups/restore-cluster.js';
import {
  filesIn,
  PRESENT_SHOP,
  RESTORE_SHOP,
  RESTORED_SHOP,
  saveShop,
  SECRET,
} from '../../../../fakes/services/backups/saved-shop.js';
import { ctx } from '../../../../fakes/volume-host.js';

let cluster: RestoreCluster;
let shop: string;

beforeEach(async () => {
  cluster = await RestoreCluster.start();
  shop = await saveShop(cluster);
});

const parents = async () => (await cluster.operations()).filter(({ kind }) => kind === 'project restore');

/** Begins the restore with a command that is then killed, and holds it after its first directory download. */
async function beginAndHold(words = RESTORE_SHOP) {
  const [reached, released] = [Promise.withResolvers<undefined>(), Promise.withResolvers<undefined>()];
  cluster.hosts.one.duringPoint = async (point) => {
    if (point !== 'after directory download') return;
    reached.resolve(undefined);
    await released.promise;
  };
  await cluster.beginRestore(words);
  await reached.promise;
  const release = () => {
    released.resolve(undefined);
  };
  return { operation: (await parents())[0]!, release };
}

it('ends without its command, and puts no content of a file into a record', async () => {
  const { operation, release } = await beginAndHold();
  expect(JSON.stringify(operation.parameters)).not.toContain(shop);
  expect(['main', 'other'].map((name) => isRestoringFrom(operation, name))).toEqual([true, false]);
  release();
  expect(await cluster.ended(operation)).toMatchObject({ state: 'succeeded' });
  expect(filesIn(shop)).toEqual(RESTORED_SHOP);
  expect(cluster.adopted).toEqual(['shop']);
  const all = await cluster.operations();
  const children = all.filter(({ parent }) => parent?.id === operation.id);
  expect(children.map(({ subject }) => subject).toSorted()).toEqual(['rows', 'uploads']);
  for (const secret of [SECRET, btoa(SECRET)]) expect(JSON.stringify(all)).not.toContain(secret);
});

it('is followed by the same command without a question, and refuses another one for its project', async () => {
  const { release } = await beginAndHold();
  for (const words of ['--project shop --files keep --yes', '--all --yes'])
    await expect(cluster.restore(words)).rejects.toMatchObject({ code: 'conflict' });
  await expect(cluster.restore('--project blog')).rejects.toMatchObject({ code: 'not_found' });
  cluster.onFollow = release;
  const { exitCode, notes } = await cluster.restore('--project shop --files replace');
  expect(exitCode).toBe(0);
  expect(notes?.at(-1)).toMatch(/^to start project shop/);
  expect(await parents()).toHaveLength(1);
  expect(filesIn(shop)).toEqual(RESTORED_SHOP);
});

it('fails its command after a cancellation, and gives no advice to start', async () => {
  const { operation, release } = await beginAndHold();
  await cluster.plugin('one').operations.cancel(ctx, operation.id);
  cluster.onFollow = release;
  const { exitCode, notes } = await cluster.restore(RESTORE_SHOP);
  expect(exitCode).toBe(1);
  expect(notes?.join()).not.toContain('to start project');
});

it('says before its question what keeps the project from running here, and restores it all the same', async () => {
  cluster.check = () =>
    Promise.resolve([
      { code: 'runtime', text: 'lacks the runtime nvidia' },
      { code: 'project_exists', text: 'has the project already' },
    ]);
  await expect(cluster.restore('--project shop --files replace', 'n')).rejects.toMatchObject({ exitCode: 1 });
  expect(cluster.printed.join('')).toMatch(/this host lacks the runtime nvidia[^]*\[y\/N\]/);
  expect(cluster.printed.join('')).not.toContain('already');
  expect(cluster.restic.calls).not.toContain('restore');
  expect(filesIn(shop)).toEqual(PRESENT_SHOP);
  expect(await cluster.restore(RESTORE_SHOP)).toMatchObject({ exitCode: 0 });
});

it('is planned although this host cannot be checked', async () => {
  cluster.check = () => Promise.reject(new AppError('unavailable', 'no answer'));
  expect(await cluster.restore(`${RESTORE_SHOP} --dry-run`)).toMatchObject({ exitCode: 0 });
  expect(cluster.printed.join('')).toContain('no answer');
});

it('locks the projects that it restores with --all, and no other', async () => {
  const { operation, release } = await beginAndHold('--all --files replace --yes');
  const { operations } = cluster.plugin('one');
  const locks = new ProjectLocks(stub<ProjectDeps>({ node: operation.node, operations }));
  locks.include(operation.kind);
  expect(cluster.locked).toEqual(['shop']);
  expect(await locks.running(ctx, 'shop')).toMatchObject({ id: operation.id });
  expect(await locks.running(ctx, 'blog')).toBeUndefined();
  release();
  await cluster.ended(operation);
});

it('says where the spared places are if it fails between its two renames', async () => {
  cluster.hosts.one.duringPoint = (point) =>
    point === 'before directory swap'
      ? Promise.reject(new AppError('conflict', 'failed'))
      : Promise.resolve();
  const { notes } = await cluster.restore(RESTORE_SHOP);
  expect(notes?.join()).toMatch(/data\.before-restore-\S+ and so is cache/);
});
