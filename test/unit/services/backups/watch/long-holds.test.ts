/** Which scheduled backups `status` reports as near their limit of 30 s. */
import { expect, it } from 'vitest';
import type { VolumeRecord } from '../../../../../src/cluster/state/records.js';
import type { BackupDeps } from '../../../../../src/services/backups/deps.js';
import { findLongHolds } from '../../../../../src/services/backups/watch/long-holds.js';
import type { ProjectRecord } from '../../../../../src/services/projects/front.js';
import { snapshotFields } from '../../../../../src/services/snapshots/volume-fields.js';
import { BackupCluster } from '../../../../fakes/services/backups/backup-cluster.js';
import { ctx } from '../../../../fakes/volume-host.js';
import { stub } from '../../../../support/stub.js';

interface Volume {
  readonly ms: number;
  readonly backup?: string;
  readonly node?: 'one' | 'two';
  /** The pool in which the hold was measured. */
  readonly pool?: string;
}

/** The project has the volumes `db` and `mail`. The container of `stopped` is stopped for each backup. */
async function warningsOn(volumes: Record<string, Volume>): Promise<string[]> {
  const cluster = await BackupCluster.start();
  for (const [name, { backup = 'daily:2', ms, node = 'one', pool = 'default' }] of Object.entries(volumes)) {
    await cluster.create(node, name, '', { backup });
    const withHold = (now: VolumeRecord) => snapshotFields.with(now, { copyHold: { pool, ms } });
    await cluster.on('one', async ({ deps }) =>
      deps.records.change(ctx, (await cluster.read(name))!, withHold),
    );
  }
  const places = ['db', 'mail'].map((source) =>
    stub<ProjectRecord['places'][number]>({ kind: 'volume', source }),
  );
  const shop = stub<ProjectRecord>({ places });
  const inspect = (_ctx: unknown, _kind: unknown, key: string) => {
    const Labels = key === 'stopped' ? { 'docker-volume-backup.stop-during-backup': 'true' } : {};
    return Promise.resolve({ Image: 'app', Config: { Labels } });
  };
  const deps = stub<BackupDeps>({
    node: 'one',
    maxHoldMs: 30_000,
    records: cluster.plugin('one').deps.records,
    projects: stub({ owners: () => [shop] }),
    engine: stub({
      volumeUsers: (_ctx, volume) => Promise.resolve([volume]),
      inspect: inspect as BackupDeps['engine']['inspect'],
    }),
  });
  return (await findLongHolds(ctx, deps)).map(({ what }) =>
    what.replace('each scheduled backup needs to hold writers for about ', ''),
  );
}

it.each<[string, Record<string, Volume>, string[]]>([
  ['volumes that are backed up separately', { db: { ms: 19_000 }, other: { ms: 19_000 } }, []],
  [
    'the volumes of one project',
    { db: { ms: 9000 }, mail: { ms: 15_000 } },
    ['24 s, and will fail beyond the limit of 30 s: it copies mail, db'],
  ],
  [
    'a backup that cannot succeed',
    { other: { ms: 59_000 } },
    ['59 s, which is beyond the limit of 30 s: it copies other'],
  ],
  ['a volume without a schedule', { db: { ms: 59_000, backup: 'none' } }, []],
  ['a volume of another host', { db: { ms: 59_000, node: 'two' } }, []],
  ['a volume that has moved to another pool', { db: { ms: 59_000, pool: 'former' } }, []],
  ['a volume whose containers stop for the backup', { stopped: { ms: 59_000 } }, []],
])('judges %s', async (_, volumes, expected) => {
  expect(await warningsOn(volumes)).toEqual(expected);
});
