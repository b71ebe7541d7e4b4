/** How much the jobs of backups and restores read of sparse files, with the real programs of the image. */
import { execFileSync } from 'node:child_process';
import * as fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, it } from 'vitest';
import type { Link } from '../../../../src/cluster/link/link.js';
import type { Jobs } from '../../../../src/dataplane/jobs/jobs.js';
import { type BackupIdentity, VOLUME_FILE } from '../../../../src/services/backups/format.js';
import { buildRestic } from '../../../../src/services/backups/restic/build.js';
import type { Repository, Restic } from '../../../../src/services/backups/restic/restic.js';
import { fakeRepository } from '../../../fakes/services/backups/restic.js';
import { ctx } from '../../../fakes/volume-host.js';
import { BUILD_MS, buildImage, createImageJobs } from '../../../support/image-jobs.js';
import { stub } from '../../../support/stub.js';

const MIB = 2 ** 20;
const HOLE_BYTES = 256 * MIB;
const TEST_MS = 240_000;
const identity: BackupIdentity = { type: 'volume', name: 'db', lineage: 'v1', run: 'o1', kind: 'manual' };
/** The kernel adds what a process has read to the count of its parent. */
const COUNTING = ['sh', '-c', '"$@" && grep rchar /proc/$$/io >&2', 'sh'];

let top: string;
let restic: Restic;
let repository: Repository;
let id: string;
let readBytes = 0;
const mounted: string[] = [];

const shell = (script: string) => execFileSync('sh', ['-ec', script], { cwd: top, encoding: 'utf8' }).trim();

function counting(jobs: Jobs): Jobs {
  return {
    run: (caller, job) =>
      jobs.run(caller, {
        ...job,
        command: [...COUNTING, ...job.command],
        onErrorLine(line) {
          readBytes += Number(/^rchar: (\d+)$/.exec(line)?.[1] ?? 0);
          job.onErrorLine?.(line);
        },
      }),
  };
}

async function bytesReadBy(work: () => Promise<unknown>): Promise<number> {
  readBytes = 0;
  await work();
  return readBytes;
}

/** Each backup mounts a new copy of the volume, as it does with a snapshot. */
async function backUp(): Promise<void> {
  const copy = join(top, shell('mktemp -d copy-XXXX'));
  shell(`cp volume.img ${copy}.img; mount -o loop,ro ${copy}.img ${copy}`);
  mounted.push(copy);
  const files = [{ path: VOLUME_FILE, content: '{}' }];
  ({ id } = await restic.backup(ctx, repository, { identity, dataDirectory: join(copy, 'data'), files }));
}

beforeAll(async () => {
  await buildImage();
  top = fs.mkdtempSync(join(tmpdir(), 'holes-'));
  shell(`mkdir -p repository volume/data/disks; cd volume/data; echo note > note
    echo start > 'disks/[vm]'; truncate -s +${String(HOLE_BYTES)} 'disks/[vm]'; echo end >> 'disks/[vm]'
    chown 7:8 'disks/[vm]'; chmod 640 'disks/[vm]'; ln 'disks/[vm]' link
    for block in $(seq 20); do echo x | dd of=short bs=128k seek=$block conv=notrunc status=none; done
    find . -exec touch -d 2020-01-01 {} +; mkfs.ext4 -q -b 4096 -d .. ../../volume.img 32M`);
  const built = buildRestic(ctx, {
    jobs: counting(createImageJobs(top)),
    directories: { rejectUnlessAllowed: () => Promise.resolve() },
    link: stub<Link>({ serveRequest: () => undefined, hosts: () => [] }),
    paths: { cache: join(top, 'cache'), view: (path) => path },
    node: 'n1',
    cluster: 'c1',
    hostName: () => 'saver',
  });
  const access = fakeRepository('main', { url: join(top, 'repository') });
  await built.setup.create(ctx, access);
  [restic, repository] = [built.restic, { ...access, id: await built.setup.identify(ctx, access) }];
  expect(await bytesReadBy(backUp)).toBeGreaterThan(HOLE_BYTES);
}, BUILD_MS);

afterAll(() => {
  for (const copy of mounted) shell(`umount --lazy ${copy}`);
  fs.rmSync(top, { recursive: true });
});

it('a backup does not read an unchanged sparse file again', { timeout: TEST_MS }, async () => {
  expect(await bytesReadBy(backUp)).toBeLessThan(HOLE_BYTES / 4);
});

it.each([
  ['a restore over a former version', false, `mkdir disks; truncate -s ${String(HOLE_BYTES)} 'disks/[vm]'`],
  ['a verification', true, 'true'],
])('%s reads no long hole, and keeps the short ones', { timeout: TEST_MS }, async (_, verifies, prepare) => {
  const dataDirectory = fs.mkdtempSync(join(top, 'restored-'));
  shell(`cd ${dataDirectory}; ${prepare}`);
  const restore = () => restic.restore(ctx, repository, { id, dataDirectory, verifies });
  expect(await bytesReadBy(restore)).toBeLessThan(HOLE_BYTES / 4);
  const describe = "cksum link note short; stat -c '%n %a %u %g %h %s %Y' disks/* link note short";
  expect(shell(`cd ${dataDirectory}; ${describe}`)).toBe(shell(`cd volume/data; ${describe}`));
  expect(fs.statSync(join(dataDirectory, 'link')).blocks * 512).toBeLessThan(MIB);
  expect(fs.statSync(join(dataDirectory, 'short')).blocks * 512).toBeLessThan(MIB / 4);
});
