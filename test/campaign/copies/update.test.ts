/** `project update` of a real PostgreSQL, whose client writes all the time, with images from a registry. */
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { importDebianImage, importSoakImage } from '../../soak/image.js';
import { agreeing, Application, idleService, startApplicationHost } from '../../support/applications.js';
import { whyNoConda } from '../../support/conda.js';
import { waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { registryName, startRegistry } from '../../support/lab-seed.js';
import { blockOf } from '../../support/pages.js';
import { startProductHost } from '../../support/product.js';
import { leftovers, POSTGRES, PSQL } from './shop.js';

const APP = registryName.replace('openebs:test', 'app:latest');
const RECEIVER = `require('http').createServer((request, answer) => { request.pipe(process.stdout, { end: false }); request.on('end', () => answer.end()); }).listen(8099, '127.0.0.1', () => console.log('listening'))`;
const OWN_HOME = 'mkdir -p /var/lib/home; mount --bind /var/lib/home /home';
const local = { image: 'soak', pull_policy: 'never', user: '1234' };
const afterDatabase = { db: { condition: 'service_healthy' } };
const file = {
  services: {
    db: {
      ...local,
      image: '${DATABASE}',
      restart: 'always',
      command: ['sh', '-ec', POSTGRES],
      stop_signal: 'SIGINT',
      volumes: ['./postgres:/data'],
      healthcheck: {
        test: '/usr/lib/postgresql/*/bin/pg_isready -h 127.0.0.1',
        interval: '500ms',
        retries: 120,
      },
    },
    migrate: {
      ...local,
      command: ['sh', '-c', `${PSQL} -c "$$SQL" -c "$$THEN"`],
      environment: ['SQL', 'THEN'],
      depends_on: afterDatabase,
    },
    writer: {
      ...local,
      restart: 'always',
      command: [
        'sh',
        '-c',
        `while :; do ${PSQL} -c 'insert into orders default values returning id'; sleep 0.2; done`,
      ],
      stop_signal: 'SIGKILL',
      depends_on: { migrate: { condition: 'service_completed_successfully' } },
    },
    app: {
      image: APP,
      restart: 'always',
      ports: ['8080:80'],
      volumes: ['/srv/flags:/flags'],
      healthcheck: {
        test: 'echo "version $$VERSION"; [ $$VERSION != sick ] && [ ! -e /flags/$$VERSION ]',
        interval: '500ms',
        retries: 4,
      },
    },
    agent: idleService({ network_mode: 'host' }),
  },
};
const FIRST = {
  DATABASE: 'postgres-15',
  SQL: 'create table if not exists orders (id serial)',
  THEN: 'create table if not exists runs (id serial)',
};

describe.skipIf(whyNoConda !== null)(`the update of a project${whyNoConda ? `: ${whyNoConda}` : ''}`, () => {
  let host: LabHost;
  let shop: Application;
  let notices: () => string;
  const sql = (query: string) => shop.inside('writer', `${PSQL} -c "${query}"`);
  const edit = (changes: object = {}) =>
    shop.write({
      '.env': Object.entries({ ...FIRST, ...changes })
        .map(([name, value]) => `${name}="${value}"\n`)
        .join(''),
    });
  const publish = (version: string) =>
    shop.run(`
      old=$(docker images -q ${APP}); docker commit --change 'ENV VERSION=${version}' $(docker create --name draft lab) ${APP}
      docker rm draft; docker push -q ${APP}; [ -z "$old" ] || docker tag $old ${APP}`);
  const production = async () => [
    await shop.run(
      `docker inspect -f '{{.Id}} {{.State.StartedAt}}' $(docker compose ps -aq | sort); docker images -q ${APP}`,
    ),
    await leftovers(shop),
  ];
  /** Returns what the command has printed. */
  const expectRefusal = async (options: string) => {
    const before = await production();
    const { code, stdout } = await shop.try(`docker openebs project update --yes ${options}`);
    expect(code).toBe(1);
    expect(stdout).toContain('the trial has failed, and project shop is unchanged');
    expect(await production()).toEqual(before);
    expect((await host.docker('logs', 'shop-writer-1')).stderr).toBe('');
    return stdout;
  };

  beforeAll(async () => {
    host = await startApplicationHost('update', {}, undefined, (options, settings) =>
      startProductHost({ ...options, bootScript: `${options.bootScript!}\n${OWN_HOME}` }, settings),
    );
    await importSoakImage(host);
    await importDebianImage(host, 'postgres-15', 'postgresql-15,dash,coreutils,sed,libc-bin', 'bookworm');
    await startRegistry(host, join(host.dir, 'registry'));
    const receiver = host.spawn(process.execPath, ['-e', RECEIVER]);
    notices = () => receiver.output();
    shop = new Application(host, 'shop');
    await shop.write({ 'compose.yaml': file });
    await edit();
    await publish('first');
    await shop.run(`
      install -d -o 1234 -m 700 postgres; mkdir /srv/flags; docker compose up -d
      docker openebs project protect shop --yes -o backup=none --keep /srv/flags
      docker compose up -d --force-recreate --no-deps writer
      echo http://127.0.0.1:8099/ | docker openebs notify add webhook`);
    await waitFor('the database answers', () => sql('select 1'), { ignoreErrors: true });
    await shop.run('docker compose up -d --force-recreate --no-deps writer');
  }, 900_000);
  afterAll(() => host.close());

  it('makes no copy if nothing is new', async () => {
    const printed = await shop.run(blockOf('copies', 'project update'));
    expect(printed).toContain('project shop is up to date');
    expect(printed).not.toContain('copy');
  });

  it('keeps a new major version of PostgreSQL from the old data', async () => {
    await edit({ DATABASE: 'soak' });
    expect(await expectRefusal('--no-pull')).toContain('database files are incompatible with server');
    expect(notices()).toContain('The update of project shop has failed on a copy');
    expect(notices()).not.toContain('incompatible');
  });

  it('keeps a migration away that drops a table and then fails', async () => {
    await edit({ SQL: 'drop table orders', THEN: 'select missing' });
    const printed = await expectRefusal('--no-pull');
    expect(printed).toContain('service migrate has exited with code 1');
    expect(printed).toContain('column "missing" does not exist');
    expect(await sql('select count(*) > 0 from orders')).toBe('t');
  });

  it('keeps an image away that stays unhealthy, also from the next "up"', async () => {
    await edit();
    await publish('sick');
    expect(await expectRefusal('')).toMatch(/version sick[^]*service app is unhealthy/);
  });

  it("runs the user's check in the copy, and keeps that", async () => {
    await publish('second');
    const check = `--check 'docker compose exec app sh -c "echo \\$VERSION"; echo port $PORT_APP_80; false'`;
    expect(await expectRefusal(check)).toMatch(/second\n +port \d{5}/);
    const before = await production();
    const printed = await shop.run('docker openebs project update --dry-run --keep --check true');
    expect(printed).toMatch(/NOT TRIED +agent, because it uses the network of its host/);
    expect(printed).toContain('the trial has passed, but agent was not tried');
    await shop.run(`${/docker openebs project rm \S+/.exec(printed)![0]} --yes`);
    expect(await production()).toEqual(before);
  });

  it('runs the migration of a good update exactly once', async () => {
    await edit({ THEN: 'insert into runs default values' });
    const printed = await shop.run('docker openebs project update --yes');
    expect(await sql('select count(*) from runs')).toBe('1');
    expect(await shop.inside('app', 'echo $VERSION')).toBe('second');
    expect(await shop.run('docker openebs snapshot ls -p shop -q')).toContain(/--at (\S+)/.exec(printed)![1]);
    expect(notices()).toContain('The update of project shop has succeeded');
    expect(await shop.run('docker openebs project update')).toContain('up to date');
  });

  it('offers the rollback if only the real update fails', async () => {
    await publish('third');
    await shop.write({ '/srv/check.sh': 'touch /srv/flags/third' });
    const asking = agreeing('docker openebs project update --check "sh /srv/check.sh"', 'y');
    const { code, stdout } = await shop.try(asking);
    expect(code).toBe(1);
    expect(stdout).toContain('rolled project shop back');
    expect(await shop.inside('app', 'echo $VERSION')).toBe('second');
    expect(await sql('select count(*) from runs')).toBe('1');
  });

  it('keeps a project on its data under another HOME, and in another directory', async () => {
    const volumes = ['~/notes:/notes', '${PWD}/data:/data', '${EXTRA:-./extra}:/extra'];
    const healthcheck = { test: 'true', interval: '500ms' };
    const write = (version: string) =>
      shop.write({
        '/home/anna/wiki/compose.yaml': {
          services: { web: idleService({ volumes, healthcheck, environment: { VERSION: version } }) },
        },
      });
    const fromCron = (variables: string) =>
      `cd /; HOME=/root ${variables} docker openebs project update wiki --yes --no-pull`;
    await write('1');
    await shop.run(`
      cd /home/anna/wiki; HOME=/home/anna EXTRA=/srv/extra docker compose up -d
      docker exec wiki-web-1 sh -c 'echo a >/notes/word; echo b >/data/word; echo c >/extra/word'
      docker openebs project protect wiki --yes -o backup=none --keep /home/anna/notes --keep /srv/extra --exclude EXTRA`);
    expect(await shop.run(fromCron('EXTRA=/srv/extra'))).toContain('up to date');
    await write('2');
    expect((await shop.try(fromCron(''))).stdout).toContain('it has got EXTRA from a shell');
    expect((await shop.try(fromCron('EXTRA=/srv/other'))).stdout).toContain(
      'web would no longer have /srv/extra at /extra, but /srv/other',
    );
    expect(await shop.run(fromCron('EXTRA=/srv/extra'))).toContain('updated project wiki');
    expect(
      await shop.run(
        "docker exec wiki-web-1 sh -c 'echo $VERSION $(cat /notes/word /data/word /extra/word)'",
      ),
    ).toBe('2 a b c');
  });

  it('builds, and gives the name back to the former image unless the update is made', async () => {
    const blog = new Application(host, 'blog');
    const healthcheck = { test: '[ $$VERSION != sick ]', interval: '500ms', retries: 2 };
    const app = { build: '.', stop_signal: 'SIGKILL', volumes: ['data:/data'], healthcheck };
    const data = { driver: 'openebs:latest', driver_opts: { size: '64M' } };
    const building = (version: string, command: string) => `
      printf 'FROM lab\\nENV VERSION=${version}\\n' >Dockerfile
      docker buildx version >/dev/null 2>&1 || export DOCKER_BUILDKIT=0
      ${command}`;
    const images = () => blog.run('docker images -q blog-app; docker images -q 0.openebs/held');
    await blog.write({ 'compose.yaml': { services: { app }, volumes: { data } } });
    await blog.run(building('first', 'docker compose up -d --build'));
    const before = await images();
    const update = 'docker openebs project update --yes';
    expect((await blog.try(building('sick', update))).stdout).toContain('service app is unhealthy');
    expect(await images()).toBe(before);
    const check = `${update} --check 'docker compose -f compose.yaml up -d'`;
    expect((await blog.try(building('second', check))).stdout).toContain('would mean the real project');
    expect(await images()).toBe(before);
    expect(await blog.run(building('second', update))).toContain('updated project blog');
    expect(await blog.inside('app', 'echo $VERSION')).toBe('second');
    expect(await blog.run(building('second', update))).toContain('up to date');
  });
});
