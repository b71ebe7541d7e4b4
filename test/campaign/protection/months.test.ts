/**
 * The months after `project protect`. Each habit does what it did before, or `status` says what is wrong.
 */
import { afterAll, beforeAll, describe, expect } from 'vitest';
import { Application, idleService, startApplicationHost } from '../../support/applications.js';
import { installCompose } from '../../support/compose-project.js';
import { whyNoConda } from '../../support/conda.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { untilUsable } from '../../support/product.js';
import { createSequence } from '../../support/sequence.js';

let host: LabHost;
let life: Application;
/** The name of the service with the database, and where it has that. */
let [service, target] = ['db', '/pg'];

/** As a database server does, it begins anew in an empty directory, and ends if it cannot write. */
const SERVER = `[ -e $$DATA/rows ] || echo EMPTY >$$DATA/rows; echo >>$$DATA/starts; exec sleep 100000`;

const composeFile = (version: string, more: readonly string[] = []) => ({
  services: {
    [service]: idleService({
      command: ['sh', '-ec', SERVER],
      environment: { VERSION: version, DATA: target },
      volumes: [`./postgres:${target}`, ...more],
    }),
    app: idleService({ volumes: ['./functions:/functions', './config:/config'] }),
  },
});

const write = (text: string) => life.inside(service, `echo ${text} >${target}/rows; sync`);
const read = () => life.inside(service, `cat ${target}/rows`);
const status = async () => (await life.try('docker openebs status')).stdout;
const until = (what: string, check: () => Promise<boolean>) =>
  waitFor(what, check, { timeoutMs: LONG_WAIT_MS, everyMs: 1000, ignoreErrors: true });
const untilWell = () => until('all is well', async () => (await status()).includes('All is well'));
const untilRead = (text: string) => until(`it has ${text}`, async () => (await read()) === text);
const untilParentSees = (text: string) =>
  until(
    'the backup tool sees it',
    async () => (await host.ok('exec', 'tool', 'cat', '/all/life/postgres/rows')) === text,
  );

async function reboot(): Promise<void> {
  await host.reboot();
  await installCompose(host, '5.5.1');
}

if (whyNoConda !== null) console.warn(`skipped the months after project protect: ${whyNoConda}`);

