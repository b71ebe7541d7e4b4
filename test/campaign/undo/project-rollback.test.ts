/** The plan of a project's rollback, one that keeps the data, and the wait for the application. */
import { afterAll, beforeAll, describe, expect } from 'vitest';
import type { RollbackPlan } from '../../../src/services/projects/project-requests.js';
import { Application, idleService, startApplicationHost } from '../../support/applications.js';
import { whyNoConda } from '../../support/conda.js';
import type { LabHost } from '../../support/lab.js';
import { blockOf } from '../../support/pages.js';
import { createSequence } from '../../support/sequence.js';

let host: LabHost;
let shop: Application;

const ROLLBACK = 'docker openebs snapshot rollback -p shop';
/** The database is healthy while its data is not newer than itself. The worker exits if the data says so. */
const composeFile = (version: string) => {
  const common = { environment: { VERSION: version }, volumes: ['data:/data', './config:/config'] };
  const healthcheck = { test: 'test $$(cat /data/schema) -le $$VERSION', interval: '1s', retries: 3 };
  const worker = ['sh', '-c', 'test -e /data/crash && exit 3; exec sleep 10000'];
  return {
    services: {
      db: idleService({ ...common, healthcheck }),
      worker: idleService({ ...common, command: worker, restart: 'no' }),
      task: idleService({ ...common, command: ['true'], restart: 'no' }),
    },
    volumes: { data: { driver: 'openebs:latest', driver_opts: { size: '64M' } } },
  };
};
const read = () => shop.inside('db', 'echo $VERSION $(cat /data/schema /data/orders /config/theme)');
const containers = () => shop.run('docker compose ps -aq');
const advised = (printed: string, start: string) =>
  `${new RegExp(`${start}: (.*)`).exec(printed)?.[1] ?? expect.fail(printed)} --yes`;

describe.skipIf(whyNoConda !== null)('the rollback of a project', () => {
  const it = createSequence();

  beforeAll(async () => {
    host = await startApplicationHost('rollback');
    shop = new Application(host, 'shop');
    await shop.write({ 'compose.yaml': composeFile('1'), 'config/theme': 'light\n' });
    await shop.run('docker compose up -d; docker wait shop-task-1');
    await shop.inside('db', 'echo 1 >/data/schema; echo tea >/data/orders');
    await shop.run('docker openebs snapshot create -p shop good --yes');
    await shop.write({ 'compose.yaml': composeFile('2') });
    await shop.run('docker compose up -d; docker wait shop-task-1');
    await shop.inside('db', 'echo cake >/data/orders; echo dark >/config/theme');
  });

  afterAll(() => host.close());

  it('shows its plan, and changes nothing without an answer', async () => {
    const before = await containers();
    const { code, stdout } = await shop.try(blockOf('undo', 'shop --dry-run'));
    expect(code).toBe(2);
    expect(stdout.match(/^sets aside .* shop_data, \/srv\/shop\/config$/gm)).toHaveLength(2);
    expect(JSON.parse(await shop.run(`${ROLLBACK} --dry-run --format json`)) as RollbackPlan).toMatchObject({
      snapshot: { name: 'good' },
      files: [{ path: '/srv/shop/compose.yaml' }],
      unchanged: [],
    });
    expect(await containers()).toBe(before);
    expect(await read()).toBe('2 1 cake dark');
    expect(await shop.run('docker openebs snapshot ls -p shop -q')).toBe('good');
  });

  it('takes back only the containers and files, and returns from there', async () => {
    const printed = await shop.run(`${blockOf('undo', 'shop --keep-data').trim()} --yes`);
    expect(await host.ok('inspect', '--format', '{{.State.Health.Status}}', 'shop-db-1')).toBe('healthy');
    expect(await read()).toBe('1 1 cake dark');
    const before = await containers();
    await shop.run('docker compose up -d; docker wait shop-task-1');
    expect(await containers()).toBe(before);
    await shop.inside('db', 'echo milk >/data/orders');
    await shop.run(advised(printed, 'to return to it'));
    expect(await read()).toBe('2 1 milk dark');
  });

  it('fails if the older version is unhealthy on migrated data, and its advice helps', async () => {
    await shop.inside('db', 'echo 2 >/data/schema');
    const { code, stdout } = await shop.try(`${ROLLBACK} --keep-data --yes`);
    expect(stdout).toContain('container shop-db-1 is unhealthy');
    expect(code).toBe(1);
    await shop.run(advised(stdout, 'take the data back too'));
    expect(await read()).toBe('1 1 tea light');
  });

  it('fails if a container exits, and the data stays rolled back', async () => {
    await shop.inside('db', 'touch /data/crash');
    await shop.run('docker openebs snapshot create -p shop bad --yes');
    await shop.inside('db', 'rm /data/crash; echo jam >/data/orders');
    const { code, stdout } = await shop.try(`${ROLLBACK} --yes`);
    expect(stdout).toContain('container shop-worker-1 has exited with code 3');
    expect(code).toBe(1);
    expect(await read()).toBe('1 1 tea light');
    await shop.run(advised(stdout, 'to return to it'));
    expect(await read()).toBe('1 1 jam light');
  });

  it('takes back only the data after rm -rf, although a snapshot has followed', async () => {
    await shop.inside('db', 'dd if=/dev/urandom of=/data/photos bs=1M count=8');
    await shop.run('docker openebs snapshot create -p shop full --yes');
    await shop.inside('db', 'rm -rf /data/* /config/*');
    await shop.run('docker openebs snapshot create -p shop emptied --yes; docker kill shop-worker-1');
    await shop.run('echo "# edited" >>compose.yaml');
    const before = await containers();
    const printed = await shop.run(`${blockOf('undo', 'shop --data-only').trim()} --yes`);
    expect(printed).toMatch(/^skipped +emptied /m);
    expect(await read()).toBe('1 1 jam light');
    await shop.inside('worker', 'test -s /data/photos');
    expect(await containers()).toBe(before);
    expect(await shop.run('cat compose.yaml')).toContain('# edited');
    expect(await shop.run(`${ROLLBACK} --data-only --dry-run`)).toMatch(/^snapshot +full /m);
  });

  it('asks for a single volume too, and its plan knows the containers that use it', async () => {
    const command = 'docker openebs snapshot rollback shop_data@good';
    expect((await shop.try(`${command} --dry-run`)).stdout).toContain('in use by');
    expect(await shop.run(`${command} --restart --dry-run`)).toMatch(/^back to .* ago$/m);
    expect((await shop.try(`${command} --restart`)).code).toBe(2);
    expect(await read()).toBe('1 1 jam light');
    await shop.run(`${command} --restart --yes`);
    expect(await read()).toBe('1 1 tea light');
  });
});
