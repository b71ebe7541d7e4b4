/**
 * Resizes a mounted ext4 as a user does, on a host that has CAP_SYS_RESOURCE. A test machine may lack that
 * capability, so the engine and the plugin run in a kernel of their own: User-Mode Linux, with the files of
 * this machine as its read-only root.
 */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { withCli } from '../../support/cli.js';
import { LabDisk } from '../../support/lab-disk.js';
import { DISK_IMAGE } from '../../support/lab-leftovers.js';
import { seedEngineData } from '../../support/lab-seed.js';
import { startLabHost } from '../../support/lab.js';
import { runOwnKernel } from '../../support/own-kernel.js';
import { PRINT_MIB } from '../../support/resize.js';

const KERNEL_MS = 600_000;
/** Calls finit_module(2) for standard input, because the machine may lack insmod. */
const LOAD_MODULE = 'syscall(313, 0, my $options = "", 0) == 0 or die $!';

/** Brings up a host with the plugin. The disk becomes /var/lib. */
const boot = () => `
export PATH=/usr/sbin:/usr/bin DOCKER_CONFIG=/run/docker-config
mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t cgroup2 cgroup /sys/fs/cgroup
mount -t tmpfs run /run
mount -t tmpfs etc /etc/docker
mount -t tmpfs tmp /tmp
mount -t tmpfs local /usr/local/lib
mount /dev/ubda /var/lib
mount --make-rshared /
${withCli()}
for module in drivers/block/loop fs/overlayfs/overlay fs/fuse/fuse; do
  perl -e '${LOAD_MODULE}' < /usr/lib/uml/modules/$(uname -r)/kernel/$module.ko
done
hostname own-kernel
ip link set lo up
ip address add 10.99.0.1/32 dev lo
dockerd --iptables=false --bridge=none &
until docker version > /dev/null 2>&1; do kill -0 $!; sleep 1; done
docker plugin set openebs TARGET_ADDRESS=10.99.0.1
docker plugin enable --timeout 300 openebs
until curl -s --unix-socket /run/openebs/admin.sock http://plugin/v1/cluster | grep -q '"usable":true'; do sleep 3; done`;

const writer = `
  head -c 1M /dev/urandom > /data/seed
  while [ ! -e /tmp/stop ]; do
    dd if=/data/seed of=/data/copy bs=64k oflag=direct status=none
    [ "$(sha256sum < /data/seed)" = "$(sha256sum < /data/copy)" ]
    sleep 0.5
  done`;

const scenario = `
docker volume create -d openebs -o size=128M db
docker run -d --name writer --network none -v db:/data lab sh -ec '${writer}'
echo "result: $(docker exec writer sh -c '${PRINT_MIB}')"
echo "result: $(docker openebs volume resize db 1G --format json | grep -c 'next mount')"
echo "result: $(docker exec writer sh -c '${PRINT_MIB}; touch /tmp/stop')"
echo "result: $(docker wait writer)"`;

// Debian has User-Mode Linux only for x86-64.
test.runIf(process.arch === 'x64')(
  'the command extends a mounted ext4 under a writer, if the host has CAP_SYS_RESOURCE',
  { timeout: 2 * KERNEL_MS },
  async () => {
    const root = mkdtempSync(join(tmpdir(), 'own-kernel-'));
    const disk = new LabDisk(root);
    onTestFinished(async () => {
      await disk.unmount();
      rmSync(root, { recursive: true });
    });
    mkdirSync(join(root, 'lib'));
    await disk.create();
    const startBare = (name: string) => startLabHost({ name, images: false });
    await seedEngineData(join(root, 'lib/docker'), { images: true, plugin: true, startBare });
    await disk.unmount();

    const init = join(root, 'init');
    const powerOff = 'echo o > /proc/sysrq-trigger; sleep 10';
    writeFileSync(init, `#!/bin/sh -ex\ntrap '${powerOff}' EXIT\n${boot()}\n${scenario}\n`, { mode: 0o755 });
    const stdout = await runOwnKernel({
      directory: root,
      memoryMib: 1500,
      disk: join(root, DISK_IMAGE),
      init,
      timeoutMs: KERNEL_MS,
    });
    const results = Array.from(stdout.matchAll(/^result: (\d+)/gm), ([, text]) => Number(text));
    const [before = 0, waits, after = 0, exitCode] = results;
    expect(before < 128, stdout).toBe(true);
    expect(waits, stdout).toBe(0);
    expect(after > 900, stdout).toBe(true);
    expect(exitCode, stdout).toBe(0);
  },
);
