/**
 * Compares volumes on the host that stores their data with volumes of Docker's local driver on the same disk.
 */
import { afterAll, beforeAll, test } from 'vitest';
import type { LabHost } from '../support/lab.js';
import { createVolume, NO_TRASH, startIdle, startProductHost, statusOf } from '../support/product.js';
import { fio, type Job, JOBS, nameOf, unitOf, writeFile } from './fio.js';
import { atLeast, atMost, median, report, sized, timedMs } from './table.js';

const ROUNDS = sized(3, 1);
/** Of each round of fio. */
const SECONDS = 1;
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

/**
 * Each request to a loop device passes through a thread of the kernel. At depth 1, nothing hides that delay.
 */
const MOUNT_LOOP = `
  cd /var/lib; mkdir loop; truncate -s 2G loop.img; mkfs.ext4 -q -b 4096 loop.img
  mount -o loop,noinit_itable loop.img loop
  losetup --direct-io=on "$(findmnt -no SOURCE loop)"`;

/**
 * Returns the medians of the volume and of another container. They take turns, because the speed of a disk
 * changes within seconds.
 */
async function compareWith(other: string, job: Job): Promise<[number, number]> {
  const ours: number[] = [];
  const theirs: number[] = [];
  for (let round = 0; round < ROUNDS; round += 1) {
    ours.push(await fio(host, 'openebs', job, SECONDS));
    theirs.push(await fio(host, other, job, SECONDS));
  }
  return [median(ours), median(theirs)];
}

test('measures reads and writes', async () => {
  await host.ok('volume', 'create', 'on-local');
  await createVolume(host, 'on-openebs', { size: '2G' });
  await host.shellOk(MOUNT_LOOP);
  for (const [name, source] of Object.entries({
    local: 'on-local',
    openebs: 'on-openebs',
    loop: '/var/lib/loop',
  })) {
    await startIdle(host, name, source);
    await writeFile(host, name);
  }
  for (const job of JOBS) {
    const other = job.depth === 1 ? 'loop' : 'local';
    const [ours, theirs] = await compareWith(other, job);
    const directory = other === 'local' ? theirs : await fio(host, 'local', job, SECONDS);
    const loop = other === 'loop' ? `a loop device made by hand (${theirs.toFixed(0)}); ` : '';
    atLeast(`own host: ${nameOf(job)}`, ours, {
      goal: 0.8 * theirs,
      unit: unitOf(job),
      yardstick: `80 % of ${loop}a plain directory (${directory.toFixed(0)})`,
    });
  }
  await host.ok('rm', '-f', 'loop', ...DRIVERS);
  await host.shellOk('umount /var/lib/loop');
  await host.ok('volume', 'rm', ...DRIVERS.map((driver) => `on-${driver}`));
});

/** ext4 counts its mounts. */
async function countMounts(volume: string): Promise<number> {
  const { id } = await statusOf(host, volume);
  const header = await host.shellOk(`dumpe2fs -h /var/lib/openebs/pools/default/${id}/disk.img`);
  return Number(/^Mount count: +(\d+)/m.exec(header)?.[1]);
}

test('measures the start of a container with eight volumes', async () => {
  const mounts: number[] = [];
  const started: Record<string, number> = {};
  const restarted: Record<string, number> = {};
  const paths = EIGHT.map((number) => `/data${String(number)}`);
  // As for each database, the image has the paths. Docker then also mounts each volume to copy its files.
  await host.shellOk(`docker run --name base --network none lab mkdir ${paths.join(' ')}
    docker commit --change "CMD $(docker inspect -f '{{json .Config.Cmd}}' lab)" base with-paths; docker rm base`);
  for (const driver of DRIVERS) {
    const starts: number[] = [];
    const restarts: number[] = [];
    for (let round = 0; round < ROUNDS; round += 1) {
      const volumes = EIGHT.map((number) => `${driver}-${String(round)}-${String(number)}`);
      for (const volume of volumes)
        await (driver === 'local' ? host.ok('volume', 'create', volume) : createVolume(host, volume));
      const binds = volumes.flatMap((volume, index) => ['-v', `${volume}:${paths[index]!}`]);
      starts.push(
        await timedMs(() =>
          host.ok('run', '-d', '--name', 'eight', '--network', 'none', ...binds, 'with-paths'),
        ),
      );
      if (driver === 'openebs') mounts.push(await countMounts(volumes[0]!));
      restarts.push(await timedMs(() => host.ok('restart', '-t', '0', 'eight')));
      await host.ok('rm', '-f', 'eight');
      await host.ok('volume', 'rm', ...volumes);
    }
    started[driver] = median(starts);
    restarted[driver] = median(restarts);
  }
  atMost('eight volumes: mounts of each for a new container', Math.max(...mounts), {
    goal: 1,
    unit: '',
    yardstick: 'fixed',
  });
  for (const [name, times] of Object.entries({ start: started, restart: restarted })) {
    const { local = NaN, openebs = NaN } = times;
    atMost(`eight volumes: ${name} of the container`, openebs, {
      goal: 1.5 * local,
      unit: 'ms',
      yardstick: `1.5 x with volumes of the local driver (${local.toFixed(0)} ms)`,
    });
  }
});
