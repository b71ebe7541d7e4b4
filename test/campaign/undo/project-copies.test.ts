/** The rollback of a project in a small pool that copies snapshots. */
import { expect, it, onTestFinished } from 'vitest';
import { withCli } from '../../support/cli.js';
import { ComposeProject, installCompose } from '../../support/compose-project.js';
import { whyNoConda } from '../../support/conda.js';
import { arm, disarm, hasFired, startCrashHost } from '../../support/crash.js';
import { waitFor } from '../../support/exec.js';
import { askAdmin } from '../../support/product.js';

const POOL = '/var/lib/openebs/pools/small';

function composeFile(version: number): object {
  return {
    services: {
      db: { image: 'lab', volumes: ['data:/data'] },
      app: { image: 'lab', environment: { VERSION: version } },
    },
    volumes: { data: { driver: 'openebs', driver_opts: { size: '128M', pool: 'small' } } },
  };
}

it('copies for a rollback while the project runs, and exchanges the data in a full pool', async ({
  skip,
}) => {
  if (whyNoConda !== null) skip(whyNoConda);
  const host = await startCrashHost({ bootScript: withCli() });
  onTestFinished(() => host.close());
  await installCompose(host, '5.5.1');
  await host.shellOk(`truncate -s 1G /var/lib/small.img; mkfs.ext4 -q -m 0 /var/lib/small.img
    mkdir -p ${POOL}; mount -o loop /var/lib/small.img ${POOL}`);
  const shop = new ComposeProject(host, 'srv');
  const up = (version: number) => {
    shop.write('compose.yaml', composeFile(version));
    return shop.run('docker compose up -d');
  };
  const inDb = (script: string) => host.ok('exec', 'shop-db-1', 'sh', '-ec', script);
  const states = () =>
    host.ok('inspect', '-f', '{{.State.Running}} {{.State.StartedAt}}', 'shop-db-1', 'shop-app-1');
  const leave = (mib: number) =>
    host.shellOk(`rm -f ${POOL}/filler; sync -f ${POOL}
      fallocate -l $(($(df -m --output=avail ${POOL} | tail -1) - ${String(mib)}))M ${POOL}/filler`);

  await up(1);
  await inDb('head -c 60000000 /dev/urandom > /data/rows; echo old > /data/word; sync /data/rows');
  const good = 'good';
  await shop.run(`docker openebs snapshot create -p shop ${good} --yes`);
  await up(2);
  await inDb('echo new > /data/word');
  const before = await states();

  arm(host, { action: 'wait', point: 'after rollback: preparing the data' });
  const canceled = shop.try('docker openebs snapshot rollback -p shop --yes');
  const operations = () => shop.run('docker openebs operation ls');
  const early = await Promise.race([canceled, waitFor('the rollback has copied', () => hasFired(host))]);
  expect(early).toBe(true);
  const [id = ''] = /^\w+(?= +project rollback .* running)/m.exec(await operations()) ?? [];
  await shop.run(`docker openebs operation cancel ${id}`);
  disarm(host);
  expect((await canceled).stdout).toContain('was canceled');
  expect(await states()).toEqual(before);
  expect(await inDb('cat /data/word')).toBe('new');

  await shop.run('docker openebs snapshot rollback -p shop --yes');
  expect(await inDb('cat /data/word')).toBe('old');
  expect(await askAdmin(host, '/metrics')).toContain(
    'openebs_events_total{type="project",action="rollback"} 1',
  );
  await waitFor('the journal has the rollback', async () =>
    (await shop.run('docker openebs events --type project --action rollback')).includes(`shop@${good}`),
  );

  // Without room for a copy, a rollback exchanges the data with its snapshot, also in a pool that is full.
  const rollBack = (name: string) => shop.run(`docker openebs snapshot rollback -p shop --at ${name} --yes`);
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
}, 900_000);
