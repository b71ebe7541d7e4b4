/** A real PostgreSQL in a directory, with a client that writes all the time. */
import { expect, it } from 'vitest';
import { importSoakImage, postgresPrograms as bin } from '../../soak/image.js';
import { Application, applicationHost, idleService } from '../../support/applications.js';
import { whyNoConda } from '../../support/conda.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';

const server = `
  [ -s /data/PG_VERSION ] || { ${bin}/initdb -D /data --data-checksums --no-locale --no-sync --auth=trust; echo host all all all trust >>/data/pg_hba.conf; }
  exec ${bin}/postgres -D /data -c jit=off -c listen_addresses='*' -c unix_socket_directories=/tmp -c shared_buffers=16MB`;
const psql = `${bin}/psql -h db -d postgres -qtA`;
/** Logs each row that the database has acknowledged. */
const client = `while :; do ${psql} -c 'create table if not exists rows (id serial)' -c 'insert into rows default values returning id' 2>/dev/null || :; sleep 0.2; done`;
const service = { image: 'soak', pull_policy: 'never', user: '1234', restart: 'always' };
/**
 * In the real project it passes. In a rehearsal it passes only if the data is there, and the host is out of
 * reach.
 */
const healthcheck = (address: string) => ({
  test: [
    'CMD',
    'bash',
    '-c',
    `[ "$$(${psql} -c 'select count(*) > 0 from rows')" = t ] && { [ -e /etc/real ] || ! timeout 2 bash -c 'echo >/dev/tcp/${address}/23792'; }`,
  ],
  interval: '1s',
  retries: 60,
});

it('loses no acknowledged row through protect, an update, a rehearsal and unprotect', async ({ skip }) => {
  if (whyNoConda !== null) skip(whyNoConda);
  const host = await applicationHost('postgres', {}, '2.40.1');
  await importSoakImage(host);
  const shop = new Application(host, 'shop');
  const services = {
    db: { ...service, command: ['sh', '-ec', server], stop_signal: 'SIGINT', volumes: ['./postgres:/data'] },
    web: {
      ...service,
      command: ['sh', '-c', client],
      stop_signal: 'SIGKILL',
      depends_on: ['db'],
      healthcheck: healthcheck(host.address),
    },
    agent: idleService({ volumes: ['/var/run/docker.sock:/var/run/docker.sock'] }),
  };
  await shop.write({ 'compose.yaml': { services } });
  await shop.run('install -d -o 1234 -m 700 postgres; docker compose up -d');
  const acknowledged = async () => (await host.ok('logs', 'shop-web-1')).split('\n').filter(Boolean);
  const expectAllRows = async () => {
    const before = (await acknowledged()).length;
    await waitFor('the client writes', async () => (await acknowledged()).length > before + 3, {
      timeoutMs: LONG_WAIT_MS,
    });
    const ids = await acknowledged();
    expect(new Set(ids).size).toBe(ids.length);
    expect((await shop.inside('web', `${psql} -c 'select id from rows'`)).split('\n')).toEqual(
      expect.arrayContaining(ids),
    );
  };
  await expectAllRows();
  await shop.run('mkdir /srv/backups; docker openebs backup repo add nas /srv/backups');
  expect(await shop.run('docker openebs project inspect shop')).toContain('GAP: a running database');

  await shop.run('docker openebs project protect shop --yes');
  await expectAllRows();

  await shop.run('docker compose --file compose.yaml up -d --force-recreate --no-deps db');
  await expectAllRows();
  await waitFor('status is well', async () => (await shop.try('docker openebs status')).code === 0);

  await waitFor(
    'the schedule has made a backup',
    async () => (await shop.run('docker openebs project inspect shop')).includes('last backup'),
    { timeoutMs: LONG_WAIT_MS },
  );
  const rehearsed = await shop.run('docker openebs backup verify --project shop');
  expect(rehearsed).toMatch(
    /ran after \d+ s.*\nhealthy: web\nstarted, without a health check: db\nnot started: agent, because it uses \/var\/run\/docker.sock$/m,
  );
  expect(await shop.run('docker ps -a; docker network ls; docker volume ls')).not.toContain('rehears');

  await shop.run('docker openebs project unprotect shop --yes');
  await expectAllRows();
  expect(await shop.run('ls -A; docker volume ls -q; stat -c "%u %a" postgres')).toBe(
    'compose.yaml\npostgres\n1234 700',
  );
  await shop.run('docker compose up -d --force-recreate --no-deps db');
  await expectAllRows();
});
