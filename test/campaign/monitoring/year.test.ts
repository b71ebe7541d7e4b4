/**
 * Five ordinary applications on one host, week after week: nobody is notified while all is well. Then ten
 * harms: each is notified once, and the advice of its notification ends it.
 *
 * The test sets the plugin's clock, so a week lasts as long as its work, its update and its backups. The
 * weeks end today, because Docker's clock cannot be set. For a year, set `YEAR_WEEKS=52`.
 */
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { importDebianImage, importSoakImage, postgresPrograms as bin } from '../../soak/image.js';
import { Application, idleService, startApplicationHost } from '../../support/applications.js';
import { whyNoConda } from '../../support/conda.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import { closeAll } from '../../support/forming.js';
import { type LabHost, startLabHost } from '../../support/lab.js';
import { enablePluginClock, rebootAt, setPluginClock } from '../../support/plugin-clock.js';
import { askAdmin, createVolume, installPlugin, statusOf } from '../../support/product.js';
import { updatesOf } from '../../support/updates.js';

const WEEKS = Number(process.env['YEAR_WEEKS'] ?? 6);
const REBOOT_EVERY = 5;
const WEEK_MS = 7 * 24 * 3_600_000;
const PATIENT = { timeoutMs: LONG_WAIT_MS, everyMs: 2000 };

const WEBHOOK = `
  require('node:http').createServer(async (request, response) => {
    console.log('message', await require('node:stream/consumers').text(request));
    response.end();
  }).listen(8099, () => console.log('listening'));`;

const POSTGRES = `
  [ -s /data/PG_VERSION ] || ${bin}/initdb --pgdata=/data --no-locale --no-sync --auth=trust
  rm -f /data/postmaster.pid
  exec ${bin}/postgres -D /data -c jit=off -c listen_addresses= -c unix_socket_directories=/tmp -c max_wal_size=64MB`;

/** Each has its data in /data. `work` gets the number of the week. */
const APPLICATIONS = {
  shop: {
    service: {
      image: 'soak',
      user: '1234',
      command: ['sh', '-ec', POSTGRES],
      healthcheck: { test: ['CMD', `${bin}/pg_isready`, '-h', '/tmp'], interval: '5s' },
    },
    work: (week: number) => `${bin}/pgbench -h /tmp ${week % 10 === 1 ? '-i -q' : '-n -t 200'} postgres 2>&1`,
  },
  wiki: {
    service: { image: 'sqlite', command: ['sleep', 'infinity'] },
    // Every second week leaves a log behind that is much larger than the database.
    work: (week: number) =>
      `sqlite3 /data/wiki.db '.dbconfig no_ckpt_on_close ${week % 2 === 1 ? 'on' : 'off'}' ` +
      `'pragma journal_mode=wal; create table if not exists page(text); insert into page values (${String(week)});
       insert into page values (randomblob(4000000)); delete from page where length(text) > 100; vacuum'`,
  },
  proxy: {
    service: {},
    work: (week: number) =>
      `${week % 4 === 0 ? 'rm /data/access.log; ' : ''}head -c 3000000 /dev/zero >>/data/access.log`,
  },
  photos: {
    service: {},
    work: (week: number) => `head -c 2000000 /dev/urandom >/data/${String(week)}.jpg`,
  },
  blog: { service: {}, work: (week: number) => `echo ${String(week)} >>/data/posts` },
};
type Name = keyof typeof APPLICATIONS;
const names = Object.keys(APPLICATIONS) as Name[];

interface Message {
  readonly event: string;
  readonly text: string;
}

let host: LabHost;
let receiver: LabHost;
let server: { output(): string };
let offsetMs = -WEEKS * WEEK_MS;

const app = (name: Name) => new Application(host, name);
const run = (script: string) => app('blog').run(script);
const now = () => Date.now() + offsetMs;
const messages = () =>
  Array.from(server.output().matchAll(/^message (.*)$/gm), ([, json]) => JSON.parse(json!) as Message).filter(
    ({ event }) => event !== 'test',
  );

function advance(ms: number): void {
  offsetMs += ms;
  setPluginClock(host, now());
}

async function deploy(name: Name, more: object = {}): Promise<void> {
  const service = idleService({ volumes: ['./data:/data'], ...APPLICATIONS[name].service, ...more });
  await app(name).write({ 'compose.yaml': { services: { app: service } } });
  await app(name).try('docker compose up -d');
}

