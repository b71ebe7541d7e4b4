/**
 * An ARM64 machine in QEMU, with Debian's kernel and Docker (plugin/build/base/arm64-machine.sh). It runs on
 * a lab host, whose loopback address it reaches as `LAB_HOST_ADDRESS`.
 *
 * Its clock counts instructions. So its programs see one processor that runs a billion of them in a second,
 * however slow the emulator is, and only a product that is slow itself misses a time limit.
 */
import { join } from 'node:path';
import { exec, execOk, waitFor } from './exec.js';
import type { LabHost, LabProcess } from './lab.js';
import { repository } from './lab-seed.js';

export const LAB_HOST_ADDRESS = '10.0.2.2';
/** The limit for a build or a script. The emulator needs minutes for an installation, on an idle machine. */
export const EMULATED_MS = 2_400_000;
const SHELL_PORT = '2323';

export interface Arm64Model {
  /** QEMU's name of the processor. */
  readonly processor: string;
  readonly pages: '4k' | '16k';
  readonly kernelArgs?: readonly string[];
}

export class Arm64Machine {
  private readonly host: LabHost;
  private readonly folder: string;
  private qemu: LabProcess | undefined;

  private constructor(host: LabHost, folder: string) {
    this.host = host;
    this.folder = folder;
  }

  /** Returns a machine that is off. The first call on this machine unpacks Debian's packages. */
  static async create(host: LabHost): Promise<Arm64Machine> {
    const folder = await execOk(join(repository, 'plugin/dev/arm64-folder.sh'), [], {
      timeoutMs: EMULATED_MS,
    });
    const machine = new Arm64Machine(host, folder);
    const base = ['-F', 'raw', '-b', join(folder, 'disk.img')];
    await execOk('qemu-img', ['create', '-f', 'qcow2', ...base, machine.disk]);
    return machine;
  }

  private get disk(): string {
    return join(this.host.dir, 'arm64.qcow2');
  }

  private get console(): string {
    return join(this.host.dir, 'arm64-console.log');
  }

  /** Boots from the disk as the last run has left it, and waits until Docker answers. */
  async powerOn({ processor, pages, kernelArgs = [] }: Arm64Model): Promise<void> {
    const qemu = this.host.spawn('qemu-system-aarch64', [
      ...['-machine', 'virt', '-cpu', processor, '-smp', '1', '-m', '2G'],
      ...['-icount', 'shift=0', '-rtc', 'clock=vm'],
      ...['-nodefaults', '-display', 'none', '-no-reboot', '-serial', `file:${this.console}`],
      ...['-kernel', join(this.folder, `vmlinuz-${pages}`), '-initrd', join(this.folder, `initrd-${pages}`)],
      ...['-append', ['console=ttyAMA0', 'panic=-1', ...kernelArgs].join(' ')],
      ...['-drive', `file=${this.disk},if=virtio,cache=unsafe`],
      ...['-netdev', `user,id=net,hostfwd=tcp:127.0.0.1:${SHELL_PORT}-:23`],
      ...['-device', 'virtio-net-pci,netdev=net,romfile='],
    ]);
    this.qemu = qemu;
    let hasEnded = false;
    void qemu.ended.then(() => (hasEnded = true));
    const options = { ignoreErrors: true, everyMs: 5000, timeoutMs: EMULATED_MS, giveUp: () => hasEnded };
    await waitFor('Docker answers on the ARM64 machine', () => this.run('docker version'), options);
  }

  /** Stops Docker, and then the machine. */
  async powerOff(): Promise<void> {
    await this.run('kill $(cat /run/docker.pid); while [ -e /run/docker.pid ]; do sleep 1; done; sync');
    await this.qemu?.stop();
  }

  /**
   * Runs a script as root, and returns its trimmed output, including errors. Throws if one of its commands
   * fails.
   */
  async run(script: string): Promise<string> {
    const relay = `exec 3<>/dev/tcp/127.0.0.1/${SHELL_PORT}; cat >&3; cat <&3`;
    const input = `(set -e\n${script}\n) </dev/null 2>&1; echo "exit code $?"; exit\n`;
    const output = await this.host.shellOk(`bash -ec '${relay}'`, { input, timeoutMs: EMULATED_MS });
    if (!output.endsWith('exit code 0')) throw new Error(`${script} failed on the ARM64 machine:\n${output}`);
    return output.replace(/exit code 0$/, '').trim();
  }

  /**
   * Returns the output of QEMU, and the last lines of the kernel and of Docker, which include those of the
   * plugin.
   */
  async log(): Promise<string> {
    const kernel = await exec('tail', ['-n', '30', this.console]);
    const docker = await this.run('tail -n 50 /var/log/docker.log').catch(String);
    return [this.qemu?.output(), kernel.stdout, docker].join('\n');
  }
}
