/** A join between two sides with their own settings for backups. Each side is a cluster in memory. */
import { expect, it } from 'vitest';
import { writeCarried } from '../../../../src/cluster/carrying/insertion.js';
import { readCluster, reviewJoin } from '../../../../src/cluster/carrying/conflicts.js';
import { listerOf, namesOf, selectCarried } from '../../../../src/cluster/carrying/selection.js';
import { carriedKinds } from '../../../../src/services/backups/carried-records.js';
import { backupKeys } from '../../../../src/services/backups/records.js';
import { repositoryRecord } from '../../../../src/services/backups/repositories/repository-record.js';
import { BackupPlugins } from '../../../fakes/services/backups/backup-plugins.js';
import { ctx } from '../../../fakes/volume-host.js';

const kinds = carriedKinds('new');

/** @param options of `backup default`; null for a side without a repository */
async function startSide(repository: string, options: string | null): Promise<BackupPlugins> {
  const side = await BackupPlugins.startWithoutRepository();
  if (options !== null) await side.openebs(`backup repo add ${repository} /mnt/${repository}`);
  if (options) await side.openebs(`backup default ${options}`);
  return side;
}

async function conflictsOf(host: BackupPlugins, cluster: BackupPlugins): Promise<readonly string[]> {
  const { entries } = await readCluster(ctx, host.memory, kinds);
  const brought = namesOf(selectCarried(listerOf(entries), 'new', kinds), kinds);
  return reviewJoin(brought, 'new', kinds, await readCluster(ctx, cluster.memory, kinds)).conflicts;
}

it.each([
  ['backup=daily:30,monthly:12', 'backup=daily:3'],
  ['', 'backup=daily:3'],
  ['backup=daily:3', ''],
  ['backup=none', ''],
  ['backup-repo=nas', ''],
  ['backup=daily:3 backup-verify=weekly', 'backup=daily:3 backup-repo=cloud'],
])(
  'refuses a host with "%s" in a cluster with "%s", until it has followed the remedy',
  async (own, theirs) => {
    const [host, cluster] = [await startSide('nas', own), await startSide('cloud', theirs)];
    const [conflict = '', ...others] = await conflictsOf(host, cluster);
    expect([conflict, others]).toEqual([expect.stringContaining('deletes backups'), []]);

    if (conflict.includes('add repository cloud')) {
      const { entries } = await readCluster(ctx, cluster.memory, kinds);
      const shared = entries.filter(({ key }) => key.endsWith('/cloud'));
      await host.memory.transact(ctx, {
        if: [],
        then: shared.map(({ key, value }) => ({ put: key, value })),
      });
    }
    await host.openebs(/run "docker openebs ([^"]+)"/.exec(conflict)![1]!);
    expect(await conflictsOf(host, cluster)).toEqual([]);
  },
);

it.each([
  ['the same default', 'backup=daily:3', 'backup=daily:3'],
  ['no default on either side', '', ''],
  ['a host without backups', null, 'backup=daily:3'],
  ['a cluster without backups', 'backup=daily:3', null],
])('accepts %s', async (_what, own, theirs) => {
  expect(await conflictsOf(await startSide('nas', own), await startSide('cloud', theirs))).toEqual([]);
});

it('keeps a repository whose name the cluster has taken since the join, once', async () => {
  const { memory } = await startSide('nas', '');
  const stored = async () =>
    repositoryRecord.decodeAll((await memory.range(ctx, backupKeys.repositories)).entries);
  const [theirs] = await stored();
  const own = { ...theirs!, id: 'e'.repeat(64), password: 'only here' };
  const carried = [{ key: backupKeys.repository('nas'), value: repositoryRecord.encode(own) }];
  await writeCarried(ctx, memory, { carried, kinds, node: 'new' });
  await writeCarried(ctx, memory, { carried, kinds, node: 'new' });
  expect(await stored()).toMatchObject([
    theirs,
    { name: 'nas-eeeeeeee', password: 'only here', rank: theirs!.rank + 1 },
  ]);
});
