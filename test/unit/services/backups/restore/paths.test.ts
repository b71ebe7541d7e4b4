/** How a restore gives volumes their paths back. Only the guards and the mounts are in memory. */
import * as fs from 'node:fs';
import { join } from 'node:path';
import { beforeEach, describe, expect, it, vi } from 'vitest';
import { AppError } from '../../../../../src/errors.js';
import { RestoreCluster } from '../../../../fakes/services/backups/restore-cluster.js';
import { filesIn, RESTORE_SHOP, saveShop } from '../../../../fakes/services/backups/saved-shop.js';
import { ctx } from '../../../../fakes/volume-host.js';
import { eventually } from '../../../../support/eventually.js';
import { furtherTest, sampleOf } from '../../../../support/exhaustive.js';

let cluster: RestoreCluster;
let shop: string;

beforeEach(async () => {
  cluster = await RestoreCluster.start();
});

const seenAt = (name: string) => cluster.seenAt(join(shop, name));
const listed = () => cluster.plugin('one').pathMounts.all();

/** As `project protect` does. */
async function mountAt(volume: string, name: string, node: 'one' | 'two' = 'one'): Promise<void> {
  const [{ id }, path] = [(await cluster.read(volume))!, join(shop, name)];
  await cluster.on(node, async ({ pathMounts }) => {
    await pathMounts.add(ctx, { volume, id, project: 'shop', path, named: path });
    await pathMounts.mount(ctx, [volume]);
  });
}

describe('a path that is missing, and one with files', () => {
  beforeEach(async () => {
    shop = await saveShop(cluster, { rows: 'rows', uploads: 'uploads' });
  });

  it('get their volumes after a question that shows them', async () => {
    await expect(cluster.restore('--project shop --files replace', 'n')).rejects.toMatchObject({
      exitCode: 1,
    });
    expect(cluster.printed.join('')).toMatch(
      /rows\/ +mount volume rows[^]*uploads\/ +replace with volume uploads/,
    );
    expect(seenAt('rows')).toBeUndefined();
    const { exitCode, notes } = await cluster.restore(RESTORE_SHOP);
    expect([exitCode, seenAt('rows'), seenAt('uploads')]).toEqual([0, 'saved', 'saved']);
    expect(notes?.join()).toMatch(/kept in \S+uploads\.before-restore-/);
  });

  it('have a guard and their files during the download, and after its failure', async () => {
    const seen = new Set<string | undefined>();
    cluster.restic.before = (method) => {
      if (method !== 'restore') return;
      seen.add(seenAt('rows'));
      throw new AppError('conflict', 'failed');
    };
    const { exitCode, notes } = await cluster.restore(RESTORE_SHOP);
    expect([exitCode, notes?.join()]).toEqual([1, expect.stringContaining('run "chattr -i" first')]);
    expect([...seen, seenAt('rows'), seenAt('uploads')]).toEqual(['guard', 'guard', undefined]);
    expect(filesIn(shop)['uploads/file']).toBe('newer');
    expect(listed()).toEqual([]);
  });

  it('get no Compose file while a guard cannot be made', async () => {
    cluster.world.directories.set(join(shop, 'rows'), 'makes the guard fail');
    expect(await cluster.restore(RESTORE_SHOP)).toMatchObject({ exitCode: 1 });
    expect(filesIn(shop)).not.toHaveProperty(['compose.yaml']);
  });

  it.each(['--all --files replace', '--project shop --files keep'])(
    'keep their files with %s',
    async (words) => {
      await cluster.restore(`${words} --yes`);
      expect([seenAt('rows'), seenAt('uploads')]).toEqual(['saved', undefined]);
      expect(filesIn(shop)['uploads/file']).toBe('newer');
    },
  );

  it('move with --files-in, and leave a guard', async () => {
    await cluster.restore(RESTORE_SHOP);
    expect(await cluster.restore(`--project shop --files-in ${shop}/new`)).toMatchObject({ exitCode: 0 });
    expect([seenAt('rows'), seenAt('new/shop/rows')]).toEqual(['guard', 'saved']);
  });
});

