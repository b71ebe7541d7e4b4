/** A project whose files are on one host, and whose containers and data are on another. */
import { expect, it } from 'vitest';
import { Application, applicationHost, idleService } from '../../support/applications.js';
import { openebsOk } from '../../support/cli.js';
import { whyNoConda } from '../../support/conda.js';
import { execOk, waitFor } from '../../support/exec.js';
import { initCluster, joinCluster } from '../../support/forming.js';

const COMPOSE = 'docker --host unix:///run/openebs/docker.sock compose';
const composeFile = {
  services: {
    undo: { provider: { type: 'openebs' } },
    app: idleService({
      environment: { VERSION: '${VERSION}' },
      volumes: ['blog:/data'],
      depends_on: ['undo'],
    }),
    cron: idleService({ depends_on: ['undo'] }),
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

  for (const user of [atHome, there]) {
    await atHome.run(`echo VERSION=2 >.env; ${COMPOSE} up -d`);
    await there.inside('app', 'echo migrated >/data/post');
    await user.run('docker openebs snapshot rollback -p blog');
    expect(await read()).toBe('1 first');
    expect(await atHome.run('cat .env')).toBe('VERSION=1');
  }
  expect(await there.run('ls -A')).toBe('');

  await execOk('mkdir', [`${home.dir}/repository`]);
  await atHome.run(
    `docker openebs project protect blog --yes; docker openebs backup repo add nas ${home.dir}/repository`,
  );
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
