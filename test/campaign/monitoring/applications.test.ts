/**
 * What `status`, `project ls` and the metrics say about a protected application, and whether their advice
 * works.
 */
import { afterAll, beforeAll, describe, expect } from 'vitest';
import { agreeing, Application, idleService, startApplicationHost } from '../../support/applications.js';
import { whyNoConda } from '../../support/conda.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import { type LabHost, startLabHost } from '../../support/lab.js';
import { blockOf } from '../../support/pages.js';
import { enablePluginClock, setPluginClock } from '../../support/plugin-clock.js';
import { askAdmin, createVolume, installPlugin } from '../../support/product.js';
import { createSequence } from '../../support/sequence.js';

let host: LabHost;
let shop: Application;

const deploy = async (app: object) => {
  await shop.write({
    'compose.yaml': { services: { app: idleService({ volumes: ['./data:/data'], ...app }) } },
  });
  await shop.try('docker compose up -d');
};
const status = async () => (await shop.try('docker openebs status')).stdout;
const untilStatus = (pattern: RegExp) =>
  waitFor(
    `status says ${String(pattern)}`,
    async () => {
      const text = await status();
      expect(text).toMatch(pattern);
      return text;
    },
    { timeoutMs: LONG_WAIT_MS, everyMs: 2000 },
  );