/** Waits until each project has a backup that is newer than this time, and all else has ended too. */
async function untilBackedUp(sinceMs: number): Promise<void> {
  const isDone = async () => {
    const metrics = await askAdmin(host, '/metrics');
    const times = Array.from(metrics.matchAll(/^openebs_project_last_backup_time_seconds\S+ (\S+)/gm));
    expect(times.filter(([, seconds]) => Number(seconds) * 1000 >= sinceMs - 1000)).toHaveLength(
      names.length,
    );
    expect(await run('docker openebs operation ls')).not.toContain('running');
    return true;
  };
  await waitFor('each project has its backup', isDone, PATIENT);
}

async function untilWell(): Promise<void> {
  const isWell = async () => {
    expect((await app('blog').try('docker openebs status')).stdout).toMatch(/^All is well/m);
    return true;
  };
  await waitFor('all is well', isWell, PATIENT);
}

/** Runs the command of a notification that begins with these words. */
function follow(text: string, words: string, more = ''): Promise<string> {
  const [command] = new RegExp(`${words}.*?(?=\\. |"|$)`, 'm').exec(text) ?? [];
  expect(command, text).toBeDefined();
  return run(`${command!} ${more}`);
}

interface Harm {
  readonly cause: () => Promise<unknown>;
  readonly says: RegExp;
  readonly remedy: (text: string) => Promise<unknown>;
}

const rollBack = (text: string) => follow(text, 'docker openebs snapshot rollback', '--yes');

async function startWithVolume(name: string, script: string): Promise<void> {
  await createVolume(host, name, { size: '200M' });
  await host.ok('run', '-d', '--name', name, '-v', `${name}:/data`, 'lab');
  await host.ok('exec', name, 'sh', '-ec', `${script}; sync /data`);
}

const HARMS: Record<string, Harm> = {
  'an update that crashes': {
    cause: () => deploy('blog', { command: ['false'] }),
    says: /^blog is down\n.*keeps restarting/,
    remedy: rollBack,
  },
  'an update whose database does not answer': {
    cause: () => deploy('shop', { command: ['sleep', 'infinity'] }),
    says: /^shop is down\n.*is unhealthy/,
    remedy: rollBack,
  },
  'a process that dies': {
    cause: () =>
      run(`docker update --restart no proxy-app-1; pid=$(docker inspect -f {{.State.Pid}} proxy-app-1)
        [ $pid != 0 ]; kill -9 $pid`),
    says: /^proxy is down\n.*has exited with code 137/,
    remedy: (text) => follow(text, 'docker start'),
  },
  'a Compose file that has become a link': {
    async cause() {
      await app('wiki').run('mv compose.yaml /srv/wiki.yaml; ln -s /srv/wiki.yaml compose.yaml');
      advance(3_600_000);
    },
    says: /^wiki is at risk\n.*compose.yaml/,
    remedy: (text) => follow(text, 'docker openebs project accept', '--yes'),
  },
  'deleted uploads': {
    async cause() {
      for (const script of ['head -c 5000000 /dev/urandom >/data/last.jpg', 'rm /data/*']) {
        await app('photos').inside('app', script);
        advance(WEEK_MS);
        await untilBackedUp(now());
      }
    },
    says: /^photos is at risk\n.*shrunk/,
    remedy: (text) => follow(text, 'docker openebs backup release'),
  },
  'a repository whose disk is missing': {
    async cause() {
      await run('mv /srv/backups /srv/away; mkdir /srv/backups');
      await app('blog').try('docker openebs backup create -p blog');
    },
    says: /^blog is at risk\n.*backup/,
    async remedy(text) {
      await run('rmdir /srv/backups; mv /srv/away /srv/backups');
      await follow(text, 'docker openebs backup create');
    },
  },
  'an emptied repository': {
    async cause() {
      await run('rm /srv/backups/snapshots/*');
      advance(3_600_000);
    },
    says: /are at risk\n.*repository nas: backups are gone/,
    async remedy(text) {
      expect(text).toContain('docker openebs backup create');
      for (const name of names) await run(`docker openebs backup create --project ${name}`);
    },
  },
  'a volume that is nearly full': {
    cause: () =>
      startWithVolume('films', 'head -c $(($(stat -f -c "%a * %S" /data) - 12000000)) /dev/zero >/data/big'),
    says: /^films is at risk\n.*is nearly full/,
    remedy: (text) => follow(text, 'docker openebs volume update'),
  },
  'a volume with too many files': {
    cause: () =>
      startWithVolume('mail', 'cd /data; for n in $(seq $(($(stat -f -c %d .) - 100))); do : >$n; done'),
    says: /^mail is at risk\n.*nearly as many files/,
    async remedy(text) {
      const printed = await follow(text.replace('SIZE', '1G'), 'docker openebs volume resize', '2>&1');
      if (printed.includes('then start them again')) await host.ok('restart', '-t', '0', 'mail');
    },
  },
  'a backing file that was deleted': {
    async cause() {
      const { id } = await statusOf(host, 'mail');
      await run(`rm /var/lib/openebs/pools/default/${id}/disk.img`);
    },
    says: /volume mail/,
    remedy: (text) => follow(text, 'ln -f'),
  },
};

