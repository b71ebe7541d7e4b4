/**
 * Grows a mounted ext4 with the program of the grower's container. That needs CAP_SYS_RESOURCE, which a test
 * machine may lack, so it runs in a kernel of its own: User-Mode Linux, with the files of this machine as its
 * read-only root.
 */
import { mkdtempSync, rmSync, truncateSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { mkfsArguments } from '../../../src/dataplane/file-systems/mkfs.js';
import { defaultOptions } from '../../fakes/volume.js';
import { execOk } from '../../support/exec.js';
import { repository } from '../../support/lab-seed.js';
import { runOwnKernel } from '../../support/own-kernel.js';

const GIB = 2 ** 30;
const mounter = join(repository, 'build/image/usr/local/lib/openebs/openebs-mounter');

/** The first process of the kernel. `grow` has a single capability, as in the container. */
const init = `#!/bin/sh
export PATH=/usr/sbin:/usr/bin
mount -t proc proc /proc
mount /dev/ubda /mnt
grow() {
  reason=$(setpriv --bounding-set -all,+$1 ${mounter} grow /mnt $2 ${String(GIB)})
  echo "result: $(($(stat -f -c '%b * %S' /mnt) / 100000000))00 MB $reason"
}
head -c 2M /dev/urandom > /mnt/seed
(while [ ! -e /mnt/stop ]; do
  dd if=/mnt/seed of=/mnt/copy bs=64k oflag=direct status=none && cmp /mnt/seed /mnt/copy || echo 'result: the writer has failed'
done) &
grow sys_admin $(stat -c %d /mnt)
grow sys_resource 1
grow sys_resource $(stat -c %d /mnt)
grow sys_resource $(stat -c %d /mnt)
touch /mnt/stop
wait
umount /mnt
echo o > /proc/sysrq-trigger
sleep 10
`;

// Debian has User-Mode Linux only for x86-64.
test.runIf(process.arch === 'x64')(
  'a mounted ext4 grows under a writer, only with CAP_SYS_RESOURCE',
  async () => {
    const root = mkdtempSync(join(tmpdir(), 'online-ext4-'));
    onTestFinished(() => {
      rmSync(root, { recursive: true });
    });
    const [disk, script] = [join(root, 'disk.img'), join(root, 'init')];
    writeFileSync(script, init, { mode: 0o755 });
    await execOk('mkfs.ext4', [...mkfsArguments(defaultOptions), disk, '128M']);
    truncateSync(disk, GIB);
    const stdout = await runOwnKernel({ directory: root, memoryMib: 128, disk, init: script });
    expect(
      Array.from(stdout.matchAll(/result: (.*)/g), ([, text = '']) => text.trim()),
      stdout,
    ).toEqual(['100 MB Operation not permitted', '100 MB No such device', '900 MB', '900 MB']);
    await execOk('e2fsck', ['-f', '-n', disk]);
  },
);
