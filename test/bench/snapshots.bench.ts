/** Measures snapshots on the host that stores and uses a volume. postgres.bench.ts and copy.bench.ts have more figures. */
import { afterAll, beforeAll, expect, test } from 'vitest';
import type { LabHost } from '../support/lab.js';
import { createVolume, inside, NO_TRASH, startIdle, startProductHost, statusOf } from '../support/product.js';
import { heldMsOf, makeSharingPool, takeSnapshot } from '../support/snapshots.js';
import { atMost, median, report, sized, timedMs } from './table.js';

const ROUNDS = sized(5, 1);
const DATA_MIB = sized(1024, 8);
let host: LabHost;

beforeAll(async () => {
  host = await startProductHost({ name: 'snapshot-bench' }, NO_TRASH);
  await makeSharingPool(host, 'instant', '20G');
});

afterAll(async () => {
  await host.close();
  report('snapshots');
});

test('measures a snapshot that shares blocks', async () => {
  await createVolume(host, 'shared', { size: '10G', pool: 'instant' });
  await startIdle(host, 'shared', 'shared');
  await inside(host, 'shared', `dd if=/dev/urandom of=/data/file bs=1M count=${String(DATA_MIB)} conv=fsync`);
  const [total, held]: [number[], number[]] = [[], []];
  for (let round = 0; round < ROUNDS; round += 1) {
    const name = `s${String(round)}`;
    await inside(host, 'shared', 'date > /data/note');
    total.push(await timedMs(() => takeSnapshot(host, 'shared', name)));
    held.push(await heldMsOf(host, `shared@${name}`));
  }
  atMost('snapshot of a mounted 10 GiB volume', median(total), { bar: 200, unit: 'ms', yardstick: '' });
  atMost('writers held, fresh volume', median(held), { bar: 100, unit: 'ms', yardstick: '' });
});

test('measures a clone of the first of these snapshots', async () => {
  const times: number[] = [];
  for (let round = 0; round < ROUNDS; round += 1) {
    const name = `clone${String(round)}`;
    times.push(await timedMs(() => createVolume(host, name, { size: '10G', from: 'shared@s0' })));
    expect(await statusOf(host, name)).toMatchObject({ state: 'ready' });
  }
  atMost('clone of a snapshot of 10 GiB, ready to mount', median(times), {
    bar: 1000,
    unit: 'ms',
    yardstick: '',
  });
});
