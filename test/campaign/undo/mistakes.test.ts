/** Everyday mistakes with real Compose. The way back is one command: that of `status`, if it has one. */
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { Application, idleService, startApplicationHost } from '../../support/applications.js';
import { whyNoConda } from '../../support/conda.js';
import { waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { followRemedy } from '../../support/remedies.js';

const UP = 'docker compose up -d';
const ROLLBACK = 'docker openebs snapshot rollback --yes';

let host: LabHost;

/** Starts a project whose service `app` has these mounts, and writes `tea` to each. */
async function start(name: string, mounts: readonly string[], more: object = {}): Promise<Application> {
  const shop = new Application(host, name);
  await shop.write({ 'compose.yaml': { services: { app: idleService({ volumes: mounts }) }, ...more } });
  await shop.run(UP);
  await order(shop, 'tea', ...mounts.map((mount) => mount.split(':')[1]!));
  return shop;
}

/** Also writes enough that an emptied volume differs from a full one. */
function order(shop: Application, item: string, ...directories: string[]): Promise<string> {
  const write = (one: string) => `echo ${item} >${one}/order; head -c 300000 /dev/urandom >${one}/bulk`;
  return shop.inside('app', directories.map(write).join('; '));
}

const ordersOf = (shop: Application) => shop.inside('app', 'echo $(cat /d/*/order 2>/dev/null)');
const protect = (shop: Application) => shop.run('docker openebs project protect --yes -o backup=none');
const sized = (size: string) => ({ volumes: { db: { driver: 'openebs', driver_opts: { size } } } });

const verdict = async (shop: Application) => (await shop.try('docker openebs status')).stdout;

const untilWell = (shop: Application) =>
  waitFor('all is well', async () => {
    expect(await verdict(shop)).toMatch(/^All is well/);
    return true;
  });

describe.skipIf(whyNoConda !== null)('the way back', () => {
  beforeAll(async () => {
    host = await startApplicationHost('mistakes');
  });

  afterAll(() => host.close());

  it('is none after a larger size: the volume is the same', async () => {
    const shop = await start('size', ['db:/d/a'], sized('64M'));
    await shop.run('docker openebs project inspect size');
    await shop.run(`sed -i s/64M/256M/ compose.yaml; ${UP} -y`);
    expect(await ordersOf(shop)).toBe('tea');
    expect(Number(await shop.inside('app', 'df -m --output=size /d/a | tail -1'))).toBeGreaterThan(200);
    expect(await shop.run('docker openebs volume ls --deleted -q')).toBe('');

    await shop.run(`sed -i s/256M/128M/ compose.yaml; ${UP} -y`);
    expect(await ordersOf(shop)).toBe('');
    await followRemedy([host], 'volume-replaced');
    expect(await ordersOf(shop)).toBe('tea');
    expect(await shop.run(`${UP} -y`)).not.toMatch(/warn|Recreate/i);
    expect(await ordersOf(shop)).toBe('tea');

    await shop.run(`docker compose down -v; ${UP}`);
    await followRemedy([host], 'volume-replaced');
    expect(await ordersOf(shop)).toBe('tea');
  });

  it('is the restore or the rollback after "down -v" and "up" of a protected project', async () => {
    const shop = await start('down', ['db:/d/a', 'files:/d/b'], { volumes: { db: {}, files: {} } });
    await protect(shop);
    await order(shop, 'milk', '/d/a');
    await shop.run(`docker compose down -v; ${UP}`);
    expect((await shop.try('docker openebs snapshot create -p down')).stdout).toContain('none of its data');
    await followRemedy([host], 'volume-replaced');
    expect(await ordersOf(shop)).toBe('milk tea');
    expect(await shop.run(UP)).not.toMatch(/warn|Recreate/i);

    await shop.run(
      `docker openebs snapshot create -p down; docker compose down; docker volume rm down_db; ${UP}`,
    );
    await order(shop, 'new', '/d/a');
    const output = await shop.run(`${ROLLBACK} -p down`);
    expect(await ordersOf(shop)).toBe('milk tea');
    expect(await shop.run(UP)).not.toMatch(/warn|Recreate/i);
    await shop.run(`${/to return to it: (.*)/.exec(output)![1]!} --yes`);
    expect(await ordersOf(shop)).toBe('new tea');
    await followRemedy([host], 'gap-replaced-volume');
  });

  it('is the rollback of the data after "rm -rf" of a directory, and of the whole project', async () => {
    const shop = new Application(host, 'gone');
    await shop.write({ '.env': 'V=1', 'conf/order': 'sugar' });
    const app = idleService({ volumes: ['./pg:/d/a', './conf:/d/b'] });
    await shop.write({ 'compose.yaml': { services: { app } } });
    await shop.run(UP);
    await order(shop, 'tea', '/d/a');
    await protect(shop);
    for (const deleted of ['pg', '/srv/gone']) {
      // A schedule goes on after the mistake.
      await shop.run(`rm -rf ${deleted} || true; cd /; docker openebs snapshot create -p gone`);
      await host.shellOk(`export DOCKER_CONFIG=/run/docker-config; ${ROLLBACK} -p gone --data-only`);
      expect(await ordersOf(shop)).toBe('tea sugar');
    }
    expect(await shop.run('cat .env')).toBe('V=1');
    expect(await shop.run(UP)).not.toMatch(/warn|Recreate/i);
  });

  it('is printed for a deleted .env, a mistyped path, and a volume that has no trash', async () => {
    const shop = await start('slip', ['./files:/d/a', 'cache:/d/b'], { volumes: { cache: {} } });
    await shop.run(`echo V=1 >.env; chmod 600 .env; ${UP} --force-recreate`);
    await shop.run('docker openebs project protect --yes -o backup=none --keep slip_cache');
    await shop.run('rm .env');
    await followRemedy([host], 'file-deleted');
    expect(await shop.run('cat .env; stat -c %a .env')).toBe('V=1\n600');

    await shop.run(`sed -i 's,./files:,./flies:,' compose.yaml; ${UP}`);
    await followRemedy([host], 'volume-unused');
    expect(await ordersOf(shop)).toBe('tea tea');

    await shop.run(`docker compose down -v; ${UP}`);
    await followRemedy([host], 'volume-gone');
    expect(await ordersOf(shop)).toBe('tea');
  });

  it('is printed for a lost container, and for a database in a new place', async () => {
    const shop = new Application(host, 'lost');
    const services = { app: idleService({ volumes: ['./data:/d/a'] }), web: idleService() };
    await shop.write({ 'compose.yaml': { services } });
    await shop.run(UP);
    await protect(shop);
    await shop.run('docker rm -f lost-web-1');
    await followRemedy([host], 'container-missing');
    await shop.inside('web', 'true');

    await order(shop, 'tea', '/d/a');
    await shop.run(`sed -i 's,./data:,./typo:,' compose.yaml; ${UP}; echo 18 >typo/PG_VERSION`);
    await followRemedy([host], 'database-replaced');
    expect(await ordersOf(shop)).toBe('tea');

    await shop.run(`sed -i 's|"./data:|"./newpg:/d/b",&|' compose.yaml; ${UP}; echo 18 >newpg/PG_VERSION`);
    await followRemedy([host], 'gap-new-database');
    await shop.run('mountpoint newpg');
  });

  it('is printed for a renamed project directory', async () => {
    const shop = new Application(host, 'lost');
    await shop.run('mv /srv/lost /srv/found');
    await followRemedy([host], 'path-renamed');
    await shop.run('mountpoint newpg');
  });

  it('is printed for the former name of a project that stays renamed', async () => {
    const shop = await start('first', ['./pg:/d/a']);
    await protect(shop);
    await shop.run('docker compose down; mv /srv/first /srv/second');
    const renamed = new Application(host, 'second');
    await renamed.run(UP);
    await waitFor('status reports it', async () => (await verdict(renamed)).includes('is now /srv/second'));
    expect(await protect(renamed)).toContain('before each update, and hourly:24');
    await followRemedy([host], 'project-renamed');
    expect(await ordersOf(renamed)).toBe('tea');
    await renamed.run('mountpoint pg');
  });

  it('is printed for a crash loop that nothing protects', async () => {
    const shop = new Application(host, 'loop');
    await shop.write({ 'compose.yaml': { services: { app: idleService({ command: ['false'] }) } } });
    await shop.run(UP);
    await followRemedy([host], 'container-restarting');
  });

  it('is to wait for the first backup', async () => {
    const shop = new Application(host, 'lost');
    await shop.run(`mkdir /srv/vault; docker openebs backup repo add vault /srv/vault
      docker openebs project protect --yes -o backup=daily:2`);
    await untilWell(shop);
    expect(await shop.run('docker openebs project inspect lost')).toMatch(/^last backup/m);
  });

  it('is to free space on a system disk that is nearly full', async () => {
    const shop = new Application(host, 'lost');
    const most = "$(df -k --output=size,avail /var/lib | awk 'END {print int($2 - $1 * 0.04)}')K";
    await shop.run(`fallocate -l ${most} /var/lib/hog`);
    await waitFor('status reports the disk', async () => {
      expect(await verdict(shop)).toMatch(
        /^\d problems?:[^]*(system disk|disk of pool default|pool default) is (nearly )?full/,
      );
      return true;
    });
    await shop.run('rm /var/lib/hog');
    await untilWell(shop);
  });
});
