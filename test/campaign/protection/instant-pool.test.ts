/** The pool `instant`, which `project protect` creates on ext4. */
import { expect, test } from 'vitest';
import type { PoolView } from '../../../src/volumes/pools/pool-service.js';
import { Application, applicationHost, idleService } from '../../support/applications.js';
import { openebsOk, rowsIn } from '../../support/cli.js';
import { arm, startCrashHost } from '../../support/crash.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import { fillDisk, GIB, measureImage, STATE } from '../../support/instant-pool.js';
import { repository } from '../../support/lab-seed.js';
import type { LabHost } from '../../support/lab.js';
import { createVolume, untilUsable } from '../../support/product.js';

async function startShop(host: LabHost): Promise<Application> {
  const shop = new Application(host, 'shop');
  await shop.write({
    'compose.yaml': {
      services: { db: idleService({ volumes: ['./data:/data', 'cache:/cache'] }) },
      volumes: { cache: { driver: 'openebs' } },
    },
    'data/rows': 'rows\n',
  });
  await shop.run('docker compose up -d');
  await shop.inside('db', 'echo cached >/cache/note');
  return shop;
}

async function poolsOf(host: LabHost): Promise<Record<string, number>> {
  const pools = rowsIn<PoolView>(await openebsOk(host, 'pool ls --format json'));
  return Object.fromEntries(pools.map(({ name, volumes }) => [name, volumes]));
}

test('protect creates the pool, which survives a reboot, returns with a restore, and can be removed', async () => {
  const host = await applicationHost('instant');
  const shop = await startShop(host);
  const plan = await shop.run('docker openebs project protect --dry-run');
  expect(plan).toMatch(/creates pool instant, .* gives unused space back/);
  expect(plan).toMatch(/shop_cache .*moves to pool instant/);
  expect(plan).toContain('hourly:24,daily:7');
  expect(await poolsOf(host)).toEqual({ default: 1 });
  expect(await shop.run('docker openebs project protect --yes -o backup=none')).toContain('took snapshot');
  await createVolume(host, 'plain');
  expect(await poolsOf(host)).toEqual({ default: 1, instant: 2 });
  expect((await measureImage(host)).sizeBytes).toBeLessThan(5 * GIB);
  // The disk has plenty of space, so no balloon makes the volume look full.
  expect(Number(await shop.inside('db', 'stat -f -c %a /data')) * 4096).toBeGreaterThan(50 * GIB);

  await shop.inside('db', 'echo more >>/data/rows; sync /data/rows /cache/note');
  await host.reboot();
  await untilUsable(host);
  const read = () => shop.inside('db', 'echo $(cat /data/rows /cache/note)');
  expect(await waitFor('the shop runs', read, { ignoreErrors: true, everyMs: 1000 })).toBe(
    'rows more cached',
  );

  await shop.run(`mkdir /srv/backups; docker openebs backup repo add nas /srv/backups
    docker openebs backup create --project shop; docker openebs project unprotect --yes; docker compose down -v
    docker openebs volume rm --now $(docker openebs volume ls --deleted -q); docker openebs pool rm instant`);
  expect(await shop.run(`cat data/rows; ls -A ${STATE}/pool-images`)).toBe('rows\nmore');
  await shop.run(
    'rm -r data compose.yaml; docker openebs backup restore --project shop --yes; docker compose up -d',
  );
  expect(await read()).toBe('rows more cached');
  expect(await poolsOf(host)).toEqual({ default: 1, instant: 2 });
});

test('protect goes on in the default pool if the disk is too small, or if the creation fails; a move creates the pool, and a purge deletes it', async () => {
  const host = await applicationHost('no-instant', {}, undefined, startCrashHost);
  const shop = await startShop(host);
  await fillDisk(host, 3);
  const plan = await shop.run('docker openebs project protect --dry-run; rm /var/lib/filler');
  expect(plan).toMatch(/the default one, where snapshots are copies: pool instant needs .* has only/);
  arm(host, { action: 'error', point: 'before pool mount' });
  const printed = await shop.run('docker openebs project protect --yes -o backup=none');
  expect(printed).toMatch(/is in the default pool, where snapshots are copies: .*failed on purpose/);
  expect(await poolsOf(host)).toEqual({ default: 2 });
  await shop.run('docker openebs volume move shop_data --pool instant --restart');
  expect(await poolsOf(host)).toEqual({ default: 1, instant: 1 });
  expect(await shop.inside('db', 'cat /data/rows')).toBe('rows');

  await shop.run(`docker compose down; ${repository}/plugin/release/uninstall.sh --purge --unprotect`);
  expect(await shop.run(`cat data/rows; test ! -e ${STATE}`)).toBe('rows');
});

test('containers write again by themselves after the image has filled up while the plugin was disabled', async () => {
  const host = await applicationHost('unattended');
  const shop = await startShop(host);
  await shop.run('docker openebs project protect --yes -o backup=none');
  await host.ok('plugin', 'disable', '--force', 'openebs');
  const filler = `${STATE}/pools/instant/filler`;
  await host.shellOk(`for size in 256M 16M 1M 4k; do
    while fallocate -o $(stat -c %s ${filler} 2>/dev/null || echo 0) -l $size ${filler}; do :; done; done`);
  const fails = (script: string) =>
    shop.inside('db', script).then(
      () => false,
      () => true,
    );
  await waitFor('the file system has failed', async () => {
    await fails('mkdir /data/d$$; head -c 20M /dev/urandom >/data/d$$/file; sync');
    return fails('echo more >/data/more');
  });
  await host.ok('plugin', 'enable', 'openebs');
  const write = () => shop.inside('db', 'echo more >/data/more && sync /data/more && cat /data/rows');
  expect(
    await waitFor('it can write', write, { ignoreErrors: true, everyMs: 2000, timeoutMs: LONG_WAIT_MS }),
  ).toBe('rows');
}, 900_000);
