/** Another host writes records and calls, so that host one removes or marks backups that only it reaches. */
import { afterEach, expect, it, vi } from 'vitest';
import { keys } from '../../../../../src/cluster/state/keys.js';
import { newOperationRecord } from '../../../../../src/cluster/state/operation-record.js';
import { type OperationRecord, records } from '../../../../../src/cluster/state/records.js';
import { AppError } from '../../../../../src/errors.js';
import { asObject } from '../../../../../src/lib/json.js';
import { type BackupIdentity, identityShape, tagsOf } from '../../../../../src/services/backups/format.js';
import { BackupCluster } from '../../../../fakes/services/backups/backup-cluster.js';
import { ctx } from '../../../../fakes/volume-host.js';

afterEach(() => {
  vi.useRealTimers();
});

async function start(options: Record<string, string> = {}): Promise<BackupCluster> {
  const cluster = await BackupCluster.start();
  await cluster.create('one', 'db', 'first', options);
  return cluster;
}

/** Makes host one run an operation like its last one again, with these fields. */
async function forge(cluster: BackupCluster, fields: Partial<OperationRecord>): Promise<OperationRecord> {
  const { kind, node, parameters, subject, volumes } = (await cluster.operations()).at(-1)!;
  const forged = { ...newOperationRecord({ kind, node, parameters, subject, volumes }), ...fields };
  const then = [{ put: keys.operation(forged.id), value: records.operation.encode(forged) }];
  await cluster.write('db', 'second');
  await cluster.memory.transact(ctx, { if: [], then });
  return cluster.ended(forged);
}

/** Gives the first backup the ID of an operation whose record has expired, and returns that ID. */
function formerOperationId({ restic }: BackupCluster): string {
  const [first] = restic.stored;
  restic.stored = [{ ...first!, backup: { ...first!.backup, run: '0a1b2c3d' } }];
  return '0a1b2c3d';
}

it('removes no backup that only a checkpoint calls interrupted', async () => {
  const cluster = await start();
  await cluster.backUp('db');
  const { run, upload } = cluster.restic.stored[0]!.backup;
  await forge(cluster, { checkpoint: { openUpload: { run, upload, volume: 'db' } } });
  expect(cluster.contents()).toEqual(['db: first', 'db: second']);
});

it('removes only the interrupted upload, although an earlier backup has the ID of its operation', async () => {
  const cluster = await start();
  await cluster.backUp('db');
  const { restic } = cluster;
  const backUp = restic.backup.bind(restic);
  vi.spyOn(restic, 'backup').mockImplementationOnce(async (caller, repository, request) => {
    await backUp(caller, repository, request);
    throw new AppError('canceled', 'another host has canceled it');
  });
  await forge(cluster, { id: formerOperationId(cluster) });
  expect(restic.calls).toContain('invalidate');
  expect(cluster.contents()).toEqual(['db: first']);
});

it('does not take a scheduled backup for an interrupted attempt because a record says so', async () => {
  vi.useFakeTimers({ toFake: ['Date'], now: new Date('2026-03-01T01:00:00Z') });
  const cluster = await start({ backup: 'daily:7' });
  await cluster.checkSchedule('one', cluster.making('one').schedules);
  const parameters = { repository: 'main', dueAt: '2026-03-02T01:00:00Z' };
  await forge(cluster, { id: formerOperationId(cluster), parameters, checkpoint: { runs: 1 } });
  expect(cluster.contents()).toEqual(['db: first', 'db: second']);
});

it.each(['directory', 'project'])('saves no volume as the backup of a %s', async (type) => {
  const cluster = await start();
  const { link } = cluster.undo('one');
  const request = link.request.bind(link);
  vi.spyOn(link, 'request').mockImplementation((caller, node, route, input, progress) => {
    const { identity } = asObject(input);
    const forged = { ...asObject(input), identity: { ...asObject(identity), type } };
    return request(caller, node, route, identity === undefined ? input : forged, progress);
  });
  expect(await cluster.ended(await cluster.begin('db'))).toMatchObject({ state: 'failed' });
  expect(cluster.restic.stored).toEqual([]);
});

it.each(['lineage', 'run', 'project', 'due', 'source', 'upload', 'periods'])(
  'lets no comma in the %s of an upload begin a tag that marks another backup',
  (field) => {
    const value = `x,incomplete=${'a'.repeat(64)}`;
    const own: BackupIdentity = { type: 'volume', name: 'db', lineage: 'v1', run: 'o1', kind: 'manual' };
    const identity = { ...own, [field]: field === 'periods' ? [value] : value };
    expect(identityShape.safeParse(own).success).toBe(true);
    expect(identityShape.safeParse(identity).success).toBe(false);
    expect(() => tagsOf(identity)).toThrow(expect.objectContaining({ code: 'invalid_argument' }));
  },
);
