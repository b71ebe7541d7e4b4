/**
 * The disk of a lab host: an ext4 of its own for /var/lib, which loses at a power failure what nobody has
 * synced. It is mounted on this machine, so tests can read and change its files, also while the host is off.
 */
import { globSync, mkdirSync, readFileSync, rmdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { exec, execOk, waitFor } from './exec.js';
import { DISK_IMAGE } from './lab-leftovers.js';

/**
 * LAB_DISK=machine: a plain directory on this machine's disk, to measure speed. It loses nothing at a power
 * failure.
 */
const isPlain = process.env['LAB_DISK'] === 'machine';

/**
 * A sync only has to reach the loop device: the page cache of this machine survives the power failure of a
 * lab host. So no flushes (nobarrier), which would make each host wait for the writes of all others.
 */
const MOUNT_OPTIONS = 'loop,nobarrier,discard,noinit_itable';

export class LabDisk {
  readonly #directory: string;
  readonly #image: string;
  /** A file whose time is that of the last `sync`. */
  readonly #synced: string;

  /** @param folder of the host. The disk is mounted at its subfolder `lib` */
  constructor(folder: string) {
    this.#directory = join(folder, 'lib');
    this.#image = join(folder, DISK_IMAGE);
    this.#synced = join(folder, 'synced');
  }

  async create(): Promise<void> {
    if (isPlain) return;
    const lazy = 'lazy_itable_init=1,lazy_journal_init=1,nodiscard';
    await execOk('truncate', ['--size=64G', this.#image]);
    await execOk('mkfs.ext4', ['-q', '-m', '0', '-J', 'size=64', '-E', lazy, this.#image]);
    await this.#mount();
  }

  /** For files that the host had before it was switched on. */
  async sync(): Promise<void> {
    if (isPlain) return;
    await execOk('sync', ['--file-system', this.#directory], { timeoutMs: 300_000 });
    writeFileSync(this.#synced, '');
  }

  /**
   * Drops what was not synced, and lets all further writes fail. Keeps the files of the engine: Docker does
   * not sync new images and containers, so it could not start those that a test has created a moment ago.
   */
  async losePower(dataRoot: string): Promise<void> {
    if (isPlain) return;
    // Fails for files that the engine removes meanwhile.
    const find = [dataRoot, '-type', 'f', '-cnewer', this.#synced, '-exec', 'sync', '{}', '+'];
    await exec('find', find, { timeoutMs: 300_000 });
    await execOk('xfs_io', ['-x', '-c', 'shutdown', this.#directory]);
  }

  /** Call it after `losePower`, when all processes of the host are gone. */
  async recover(): Promise<void> {
    if (isPlain) return;
    await this.unmount();
    await waitFor(
      `nothing uses ${this.#image} any more`,
      async () => (await execOk('losetup', ['--associated', this.#image])).trim() === '',
    );
    await this.#mount();
  }

  async unmount(): Promise<void> {
    if (isPlain) return;
    if ((await exec('umount', ['--lazy', this.#directory])).code !== 0) return;
    // Hosts that have started meanwhile have a copy of the mount. The kernel removes these with their
    // mountpoint.
    rmdirSync(this.#directory);
    mkdirSync(this.#directory);
  }

  async #mount(): Promise<void> {
    await execOk('mount', ['-t', 'ext4', '-o', MOUNT_OPTIONS, this.#image, this.#directory]);
  }

  /**
   * All lab hosts have the boot ID of this machine. Targets and initiators note it, to find out that their
   * host has restarted.
   */
  forgetBoot(): void {
    const boot = readFileSync('/proc/sys/kernel/random/boot_id', 'utf8').trim();
    for (const note of globSync(join(this.#directory, 'openebs/containers/*/{served,device}')))
      writeFileSync(note, readFileSync(note, 'utf8').replace(boot, 'earlier-boot'));
  }
}
