/** The holes of a mounted image (plugin/roles/pool-balloon.c), on a small ext4 disk. */
import { spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync, statSync } from 'node:fs';
import { afterAll, afterEach, beforeAll, beforeEach, expect, it } from 'vitest';
import { provideKeeperPrograms } from '../../support/keeper.js';
import { run } from '../../support/real-pools.js';

const MIB = 2 ** 20;
const root = mkdtempSync('/var/tmp/pool-balloon-');
const [image, pool] = [`${root}/disk/pool.xfs`, `${root}/pool`];
const balloon = `${pool}/.openebs-balloon`;
const sh = (script: string) => run('sh', '-ec', `cd ${root}; ${script}`);

/** A lab host that starts meanwhile gets a copy of these mounts, so each boot has new loop devices. */
const MOUNT = 'mount -o loop,nouuid disk/pool.xfs pool';
const UNMOUNT = 'umount --lazy pool disk';

beforeAll(() => provideKeeperPrograms(`${root}/programs`));
afterAll(() => {
  rmSync(root, { recursive: true });
});

beforeEach(() => {
  sh(`mkdir -p disk pool; truncate -s 700M disk.img; mkfs.ext4 -q -m 0 -b 4096 disk.img; mount -o loop disk.img disk
    fallocate -l 512M disk/pool.xfs; mkfs.xfs -q -K -s size=4096 disk/pool.xfs; ${MOUNT}
    for n in 1 2 3; do head -c 1M /dev/urandom >pool/kept$n; sync pool/kept$n; fallocate -l 100M pool/peak$n; done
    sha256sum pool/kept* >sums; sync -f pool; rm pool/peak*; fsfreeze -f pool; fsfreeze -u pool`);
});
afterEach(() => {
  sh(`${UNMOUNT}; rm disk.img`);
});

function command(...bytes: number[]): string[] {
  const device = run('findmnt', '-no', 'SOURCE', pool);
  return ['openebs-mounter', 'pool', 'balloon', image, device, pool, ...bytes.map(String)];
}
const resize = (...bytes: number[]) => run('env', ...command(...bytes));
const allocatedMib = () => Math.round((statSync(image).blocks * 512) / MIB);

/** Returns the holes of the image that the balloon does not own, as ranges of sectors. */
function writableHoles(): string[] {
  const rangesOf = (file: string, pattern: RegExp) =>
    Array.from(sh(`[ ! -e ${file} ] || xfs_io -r -c fiemap ${file}`).matchAll(pattern), (match) => ({
      first: Number(match[1]),
      last: Number(match[2]),
    }));
  const safe = [...rangesOf(image, /\[(\d+)\.\.(\d+)\]: \d/g), ...rangesOf(balloon, /: (\d+)\.\.(\d+)/g)];
  const holes: string[] = [];
  let next = 0;
  const end = { first: statSync(image).size / 512, last: Infinity };
  for (const { first, last } of [...safe.sort((one, other) => one.first - other.first), end]) {
    if (first > next) holes.push(`${String(next)}..${String(first - 1)}`);
    next = Math.max(next, last + 1);
  }
  return holes;
}

/** Fills both file systems. Each write must fail for lack of space, and not with an I/O error. */
function expectToSurviveFullDisk(): void {
  const printed = sh(`for name in disk pool; do cat /dev/zero 2>&1 >$name/filler || sync $name/filler; done`);
  expect(printed.match(/No space left/g)).toHaveLength(2);
  sh('sha256sum -c sums; rm disk/filler pool/filler; sync -f disk; fsfreeze -f pool; fsfreeze -u pool');
}

it('gives space back to a full disk, takes it again, and never lets the pool write into a hole', () => {
  sh('cat /dev/zero >disk/other 2>/dev/null || sync disk/other');
  resize(300 * MIB);
  expect(allocatedMib()).toBe(212);
  expect(() => sh(`rm ${balloon} 2>&1`)).toThrow();
  expectToSurviveFullDisk();

  sh('fallocate -l 250M disk/more');
  expect(spawnSync('env', command(0), { encoding: 'utf8' }).stderr).toContain('No space left');
  expect([statSync(balloon).size, writableHoles()]).toEqual([300 * MIB, []]);
  resize();
  expect(allocatedMib()).toBe(212);

  sh('rm disk/more; sync -f disk');
  resize(100 * MIB);
  expect(allocatedMib()).toBe(412);
  expectToSurviveFullDisk();
});

it('mends a sparse copy of the image, and leaves the holes of its balloon', () => {
  resize(300 * MIB);
  sh(`fsfreeze -f pool; cp --sparse=always disk/pool.xfs disk/copy; fsfreeze -u pool
    umount --lazy pool; mv disk/copy disk/pool.xfs; ${MOUNT}`);
  expect(writableHoles()).not.toEqual([]);
  resize();
  expect([allocatedMib(), writableHoles()]).toEqual([212, []]);
});

it('changes nothing unless the image is what is mounted at the directory', () => {
  sh('fallocate -l 8M disk/other.xfs');
  for (const [right, wrong] of [
    [image, `${root}/disk/other.xfs`],
    [pool, `${root}/disk`],
  ] as const) {
    const words = command(MIB).map((word) => (word === right ? wrong : word));
    expect(spawnSync('env', words, { encoding: 'utf8' }).stderr).toContain('No such device');
  }
  expect(sh('find disk pool -name .openebs-balloon')).toBe('');
});

it.each([
  ['grows', 0, 300 * MIB],
  ['shrinks', 300 * MIB, 0],
])('a power failure at any step while the balloon %s leaves no hole outside of it', (_what, from, to) => {
  let failures = 0;
  for (const call of ['fallocate', 'fsync', 'ftruncate', 'exit_group'])
    for (let count = 1, isKilled = true; isKilled; count += 1)
      // The disk, or the pool, may have written all that it had in memory.
      for (const earlier of ['xfs_io -x -c shutdown pool; sync -f disk', 'sync -f pool']) {
        resize();
        resize(from);
        sh('sync -f pool; sync -f disk');
        const inject = `inject=${call}:signal=KILL:when=${String(count)}`;
        // The leak check of the sanitizer does not work under strace.
        const env = { ...process.env, ASAN_OPTIONS: 'detect_leaks=0' };
        isKilled = spawnSync('strace', ['-o/dev/null', '-e', inject, ...command(to)], { env }).status !== 0;
        failures += Number(isKilled);
        sh(`${earlier}; xfs_io -x -c shutdown disk; ${UNMOUNT}
          cp --sparse=always disk.img booted.img; mv booted.img disk.img; mount -o loop disk.img disk; ${MOUNT}`);
        expect(writableHoles(), `before ${call} ${String(count)}, after ${earlier}`).toEqual([]);
        sh('sha256sum -c sums');
      }
  expect(failures).toBeGreaterThan(8);
});