describe.skipIf(whyNoConda !== null)('a protected project', { timeout: 900_000 }, () => {
  const it = createSequence();

  beforeAll(async () => {
    host = await startApplicationHost('months');
    life = new Application(host, 'life');
    await life.write({
      'compose.yaml': composeFile('1'),
      '.gitignore': 'postgres/\nconfig/\n',
      'functions/hello': 'v1\n',
      'config/config.yml': 'cameras: 1\n',
      'config/frigate.db': 'SQLite format 3\0',
      'postgres/rows': 'first\n',
    });
    await life.run(`mount -o remount,bind,nosuid /srv; git init -q; git config user.email a@example.org; git config user.name a
      git add -A; git commit -qm first; docker compose up -d
      docker run -d --name tool --network none --restart always --stop-signal KILL -v /srv:/all:ro lab`);
  });

  afterAll(() => host.close());

  it('keeps its containers, and says what changes', async () => {
    const containers = await life.run('docker compose ps -q');
    const printed = await life.run('docker openebs project protect -o backup=none --yes');
    expect(printed).toMatch(/\/srv\/life\/postgres .*becomes volume life_postgres\n/);
    expect(printed).toMatch(/\/srv\/life\/functions .*git tracks/);
    expect(printed).toMatch(/^mounts .*one file system/m);
    expect(printed).toMatch(/^restarts +tool,/m);
    expect(await life.run('docker compose ps -q')).toBe(containers);
    expect(await read()).toBe('first');
    expect(await life.run('findmnt -no OPTIONS /srv/life/postgres')).toContain('nosuid');
  });

  it('stays in the former backup jobs', async () => {
    await write('second');
    expect(await life.run('tar c -C /srv life | tar xO life/postgres/rows')).toBe('second');
    await untilParentSees('second');
    expect(await life.run('tar c -C /srv life | tar t | grep -c /rows')).toBe('1');
  });

  it('follows git and editors', async () => {
    expect(await life.run('git add -A; git status --short')).toBe('');
    await life.run(`echo v2 >functions/hello; git commit -qam fix; git checkout -q HEAD~; git checkout -q -
      sed -i s/1/2/ config/config.yml; touch scratch; git stash -qu; git clean -fdq`);
    expect(await life.inside('app', 'echo $(cat /functions/hello /config/config.yml)')).toBe('v2 cameras: 2');
  });

  it('takes an update with --file, and an override file of its user', async () => {
    await life.write({ 'compose.yaml': composeFile('2') });
    await life.run('docker compose --file compose.yaml up -d');
    expect(await read()).toBe('second');
    await life.write({
      'compose.override.yaml': { services: { db: { environment: { PASSWORD: 'mine' } } } },
    });
    await life.run('docker compose up -d; docker openebs project protect --yes -o backup=none');
    expect(await life.inside('db', 'echo $PASSWORD $(cat /pg/rows)')).toBe('mine second');
    await life.run('rm compose.override.yaml');
  });

  it('takes a renamed service, another target and a new directory', async () => {
    [service, target] = ['database', '/var/pg'];
    await life.write({ 'compose.yaml': composeFile('3', ['./uploads:/uploads']) });
    await life.run('docker compose up -d --remove-orphans');
    expect(await read()).toBe('second');
    const inspected = await life.run('docker openebs project inspect');
    expect(inspected).toMatch(/^\/srv\/life\/postgres \(volume life_postgres\) +database:\S+ +yes/m);
    expect(inspected).toMatch(/^\/srv\/life\/uploads +database/m);
    await untilWell();
  });

  it('is rolled back although a shell is in its directory', async () => {
    await life.run('docker openebs snapshot create -p life');
    await write('migrated');
    const shell = host.spawn('sh', [
      '-c',
      'cd /srv/life/postgres; exec 3>>rows; echo there; exec sleep 100000',
    ]);
    await until('the shell is there', () => Promise.resolve(shell.output().includes('there')));
    await life.run('docker openebs snapshot rollback -p life --yes');
    expect(await read()).toBe('second');
    expect(await life.run('cat postgres/rows')).toBe('second');
    await untilParentSees('second');
    await shell.stop();
    await untilWell();
  });

  it('survives a prune while it is down, and is reset as before', async () => {
    await life.run(
      'docker compose down --volumes; docker system prune --force --volumes; docker compose up -d',
    );
    expect(await read()).toBe('second');
    // Only the directory itself cannot be removed.
    await life.run('docker compose down; rm -rf postgres || true; docker compose up -d');
    await untilRead('EMPTY');
    await write('third');
  });

  it('gets its mount back after an umount', async () => {
    await life.run(`docker compose stop; umount --lazy postgres; docker compose start`);
    await untilRead('third');
    await untilWell();
  });

  it('has its data after a restart of Docker, and after a reboot', async () => {
    await host.stopEngine();
    await host.startEngine();
    await untilRead('third');
    await reboot();
    await untilUsable(host);
    await untilRead('third');
    await untilParentSees('third');
    // A start on the guard would have failed, and counted.
    expect(await host.ok('inspect', '--format', '{{.RestartCount}}', `life-${service}-1`)).toBe('0');
    await untilWell();
  });

  it('writes nothing while the plugin is disabled, and starts by itself afterwards', async () => {
    await host.ok('plugin', 'disable', '--force', 'openebs');
    await write('fourth');
    await reboot();
    expect(await life.run('ls -A postgres')).toBe('');
    expect((await life.try('touch postgres/file')).code).not.toBe(0);
    await host.ok('plugin', 'enable', 'openebs');
    await untilRead('fourth');
    await until(
      'the other service has its files',
      async () => (await life.inside('app', 'ls /config')) !== '',
    );
    await untilWell();
  });

  it('keeps its volumes if it is started through a link', async () => {
    await life.run('ln -s . /srv/link; cd /srv/link/life; docker compose up -d --force-recreate');
    await until('the place is its volume', async () =>
      (await life.run('docker openebs project inspect life')).includes(
        '/srv/link/life/postgres (volume life_postgres)',
      ),
    );
    await life.run('docker compose up -d --force-recreate; rm /srv/link');
    await untilWell();
  });

  it('says that its directory was renamed, and follows it', async () => {
    await life.run('docker compose down; mv /srv/life /srv/moved');
    life = new Application(host, 'moved');
    await until('status says it', async () => (await status()).includes('is now /srv/moved/postgres'));
    await life.run('docker compose up -d; docker openebs project protect --yes -o backup=none');
    expect(await read()).toBe('fourth');
    expect(await status()).not.toContain('is now /srv/moved');
  });

  it('goes back to plain directories', async () => {
    const containers = await life.run('docker compose ps -q');
    await life.run('docker openebs project unprotect --yes');
    expect(await life.run('docker compose ps -q')).toBe(containers);
    await write('plain');
    expect(await life.run('cat postgres/rows; ! mountpoint -q postgres; docker volume ls -q')).toBe('plain');
    await life.run('docker compose down; rm -r /srv/moved');
  });
});
