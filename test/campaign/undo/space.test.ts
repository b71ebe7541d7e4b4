/**
 * Volumes whose blocks are shared get "No space left on device" in time, and can always overwrite what they
 * have.
 */
import { afterAll, afterEach, beforeAll, expect, test } from 'vitest';
import { openebs, openebsOk, withCli } from '../../support/cli.js';
import { killAndWait } from '../../support/crash.js';
import { waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import {
  cleanUp,
  createVolume,
  inside,
  NO_TRASH,
  runOn,
  startIdle,
  startProductHost,
} from '../../support/product.js';

const POOL = '/var/lib/openebs/pools/default';
let host: LabHost;

const ok = async (words: string) => (await openebsOk(host, words)).trim();

beforeAll(async () => {
  host = await startProductHost({ name: 'shared', bootScript: withCli() }, NO_TRASH);
  await ok('pool create default --size 1500M');
});

afterEach(async () => {
  await host.shellOk(`rm -f ${POOL}/filler`);
  await cleanUp(host);
});

afterAll(() => host.close());

/** More than the pool's reserve of 128 MiB, which would otherwise hide a missing claim. */
const FIO = 'fio --name=load --filename=/data/load --size=200M --bs=64k --direct=1 --verify=crc32c --thread';
const overwriteAll = (seed: number) => `${FIO} --rw=randwrite --randseed=${String(seed)} --end_fsync=1 >&2`;
const verifyAll = `${FIO} --rw=read >&2`;

async function fill(container: string): Promise<void> {
  const dd = 'dd if=/dev/zero of=/data/big bs=1M conv=fsync';
  const { stderr } = await host.docker('exec', container, 'sh', '-c', dd);
  expect(stderr).toMatch(/error writing .*No space left on device/);
  expect(stderr).not.toContain('fsync failed');
}

const freeMib = async (container: string) =>
  Number(await inside(host, container, 'df -m /data | tail -1 | tr -s " " | cut -d " " -f 4'));

test.each([
  ['ext4', 'auto'],
  ['xfs', 'iscsi'],
])(
  '%s (access %s) and its clone overwrite all shared data after volumes have filled the pool',
  async (fs, access) => {
    await createVolume(host, 'db', { fs, access, size: '5G' });
    await createVolume(host, 'greedy', { size: '5G' });
    await startIdle(host, 'on-db', 'db');
    await startIdle(host, 'on-greedy', 'greedy');
    await inside(host, 'on-db', overwriteAll(1));
    await ok('snapshot create db before');
    await host.ok('volume', 'create', '-d', 'openebs', '-o', 'from=db@before', 'copy');
    // The next process has to find the claims by itself, also that of the clone, which is not mounted.
    await killAndWait(host);
    await Promise.all([fill('on-greedy'), fill('on-db')]);

    const refused = await host.docker('volume', 'create', '-d', 'openebs', '-o', 'from=db@before', 'third');
    expect(refused.stderr).toMatch(/pool default (needs|is full)/);
    await startIdle(host, 'on-copy', 'copy');
    await Promise.all([inside(host, 'on-db', overwriteAll(2)), inside(host, 'on-copy', overwriteAll(3))]);
    expect((await openebs(host, 'snapshot create db after')).stderr).toMatch(
      /pool default needs .* more free space/,
    );

    await ok('snapshot rm db@before');
    await waitFor(
      'the volumes have the space of the snapshot',
      async () => (await freeMib('on-greedy')) > 20,
    );
    await host.ok('rm', '-f', 'on-db', 'on-copy');
    for (const volume of ['db', 'copy'])
      await runOn(host, volume, `${verifyAll}; rm -f /data/big; touch /data/more`);
  },
);

test('a thick volume can use all of its space after a snapshot, even if another program fills the disk', async () => {
  await createVolume(host, 'db', { provision: 'thick', size: '400M' });
  await startIdle(host, 'on-db', 'db');
  await inside(host, 'on-db', overwriteAll(1));
  await ok('snapshot create db before');
  await host.shell(`dd if=/dev/zero of=${POOL}/filler bs=1M conv=fsync`);
  await inside(host, 'on-db', overwriteAll(2));
  await fill('on-db');
  await host.ok('rm', '-f', 'on-db');
  await runOn(host, 'db', `${verifyAll}; rm /data/big; touch /data/more`);
});

test.each([
  ['thin', '1G'],
  ['thick', '600M'],
])(
  'a %s volume that has overwritten its data is rolled back without room for a third copy',
  async (provision, size) => {
    await createVolume(host, 'db', { provision, size });
    await startIdle(host, 'on-db', 'db');
    await inside(host, 'on-db', overwriteAll(1));
    const read = () => inside(host, 'on-db', `${verifyAll}; cat /data/word`);
    await inside(host, 'on-db', 'echo old > /data/word');
    await ok('snapshot create db before');
    await inside(host, 'on-db', overwriteAll(2));
    await inside(host, 'on-db', 'echo new > /data/word');
    await host.shellOk(`fallocate -l $(($(df -m --output=avail ${POOL} | tail -1) - 280))M ${POOL}/filler`);

    const printed = await ok('snapshot rollback db@before --restart --yes');
    expect(printed).toContain('db@before became the live data');
    expect(await read()).toBe('old');
    await ok(`snapshot rollback ${/db@before-rollback-[\d-]+/.exec(printed)?.[0] ?? ''} --restart --yes`);
    expect(await read()).toBe('new');
  },
);
