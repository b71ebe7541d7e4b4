/**
 * Updates of a PostgreSQL project under writes, a few seconds apart, on a host that also backs up one
 * project, protects another, and runs eight busy loops for each core. `UPDATES=20` sets their number.
 */
import { availableParallelism } from 'node:os';
import { setTimeout as sleep } from 'node:timers/promises';
import { expect, it } from 'vitest';
import { importSoakImage, postgresPrograms as bin } from '../../soak/image.js';
import { Application, applicationHost, idleService } from '../../support/applications.js';
import { whyNoConda } from '../../support/conda.js';
import { waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { say } from '../../support/say.js';
import { updatesOf } from '../../support/updates.js';

const UPDATES = Number(process.env['UPDATES'] ?? 100);
/** The other work yields to the updates, so one of its commands can last as long as they do. */
const TEST_MS = 900_000 + UPDATES * 90_000;
const LOOPS_PER_CORE = 8;
const PAUSE_MS = 3000;
/** Each update replaces the application, and each fourth one also the database. */
const DATABASE_EVERY = 4;

const psql = `${bin}/psql -h /sockets -U user -d postgres -qAt -v ON_ERROR_STOP=1`;
const service = { image: 'soak', pull_policy: 'never', user: '1234', network_mode: 'none', init: true };
const sockets = '/run/sockets:/sockets';

/** Both new containers write as soon as they can, so a late snapshot shows. */
const shopFile = {
  services: {
    db: {
      ...service,
      environment: { VERSION: '${DB}' },
      stop_signal: 'SIGINT',
      command: [
        ...['sh', '-ec'],
        `echo $$VERSION >>/data/versions
         [ -s /data/pg/PG_VERSION ] || ${bin}/initdb -D /data/pg --no-locale --no-sync --auth=trust
         rm -f /data/pg/postmaster.pid /sockets/.s.*
         exec ${bin}/postgres -D /data/pg -c jit=off -c listen_addresses= -c unix_socket_directories=/sockets`,
      ],
      volumes: ['./data:/data', sockets],
    },
    app: {
      ...service,
      environment: { VERSION: '${APP}' },
      command: [
        ...['sh', '-c'],
        `until ${psql} -c "insert into versions values ($$VERSION) on conflict do nothing"; do sleep 0.2; done
         exec sleep 100000`,
      ],
      volumes: [sockets],
    },
  },
};

/** Prints the number of each row after its commit. It connects again after a restart of the database. */
const writer = `while :; do
  while echo "insert into orders default values returning id;"; do sleep 0.05; done | ${psql} >>/sockets/committed
  sleep 0.5
done`;

interface Before {
  readonly app: number;
  readonly db: number;
  /** How many commits the writer had seen. */
  readonly commits: number;
  readonly atMs: number;
}

async function startOtherWork(host: LabHost): Promise<() => Promise<void>> {
  const [wiki, blog] = [new Application(host, 'wiki'), new Application(host, 'blog')];
  for (const one of [wiki, blog]) {
    await one.write({ 'compose.yaml': { services: { app: idleService({ volumes: ['./data:/data'] }) } } });
    await one.run('mkdir data; head -c 20M /dev/urandom >data/app.db; docker compose up -d');
  }
  await wiki.run(`mkdir /srv/backups
    echo password-of-the-test | docker openebs backup repo add nas /srv/backups --password-file - --create
    docker openebs project protect wiki --yes --convert ./data`);

  // With a session of its own, each loop gets as much of the processors as the plugin or the engine.
  const loops = LOOPS_PER_CORE * availableParallelism();
  await host.shellOk(`touch /run/busy; for loop in $(seq ${String(loops)}); do
    setsid sh -c 'while [ -e /run/busy ]; do :; done' </dev/null >/dev/null 2>&1 &
  done`);

  let isOver = false;
  const repeat = async (what: string, application: Application, scripts: string[]) => {
    let rounds = 0;
    for (; !isOver; rounds += 1) for (const script of scripts) await application.run(script, TEST_MS);
    say(`${what}: ${String(rounds)}`);
  };
  const work = Promise.allSettled([
    repeat('backups', wiki, [
      'head -c 20M /dev/urandom >data/app.db; docker openebs backup create --project wiki --yes',
    ]),
    repeat('protections', blog, [
      'docker openebs project protect blog --yes --convert ./data -o backup=none',
      'docker openebs project unprotect blog --yes',
    ]),
  ]);
  return async () => {
    isOver = true;
    await host.shellOk('rm /run/busy');
    expect.soft((await work).filter(({ status }) => status === 'rejected')).toEqual([]);
  };
}

it(
  'each update on a busy host has a snapshot that brings back all earlier commits',
  { timeout: TEST_MS },
  async ({ skip }) => {
    if (whyNoConda !== null) skip(whyNoConda);
    const host = await applicationHost('busy');
    await importSoakImage(host);
    const shop = new Application(host, 'shop');
    const sql = (text: string) => shop.inside('db', `${psql} -c '${text}'`);
    const untilReady = () => waitFor('PostgreSQL answers', () => sql('select 1'), { ignoreErrors: true });
    const versions = ({ app, db }: Pick<Before, 'app' | 'db'>) => `APP=${String(app)}\nDB=${String(db)}\n`;
    await shop.write({ 'compose.yaml': shopFile, '.env': versions({ app: 0, db: 0 }) });
    await shop.run('mkdir data /run/sockets; chown 1234 data /run/sockets; docker compose up -d');
    await untilReady();
    await sql('create table versions (version int primary key); create table orders (id serial)');
    // Retention keeps the first update of a series too, so all 100 stay.
    await shop.run(
      'docker openebs project protect shop --yes --convert ./data --exclude /run/sockets -o backup=none -o updates=99',
    );
    await untilReady();
    await host.ok(
      ...['run', '-d', '--name', 'writer', '--user', '1234', '--network', 'none', '-v', sockets],
      ...['soak', 'sh', '-c', writer],
    );

    const endOtherWork = await startOtherWork(host);
    const befores: Before[] = [];
    let running = { app: 0, db: 0 };
    for (let version = 1; version <= UPDATES; version += 1) {
      const commits = Number(await host.shellOk('wc -l </run/sockets/committed'));
      befores.push({ ...running, commits, atMs: Date.now() });
      running = { app: version, db: version % DATABASE_EVERY === 0 ? version : running.db };
      await shop.write({ '.env': versions(running) });
      await shop.run('docker compose up -d');
      say(`update ${String(version)}: ${String(Date.now() - befores.at(-1)!.atMs)} ms`);
      await sleep(PAUSE_MS);
    }
    await endOtherWork();
    await host.ok('rm', '--force', 'writer');
    const committed = (await host.shellOk('cat /run/sockets/committed')).split('\n');
    expect(committed.length).toBeGreaterThan(UPDATES);

    const snapshots = await updatesOf(host, 'shop');
    const missed: string[] = [];
    let shared = 0;
    for (let index = 0; index < UPDATES;) {
      const before = befores[index]!;
      const untilMs = befores[index + 1]?.atMs ?? Infinity;
      const own = snapshots.filter(
        ({ createdAt }) => Date.parse(createdAt) >= before.atMs && Date.parse(createdAt) < untilMs,
      );
      const [snapshot] = own;
      // The updates that have begun while the writers were held for this one have the same snapshot.
      const covered = befores.slice(index, index + (snapshot?.update?.count ?? 1));
      index += covered.length;
      if (snapshot?.update?.isLate !== false || own.length > 1) {
        missed.push(
          ...covered.map(
            ({ app }) => `update ${String(app + 1)}: ${JSON.stringify(own.map(({ update }) => update))}`,
          ),
        );
        continue;
      }
      shared += covered.length - 1;
      await shop.run(`docker openebs snapshot rollback --project shop --at ${snapshot.name} --yes`);
      await untilReady();
      const what = `after the rollback of update ${String(before.app + 1)}`;
      const rows = new Set((await sql('select id from orders')).split('\n'));
      const lost = committed.slice(0, covered.at(-1)!.commits).filter((id) => !rows.has(id));
      expect.soft(lost, `the lost rows ${what}`).toEqual([]);
      expect
        .soft(Number(await sql('select max(version) from versions')), what)
        .toBeLessThanOrEqual(before.app);
      expect
        .soft(Number(await shop.inside('db', 'sort -n /data/versions | tail -n 1')), what)
        .toBe(before.db);
      expect.soft(Number(await shop.inside('app', 'echo $VERSION')), what).toBe(before.app);
      expect.soft(await shop.run('cat .env'), what).toBe(versions(before).trim());
    }
    say(`${String(shared)} updates share the snapshot of an earlier one`);
    say(`${String(UPDATES - missed.length)} of ${String(UPDATES)} updates have a true snapshot with data`);
    expect(missed.length, missed.join('\n')).toBeLessThanOrEqual(Math.floor(UPDATES / 100));
  },
);
