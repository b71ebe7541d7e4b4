/** A project whose files are on one host, and whose containers and data are on another. */
import { expect, it } from 'vitest';
import { agreeing, Application, applicationHost, idleService } from '../../support/applications.js';
import { openebsOk } from '../../support/cli.js';
import { installCompose } from '../../support/compose-project.js';
import { whyNoConda } from '../../support/conda.js';
import { execOk, LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import { initCluster, joinCluster } from '../../support/forming.js';

const COMPOSE = 'docker --host unix:///run/openebs/docker.sock compose';
const composeFile = {
  services: {
    app: idleService({
      environment: { VERSION: '${VERSION}' },
      volumes: ['blog:/data'],
    }),
    cron: idleService(),
  },
  volumes: { blog: { external: true } },
};

it('has undo, backups and one host, from wherever its user works', async ({ skip }) => {
  if (whyNoConda !== null) skip(whyNoConda);
  const settings = { CLUSTER_API: 'on' };
  const [home, host] = await Promise.all([
    applicationHost('home', settings),
    applicationHost('data', settings),
  ]);
  await joinCluster(host, await initCluster(home));
  await waitFor(
    'both hosts know each other',
    async () => (await openebsOk(home, 'host ls')).includes('data'),
    { ignoreErrors: true },
  );
  const [atHome, there] = [new Application(home, 'blog'), new Application(host, 'blog')];
  const read = (blog = there) => blog.inside('app', 'echo $VERSION $(cat /data/post)');
  await atHome.write({ 'compose.yaml': composeFile, '.env': 'VERSION=1\n' });
  await atHome.run(`docker volume create -d openebs -o node=data -o size=100M blog; ${COMPOSE} up -d`);
  await there.inside('app', 'echo first >/data/post');
  await waitFor('its host has read its files', async () =>
    (await there.run('docker openebs project inspect blog')).includes('/srv/blog on host home'),
  );

  await atHome.run(agreeing('docker openebs project protect blog'));
  for (const user of [atHome, there]) {
    await atHome.run(`echo VERSION=2 >.env; ${COMPOSE} up -d`);
    await there.inside('app', 'echo migrated >/data/post');
    await user.run('docker openebs snapshot rollback -p blog --yes');
    expect(await read()).toBe('1 first');
    expect(await atHome.run('cat .env')).toBe('VERSION=1');
  }
  expect(await there.run('ls -A')).toBe('');

  await execOk('mkdir', [`${home.dir}/repository`]);
  await atHome.run(`docker openebs backup repo add nas ${home.dir}/repository`);
  await atHome.run(`docker openebs backup create --project blog; ${COMPOSE} down; rm .env`);
  await atHome.run(`docker openebs backup restore --project blog --yes; ${COMPOSE} up -d`);
  expect(await read()).toBe('1 first');

  await atHome.try('docker compose up -d');
  await waitFor('status names the stray copy', async () =>
    (await there.try('docker openebs status')).stdout.includes('host home has a stray copy'),
  );
  expect(await atHome.run('docker openebs project inspect blog')).toMatch(/^host +data$/m);
  await atHome.run('docker compose -p blog down');
  await waitFor('status is well', async () => (await there.try('docker openebs status')).code === 0);

  await there.run('docker openebs project move blog home');
  expect(await read(atHome)).toBe('1 first');
  await waitFor('its protection has followed it', async () =>
    /^host +home$.*^backups +daily/ms.test(await there.run('docker openebs project inspect blog')),
  );
});

it('unmounts a directory in order whose volume is on another host, and moves it', async ({ skip }) => {
  if (whyNoConda !== null) skip(whyNoConda);
  const settings = { CLUSTER_API: 'on' };
  const [store, host] = await Promise.all([
    applicationHost('store', settings),
    applicationHost('user', settings),
  ]);
  await joinCluster(host, await initCluster(store));
  const [here, there] = [new Application(host, 'shop'), new Application(store, 'shop')];
  const untilRead = (shop: Application, text: string) =>
    waitFor(`it has ${text}`, async () => (await shop.inside('app', 'cat /data/row')) === text, {
      timeoutMs: LONG_WAIT_MS,
      ignoreErrors: true,
    });
  await here.write({
    'compose.yaml': { services: { app: idleService({ volumes: ['./data:/data'] }) } },
    'data/row': 'first\n',
  });
  await here.run(`docker compose up -d; docker openebs project protect --yes -o backup=none -o size=1G
    docker openebs volume move shop_data store --restart`);
  await untilRead(here, 'first');
  expect(await there.run('docker openebs pool ls')).toMatch(/^instant +store .* 1 +instant$/m);

  // Only the unmount writes this to the other host.
  await here.run('echo unflushed >data/row');
  await host.stopEngine();
  expect(await here.run('ls -A data; findmnt /srv/shop/data || true')).toBe('');
  await host.reboot();
  await installCompose(host, '5.5.1');
  await untilRead(here, 'unflushed');

  await there.write({ 'data/other': 'files' });
  expect((await here.try('docker openebs project move shop store')).stdout).toContain(
    'cannot mount a volume at /srv/shop/data, because it has files there',
  );
  await there.run('rm data/other');
  await here.run('docker openebs project move shop store');
  expect(await there.run('cat data/row; docker compose up -d --force-recreate >/dev/null 2>&1')).toBe(
    'unflushed',
  );
  await untilRead(there, 'unflushed');
  expect((await here.try('touch data/row')).code).not.toBe(0);
}, 900_000);