describe.skipIf(whyNoConda !== null)('one host with five applications', () => {
  beforeAll(async () => {
    receiver = await startLabHost({ name: 'phone', images: false });
    server = receiver.spawn(process.execPath, ['-e', WEBHOOK]);
    host = await startApplicationHost('year', {}, undefined, async (options) => {
      const started = await startLabHost({ ...options, plugin: true });
      await enablePluginClock(started, now());
      await installPlugin(started);
      return started;
    });
    await importSoakImage(host);
    await importDebianImage(host, 'sqlite', 'sqlite3,dash,coreutils,libc-bin,base-files');
    // The prune would remove an image that no container uses, and a lab host cannot pull it again.
    await run(`docker run -d --restart always --name keeper lab
      mkdir /srv/backups; docker openebs backup repo add nas /srv/backups`);
    await app('shop').run('install -d -o 1234 -g 1234 -m 700 data');
    for (const name of names) {
      await deploy(name);
      await app(name).run(
        `docker compose up -d --wait; docker openebs project protect -o backup=weekly:4,monthly:6 --yes`,
      );
    }
    await untilBackedUp(now() - WEEK_MS);
    await untilWell();
    await run(`echo http://${receiver.address}:8099/ | docker openebs notify add webhook`);
  }, 4 * LONG_WAIT_MS);

  afterAll(() => closeAll([host, receiver]));

  it(
    'sends nothing while all is well',
    async () => {
      for (let week = 1; week <= WEEKS; week += 1) {
        for (const name of names) await app(name).inside('app', APPLICATIONS[name].work(week));
        const updated = names[week % names.length]!;
        await deploy(updated, { environment: { VERSION: String(week) } });
        await run('docker system prune --force --all --volumes');
        if (week % REBOOT_EVERY === 0) {
          // A lab host reboots by a power failure, which in the middle of a snapshot is a harm.
          await updatesOf(host, updated);
          await run('sync -f /srv');
          await rebootAt(host, now());
          await untilWell();
        }
        advance(WEEK_MS);
        await untilBackedUp(now());
        await untilWell();
        expect(messages(), `week ${String(week)}`).toEqual([]);
        console.log(`week ${String(week)}: no notification`);
      }
      expect((await run('docker openebs project ls')).match(/restored in/g)).toHaveLength(names.length);
    },
    WEEKS * LONG_WAIT_MS,
  );

  for (const [name, { cause, remedy, says }] of Object.entries(HARMS))
    it(
      `notifies ${name} once, and its advice works`,
      async () => {
        const known = messages().length;
        const awaitMessage = (event: string) =>
          waitFor(
            `a message of the kind ${event} comes`,
            () =>
              Promise.resolve(
                messages()
                  .slice(known)
                  .find((one) => one.event === event),
              ),
            PATIENT,
          );
        await cause();
        const { text } = await awaitMessage('problem');
        console.log(text);
        expect(text).toMatch(says);
        await remedy(text);
        await untilWell();
        await awaitMessage('resolved');
        expect(messages().slice(known)).toMatchObject([{ event: 'problem' }, { event: 'resolved' }]);
      },
      3 * LONG_WAIT_MS,
    );
});
