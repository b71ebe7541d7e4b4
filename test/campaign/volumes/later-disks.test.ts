/** Disks that somebody mounts or unmounts while the plugin runs: nothing may be written below a mount. */
import { afterAll, afterEach, beforeAll, describe, expect, test } from 'vitest';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import { type LabHost, liveRestore } from '../../support/lab.js';
import { blockOf } from '../../support/pages.js';
import {
  askAdmin,
  cleanUp,
  createVolume,
  disablePlugin,
  inside,
  NO_TRASH,
  runOn,
  startIdle,
  startProductHost,
  statusOf,
  tryOn,
} from '../../support/product.js';

const STATE = '/var/lib/openebs';
const POOLS = `${STATE}/pools`;

describe.each([
  { mounts: 'shared, as with systemd', hasPrivateMounts: false },
  { mounts: 'private', hasPrivateMounts: true },
])('on a host whose mounts are $mounts', ({ hasPrivateMounts }) => {
  let host: LabHost;
  let disks = 0;

  beforeAll(async () => {
    host = await startProductHost({ name: 'later', hasPrivateMounts }, { ...NO_TRASH, VSM_IDLE: '1s' });
  });
  afterEach(() => cleanUp(host));
  afterAll(() => host.close());

  /** Returns the file of a new disk. `original`: a directory that the disk gets a copy of. */
  async function newDisk(original?: string): Promise<string> {
    const disk = `/var/lib/disk${String(++disks)}`;
    await host.shellOk(`truncate -s 2G ${disk}; mkfs.ext4 -q ${disk}`);
    if (original !== undefined)
      await host.shellOk(`mount ${disk} /mnt; cp -a ${original}/. /mnt/; umount /mnt`);
    return disk;
  }

  /** Names, sizes and times of the files in the directory on the system disk, whatever is mounted there. */
  const filesBelow = (directory: string) =>
    host.shellOk(`unshare -m sh -ec 'mount --bind /var/lib /mnt
      find ${directory.replace('/var/lib', '/mnt')} -type f -printf "%P %b %T@\\n" | sort'`);

  async function createAsleep(name: string, pool: string): Promise<void> {
    await createVolume(host, name, { size: '100M', pool });
    await runOn(host, name, 'echo early >/data/early');
    await waitFor(
      'the VSM sleeps',
      async () => {
        const names = await host.ok('ps', '-a', '--format', '{{.Names}}');
        return names.includes(`${(await statusOf(host, name)).id}-asleep`);
      },
      { timeoutMs: LONG_WAIT_MS },
    );
  }

  /** Until then, Docker would create a local volume for `-v db:/data`. */
  const untilStarted = () =>
    waitFor('the plugin has started', () => askAdmin(host, '/v1/health'), {
      timeoutMs: LONG_WAIT_MS,
      ignoreErrors: true,
    });

  async function restartPlugin(): Promise<void> {
    await disablePlugin(host);
    await host.ok('plugin', 'enable', 'openebs');
  }

  test('a new pool works at once, as docs/pools.md describes it', async () => {
    const pool = `${POOLS}/fast`;
    await createVolume(host, 'first');
    await host.shellOk(`mkdir ${pool}; chattr +i ${pool}; mount ${await newDisk()} ${pool}`);
    try {
      await createVolume(host, 'cache', { size: '100M', pool: 'fast' });
      await runOn(host, 'cache', 'echo one >/data/one');
      expect(await host.shellOk(`ls ${pool}/*/disk.img`)).toContain((await statusOf(host, 'cache')).id);
      await host.ok('volume', 'rm', 'cache');
    } finally {
      await host.shellOk(`umount ${pool}; chattr -i ${pool}; rmdir ${pool}`);
    }
  });

  test.each([
    { what: 'a pool', pool: 'moved', directory: `${POOLS}/moved` },
    { what: 'the directory of all pools', pool: 'default', directory: POOLS },
  ])('after $what has moved to another disk, all writes go there', async ({ pool, directory }) => {
    await host.shellOk(`mkdir -p ${POOLS}/${pool}`);
    await createAsleep('db', pool);
    await host.shellOk(`mount ${await newDisk(directory)} ${directory}`);
    const hidden = await filesBelow(directory);
    await runOn(host, 'db', 'echo late >/data/late; sync /data/late');
    expect(await filesBelow(directory)).toBe(hidden);
    await restartPlugin();
    expect(await runOn(host, 'db', 'cat /data/early /data/late')).toBe('early\nlate');

    // As at a boot without the disk: the former copy is visible again.
    await host.shellOk(`umount -l ${directory}`);
    const refusal = `the disk of pool ${pool} is not mounted`;
    expect((await tryOn(host, 'db', 'true')).stderr).toContain(refusal);
    await expect(createVolume(host, 'new', { pool })).rejects.toThrow(refusal);
    await host.shellOk(`rm ${STATE}/pool-disks/${pool}`);
    expect(await runOn(host, 'db', 'ls /data')).toBe('early');
  });

  test('a pool moves to a larger disk as docs/pools.md describes it, while its VSM is awake', async () => {
    await createVolume(host, 'db', { size: '100M', access: 'iscsi' });
    await runOn(host, 'db', 'echo early >/data/early');
    await host.shellOk(blockOf('pools', 'former-pool').replaceAll('/dev/nvme2n1', await newDisk()));
    await runOn(host, 'db', 'echo late >/data/late; sync /data/late');
    await host.shellOk('rm -r /var/lib/former-pool');
    await restartPlugin();
    expect(await runOn(host, 'db', 'cat /data/early /data/late')).toBe('early\nlate');
    await host.ok('volume', 'rm', 'db');
    await host.shellOk(`cd ${POOLS}; umount -l default; chattr -i default; rm ../pool-disks/default`);
  });

  test('a pool moves with mv, which leaves its marker behind', async () => {
    const [pool, disk] = [`${POOLS}/bare`, await newDisk()];
    await host.shellOk(`mkdir ${pool}`);
    await createAsleep('db', 'bare');
    await host.shellOk(`mount ${disk} /mnt; mv ${pool}/* /mnt/; umount /mnt`);
    await expect(createVolume(host, 'new', { pool: 'bare' })).rejects.toThrow('pool bare is empty');
    await host.shellOk(`mount ${disk} ${pool}`);
    expect(await runOn(host, 'db', 'cat /data/early')).toBe('early');
    expect(await host.shellOk(`cat ${pool}/.openebs-pool`)).toBe(
      await host.shellOk(`cat ${STATE}/pool-ids/bare`),
    );
    expect(await filesBelow(pool)).toMatch(/^\.openebs-pool .*$/);
  });

  test('the plugin releases a disk that was unmounted, and uses it again when it is back', async () => {
    const [pool, disk] = [`${POOLS}/away`, await newDisk()];
    await host.shellOk(`mkdir ${pool}; mount ${disk} ${pool}`);
    await restartPlugin();
    await createAsleep('db', 'away');
    await host.shellOk(`umount ${pool}`);
    expect((await tryOn(host, 'db', 'true')).stderr).toContain(`mount its disk at ${pool}`);
    await waitFor('the disk is free', async () => (await host.shellOk(`losetup -j ${disk}`)) === '');
    await host.shellOk(`mount ${disk} ${pool}`);
    expect(await runOn(host, 'db', 'cat /data/early')).toBe('early');
    expect(await filesBelow(pool)).toBe('');
  });

  test('a disk that is mounted over a volume in use ends its writes, and its older copy is refused', async () => {
    const pool = `${POOLS}/busy`;
    await host.shellOk(`mkdir ${pool}`);
    await createAsleep('db', 'busy');
    const disk = await newDisk(pool);
    await startIdle(host, 'user', 'db');
    await inside(host, 'user', 'echo late >/data/late; sync /data/late');
    await host.shellOk(`mount ${disk} ${pool}`);
    const write = () => host.docker('exec', 'user', 'sh', '-c', 'echo more >/data/more && sync /data/more');
    await waitFor('the container gets I/O errors', async () => (await write()).code !== 0);
    await host.ok('rm', '-f', 'user');
    await restartPlugin();
    expect((await tryOn(host, 'db', 'true')).stderr).toContain(`a disk was mounted at ${pool}`);
    await host.shellOk(`umount ${pool}`);
    expect(await runOn(host, 'db', 'cat /data/late')).toBe('late');

    await createAsleep('other', 'busy');
    await host.shellOk(`mount ${disk} ${pool}`);
    expect((await tryOn(host, 'db', 'true')).stderr).toContain('lacks the last writes');
    await host.shellOk(`umount -l ${pool}; rm -f ${STATE}/pool-disks/busy`);
  });

  test.each([`${STATE}/etcd`, STATE])('a disk that is mounted over %s is refused', async (directory) => {
    await createAsleep('db', 'default');
    const disk = await newDisk(directory);
    const pid = await host.pluginPid();
    await host.shellOk(`mount ${disk} ${directory}`);
    await waitFor('the plugin restarts', async () => (await host.pluginPid()) !== pid, {
      ignoreErrors: true,
    });
    await expect(createVolume(host, 'new')).rejects.toThrow(`a disk was mounted over ${directory},`);
    await host.shellOk(`umount ${directory}`);
    await untilStarted();
    expect(await runOn(host, 'db', 'cat /data/early')).toBe('early');
  });

  test('the plugin starts when the disk of its state directory comes later than Docker', async () => {
    await createAsleep('db', 'default');
    await host.stopEngine();
    const disk = await newDisk(STATE);
    await host.shellOk(`mv ${STATE} /var/lib/former; mkdir ${STATE}; chattr +i ${STATE}`);
    await host.startEngine();
    // With live-restore the plugin has kept running, which it does not at a boot.
    if (liveRestore) await host.killPlugin();
    await host.shellOk(`mount ${disk} ${STATE}`);
    await untilStarted();
    expect(await runOn(host, 'db', 'cat /data/early')).toBe('early');
    expect(await filesBelow(STATE)).toBe('');
  });
});
