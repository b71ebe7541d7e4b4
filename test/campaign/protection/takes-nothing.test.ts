/** `project protect` takes neither the files of a container nor a backup, and leaving hides nothing. */
import { afterAll, beforeAll, describe, expect } from 'vitest';
import { agreeing, Application, idleService, startApplicationHost } from '../../support/applications.js';
import { whyNoConda } from '../../support/conda.js';
import { initCluster, joinCluster } from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';
import { repository } from '../../support/lab-seed.js';
import { createSequence } from '../../support/sequence.js';

const PROTECT = 'docker openebs project protect --yes';
/** The image has the link `/link`, so the mountpoint of the volume has another path than its target. */
const IMAGE = `docker run --name base --network none lab sh -c 'mkdir /real /app; ln -s real /link; echo old >/app/settings
    mkdir -p /app/install/sql; : >/app/install/sql/1 >/real/sample >/first-run; ln -s /link/db /app/old'
  docker commit --change 'CMD ["sleep", "9999"]' base shop:1; docker rm base`;
const WRITE = `cd /app; echo rows >app.db-wal; echo new >settings; chown 1234:5678 settings; chmod 600 settings
  mkdir -m 700 empty; ln app.db-wal twin; ln -s settings current; echo long >${'n'.repeat(200)}
  chown 1234 /link/db; chmod 700 /link/db; echo monday >/link/db/rows
  rm -r install old /real/sample /first-run`;
const READ = `cd /app; stat -c '%n %F %u %g %a %h' empty settings twin current /link/db; cat app.db-wal current nn*
  ls . /real; find / -maxdepth 1 -name first-run`;

describe.skipIf(whyNoConda !== null)('a project', () => {
  const it = createSequence();
  let hosts: [LabHost, LabHost];
  let shop: Application;
  let files: string;
  const startOf = () => shop.run(`docker inspect -f '{{.State.StartedAt}}' shop-app-1`);

  beforeAll(async () => {
    const settings = { CLUSTER_API: 'on' };
    hosts = await Promise.all([startApplicationHost('old', settings), startApplicationHost('new', settings)]);
    shop = new Application(hosts[0], 'shop');
    const app = idleService({
      image: 'shop:1',
      volumes: ['db:/link/db', './data:/data', './lite:/app/app.db'],
    });
    await shop.write({ 'compose.yaml': { services: { app }, volumes: { db: {} } } });
    await shop.run(`${IMAGE}; mkdir data; truncate -s 100G data/vm.img; printf 'SQLite format 3\\0' >lite
      docker compose up -d; docker create --name job -v /var/lib/docker/volumes:/data:ro lab`);
    await shop.inside('app', WRITE);
    files = await shop.inside('app', READ);
  });

  afterAll(() => Promise.all(hosts.map((host) => host.close())));

  it('is not stopped without a repository, or with too many files of its own', async () => {
    const started = await startOf();
    const { code, stdout } = await shop.try(PROTECT);
    expect(code, stdout).toBe(2);
    expect(stdout).toMatch(/no longer find this data there: job\n[^]*add: -o backup=none/);
    expect(stdout).toContain('its log /app/app.db-wal is in the container');
    await shop.inside('app', 'truncate -s 2G /tmp/film');
    expect((await shop.try(`${PROTECT} -o backup=none`)).stdout).toContain('too much to copy');
    await shop.inside('app', 'rm /tmp/film');
    expect(await startOf()).toBe(started);
  });

  it('keeps its own files, and its live data is where the plan says', async () => {
    const printed = await shop.run(`${PROTECT} -o backup=none --exclude ./lite`);
    expect(await shop.inside('app', READ)).toBe(files);
    await shop.inside('app', 'echo tuesday >/link/db/rows');
    const [, path = 'none'] = /this path: (.*)/.exec(printed) ?? [];
    expect(await shop.run(`cat ${path}rows; stat -c %s data/vm.img; rm data/vm.img`)).toBe(
      `tuesday\n${String(100 * 2 ** 30)}`,
    );
    expect(await shop.run('find /var/lib/docker/volumes -name rows; ls /var/lib/openebs/suspensions')).toBe(
      '',
    );
    expect(await shop.run('cat /var/lib/openebs-originals/shop_db-*/rows')).toBe('monday');
    expect(await shop.run('docker openebs volume ls; docker openebs snapshot ls shop_db')).not.toContain(
      'GiB',
    );
  });

  it('is told how to leave out what cannot be copied, and ends with a first backup', async () => {
    const blog = new Application(hosts[0], 'blog');
    await blog.write({ 'compose.yaml': { services: { app: idleService({ volumes: ['./data:/data'] }) } } });
    await blog.run(`mkdir data /srv/backups; echo text >data/post; ln -s ${'x'.repeat(1500)} data/link; docker compose up -d
      docker openebs backup repo add nas /srv/backups`);
    expect((await blog.try(PROTECT)).stdout).toMatch(/symlink "link".*add --keep \/srv\/blog\/data/);
    const printed = await blog.run(`rm data/link; ${agreeing('docker openebs project protect')}`);
    expect(printed).toMatch(/^last backup .* in repository nas/m);
    expect(await blog.run('docker openebs backup browse -p blog --path data')).toContain('post');
    await blog.run(
      'docker openebs project unprotect --yes; docker compose down; docker openebs backup repo rm nas --force --yes',
    );
  });

  it('keeps its own files in unprotect and in a move', async () => {
    await shop.run('docker openebs project unprotect --yes');
    expect(await shop.inside('app', READ)).toBe(files);
    await shop.run(`${PROTECT} -o backup=none -o size=64M --pool default --exclude ./lite`);
    await joinCluster(hosts[1], await initCluster(hosts[0]));
    const there = new Application(hosts[1], 'shop');
    await there.write({ lite: '' });
    await shop.run('docker openebs project move shop new --force');
    expect(await there.inside('app', READ)).toBe(files);
  });

  it('leaves nothing on its old host that uninstall.sh does not name', async () => {
    await shop.run('mkdir /srv/images; docker openebs pool create own --size 1G --directory /srv/images');
    await new Application(hosts[1], 'shop').run(
      'docker openebs project unprotect --yes; docker compose down',
    );
    await shop.run('docker openebs cluster down --yes');
    const printed = await shop.run(`sh ${repository}/plugin/release/uninstall.sh --purge --ignore-projects`);
    const commands = printed.match(/(?<=: )(rm|chattr) .*/g) ?? [];
    await shop.run(`${commands.join('\n')}\nrmdir data /srv/images`);
    expect(
      await shop.run('find /var/lib/openebs-originals /srv/.openebs-originals -mindepth 1 -type d'),
    ).toBe('');
  });
});
