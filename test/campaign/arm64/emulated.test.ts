/**
 * The ARM64 build on an ARM64 kernel, in an emulator. The machine is first like a Raspberry Pi 5 with its own
 * system: pages of 16 KiB, and no cgroup for memory. Then the same disk boots with pages of 4 KiB, as most
 * servers have them.
 */
import { afterAll, afterEach, beforeAll, describe, expect, test } from 'vitest';
import { waitFor } from '../../support/exec.js';
import { COUNTED_CLOCK, EMULATED_MS, type Model, QemuMachine } from '../../support/qemu-machine.js';

const volumes = [
  { name: 'direct', options: '-o size=128M', access: 'direct' },
  { name: 'iscsi', options: '-o size=128M -o access=iscsi', access: 'iscsi' },
  { name: 'xfs', options: '-o size=512M -o fs=xfs', access: 'direct' },
];

/** Not a multiple of a page. */
const WRITE = 'head -c 3000001 /dev/urandom | tee /data/file | sha256sum';
const READ = 'sha256sum </data/file';

let machine: QemuMachine;
const checksums = new Map<string, string>();

const runOn = (volume: string, script: string) =>
  machine.run(`docker run --rm --network none -v ${volume}:/data busybox sh -ec '${script}'`);

const pageKib = async () => /KernelPageSize: +(\d+)/.exec(await machine.run('cat /proc/self/smaps'))?.[1];

async function expectGoodHost(): Promise<void> {
  expect(await machine.run('docker openebs status')).toContain('All is well.');
  expect(await machine.run('docker openebs doctor')).toContain('linux on aarch64');
}

/** @param processor its name in QEMU */
const model = (processor: string, pages: '4k' | '16k', ...kernelArgs: string[]): Model => ({
  qemuArgs: ['-machine', 'virt', '-cpu', processor, ...COUNTED_CLOCK],
  kernel: `vmlinuz-${pages}`,
  initrd: `initrd-${pages}`,
  kernelArgs: ['console=ttyAMA0', ...kernelArgs],
});

beforeAll(async () => {
  machine = await QemuMachine.create('arm64');
}, 2 * EMULATED_MS);

afterEach(async ({ task }) => {
  if (task.result?.state === 'fail') console.log(await machine.log());
});

afterAll(() => machine.close());

describe('with pages of 16 KiB, and no cgroup for memory', { timeout: 2 * EMULATED_MS }, () => {
  test('docker plugin install gives the plugin and its command', async () => {
    await machine.powerOn(model('cortex-a76', '16k', 'cgroup_disable=memory'));
    expect(await pageKib()).toBe('16');
    expect(await machine.run('cat /sys/fs/cgroup/cgroup.controllers')).not.toContain('memory');
    await machine.install();
    expect(await machine.run('docker openebs status')).toContain('All is well.');
  });

  test.for(volumes)('a container reads what another one wrote: $name', async ({ name, options, access }) => {
    await machine.run(`
      docker volume create -d openebs ${options} ${name}
      docker run -d --name ${name} --network none -v ${name}:/data busybox sleep 1d`);
    checksums.set(name, await machine.run(`docker exec ${name} sh -ec '${WRITE}'`));
    expect(await machine.run(`docker volume inspect -f '{{.Status.access}}' ${name}`)).toBe(access);
    await machine.run(`docker rm -f ${name}`);
    expect(await runOn(name, READ)).toBe(checksums.get(name));
  });

  test('a rollback brings back a deleted file', async () => {
    await machine.run('docker openebs snapshot create direct before');
    await runOn('direct', 'rm /data/file');
    await machine.run('docker openebs snapshot rollback direct@before --yes');
    expect(await runOn('direct', READ)).toBe(checksums.get('direct'));
  });

  // restic runs under a filter for system calls, whose numbers depend on the processor
  // (plugin/roles/confine.c).
  test('a backup can be restored', async () => {
    await machine.run(`
      mkdir /backups
      docker openebs backup repo add nas /backups
      docker openebs backup create direct
      docker openebs backup restore direct --as restored`);
    expect(await runOn('restored', READ)).toBe(checksums.get('direct'));
  });

  test('status and doctor find no problem', expectGoodHost);
});

describe('after a reboot with pages of 4 KiB', { timeout: 2 * EMULATED_MS }, () => {
  test('the plugin starts', async () => {
    await machine.run('kill $(cat /run/docker.pid); while [ -e /run/docker.pid ]; do sleep 1; done; sync');
    await machine.losePower();
    await machine.powerOn(model('cortex-a72', '4k'));
    expect(await pageKib()).toBe('4');
    await machine.repeat('docker openebs status');
  });

  test.for(volumes)('the volume has its data, and takes new data: $name', async ({ name }) => {
    const [before, written, after] = (await runOn(name, `${READ}; ${WRITE}; ${READ}`)).split('\n');
    expect(before).toEqual(checksums.get(name));
    expect(after).toEqual(written);
  });

  test('the removal of the volumes deletes their data', async () => {
    const files = 'busybox find /var/lib/openebs -name disk.img';
    expect(await machine.run(files)).not.toBe('');
    await machine.run(`docker openebs volume rm --now restored ${volumes.map(({ name }) => name).join(' ')}`);
    await waitFor('the data is deleted', async () => (await machine.run(files)) === '', { everyMs: 5000 });
  });

  test('status and doctor find no problem', expectGoodHost);
});
