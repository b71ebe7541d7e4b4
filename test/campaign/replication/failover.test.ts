/** Follows "Survive a lost host" with a project on plain Docker, and then uses all that a pool offers. */
import { afterAll, beforeAll, expect } from 'vitest';
import { importSoakImage, postgresPrograms as bin } from '../../soak/image.js';
import { agreeing, Application, idleService, startApplicationHost } from '../../support/applications.js';
import { tokenIn } from '../../support/cli.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import { waitForVoters } from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';
import { blockOf } from '../../support/pages.js';
import { PoolLab, SMALL_POOL, type, typeOk, untilHealed } from '../../support/replicated-pool.js';
import { createSequence } from '../../support/sequence.js';

const lab = new PoolLab({ start: ({ name = '' }) => startApplicationHost(name) });
const server = `
  [ -s /data/PG_VERSION ] || ${bin}/initdb -D /data --no-locale --no-sync --auth=trust
  exec ${bin}/postgres -D /data -c jit=off -c unix_socket_directories=/tmp -c shared_buffers=16MB`;
const shopOn = (number: number) => new Application(lab.host(number), 'shop');
const sql = (host: LabHost, query: string) =>
  host.ok('exec', 'shop-db-1', `${bin}/psql`, '-h', '/tmp', '-d', 'postgres', '-qtAc', query);
const untilOrders = (host: LabHost) =>
  waitFor('the database answers', () => sql(host, 'select sum(id) from orders'), {
    ignoreErrors: true,
    timeoutMs: LONG_WAIT_MS,
  });

/** Returns the number of the standby. */
async function untilStandby(own: number): Promise<number> {
  const pattern = new RegExp(`^shop .* web${String(own)} +web(\\d)$`, 'm');
  const ask = async () => {
    const listed = await typeOk(lab.host(own), 'docker openebs project ls');
    expect(listed).toMatch(pattern);
    return Number(pattern.exec(listed)![1]);
  };
  return waitFor('it has a standby', ask, { timeoutMs: LONG_WAIT_MS, everyMs: 2000 });
}

beforeAll(async () => {
  await Promise.all([1, 2, 3].map((number) => lab.startHost(number)));
  await importSoakImage(lab.host(1));
  const db = {
    image: 'soak',
    pull_policy: 'never',
    user: '1234',
    restart: 'unless-stopped',
    stop_signal: 'SIGINT',
  };
  const services = {
    db: { ...db, command: ['sh', '-ec', server], volumes: ['./postgres:/data'] },
    web: idleService({ volumes: ['uploads:/uploads', 'cache:/cache'] }),
  };
  const volumes = { uploads: {}, cache: { driver: 'openebs', driver_opts: { size: '100M' } } };
  await shopOn(1).write({ 'compose.yaml': { services, volumes } });
  await shopOn(1).run('install -d -o 1234 -m 700 postgres; docker compose up -d');
  await shopOn(1).inside('web', 'echo photo >/uploads/one; echo page >/cache/one; sync');
});

afterAll(() => lab.close());

const step = createSequence();
let standby: number;

step('the commands of the page give the project three copies and a standby', async () => {
  const one = lab.host(1);
  const commands = blockOf('failover', 'pool create safe')
    .replace('100G', SMALL_POOL)
    .replace('10.0.0.1', one.address);
  const [init = '', join = '', ...more] = commands.trim().split('\n');
  const rest = more.filter((line) => /pool create|protect shop/.test(line));
  const token = tokenIn(await typeOk(one, init));
  for (const host of lab.hosts.slice(1))
    expect(await type(host, join, `${token}\n`)).toMatchObject({ code: 0 });
  const printed = await typeOk(
    one,
    rest
      .join('\n')
      .replace(/(sudo )?docker openebs project protect.*safe/, (line) => agreeing(line.replace('sudo ', ''))),
  );
  expect(printed).toMatch(/shop_cache .* moves to pool safe/);
  standby = await untilStandby(1);
  expect((await typeOk(one, 'docker openebs volume ls')).match(/^shop_\w+ .*\bsafe\b/gm)).toHaveLength(3);
  expect(await typeOk(one, 'docker openebs project protect shop --pool safe')).toContain('has nothing new');
  await waitFor('it lacks only a backup', async () =>
    /^1 problem:\n.*\n.*it has no backup/.test((await type(one, 'docker openebs status')).stdout),
  );
});

step('its host loses power, and the standby has each commit', async () => {
  await waitForVoters(lab.host(1), 3);
  await sql(lab.host(1), 'create table orders as select 1 as id');
  await lab.host(1).powerOff();
  expect(await untilOrders(lab.host(standby))).toBe('1');
  const read = () => shopOn(standby).inside('web', 'cat /uploads/one /cache/one');
  expect(await waitFor('the other service runs', read, { ignoreErrors: true })).toBe('photo\npage');
  await sql(lab.host(standby), 'insert into orders values (2)');
  await lab.host(1).powerOn();
  await untilHealed(lab.host(1));
  await waitFor(
    'the old host has no containers of it',
    async () => (await lab.host(1).ok('ps', '-aqf', 'name=shop')) === '',
  );
});

step('it stays protected on its new host, through an update, and moves back', async () => {
  await untilStandby(standby);
  await shopOn(standby).run('docker compose up -d --force-recreate');
  expect(await untilOrders(lab.host(standby))).toBe('3');
  await untilStandby(standby);
  await typeOk(lab.host(standby), 'docker openebs project move shop web1');
  expect(await untilOrders(lab.host(1))).toBe('3');
  await untilStandby(1);
});

step('undo, backups and the way back to plain Docker work in the pool', async () => {
  const [one, shop] = [lab.host(1), shopOn(1)];
  await shop.run('docker openebs snapshot create -p shop');
  await sql(one, 'delete from orders');
  await shop.run('docker openebs snapshot rollback -p shop --yes');
  expect(await untilOrders(one)).toBe('3');
  await shop.run(`
    mkdir /srv/backups; docker openebs backup repo add nas /srv/backups
    docker openebs backup create --project shop; docker openebs backup verify shop_uploads
    docker openebs project unprotect shop --yes`);
  expect(await untilOrders(one)).toBe('3');
  await waitFor(
    'it has no standby',
    async () => !/web1 +web[23]$/m.test(await typeOk(one, 'docker openebs project ls')),
  );
});

// The daemons of the pool are containers of the very engines that stop.
step('all hosts shut down at once, and a converted directory is unmounted in order', async () => {
  const notes = new Application(lab.host(1), 'notes');
  await notes.write({
    'compose.yaml': { services: { app: idleService({ volumes: ['./data:/data'] }) } },
    'data/row': 'first\n',
  });
  await notes.run('docker compose up -d; docker openebs project protect --pool safe -o failover=false --yes');
  // Only the unmount writes this to the pool.
  await notes.run('echo unflushed >data/row');
  await Promise.all(lab.hosts.map((host) => host.stopEngine()));
  expect(await notes.run('ls -A data; findmnt /srv/notes/data || true')).toBe('');
  expect(await notes.run('cat /var/lib/docker/containers/*/*-json.log')).not.toMatch(
    /giving up|still in use after/,
  );
  await Promise.all(lab.hosts.map((host) => host.reboot()));
  const read = () => notes.inside('app', 'cat /data/row');
  expect(await waitFor('it runs again', read, { ignoreErrors: true, timeoutMs: LONG_WAIT_MS })).toBe(
    'unflushed',
  );
});
