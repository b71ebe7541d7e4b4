/** Measures `project clone` of three services with 10 GiB of data, against their own `compose up`. */
import { afterAll, expect, test } from 'vitest';
import { Application, applicationHost } from '../support/applications.js';
import { whyNoConda } from '../support/conda.js';
import { sleep } from '../support/exec.js';
import { makeSharingPool } from '../support/snapshots.js';
import { atMost, median, report, sized, timedMs } from './table.js';

const SERVICES = ['db', 'cache', 'web'];
const POOL = '/var/lib/openebs/pools/instant';
const ROUNDS = sized(7, 1);
const DATA_MIB = sized(10 * 1024, 64);

afterAll(() => {
  report('project-clone');
});

test('measures the clone of a project', async ({ skip }) => {
  if (whyNoConda !== null) skip(whyNoConda);
  const host = await applicationHost('clone-bench');
  // The data, and room for the original and for the clone to overwrite it: the pool demands that of a clone.
  await makeSharingPool(host, 'instant', '48G');
  const shop = new Application(host, 'shop');
  const serviceOf = (name: string) => ({
    image: 'lab',
    pull_policy: 'never',
    stop_signal: 'SIGKILL',
    volumes: [`${name}:/data`],
    ...(name === 'web' && { ports: ['8080:80'], depends_on: ['db', 'cache'] }),
  });
  const volumeOf = (name: string) => ({
    driver: 'openebs:latest',
    driver_opts: { pool: 'instant', size: name === 'db' ? '12G' : '1G' },
  });
  await shop.write({
    'compose.yaml': {
      services: Object.fromEntries(SERVICES.map((name) => [name, serviceOf(name)])),
      volumes: Object.fromEntries(SERVICES.map((name) => [name, volumeOf(name)])),
    },
  });
  await shop.run('docker compose up -d; docker openebs project protect --yes -o backup=none');
  await shop.run(
    `docker exec shop-db-1 dd if=/dev/zero of=/data/rows bs=1M count=${String(DATA_MIB)} oflag=direct conv=fsync`,
  );
  const usedMiB = async () =>
    Number(await host.shellOk(`sync -f ${POOL}; df --output=used -m ${POOL} | tail -1`));
  // Zeros that have become holes would make any clone cheap.
  expect(await usedMiB()).toBeGreaterThanOrEqual(DATA_MIB);

  const [ups, clones, growths] = [[], [], []] as [number[], number[], number[]];
  const measureUps = async () => {
    for (let round = 0; round < ROUNDS; round += 1) {
      await shop.run('docker compose down');
      ups.push(await timedMs(() => shop.run('docker compose up -d')));
    }
  };
  await measureUps();
  // Not in turns: the plugin still works on each `up` when that has returned.
  for (let round = 0; round < ROUNDS; round += 1) {
    // And on the removal of the last copy, whose 10 GiB xfs frees in the background.
    await sleep(sized(3000, 0));
    const before = await usedMiB();
    clones.push(await timedMs(() => shop.run('docker openebs project clone --as staging --yes')));
    growths.push((await usedMiB()) - before);
    expect(await new Application(host, 'staging').inside('db', 'stat -c %s /data/rows')).toBe(
      String(DATA_MIB * 2 ** 20),
    );
    await shop.run('docker openebs project rm --force staging');
  }
  // The speed of the machine may have changed since the first ones.
  await sleep(sized(3000, 0));
  await measureUps();
  atMost('clone of a project with 10 GiB', median(clones), {
    unit: 'ms',
    goal: 2 * median(ups),
    yardstick: `twice its own "compose up", ${median(ups).toFixed(0)} ms`,
  });
  atMost('space for that clone', Math.max(...growths), {
    unit: 'MiB',
    goal: DATA_MIB / 100,
    yardstick: '1 % of its data',
  });
}, 1_200_000);
