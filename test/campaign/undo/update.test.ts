/**
 * An update changes the tables of a real PostgreSQL and breaks the application. The commands of docs/undo.md
 * alone undo it.
 */
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { importSoakImage, postgresPrograms as bin } from '../../soak/image.js';
import { withCli } from '../../support/cli.js';
import { ComposeProject, installCompose } from '../../support/compose-project.js';
import { whyNoConda } from '../../support/conda.js';
import { waitFor } from '../../support/exec.js';
import { registryPort, startRegistry } from '../../support/lab-seed.js';
import { blockOf } from '../../support/pages.js';
import { startProductHost } from '../../support/product.js';

const image = `127.0.0.1:${String(registryPort)}/shop:latest`;
const psql = `${bin}/psql -h db -U user -d postgres -qAt -v ON_ERROR_STOP=1`;
const server = `
  [ -s /data/PG_VERSION ] || ${bin}/initdb -D /data --no-locale --no-sync --auth=trust
  echo 'host all all all trust' > /data/pg_hba.conf
  exec ${bin}/postgres -D /data -c jit=off -c 'listen_addresses=*' -c unix_socket_directories=/tmp -c shared_buffers=16MB`;
const migrations = [
  'create table if not exists orders (item text, price int)',
  'alter table orders drop column if exists price',
];

function composeFile(): object {
  const db = {
    image: 'soak',
    pull_policy: 'never',
    user: '1234',
    stop_signal: 'SIGINT',
    command: ['sh', '-ec', server],
    volumes: ['data:/data'],
    healthcheck: { test: `${psql} -c 'select 1'`, interval: '1s', retries: 200 },
  };
  const app = { image, init: true, depends_on: { db: { condition: 'service_healthy' } } };
  const data = { driver: 'openebs', driver_opts: { size: '300M', uid: '1234', gid: '1234', mode: '0700' } };
  return { services: { db, app }, volumes: { data } };
}

it('undoes an update that has changed the tables, also the second time', async ({ skip }) => {
  if (whyNoConda !== null) skip(whyNoConda);
  const host = await startProductHost({ bootScript: withCli() });
  onTestFinished(() => host.close());
  await Promise.all([installCompose(host, '5.5.1'), importSoakImage(host)]);
  const shop = new ComposeProject(host, 'srv');
  const openRegistry = () => startRegistry(host, join(host.dir, 'registry'));
  const publish = async (version: 0 | 1) => {
    const command = ['sh', '-ec', `${psql} -c '${migrations[version]!}'; echo migrated; exec sleep 10000`];
    const id = await host.ok('create', 'soak', 'true');
    const old = await host.docker('image', 'inspect', '--format', '{{.Id}}', image);
    await host.ok('commit', '--change', `CMD ${JSON.stringify(command)}`, id, image);
    await host.ok('push', image);
    // Only the registry has the new version.
    await host.ok('rmi', image);
    if (old.code === 0) await host.ok('tag', old.stdout.trim(), image);
  };
  const migrated = () =>
    waitFor('the application has started', async () =>
      (await shop.run('docker compose logs app')).includes('migrated'),
    );
  const sql = (text: string) => shop.try(`docker compose exec -T app ${psql} -c "${text}"`);
  const total = async () => (await sql('select sum(price) from orders')).stdout.trim();
  const [protect = '', update = '', rollback = ''] = blockOf('undo', '# the update').split('\n');
  const breakAndUndo = async (before: string) => {
    const sum = await total();
    await shop.run(`${before}\n${update}`);
    await migrated();
    expect(await total()).toContain('column "price" does not exist');
    await registry.stop();
    await host.ok('image', 'prune', '--force');
    await shop.run(rollback.replace(' shop ', ' shop --yes '));
    await migrated();
    expect(await total()).toBe(sum);
    const containers = await shop.containers();
    await shop.run('docker compose up -d');
    expect(await shop.containers()).toBe(containers);
  };

  let registry = await openRegistry();
  await publish(0);
  shop.write('compose.yaml', composeFile());
  await shop.run('docker compose up -d');
  await migrated();
  await sql("insert into orders values ('tea', 3), ('cake', 4)");
  expect(await total()).toBe('7');
  await publish(1);
  await breakAndUndo(protect.replace(' shop ', ' shop --yes -o backup=none '));

  registry = await openRegistry();
  await sql("insert into orders values ('milk', 2)");
  expect(await total()).toBe('9');
  await breakAndUndo('');

  expect(
    await shop.run(
      blockOf('undo', '# with a name').replace(' good ', ' good --yes ').replace('--at good', '$& --yes'),
    ),
  ).toMatch(/^good +\d+ \w+ ago +manual +yes +shop_data /m);
}, 900_000);
