/** What is no update, and what the snapshot of an update does when something fails or is pruned. */
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { Application, idleService, startApplicationHost } from '../../support/applications.js';
import { openebs, openebsOk } from '../../support/cli.js';
import { whyNoConda } from '../../support/conda.js';
import { killAt, startCrashHost } from '../../support/crash.js';
import { waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { blockOf } from '../../support/pages.js';
import { untilUsable } from '../../support/product.js';
import { inSnapshot } from '../../support/snapshots.js';
import { replaceOverApi, updatesOf } from '../../support/updates.js';

const composeFile = {
  services: {
    app: idleService({
      image: 'shop',
      command: ['sh', '-c', 'echo $$VERSION >/data/version; exec sleep 100000'],
      volumes: ['./data:/data', './config:/config'],
    }),
    db: idleService({ volumes: ['db:/data'] }),
  },
  volumes: { db: { driver: 'openebs', driver_opts: { size: '64M', pool: 'instant' } } },
};
const PRUNE = 'docker system prune --all --force --filter label=version';

let host: LabHost;
let shop: Application;
let version = 0;

/** Gives the tag to a new image, as a pull does. */
async function pull(): Promise<void> {
  version += 1;
  const id = await host.ok('create', 'lab');
  const changes = [`ENV VERSION=${String(version)}`, `LABEL version=${String(version)}`];
  await host.ok('commit', ...changes.flatMap((one) => ['--change', one]), id, 'shop');
  await host.ok('rm', id);
}

const read = () => shop.inside('app', 'echo $VERSION $(cat /data/order)');
const order = (text: string) => shop.inside('app', `echo ${text} >/data/order`);
const newest = async () => (await updatesOf(host, 'shop')).at(-1);
const pins = async () =>
  (await host.ok('ps', '-q', '--filter', 'name=openebs-undo-')).split('\n').filter(Boolean);
const rollBack = (flags = '') => shop.run(`docker openebs snapshot rollback -p shop --yes ${flags}`);
const problems = async () => (await openebs(host, 'status')).stdout.replaceAll(/\s+/g, ' ');

describe.skipIf(whyNoConda !== null)('a protected project', () => {
  beforeAll(async () => {
    host = await startApplicationHost('updates', {}, '5.5.1', startCrashHost);
    await untilUsable(host);
    shop = new Application(host, 'shop');
    await openebsOk(host, 'pool create instant --size 2G');
    await shop.write({ 'compose.yaml': composeFile, 'config/settings': 'old' });
    await pull();
    await shop.run(`docker compose up -d
      docker openebs project protect shop --yes -o backup=none --pool instant --convert ./data -o size=64M`);
  });

  afterAll(() => host.close());

  it('gets no snapshot for a restart, a reboot, a job, or an up that changes nothing', async () => {
    await shop.run(`docker compose restart; docker compose up -d; docker compose up -d --force-recreate
      docker compose down; docker compose up -d; docker compose run --rm -T app true </dev/null`);
    await host.reboot();
    await waitFor('the project runs', () => shop.inside('app', 'echo runs'), { ignoreErrors: true });
    await openebsOk(host, 'project inspect shop').catch(() => '');
    expect(await updatesOf(host, 'shop')).toEqual([]);
    await waitFor(
      'both images have a pin, because no registry has them',
      async () => (await pins()).length === 2,
    );
  });

  it('gets one for a migration and the up that follows, and is rolled back after a prune', async () => {
    await order('tea');
    const former = String(version);
    await pull();
    await shop.run(`docker compose run --rm -T app sh -c 'echo migrated >/data/order' </dev/null
      docker compose up -d; ${PRUNE}`);
    expect(await updatesOf(host, 'shop')).toMatchObject([{ update: { services: ['app'], isLate: false } }]);
    await shop.inside('app', 'echo new >/config/settings');
    await rollBack();
    expect(await read()).toBe(`${former} tea`);
    expect(await shop.run('cat config/settings')).toBe('old');
    expect(await updatesOf(host, 'shop')).toHaveLength(1);
    await shop.run(PRUNE);
    const listed = await openebsOk(host, 'snapshot ls -p shop');
    expect(listed).toMatch(/^before-rollback-\S+ .* yes /m);
  });

  it('keeps the former image from an updater that removes it by force', async () => {
    await order('cake');
    const [former, image] = [await read(), await host.ok('inspect', '-f', '{{.Image}}', 'shop-app-1')];
    await pull();
    await replaceOverApi(host, 'shop-app-1', { Env: [] });
    expect(await host.docker('rmi', '--force', image)).toMatchObject({ code: 1 });
    await order('changed');
    await rollBack();
    expect(await read()).toBe(former);
  });

  it('waits with an update for a slow snapshot, while the former container writes', async () => {
    const slow = new Application(host, 'slow');
    const write =
      'trap "echo stopped >/data/log; exit" TERM; echo $$V >/data/version; while :; do date >/data/log; sleep 0.1; done';
    const app = idleService({
      stop_signal: 'SIGTERM',
      stop_grace_period: '60s',
      environment: { V: '${V}' },
      command: ['sh', '-c', write],
      volumes: ['data:/data'],
    });
    await slow.write({
      'compose.yaml': { services: { app }, volumes: { data: composeFile.volumes.db } },
      '.env': 'V=1',
    });
    await slow.run(
      'docker compose up -d; docker openebs project protect --yes -o backup=none; echo V=2 >.env',
    );
    // The pause is the fault: it is longer than the lease of a hold.
    await slow.run(
      'docker pause openebs-keeper; (sleep 13; docker unpause openebs-keeper) & docker compose up -d; wait',
    );
    const [snapshot] = await updatesOf(host, 'slow');
    expect(snapshot?.update).toEqual({ services: ['app'], isLate: false });
    expect(await inSnapshot(host, `slow_data@${snapshot!.name}`, 'cat version')).toBe('1');
    expect(await slow.inside('app', 'cat /data/version')).toBe('2');
    await slow.run('docker openebs project unprotect --yes; docker compose down');
  });

  it('gets a snapshot for each of several updates in a row, and the plan counts them', async () => {
    const quick = new Application(host, 'quick');
    const command = ['sh', '-c', 'echo $$V >/data/version; exec sleep 100000'];
    const app = idleService({ environment: { V: '${V}' }, command, volumes: ['data:/data'] });
    await quick.write({
      'compose.yaml': { services: { app }, volumes: { data: composeFile.volumes.db } },
      '.env': 'V=0',
    });
    await quick.run(`docker compose up -d; docker openebs project protect --yes -o backup=none
      for V in 1 2 3 4; do echo V=$V >.env; docker compose up -d; docker compose exec -T app true </dev/null; done`);
    const updates = await updatesOf(host, 'quick');
    expect(updates.map(({ update }) => update?.isLate)).toEqual([false, false, false, false]);
    const printed = await quick.run(
      `docker openebs snapshot rollback -p quick --yes --at ${updates[1]!.name}`,
    );
    expect(printed).toMatch(/^undoes +3 updates:$/m);
    expect(await quick.inside('app', 'echo $V')).toBe('1');
    expect(await inSnapshot(host, `quick_data@${updates[3]!.name}`, 'cat version')).toBe('3');
    await quick.run('docker openebs project unprotect --yes; docker compose down');
  });

  it('is updated although its snapshot hangs, and status says so', async () => {
    await pull();
    await shop.run('docker pause openebs-keeper; docker compose up -d');
    await order('milk');
    expect(await read()).toBe(`${String(version)} milk`);
    expect(await newest()).toMatchObject({ update: { isLate: true, failure: expect.any(String) as string } });
    await host.ok('unpause', 'openebs-keeper');
    expect(await problems()).toMatch(
      /the update of app at \S+ has no snapshot of its data: .*no progress for 20s/,
    );
    await shop.run('docker openebs snapshot create -p shop');
    expect(await problems()).not.toContain('has no snapshot of its data');
  });

  it.for([
    'after urgent freeze',
    'after update was noticed',
    'after update has committed its captures',
  ] as const)('says that an update has no data if the plugin is killed %s', async (point) => {
    const [last, former] = [await newest(), String(version)];
    await pull();
    await killAt(host, point, () => shop.try('docker compose up -d'));
    await untilUsable(host);
    await shop.run('docker compose up -d');
    const found = await waitFor('the update has its manifest', async () => {
      const one = await newest();
      return one?.name === last?.name ? undefined : one;
    });
    expect(found.update).toMatchObject({ isLate: true, failure: expect.any(String) as string });
    await order(point.replaceAll(' ', '-'));
    const refused = await shop.try(`docker openebs snapshot rollback -p shop --yes --at ${found.name}`);
    expect(refused).toMatchObject({ code: 1, stdout: expect.stringContaining('it has no data') as string });
    expect(await rollBack('--dry-run')).toMatch(new RegExp(`^skipped +${found.name} `, 'm'));
    await rollBack('--keep-data');
    expect(await read()).toBe(`${former} ${point.replaceAll(' ', '-')}`);
    version = Number(former);
  });

  it('does not call a snapshot "before update" after a migration that ran without the plugin', async () => {
    const last = await newest();
    await pull();
    // Compose itself would ask the plugin for the volume of the other service.
    const labels = [
      'project=shop',
      'service=app',
      'oneoff=True',
      'image=$(docker images -q --no-trunc shop)',
    ];
    await shop.run(`docker plugin disable --force openebs
      docker run --rm ${labels.map((one) => `-l com.docker.compose.${one}`).join(' ')} shop true
      docker plugin enable openebs`);
    await untilUsable(host);
    await waitFor('the plugin has noticed the migration', async () => (await newest())?.name !== last?.name);
    await shop.run('docker compose up -d');
    const found = (await updatesOf(host, 'shop')).filter(({ createdAt }) => createdAt > last!.createdAt);
    expect(found).toMatchObject([{ update: { isLate: true, failure: expect.any(String) as string } }]);
  });

  it('keeps the tag of an image in use through a prune', async () => {
    // A prune spares only the last tag in the alphabet.
    await shop.run(`docker compose up -d; docker tag shop app; docker run -d --name app app
      docker rmi --force shop; ${PRUNE}`);
    await shop.run('docker tag app shop; docker rm -f app; docker rmi app');
    const image = await host.ok('images', '-q', 'shop');
    const isKept = async () => (await host.ok('images', '-q', '0.openebs/kept')).includes(image);
    await waitFor('the plugin has tagged it again', isKept);
  });

  it.each(['rollback -p shop --yes', 'create -p shop'])(
    'gets a new one after "snapshot %s", although the container of the last update has never started',
    async (words) => {
      await pull();
      await shop.run(`docker compose create; docker openebs snapshot ${words}`);
      const last = await newest();
      await pull();
      await shop.run('docker compose up -d');
      const { name, update } = (await newest())!;
      expect(name).not.toBe(last!.name);
      expect(update?.failure).toBeUndefined();
    },
  );

  it('brings back a mounted file as the former containers ran with it, and pins the image of one that ends', async () => {
    const site = new Application(host, 'site');
    const command = ['sh', '-c', '[ -e /data/quit ] || exec sleep 100000'];
    const app = idleService({
      image: 'shop',
      restart: 'no',
      command,
      volumes: ['./data:/data', './conf:/conf:ro'],
    });
    await site.write({
      'compose.yaml': { services: { app, worker: idleService() } },
      conf: 'first',
      'data/order': 'tea',
    });
    await site.run(`docker compose up -d; docker openebs project protect --yes -o backup=none -o size=64M
      echo live >conf; docker compose restart`);
    const stored = '/var/lib/openebs/projects/site/definition.json';
    await waitFor('the plugin has noticed the restart', async () =>
      (await site.run(`cat ${stored}`)).includes('restartedAt'),
    );
    await pull();
    await site.run(
      `echo next >conf; docker compose restart worker; touch data/quit
      docker openebs snapshot create -p site; docker compose up -d`,
    );
    expect(await site.run('docker openebs snapshot rollback -p site --yes')).toMatch(
      /NOT RUNNING.*site-app-1/,
    );
    expect(await site.run('cat conf')).toBe('live');
    await waitFor(
      'the image has its pin',
      async () => (await host.ok('ps', '-q', '-f', 'name=openebs-undo-site')) !== '',
    );
    await site.run('docker openebs project unprotect --yes; docker compose down');
  });

  it('follows the option updates, and leaves no pin after unprotect', async () => {
    const [ten = '', none = ''] = blockOf('undo', 'updates=10').split('\n');
    await shop.run(`${none} --yes`);
    const before = await updatesOf(host, 'shop');
    await pull();
    await shop.run('docker compose up -d');
    expect(await updatesOf(host, 'shop')).toEqual(before);
    await shop.run(`${ten} --yes`);
    await pull();
    await shop.run('docker compose up -d');
    expect(await updatesOf(host, 'shop')).toHaveLength(before.length + 1);
    await waitFor('the former image has a pin too', async () => (await pins()).length === 3);
    await shop.run('docker openebs project unprotect shop --yes');
    await waitFor('the pins are gone', async () => (await pins()).length === 0);
  });
});
