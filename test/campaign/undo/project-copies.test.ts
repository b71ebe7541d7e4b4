/**
 * A project in a small pool that copies snapshots: what the provider and a rollback do before they stop a
 * container.
 */
import { expect, it, onTestFinished } from 'vitest';
import { withCli } from '../../support/cli.js';
import { ComposeProject, installCompose } from '../../support/compose-project.js';
import { whyNoConda } from '../../support/conda.js';
import { arm, disarm, startCrashHost } from '../../support/crash.js';
import { waitFor } from '../../support/exec.js';
import { askAdmin } from '../../support/product.js';

const POOL = '/var/lib/openebs/pools/small';

function composeFile(version: number, maxHold: string): object {
  return {
    services: {
      undo: { provider: { type: 'openebs', options: { 'max-hold': maxHold } } },
      db: { image: 'lab', depends_on: ['undo'], volumes: ['data:/data'] },
      app: { image: 'lab', depends_on: ['undo'], environment: { VERSION: version } },
    },
    volumes: { data: { driver: 'openebs', driver_opts: { size: '128M', pool: 'small' } } },
  };
}

it('refuses before it stops a container, and copies for a rollback while the project runs', async ({
  skip,
}) => {
  if (whyNoConda !== null) skip(whyNoConda);
  const host = await startCrashHost({ bootScript: withCli() });
  onTestFinished(() => host.close());
  await installCompose(host, '5.5.1');
  await host.shellOk(`truncate -s 1G /var/lib/small.img; mkfs.ext4 -q -m 0 /var/lib/small.img
    mkdir -p ${POOL}; mount -o loop /var/lib/small.img ${POOL}`);
  const shop = new ComposeProject(host, 'srv');
  const up = (version: number, maxHold = '10m', flags = '') => {
    shop.write('compose.yaml', composeFile(version, maxHold));
    return shop.try(`docker compose up -d ${flags}`);
  };
  const inDb = (script: string) => host.ok('exec', 'shop-db-1', 'sh', '-ec', script);
  const states = () =>
    host.ok('inspect', '-f', '{{.State.Running}} {{.State.StartedAt}}', 'shop-db-1', 'shop-app-1');
  const snapshots = async () => (await shop.run('docker openebs snapshot ls -p shop -q')).split('\n');
  const leave = (mib: number) =>
    host.shellOk(`rm -f ${POOL}/filler; sync -f ${POOL}
      fallocate -l $(($(df -m --output=avail ${POOL} | tail -1) - ${String(mib)}))M ${POOL}/filler`);

  expect(await up(1)).toMatchObject({ code: 0 });
  await inDb('head -c 60000000 /dev/urandom > /data/rows; echo old > /data/word; sync /data/rows');
  const untouched = await states();
  const refused = await up(2, '0s');
  expect(refused.stdout).toContain('could not write to shop_data for about');
  expect(refused.code).toBe(1);
  expect(await states()).toEqual(untouched);
  expect((await up(2, '0s', '--force-recreate')).stdout).toContain('took snapshot');
  await inDb('echo new > /data/word');
  expect((await up(3)).stdout).toMatch(/cannot write for about[^]*took snapshot/);

  // A snapshot must leave about 192 MiB free, so this is room for less than half a copy.
  await leave(215);
  const [good = '', second = ''] = await snapshots();
  expect((await up(4)).stdout).toContain('more free space');
  expect(await snapshots()).toEqual([good, second]);
  await shop.run(`docker openebs snapshot rm -p shop ${second}`);
  await leave(215);
  const before = await states();
  expect((await up(5)).stdout).toContain(`docker openebs snapshot rm -p shop ${good}`);
  expect(await states()).toEqual(before);
  expect(await snapshots()).toEqual([good]);
  await host.shellOk(`rm ${POOL}/filler; sync -f ${POOL}`);

  arm(host, { action: 'wait', point: 'after rollback: preparing the data' });
  const canceled = shop.try('docker openebs snapshot rollback -p shop');
  const operations = () => shop.run('docker openebs operation ls');
  await waitFor('the rollback copies', async () =>
    / rollback +project shop .*running +preparing/.test(await operations()),
  );
  const [id = ''] = /^\w+(?= +project rollback .* running)/m.exec(await operations()) ?? [];
  await shop.run(`docker openebs operation cancel ${id}`);
  disarm(host);
  expect((await canceled).stdout).toContain('was canceled');
  expect(await states()).toEqual(before);
  expect(await inDb('cat /data/word')).toBe('new');

  await shop.run('docker openebs snapshot rollback -p shop');
  expect(await inDb('cat /data/word')).toBe('old');
  expect(await askAdmin(host, '/metrics')).toContain(
    'openebs_events_total{type="project",action="rollback"} 1',
  );
  await waitFor('the journal has the rollback', async () =>
    (await shop.run('docker openebs events --type project --action rollback')).includes(`shop@${good}`),
  );

  // Without room for a copy, a rollback exchanges the data with its snapshot, also in a pool that is full.
  const rollBack = (name: string) => shop.run(`docker openebs snapshot rollback -p shop --at ${name}`);
  const wayBack = (output: string) => /to return to it: .* (\S+)$/m.exec(output)?.[1] ?? '';
  await inDb('echo newest > /data/word; sync /data/word');
  await leave(20);
  const exchange = await rollBack(good);
  expect(exchange).toContain(`shop_data@${good} became the live data`);
  expect(await inDb('cat /data/word')).toBe('old');
  const back = await rollBack(wayBack(exchange));
  expect(await inDb('cat /data/word')).toBe('newest');
  await rollBack(wayBack(back));
  expect(await inDb('cat /data/word')).toBe('old');
  await leave(215);
  const [, remedy = 'false'] = /ways back for good: "(.*?)"/.exec((await up(6)).stdout) ?? [];
  await shop.run(remedy);
  expect((await up(6)).stdout).toContain('took snapshot');
}, 900_000);
