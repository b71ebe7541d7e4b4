import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { beforeEach, expect, it, onTestFinished } from 'vitest';
import { RestoreCluster } from '../../../../fakes/services/backups/restore-cluster.js';
import { filesIn, PRESENT_SHOP, saveShop, SECRET } from '../../../../fakes/services/backups/saved-shop.js';

let cluster: RestoreCluster;
let shop: string;

beforeEach(async () => {
  cluster = await RestoreCluster.start();
  shop = await saveShop(cluster);
});

it('lists the Compose files of a project after its data', async () => {
  const { text } = await cluster.command('browse --project shop');
  expect(text).toMatch(new RegExp(`^${shop}/data +directory[^]*^${shop}/compose.yaml +file +14 bytes`, 'm'));
  expect(text).toContain(`${shop}/.env`);
});

it('names the newer backup of a broken project that it passes over', async () => {
  const { lineage, type } = cluster.restic.stored.find(({ backup }) => backup.name === 'data')!.backup;
  cluster.restic.now = () => new Date(Date.now() + 60_000);
  await cluster.backUp({ type, name: 'data', project: 'shop', lineage, run: 'later', health: 'broken' });
  const passedOver = /passed over: the newer backup of directory data/;
  expect((await cluster.command('browse --project shop')).notes?.join()).toMatch(passedOver);
  await cluster.restore(`--project shop --path ${shop}/.env --to ${shop}/copy --dry-run`);
  expect(cluster.printed.join()).toMatch(passedOver);
});

it('copies a Compose file out of a backup, and leaves the project as it is', async () => {
  const target = mkdtempSync(join(tmpdir(), 'browsing-'));
  onTestFinished(() => {
    rmSync(target, { recursive: true });
  });
  await cluster.restore(`--project shop --path ${shop}/.env --to ${target}`);
  expect(readFileSync(join(target, '.env'), 'utf8')).toBe(SECRET);
  await expect(cluster.restore(`--project shop --path ${shop}/.env --restart`)).rejects.toThrow('add --to');
  expect(filesIn(shop)).toEqual(PRESENT_SHOP);
});

it.each([
  ['caf\uFFFD', /not UTF-8.* backup restore data --repo \S+ --at \w+ --to /],
  ['old/caf\uFFFD/menu', /not UTF-8.* backup restore data --repo \S+ --at \w+ --path \/old --to /],
  ['café', /has no .*café/],
])('says how to get %s, which restic does not find', async (path, advice) => {
  await expect(cluster.command(`browse --project shop --path ${shop}/data/${path}`)).rejects.toThrow(advice);
});
