/** A script that runs twice in the directory of its project, tries each step first, and reads only JSON. */
import { expect, test } from 'vitest';
import { Application, applicationHost, idleService } from '../../support/applications.js';
import { rowsIn } from '../../support/cli.js';

test('a script gets refusals, plans and data, and changes nothing twice', async () => {
  const host = await applicationHost('scripts');
  const shop = new Application(host, 'shop');
  await shop.write({
    'compose.yaml': { services: { db: idleService({ volumes: ['./data:/data', './media:/media'] }) } },
    'data/rows': 'rows\n',
    'media/photo': 'photo\n',
  });
  await shop.run('head -c 2000000 /dev/urandom >media/film; docker compose up -d; mkdir /srv/backups');
  // `try` joins both outputs.
  const attempt = async (words: string) => ({
    ...(await shop.try(`docker openebs ${words} 2>/run/errors`)),
    stderr: await shop.run('cat /run/errors'),
  });
  const text = async (words: string) => {
    const { code, stderr, stdout } = await attempt(words);
    expect(code, `${words}: ${stderr}`).toBe(0);
    return stdout;
  };
  const json = async <Result>(words: string) => JSON.parse(await text(`${words} --format json`)) as Result;

  const protect = 'project protect --keep media -o size=400M -o backup=none --yes';
  expect(await json(`${protect} --dry-run`)).toMatchObject({ protection: { since: null } });
  for (const words of [protect, 'backup repo add nas /srv/backups'])
    for (const isChanged of [true, false]) expect(await json(words)).toMatchObject({ isChanged });
  expect(await attempt('project protect -y -o backups=hourly:24')).toMatchObject({ code: 2 });
  expect((await attempt('project protect -y -o size=100G')).stderr).toContain('only to new volumes');

  await shop.inside('db', 'truncate -s 50M /data/sparse');
  const { id } = await json<{ id: string }>('backup create');
  expect(rowsIn(await text('backup ls --format json'))).toMatchObject([{ id }]);
  expect(await text('backup ls shop_data --format {{.FileCount}}')).toBe('2\n');
  expect(await json('project inspect')).toMatchObject({
    lastBackupId: id,
    lastBackupIn: 'nas',
    backupSchedule: null,
  });
  const { files } = await json<{ files: unknown }>('snapshot create');
  expect(files).toMatchObject([{ path: '/srv/shop/compose.yaml' }]);

  await shop.run('docker volume create cache; docker create --name job -v cache:/cache lab');
  const state = () =>
    shop.run(`docker openebs operation ls -q; docker openebs volume ls -q; docker ps -aq
      docker inspect -f '{{.State.StartedAt}}' shop-db-1`);
  const before = await state();
  for (const [words, plan] of [
    ['volume move shop_data --pool default --restart', 'start again: shop-db-1'],
    ['volume import cache --recreate', 'lose their logs: job'],
    ['project unprotect', '/srv/shop/data'],
    ['project prune', 'ORIGINAL'],
    ['backup restore', 'would write /srv/shop/media'],
    [`backup rm ${id}`, 'project shop'],
    ['cluster recover', 'starts a new etcd'],
  ] as const) {
    const { stderr, stdout } = await attempt(`${words} --dry-run --yes`);
    expect(stdout, stderr).toContain(plan);
    expect(stderr).toContain('dry run: nothing was changed');
  }
  expect((await attempt('cluster down --dry-run')).stderr).toContain('containers use 1 volume');
  expect(await state()).toBe(before);

  expect(await shop.run('docker openebs snapshot rollback --keep-data --yes')).not.toContain('not kept');
  expect(await shop.run('docker openebs snapshot rollback --yes')).toContain('not kept: bind mount');

  // The image of the pool instant grows into the disk of the default one.
  const [{ pools }] = await json<[{ pools: Record<string, { freeBytes: number }> }]>(
    `host inspect ${host.name}`,
  );
  const sumGib = Object.values(pools).reduce((sum, { freeBytes }) => sum + freeBytes, 0) / 2 ** 30;
  expect(Number.parseFloat(await text('host ls --format {{.Free}}'))).toBeLessThan(sumGib * 0.7);

  await shop.run('docker volume create -d openebs old; docker volume rm old');
  expect(await text('volume ls --deleted')).toMatch(/^old .* up to 3 d$/m);
});
