/**
 * A machine in QEMU, with Debian's kernel and Docker (plugin/dev/machine-folder.sh). It runs on a lab host,
 * whose registry has the plugin.
 */
import { join } from 'node:path';
import { exec, execOk, waitFor } from './exec.js';
import { type LabHost, type LabProcess, startLabHost } from './lab.js';
import { registryName, repository, startRegistry, upload } from './lab-seed.js';

/** The limit for a build or a script. The emulator needs minutes for an installation, on an idle machine. */
export const EMULATED_MS = 2_400_000;
/**
 * The clock counts instructions. So the programs see one processor that runs a billion of them in a second,
 * however slow the emulator is, and only a product that is slow itself misses a time limit.
 */
export const COUNTED_CLOCK = ['-icount', 'shift=0', '-rtc', 'clock=vm'];
/** Where the machine reaches the loopback address of its lab host. */
const LAB_HOST_ADDRESS = '10.0.2.2';
const SHELL_PORT = '2323';

const kinds = {
  arm64: { architecture: 'arm64', qemu: 'qemu-system-aarch64', engineLog: 'tail -n 50 /var/log/docker.log' },
  systemd: { architecture: 'amd64', qemu: 'qemu-system-x86_64', engineLog: 'journalctl -b -n 80 -u docker' },
};
type Kind = keyof typeof kinds;

export interface Model {
  /** The board, the processor and the clock. */
  readonly qemuArgs: readonly string[];
  /** Files in the machine's folder. */
  readonly kernel: string;
  readonly initrd: string;
  readonly kernelArgs: readonly string[];
}

export class QemuMachine {
  private readonly kind: Kind;
  private readonly host: LabHost;
  private readonly folder: string;
  private qemu: LabProcess | undefined;
  private isOn = false;

  private constructor(kind: Kind, host: LabHost, folder: string) {
    this.kind = kind;
    this.host = host;
    this.folder = folder;
  }

  /** Returns a machine that is off. The first call installs QEMU, and builds the machine's disk. */
  static async create(kind: Kind): Promise<QemuMachine> {
    const { architecture } = kinds[kind];
    const build = (script: string, ...args: string[]) =>
      execOk(join(repository, 'plugin', script), args, {
        env: { ARCH: architecture },
        timeoutMs: EMULATED_MS,
      });
    await build('dev/setup.sh', kind);
    await build('release/pack.sh');
    const folder = await build('dev/machine-folder.sh', kind);
    const host = await startLabHost({ name: 'emulator', images: false });
    await startRegistry(host, join(host.dir, 'registry'));
    const isNative = architecture === (process.arch === 'arm64' ? 'arm64' : 'amd64');
    await upload(host, join(repository, 'build', isNative ? '' : architecture, 'packed'));
    const machine = new QemuMachine(kind, host, folder);
    const base = ['-F', 'raw', '-b', join(folder, 'disk.img')];
    await execOk('qemu-img', ['create', '-f', 'qcow2', ...base, machine.disk]);
    return machine;
  }

  private get disk(): string {
    return join(this.host.dir, 'machine.qcow2');
  }

  /** The file with the output of the kernel and of init, since the last `powerOn`. */
  get console(): string {
    return join(this.host.dir, 'machine-console.log');
  }

  /** Boots from the disk as the last run has left it, and waits until Docker answers. */
  async powerOn({ qemuArgs, kernel, initrd, kernelArgs }: Model): Promise<void> {
    this.qemu = this.host.spawn(kinds[this.kind].qemu, [
      ...qemuArgs,
      ...['-smp', '1', '-m', '2G'],
      ...['-nodefaults', '-display', 'none', '-no-reboot', '-serial', `file:${this.console}`],
      ...['-kernel', join(this.folder, kernel), '-initrd', join(this.folder, initrd)],
      ...['-append', ['panic=-1', ...kernelArgs].join(' ')],
      ...['-drive', `file=${this.disk},if=virtio,cache=unsafe`],
      ...['-netdev', `user,id=net,hostfwd=tcp:127.0.0.1:${SHELL_PORT}-:23`],
      ...['-device', 'virtio-net-pci,netdev=net,romfile='],
    ]);
    this.isOn = true;
    void this.qemu.ended.then(() => (this.isOn = false));
    const options = { ignoreErrors: true, everyMs: 5000, timeoutMs: EMULATED_MS, giveUp: () => !this.isOn };
    await waitFor('Docker answers on the machine', () => this.run('docker version'), options);
  }

  /** Ends QEMU. The machine loses what its kernel has not written to the disk. */
  async losePower(): Promise<void> {
    await this.qemu?.stop();
  }

  /** Waits until the machine has switched itself off. */
  async waitUntilOff(): Promise<void> {
    await waitFor('the machine is off', () => !this.isOn, { timeoutMs: EMULATED_MS });
  }

  /** Makes the image `busybox`, and installs the plugin from the registry. */
  async install(): Promise<void> {
    await this.run(`
      mkdir -p /tmp/image/bin; cp /usr/bin/busybox /tmp/image/bin; /tmp/image/bin/busybox --install /tmp/image/bin
      busybox tar -C /tmp/image -c . | docker import - busybox
      docker plugin install --alias openebs --grant-all-permissions ${registryName.replace('127.0.0.1', LAB_HOST_ADDRESS)}`);
  }

  /**
   * Runs a script as root, and returns its trimmed output, including errors. Throws if one of its commands
   * fails.
   */
  async run(script: string): Promise<string> {
    const relay = `exec 3<>/dev/tcp/127.0.0.1/${SHELL_PORT}; cat >&3; cat <&3`;
    const input = `(set -e\n${script}\n) </dev/null 2>&1; echo "exit code $?"; exit\n`;
    const output = await this.host.shellOk(`bash -ec '${relay}'`, { input, timeoutMs: EMULATED_MS });
    if (!output.endsWith('exit code 0')) throw new Error(`${script} failed on the machine:\n${output}`);
    return output.replace(/exit code 0$/, '').trim();
  }

  /**
   * Repeats a script until it succeeds, for 4 minutes by the machine's clock. Returns the output of its last
   * run. For the time after a start, in which nothing may answer.
   */
  repeat(script: string): Promise<string> {
    return this.run(`
      now() { cut -d. -f1 /proc/uptime; }
      end=$(($(now) + 240))
      until output=$(exec 2>&1; ${script}); do
        [ "$(now)" -lt $end ] || { printf '%s\\n' "$output"; exit 1; }
        sleep 5
      done
      printf '%s\\n' "$output"`);
  }

  /**
   * Returns the output of QEMU, and the last lines of the kernel and of Docker, which include those of the
   * plugin.
   */
  async log(): Promise<string> {
    const kernel = await exec('tail', ['-n', '30', this.console]);
    const docker = await this.run(kinds[this.kind].engineLog).catch(String);
    return [this.qemu?.output(), kernel.stdout, docker].join('\n');
  }

  close(): Promise<void> {
    return this.host.close();
  }
}
