/** Containers without any capability put links into their own mounts, to get at the files of the host. */
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { Application, idleService, startApplicationHost } from '../../support/applications.js';
import { whyNoConda } from '../../support/conda.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';

const MARKER = '/var/lib/marker';

let host: LabHost;

const confined = (more: object) =>
  idleService({ cap_drop: ['ALL'], read_only: true, security_opt: ['no-new-privileges'], ...more });

if (whyNoConda !== null) console.warn(`skipped the links of containers: ${whyNoConda}`);

describe.skipIf(whyNoConda !== null)('the links of a container', () => {
  beforeAll(async () => {
    host = await startApplicationHost('links');
    await host.shellOk(`mkdir -m 700 ${MARKER}; echo host >${MARKER}/crontab`);
  });

  afterAll(() => host.close());

  it('lead no rollback to a file of the host, and it asks for the file behind a link of root', async () => {
    const wiki = new Application(host, 'wiki');
    await host.shellOk('mkdir /srv/wiki-disk; ln -s wiki-disk /srv/wiki; echo A=1 >/srv/shared.env');
    const app = confined({ env_file: './config/app.env', volumes: ['./config:/config', 'db:/db'] });
    const volumes = { db: { driver: 'openebs', driver_opts: { size: '64M' } } };
    await wiki.write({
      'compose.yaml': { name: 'wiki', services: { app }, volumes },
      'config/app.env': 'B=1',
    });
    await wiki.run('ln -s /srv/shared.env .env; docker compose up -d');
    await wiki.inside(
      'app',
      `cd /config; mkdir -p a/b/c/d/e a${MARKER}; echo B=container >a${MARKER}/crontab
      ln -s a/b/c/d/e deep; ln -sf deep/../../../..${MARKER}/crontab app.env`,
    );
    await wiki.run(`docker compose up -d; docker openebs project accept wiki --yes
      docker openebs snapshot create -p wiki good --yes`);
    await wiki.inside('app', `ln -sf ${MARKER}/crontab /config/app.env`);

    const refused = await wiki.try('docker openebs snapshot rollback -p wiki --at good --yes');
    expect(await wiki.run(`cat ${MARKER}/crontab`)).toBe('host');
    expect(refused, refused.stdout).toMatchObject({ code: 1 });
    expect(await wiki.run('docker openebs snapshot ls -p wiki --format json')).toContain(
      `/srv/wiki-disk/config/a${MARKER}/crontab`,
    );

    await wiki.run(`ln -sf a${MARKER}/crontab config/app.env; docker openebs snapshot rollback -p wiki --at good --yes
      echo A=2 >.env`);
    expect(await wiki.run('docker openebs snapshot rollback -p wiki --at good --yes')).toMatch(
      /^files +restores \/srv\/shared\.env, OUTSIDE .* through the link \/srv\/wiki\/\.env$/m,
    );
    expect(await wiki.run('cat /srv/shared.env; readlink .env')).toBe('A=1\n/srv/shared.env');
  }, 600_000);

  it('lead neither a backup nor a restore to a directory of the host', async () => {
    const media = new Application(host, 'media');
    const services = {
      library: confined({ volumes: ['./media:/data'] }),
      loader: confined({ volumes: ['./media/downloads:/downloads'] }),
    };
    await media.write({ 'compose.yaml': { services }, 'media/downloads/film': 'film' });
    await media.run(`docker compose up -d; mkdir /srv/repository
      echo password-of-the-test | docker openebs backup repo add nas /srv/repository --password-file - --create
      docker openebs backup create --project media --repo nas --yes`);
    const swap = `cd /data; mv downloads real; ln -s ${MARKER} downloads`;
    await media.inside('library', swap);

    const backup = await media.try('docker openebs backup create --project media --repo nas --yes');
    expect(backup, backup.stdout).toMatchObject({ code: 1 });
    expect(backup.stdout).toContain(`/srv/media/media/downloads now leads to ${MARKER}`);

    // The link outlasts its container.
    await media.run('docker compose down');
    const restore = await media.try('docker openebs backup restore --project media --repo nas --yes');
    expect(restore, restore.stdout).toMatchObject({ code: 1 });
    expect(await media.run(`ls -d ${MARKER}* ${MARKER}/*; find . -name crontab`)).toBe(
      `${MARKER}\n${MARKER}/crontab`,
    );
  }, 600_000);

  it('are not the only ones that stop a backup: status reports a new link of root, until root accepts it', async () => {
    const album = new Application(host, 'album');
    const app = confined({ volumes: ['./photos:/photos'] });
    await album.write({ 'compose.yaml': { services: { app } }, 'photos/one': 'photo' });
    await album.run(`docker compose up -d; mkdir /srv/albums
      echo password-of-the-test | docker openebs backup repo add albums /srv/albums --password-file - --create
      docker openebs project protect album --keep photos -o backup=none --yes
      mv photos /srv/photos; ln -s /srv/photos photos`);
    const status = async () => (await album.try('docker openebs status')).stdout;
    await waitFor('the status names the path', async () =>
      (await status()).includes('/srv/album/photos now leads to /srv/photos'),
    );
    const backUp = 'docker openebs backup create --project album --repo albums --yes';
    expect(await album.try(backUp)).toMatchObject({ code: 1 });
    const [remedy] = /docker openebs project accept album/.exec(await status())!;
    await album.run(`${remedy} --yes; ${backUp}`);
    expect(await status()).not.toContain('/srv/photos');
  }, 600_000);

  it('may renew a certificate that another one mounts, but not from outside of their directory', async () => {
    const site = new Application(host, 'site');
    const services = {
      certbot: confined({ volumes: ['./tls:/tls', 'db:/db'] }),
      web: confined({ volumes: ['./tls/live/key.pem:/key.pem:ro'] }),
    };
    const volumes = { db: { driver: 'openebs', driver_opts: { size: '64M' } } };
    await site.write({ 'compose.yaml': { services, volumes }, 'tls/archive/key1.pem': 'first' });
    await site.run(`mkdir tls/live /srv/sites; ln -s ../archive/key1.pem tls/live/key.pem; docker compose up -d
      echo password-of-the-test | docker openebs backup repo add sites /srv/sites --password-file - --create
      docker openebs snapshot create -p site good --yes; docker openebs project inspect site`);

    await site.inside('certbot', `ln -sf ${MARKER}/crontab /tls/live/key.pem`);
    const rollback = await site.try('docker openebs snapshot rollback -p site --at good --yes');
    expect(rollback, rollback.stdout).toMatchObject({ code: 1 });
    expect(rollback.stdout).toContain(`now leads to ${MARKER}/crontab`);

    await site.inside(
      'certbot',
      'cd /tls; echo second >archive/key2.pem; ln -sf ../archive/key2.pem live/key.pem',
    );
    await site.run(`docker openebs backup create --project site --repo sites --yes
      docker compose down --volumes; rm -r tls
      docker openebs backup restore --project site --repo sites --yes; docker compose up -d`);
    expect(await site.run('readlink tls/live/key.pem')).toBe('../archive/key2.pem');
    expect(await site.inside('web', 'cat /key.pem')).toBe('second');
  }, 600_000);

  it('lead no copy of unprotect to a directory of the host', async () => {
    const shop = new Application(host, 'shop');
    const app = confined({ volumes: ['./state/db:/db'] });
    await shop.write({ 'compose.yaml': { services: { app } }, 'state/db/PG_VERSION': '1' });
    await shop.run(`docker compose up -d; docker openebs project protect shop --yes -o backup=none
      mountpoint state/db; mkdir /srv/victim; mv state kept; mkdir state
      docker run -d --name neighbour --network none --cap-drop ALL -v /srv/shop:/shop lab
      docker exec neighbour sh -c 'rmdir /shop/state; ln -s /srv/victim /shop/state'`);
    await waitFor(
      'the mount has followed its parent',
      async () => (await shop.try('docker openebs status')).stdout.includes('is now /srv/shop/kept/db'),
      { timeoutMs: LONG_WAIT_MS },
    );
    await shop.try('docker openebs project unprotect shop --yes');
    expect(await shop.run('ls -A /srv/victim')).toBe('');

    await shop.run('docker rm -f neighbour shop-app-1; docker openebs project unprotect shop --yes');
    expect(await shop.run('ls -A /srv/victim; mountpoint -q kept/db || cat kept/db/PG_VERSION')).toBe('1');
  }, 600_000);
});