describe('a volume with a path', () => {
  beforeEach(async () => {
    shop = await saveShop(cluster, { rows: 'rows' });
  });

  it.each(sampleOf([RESTORE_SHOP, 'rows']))('is restored in place by %s', async (words) => {
    await cluster.create('one', 'rows', 'newer');
    await mountAt('rows', 'rows');
    const before = listed();
    expect(await cluster.restore(words)).toMatchObject({ exitCode: 0 });
    expect([seenAt('rows'), listed()]).toEqual(['saved', before]);
  });

  it.each(sampleOf([RESTORE_SHOP, 'rows']))('is replaced after its loss by %s', async (words) => {
    const path = join(shop, 'rows');
    const lost = { volume: 'rows', id: 'vlost12345', project: 'shop', path, named: path };
    await cluster.on('one', ({ pathMounts }) => pathMounts.add(ctx, lost));
    expect(await cluster.restore(words)).toMatchObject({ exitCode: 0 });
    expect(listed()).toEqual([{ ...lost, id: (await cluster.read('rows'))!.id }]);
    await eventually(() => {
      expect(seenAt('rows')).toBe('saved');
    });
  });

  furtherTest(
    'gets its path from --all if only its data is restored, and then needs no question',
    async () => {
      await cluster.restore('rows');
      await cluster.restore('--all --files replace --yes');
      expect(seenAt('rows')).toBe('saved');
      expect(await cluster.restore('--all')).toMatchObject({ exitCode: 0 });
    },
  );

  it('stays on another host that has mounted it', async () => {
    await cluster.create('two', 'rows', 'newer');
    await mountAt('rows', 'rows', 'two');
    const { exitCode, notes } = await cluster.restore(RESTORE_SHOP);
    expect([exitCode, seenAt('rows'), listed()]).toEqual([1, 'guard', []]);
    expect(notes?.join()).toContain('host two has it');
  });
});

describe('a forged backup', () => {
  it('mounts nothing in a directory of the system, and says how to link it', async () => {
    shop = await saveShop(cluster, { rows: '/etc/no-such-rows.d' });
    const { exitCode, notes } = await cluster.restore(RESTORE_SHOP);
    const path = join(shop, 'restored-from-elsewhere/etc/no-such-rows.d');
    expect([exitCode, ...cluster.world.guards]).toEqual([1, path]);
    expect(listed()).toMatchObject([{ path, named: '/etc/no-such-rows.d' }]);
    expect(notes?.join()).toContain(`ln -sT ${path} /etc/no-such-rows.d`);
  });

  it('gets no volume that the command does not restore', async () => {
    await cluster.create('one', 'foreign', 'secret');
    shop = await saveShop(cluster, { foreign: 'rows' });
    expect(await cluster.restore(RESTORE_SHOP)).toMatchObject({ exitCode: 1 });
    expect(seenAt('rows')).toBe('guard');
  });

  it('mounts nothing through a link that a container can have made', async () => {
    shop = await saveShop(cluster, { rows: 'data/link/rows' });
    fs.symlinkSync(fs.mkdtempSync(join(shop, 'victim')), join(shop, 'data/link'));
    expect(await cluster.restore(RESTORE_SHOP)).toMatchObject({ exitCode: 1 });
    expect([...cluster.world.guards]).toEqual([]);
  });
});

furtherTest(
  'guards a path only in the innermost restored directory, which has nothing to set aside then',
  async () => {
    shop = await saveShop(cluster, { rows: 'mail/inner/rows' }, ['mail/inner']);
    const guard = vi.spyOn(cluster.plugin('one').pathMounts, 'guard');
    expect(await cluster.restore(RESTORE_SHOP)).toMatchObject({ exitCode: 0 });
    const staged = guard.mock.calls.flatMap(
      ([, path]) => /\.openebs-restore-[^/]*\/(.*)/.exec(path)?.[1] ?? [],
    );
    expect(staged).toEqual(['data/rows']);
    expect(seenAt('mail/inner/rows')).toBe('saved');
  },
);

describe('a restored directory', () => {
  beforeEach(async () => {
    shop = await saveShop(cluster, {});
    await cluster.create('one', 'other', 'present');
  });

  it('takes no mount along when the former one is set aside', async () => {
    await mountAt('other', 'data/other');
    const seen: unknown[] = [];
    cluster.hosts.one.duringPoint = (point) =>
      Promise.resolve(point === 'before directory swap' ? void seen.push(seenAt('data/other')) : undefined);
    expect(await cluster.restore(RESTORE_SHOP)).toMatchObject({ exitCode: 0 });
    expect([seen[0], seenAt('data/other')]).toEqual(['guard', 'present']);
  });

  it('is a gap if it has become a volume since its backup', async () => {
    await mountAt('other', 'mail');
    const { notes } = await cluster.restore(RESTORE_SHOP);
    expect(notes?.join()).toMatch(/mail is not restored, because it is in volume other now/);
    expect(seenAt('mail')).toBe('present');
  });
});
