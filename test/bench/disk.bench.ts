/** Compares volumes on the host that stores their data with volumes of Docker's local driver on the same disk. */
import { afterAll, beforeAll, test } from 'vitest';
import type { LabHost } from '../support/lab.js';
import { createVolume, NO_TRASH, startIdle, startProductHost } from '../support/product.js';
import { fio, writeFile } from './fio.js';
import { atLeast, atMost, median, report, sized, timedMs } from './table.js';

const ROUNDS = sized(7, 1);
const EIGHT = Array.from({ length: sized(8, 1) }, (_, index) => index + 1);
const DRIVERS = ['local', 'openebs'] as const;
let host: LabHost;

beforeAll(async () => {
  host = await startProductHost({ name: 'disk' }, NO_TRASH);
});

afterAll(async () => {
  await host.close();
  report('disk');
});

test('measures reads and writes', async () => {
  await host.ok('volume', 'create', 'on-local');
  await createVolume(host, 'on-openebs', { size: '2G' });
  for (const driver of DRIVERS) {
    await startIdle(host, driver, `on-${driver}`);
    await writeFile(host, driver);
  }
  for (const [rw, block, depth, share] of [
    ['randwrite', '4k', 1, 0.6],
    ['randwrite', '4k', 32, 0.8],
    ['randread', '4k', 1, 0.8],
    ['randread', '4k', 32, 0.8],
    ['write', '1M', 4, 0.8],
    ['read', '1M', 4, 0.8],
  ] as const) {
    const job = { rw, block, depth };
    // Alternates between the two, because the speed of the disk changes over minutes.
    const rounds: Record<'plain' | 'volume', { iops: number; mibs: number }>[] = [];
    for (let round = 0; round < sized(2, 1); round += 1)
      rounds.push({ plain: await fio(host, 'local', job), volume: await fio(host, 'openebs', job) });
    const unit = block === '4k' ? 'IOPS' : 'MiB/s';
    const of = (side: 'plain' | 'volume') =>
      rounds.reduce((sum, round) => sum + round[side][unit === 'IOPS' ? 'iops' : 'mibs'], 0) / rounds.length;
    atLeast(`own host: ${block} ${rw}, depth ${String(depth)}`, of('volume'), {
      bar: share * of('plain'),
      unit,
      yardstick: `${String(100 * share)} % of a plain directory (${of('plain').toFixed(0)})`,
    });
  }
  await host.ok('rm', '-f', ...DRIVERS);
  await host.ok('volume', 'rm', ...DRIVERS.map((driver) => `on-${driver}`));
});

test('measures the start of a container with eight volumes', async () => {
  const started: Record<string, number> = {};
  const restarted: Record<string, number> = {};
  for (const driver of DRIVERS) {
    const starts: number[] = [];
    const restarts: number[] = [];
    for (let round = 0; round < ROUNDS; round += 1) {
      const volumes = EIGHT.map((number) => `${driver}-${String(round)}-${String(number)}`);
      for (const volume of volumes)
        await (driver === 'local' ? host.ok('volume', 'create', volume) : createVolume(host, volume));
      const binds = volumes.flatMap((volume) => ['-v', `${volume}:/${volume}`]);
      starts.push(
        await timedMs(() => host.ok('run', '-d', '--name', 'eight', '--network', 'none', ...binds, 'lab')),
      );
      restarts.push(await timedMs(() => host.ok('restart', '-t', '0', 'eight')));
      await host.ok('rm', '-f', 'eight');
      await host.ok('volume', 'rm', ...volumes);
    }
    started[driver] = median(starts);
    restarted[driver] = median(restarts);
  }
  for (const [name, times] of Object.entries({ start: started, restart: restarted })) {
    const { local = NaN, openebs = NaN } = times;
    atMost(`eight volumes: ${name} of the container`, openebs, {
      bar: 2 * local,
      unit: 'ms',
      yardstick: `2 x with volumes of the local driver (${local.toFixed(0)} ms)`,
    });
  }
});