const untilWell = () => untilStatus(/^All is well/);
/** Runs the command of the advice that begins with these words. */
const follow = (text: string, words: string, more = '') =>
  shop.run(`${new RegExp(`docker openebs ${words}.*?(?=\\. |"|$)`, 'm').exec(text)![0]} ${more}`);

async function startWithClock(...[options]: Parameters<typeof startLabHost>): Promise<LabHost> {
  const started = await startLabHost({ ...options, plugin: true });
  await enablePluginClock(started);
  await installPlugin(started);
  return started;
}

describe.skipIf(whyNoConda !== null)('a protected application', () => {
  const it = createSequence();

  beforeAll(async () => {
    host = await startApplicationHost('judged', {}, undefined, startWithClock);
    shop = new Application(host, 'shop');
    const blog = new Application(host, 'blog');
    await blog.write({ 'compose.yaml': { services: { app: idleService({ volumes: ['./data:/data'] }) } } });
    await blog.run('docker compose up -d');
    await shop.write({ 'data/orders': 'tea\n' });
    await deploy({});
    await shop.run(agreeing('docker openebs project protect'));
  });

  afterAll(() => host.close());

  it('is at risk without a backup, until the user says that it needs none', async () => {
    const text = await untilStatus(/^1 problem:\n {2}shop is at risk\n.*it has no backup/);
    expect(text).toContain('Nothing protects 1 of 2 applications: blog.');
    await follow(text, 'project protect', '--yes');
    await untilWell();
    const listed = await shop.run('docker openebs project ls');
    expect(listed).toMatch(/^PROJECT +STATE +UNDO +BACKUPS +REHEARSAL\nblog +running +none +none +never\n/);
    expect(listed).toMatch(/^shop +running +updates/m);
  });

  for (const [fault, app] of Object.entries({
    'has exited with code 3': { restart: 'no', command: ['sh', '-c', 'exit 3'] },
    'keeps restarting': { command: ['false'] },
    'is unhealthy': { healthcheck: { test: ['CMD', 'false'], interval: '1s', retries: 1 } },
    'cannot start': { command: ['missing-program'] },
  }))
    it(`is down if it ${fault} after an update, and the advised rollback ends that`, async () => {
      await deploy(app);
      const text = await untilStatus(
        new RegExp(`^1 problem:\\n {2}shop is down\\n.*shop-app-1 ${fault}\\n.*To undo its last update`),
      );
      expect(await shop.run('docker openebs project ls')).toMatch(/^shop +down /m);
      expect(await askAdmin(host, '/metrics')).toContain('openebs_project_down{project="shop"} 1');
      await follow(text, 'snapshot rollback', '--yes');
      await untilWell();
    });

  it('is down if a volume of another driver is missing at a start, and the advised start ends that', async () => {
    await shop.run(
      'mkdir /srv/share; docker volume create -o type=none -o o=bind -o device=/srv/share share',
    );
    await shop.write({
      'compose.yaml': {
        services: { app: idleService({ volumes: ['./data:/data', 'share:/share:ro'] }) },
        volumes: { share: { external: true } },
      },
    });
    await shop.run('docker compose up -d');
    await untilWell();
    const restart = await shop.try('mv /srv/share /srv/away; docker restart shop-app-1');
    expect(restart.stdout + restart.stderr).toContain('error while mounting volume');
    await untilStatus(/shop is down\n.*shop-app-1 cannot start\n.*"docker start shop-app-1"/);
    await shop.run('mv /srv/away /srv/share; docker start shop-app-1');
    await untilWell();
    await deploy({});
  });

  it('is no problem if the user has stopped it, although it ends with an error then', async () => {
    const command = ['sh', '-c', 'trap "exit 1" TERM; while :; do sleep 1; done'];
    await deploy({ restart: 'no', stop_signal: 'SIGTERM', command });
    await shop.run('docker compose stop');
    // A second container shows that the plugin has had its time to judge the first.
    await shop.run('docker run -d --name shop-z -l com.docker.compose.project=shop lab false');
    expect(await untilStatus(/shop-z has exited/)).not.toContain('shop-app-1');
    await shop.run('docker rm shop-z');
    await untilWell();
    expect(await shop.run('docker openebs project ls')).toMatch(/^shop +stopped /m);
    await shop.run('docker compose start');
  });

  it('is down after a crash, although it has once got a signal to reload', async () => {
    const command = ['sh', '-c', 'trap "sleep 12; exit 4" HUP; touch /ready; while :; do sleep 1; done'];
    await deploy({ restart: 'no', command });
    await shop.inside('app', 'until [ -e /ready ]; do sleep 0.1; done');
    await shop.run('docker kill -s HUP shop-app-1');
    await untilStatus(/shop-app-1 has exited with code 4/);
    await shop.run('docker start shop-app-1');
    await untilWell();
  });

  it('is warned before a volume is full, and the advice makes room', async () => {
    await createVolume(host, 'uploads', { size: '200M' });
    const fill = 'head -c $(($(stat -f -c "%a * %S" /data) - 12000000)) /dev/zero >/data/big; sync /data/big';
    await host.ok('run', '-d', '--name', 'files', '-v', 'uploads:/data', 'lab');
    await host.ok('exec', 'files', 'sh', '-ec', fill);
    await follow(await untilStatus(/files is at risk\n.*volume uploads: is nearly full/), 'volume update');
    await untilWell();
  });

  it('is at risk within an hour after its repository was emptied', async () => {
    await shop.run(`mkdir /srv/backups; docker openebs backup repo add nas /srv/backups
      docker openebs project protect -o backup=monthly:2 --yes`);
    await waitFor(
      'it has its backup',
      async () => /^\d{4}-/m.test(await shop.run("docker openebs project ls --format '{{.LastBackupAt}}'")),
      { everyMs: 2000 },
    );
    await waitFor(
      'the run has ended',
      async () => !(await shop.run('docker openebs operation ls')).includes('running'),
    );
    await shop.run('rm /srv/backups/snapshots/*');
    setPluginClock(host, Date.now() + 3_600_000);
    await follow(await untilStatus(/shop is at risk\n.*backups are gone/), 'backup create');
    await untilWell();
  });

  it('is rehearsed by itself in the next month', async () => {
    setPluginClock(host, Date.now() + 32 * 24 * 3_600_000);
    await waitFor(
      'it has been rehearsed',
      async () => /^shop .*restored in/m.test(await shop.run('docker openebs project ls')),
      { timeoutMs: LONG_WAIT_MS, everyMs: 3000 },
    );
    expect(await askAdmin(host, '/metrics')).toMatch(
      /openebs_project_last_rehearsal_time_seconds\{project="shop"\} [1-9]/,
    );
    setPluginClock(host, Date.now());
  });

  it('begins its days at the time that the user has chosen', async () => {
    await shop.run(`${blockOf('backups', 'DAY_START')}
      docker openebs project protect -o backup=daily:2 --yes`);
    await waitFor('the next run is known', async () => {
      const { projects } = JSON.parse(await askAdmin(host, '/v1/backup-plans')) as {
        projects: { nextAt: string }[];
      };
      expect(projects[0]?.nextAt).toMatch(/T19:30:00/);
      return true;
    });
  });
});
