/**
 * Lab hosts: separate Docker hosts on this machine, for tests.
 *
 * A lab host is one process tree with its own pid, mount, network and UTS namespaces. Its /var/lib, /run,
 * /usr/local/lib and /etc/docker are folders in one directory on disk, so its engine has its own data,
 * sockets and identity and never touches the machine's engine. Hosts share only the kernel: loop devices,
 * cgroups and the clock.
 *
 * The namespaces are anonymous and exist as long as one process, the host's init. This makes cleanup
 * reliable: when init is killed, the kernel kills every process of the host (engine, containerd, shims,
 * containers and their children), and then removes its mounts and network interfaces. The kernel also kills
 * init when the process that started it dies (parent death signal), so a killed test run leaves no process,
 * mount or interface behind. The directory, loop devices and empty cgroups can remain. The next run removes
 * them (lab-leftovers.ts): the directory's name contains the pid and start time of its run, which show that
 * the run is dead.
 *
 * The hosts of one run are connected to one bridge in a network namespace of its own: the machine's own
 * network shows nothing of the lab. `cut` takes the host's port of the bridge down.
 *
 * A host is like one with systemd and Docker's defaults: `/` is shared before the engine starts, and
 * /var/lib/docker is a plain directory. A reboot is a power failure: it cuts the network, drops what was not
 * synced (lab-disk.ts), kills init, empties /run, and starts a new init on the same directories.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { closeSync, mkdirSync, openSync, readFileSync, readdirSync, rmdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { counted } from './costs.js';
import { LONG_WAIT_MS, type ExecOptions, exec, failure, type Result, waitFor } from './exec.js';
import { LabDisk } from './lab-disk.js';
import {
  cgroupPrefix,
  detachLoops,
  labRoot,
  type Loop,
  loopsOf,
  pluginIds,
  processesOf,
  removeCgroups,
  removeRun,
  removeWithGuards,
  runStamp,
  sweepDeadRuns,
} from './lab-leftovers.js';
import { engineFolder, repository, seedEngineData } from './lab-seed.js';
import { signalAll } from './suspension.js';

// Commands on a lab host use its own engine, whatever the machine uses.
delete process.env['DOCKER_HOST'];
process.env['DOCKER_CONTEXT'] = 'default';
/**
 * The environment for a Node program that downloads something. A proxy can have its own certificate
 * authority.
 */
export const DOWNLOAD_ENV = { NODE_EXTRA_CA_CERTS: process.env['NODE_EXTRA_CA_CERTS'] ?? '' };
// Lab hosts call no server of the internet, and Node would parse these certificates at each start.
delete process.env['NODE_EXTRA_CA_CERTS'];

export interface LabOptions {
  readonly name?: string;
  readonly engineArgs?: readonly string[];
  /**
   * Folder in the host's directory for the engine's data-root, as a file system of its own outside of
   * /var/lib.
   */
  readonly dataRoot?: string;
  /** As without systemd: the host's mounts are private, so later ones reach no container or plugin. */
  readonly hasPrivateMounts?: boolean;
  /** Shell script that runs while the host boots, before its engine starts. */
  readonly bootScript?: string;
  /** Devices that this host does not have, as shell patterns for names in /dev: `fuse`, `loop*`. */
  readonly missingDevices?: readonly string[];
  /** The engine has the test images from the start (default true). */
  readonly images?: boolean;
  /** The engine has the built plugin installed as `openebs`, not enabled (default false). */
  readonly plugin?: boolean;
}

export interface LabHost {
  readonly name: string;
  /** The host's /run and /var/lib, as paths on this machine. */
  readonly run: string;
  readonly lib: string;
  readonly dir: string;
  /** IP address on the lab's bridge. */
  readonly address: string;
  readonly socket: string;
  /** The engine's data-root. The path is valid on this machine and on the host. */
  readonly dataRoot: string;
  /** The host's root directory, as a path on this machine. Valid while the host is up. */
  readonly root: string;
  docker(...args: string[]): Promise<Result>;
  /**
   * Like `docker`, but returns the trimmed standard output, and throws with the whole output if the command
   * fails.
   */
  ok(...args: string[]): Promise<string>;
  /** Runs Docker Compose in `cwd`, in the version that the machine has (2 or 1). */
  compose(cwd: string, ...args: string[]): Promise<Result>;
  /** Runs a shell script on this host as root: it sees the host's processes, mounts and network. */
  shell(script: string, options?: ExecOptions): Promise<Result>;
  shellOk(script: string, options?: ExecOptions): Promise<string>;
  /** Starts a long-running process on this host. It ends when the host stops, or with `stop`. */
  spawn(command: string, args: readonly string[]): LabProcess;
  pluginPid(name?: string): Promise<number>;
  /** Sends SIGKILL to the plugin's main process; returns the pid that it had. */
  killPlugin(name?: string): Promise<number>;
  /** Suspends or continues the engine. Its containers and the plugin keep running. */
  signalEngine(signal: 'SIGSTOP' | 'SIGCONT'): void;
  stopEngine(options?: { signal?: 'SIGTERM' | 'SIGKILL' }): Promise<void>;
  startEngine(): Promise<void>;
  /** A power failure: writes that were not synced are lost. The host stays off until `powerOn`. */
  powerOff(): Promise<void>;
  powerOn(prepare?: () => Promise<void>): Promise<void>;
  /** `prepare` runs after /run was emptied and before anything starts. */
  reboot(prepare?: () => Promise<void>): Promise<void>;
  /** `cut` disconnects the host from the lab's network, and `mend` connects it again. */
  cut(): Promise<void>;
  mend(): Promise<void>;
  /** The engine's log, which also contains the plugin's log. */
  log(): string;
  loops(): Promise<Loop[]>;
  processes(): number[];
  close(): Promise<void>;
}

export interface LabProcess {
  output(): string;
  readonly ended: Promise<number>;
  stop(): Promise<void>;
}

/**
 * Arguments for the engine of every host. LAB_ENGINE (lab-seed.ts) selects another engine: a folder of
 * unpacked packages (plugin/dev/engine-folder.sh). Every host mounts the folder's /usr over the machine's,
 * with its containerd, runc and libraries.
 */
const engineArgs = (process.env['LAB_ENGINE_ARGS'] ?? '').split(' ').filter((arg) => arg !== '');
/**
 * True if all engines run with live-restore. The few tests for engines without it are then skipped or expect
 * something else.
 */
export const liveRestore = engineArgs.includes('--live-restore');

/**
 * An engine that is killed while it starts the plugin can panic at its next start, because it calls a plugin
 * that it could not enable (20.10). systemd starts such an engine again (Restart=always in docker.service),
 * and so does the lab.
 */
const GO_PANIC = 2;
const ENGINE_STARTS = 3;

/**
 * A new mount namespace starts with copies of all mounts of the machine. The mounts of the machine's own
 * engine and plugin would be visible on the host, and would stay busy until the host stops.
 */
const dropMachineMounts = `
  for place in $(cut -d' ' -f5 /proc/self/mountinfo); do
    case $place in /run/* | /var/lib/* | /tmp/* | */propagated-mount*) ;; *) continue ;; esac
    case ${repository}/ in "$place"/*) continue ;; esac
    umount --lazy "$place" 2>/dev/null || true
  done`;

const runDir = join(labRoot, runStamp());
const hosts = new Set<{ kill: () => void }>();
let prepared: Promise<Switch> | undefined;
let count = 0;

process.on('exit', () => {
  for (const host of hosts) host.kill();
  if (hosts.size > 0) removeRun(runDir);
});

interface Switch {
  readonly pid: number;
}

function tail(text: string, lines = 30): string {
  return text.trimEnd().split('\n').slice(-lines).join('\n');
}

function readText(path: string): string | undefined {
  try {
    return readFileSync(path, 'utf8');
  } catch {
    return undefined;
  }
}

/** Creates the bridge in a network namespace that ends with this process. */
async function createSwitch(): Promise<Switch> {
  await sweepDeadRuns();
  mkdirSync(runDir, { recursive: true });
  mkdirSync('/etc/docker', { recursive: true }); // mount point for the folder of each host
  const script =
    // Without a MAC address of its own, a bridge takes that of a port. Its servers would then be unreachable
    // when that host goes.
    'ip link set lo up && ip link add br0 address 02:00:0a:63:00:fe type bridge && ip addr add 10.99.0.254/24 dev br0 && ' +
    'ip link set br0 up && exec sleep infinity';
  const child = spawn('setpriv', ['--pdeathsig', 'KILL', 'unshare', '--net', 'sh', '-c', script], {
    stdio: 'ignore',
  });
  child.unref();
  const pid = child.pid;
  if (pid === undefined) throw new Error('cannot start the lab network: are setpriv and unshare installed?');
  hosts.add({ kill: () => child.kill('SIGKILL') });
  await waitFor('the lab network is up', async () => {
    const { code, stdout } = await exec('nsenter', [
      `--net=/proc/${String(pid)}/ns/net`,
      'ip',
      'link',
      'show',
      'br0',
    ]);
    return code === 0 && stdout.includes(',UP');
  });
  return { pid };
}

/**
 * What a server needs to run beside the hosts: the network namespace of the bridge `br0`, and a directory
 * that ends with the run.
 */
export async function labPlace(): Promise<{ readonly network: string; readonly dir: string }> {
  prepared ??= createSwitch();
  return { network: `/proc/${String((await prepared).pid)}/ns/net`, dir: runDir };
}

export function startLabHost(options: LabOptions = {}): Promise<LabHost> {
  return counted('hosts', () => startHost(options));
}

async function startHost(options: LabOptions): Promise<LabHost> {
  prepared ??= createSwitch();
  const lan = await prepared;
  count += 1;
  const host = new Host(options, lan, count);
  try {
    await host.disk.create();
    if (options.images !== false || options.plugin === true) {
      await seedEngineData(host.dataRoot, {
        images: options.images !== false,
        plugin: options.plugin === true,
        startBare: (name) => startLabHost({ name, images: false }),
      });
    }
    await host.disk.sync();
    await host.boot();
    await host.startEngine();
    return host;
  } catch (reason) {
    await host.close();
    throw reason;
  }
}

class Host implements LabHost {
  readonly name: string;
  readonly dir: string;
  readonly run: string;
  readonly lib: string;
  readonly address: string;
  readonly socket: string;
  readonly dataRoot: string;
  readonly disk: LabDisk;
  private readonly options: LabOptions;
  private readonly lan: Switch;
  private readonly port: string;
  private readonly cgroup: string;
  private readonly logFile: string;
  private holder: ChildProcess | undefined;
  private engineGroup: number | undefined;
  private init = 0;

  constructor(options: LabOptions, lan: Switch, index: number) {
    this.options = options;
    this.lan = lan;
    this.name = options.name ?? `host${String(index)}`;
    this.dir = join(runDir, `${String(index)}-${this.name}`);
    this.run = join(this.dir, 'run');
    this.lib = join(this.dir, 'lib');
    this.disk = new LabDisk(this.dir);
    this.socket = join(this.run, 'docker.sock');
    this.dataRoot =
      options.dataRoot === undefined ? join(this.lib, 'docker') : join(this.dir, options.dataRoot);
    this.logFile = join(this.dir, 'engine.log');
    this.address = `10.99.0.${String(index)}`;
    this.port = `p${String(index)}`;
    this.cgroup = `${cgroupPrefix}${runStamp()}-${String(index)}`;
    for (const folder of ['run', 'lib', 'etc', 'local', 'dev'])
      mkdirSync(join(this.dir, folder), { recursive: true });
    hosts.add(this);
  }

  /** Creates the namespaces and starts init, but not the engine. */
  async boot(): Promise<void> {
    const script = `
      hostname ${this.name}
      ${dropMachineMounts}
      ${engineFolder === undefined ? '' : `mount -t overlay -o lowerdir=${engineFolder}/usr:/usr engine /usr`}
      mount --bind ${this.lib} /var/lib
      mount --bind ${this.run} /run
      mount --bind ${this.dir}/etc /etc/docker
      mount --bind ${this.dir}/local /usr/local/lib
      ${this.deviceScript()}
      ${this.options.dataRoot === undefined ? '' : `mkdir -p ${this.dataRoot}; mount --bind ${this.dataRoot} ${this.dataRoot}`}
      ${this.options.hasPrivateMounts === true ? '' : 'mount --make-rshared /'}
      ${this.options.bootScript ?? ''}
      ip link set lo up
      touch ${this.dir}/booted
      exec docker-init -s -- sleep infinity`;
    rmSync(join(this.dir, 'booted'), { force: true });
    const unshare = [
      'unshare',
      '--fork',
      '--kill-child',
      '--mount',
      '--uts',
      '--net',
      '--pid',
      '--mount-proc',
    ];
    const out = openSync(this.logFile, 'a');
    const holder = spawn('setpriv', ['--pdeathsig', 'KILL', ...unshare, 'sh', '-ec', script], {
      stdio: ['ignore', out, out],
    });
    closeSync(out);
    holder.unref();
    this.holder = holder;
    const pid = holder.pid;
    if (pid === undefined) throw new Error('cannot start a lab host: are setpriv and unshare installed?');
    this.init = await waitFor(`${this.name} has an init`, () => {
      if (holder.exitCode !== null) throw new Error(`the init of ${this.name} exited:\n${tail(this.log())}`);
      const child = Number(readText(`/proc/${String(pid)}/task/${String(pid)}/children`)?.trim() ?? '');
      return child > 0 && readText(join(this.dir, 'booted')) !== undefined && child;
    });
    await this.connectToSwitch();
  }

  /** Replaces /dev with a tmpfs that contains everything but the missing devices. */
  private deviceScript(): string {
    const missing = this.options.missingDevices;
    if (missing === undefined) return '';
    const dev = join(this.dir, 'dev');
    return `
      mount -t tmpfs -o mode=755 dev ${dev}
      for path in /dev/*; do
        name=\${path##*/}
        case "$name" in ${missing.join('|')}) continue ;; esac
        if [ -L "$path" ]; then cp -P "$path" ${dev}/; continue; fi
        if [ -d "$path" ]; then mkdir ${dev}/$name; mount --rbind "$path" ${dev}/$name; continue; fi
        cp -a "$path" ${dev}/
      done
      mount --rbind ${dev} /dev`;
  }

  private dataRootArgs(): string[] {
    return this.options.dataRoot === undefined ? [] : ['--data-root', this.dataRoot];
  }

  private async connectToSwitch(): Promise<void> {
    const inHost = ['nsenter', `--net=/proc/${String(this.init)}/ns/net`, 'ip'];
    const inLan = ['nsenter', `--net=/proc/${String(this.lan.pid)}/ns/net`, 'ip'];
    const pair = [
      'link',
      'add',
      'eth0',
      'netns',
      String(this.init),
      'type',
      'veth',
      'peer',
      'name',
      this.port,
    ];
    // After `powerOff` the kernel removes the host's network namespace with a delay: the old port may still
    // exist.
    await exec('nsenter', [...inLan.slice(1), 'link', 'del', this.port]);
    const steps = [
      [...inLan, ...pair],
      [...inLan, 'link', 'set', this.port, 'master', 'br0', 'up'],
      [...inHost, 'addr', 'add', `${this.address}/24`, 'dev', 'eth0'],
      [...inHost, 'link', 'set', 'eth0', 'up'],
      [...inHost, 'route', 'add', 'default', 'via', '10.99.0.254'],
    ];
    for (const [command = '', ...args] of steps) {
      const result = await exec(command, args);
      if (result.code !== 0) throw new Error(failure(`${command} ${args.join(' ')}`, result));
    }
  }

  private enter(): string[] {
    return ['--target', String(this.init), '--mount', '--uts', '--net', '--pid'];
  }

  startEngine(): Promise<void> {
    return counted('engines', () => this.startEngineOnce());
  }

  private async startEngineOnce(): Promise<void> {
    for (let left = ENGINE_STARTS; ; left--) {
      const engine = this.spawnEngine();
      try {
        await waitFor(
          `the engine of ${this.name} answers`,
          async () => (await this.docker('version', '--format', '{{.Server.Version}}')).code === 0,
          { timeoutMs: LONG_WAIT_MS, giveUp: () => engine.exitCode !== null || engine.signalCode !== null },
        );
        return;
      } catch (reason) {
        if (engine.exitCode !== GO_PANIC || left === 1)
          throw new Error(`${String(reason)}\nend of the engine's log:\n${tail(this.log())}`);
        await this.waitUntilStopped(this.enginePids());
      }
    }
  }

  private spawnEngine(): ChildProcess {
    const args = [
      '--cgroup-parent',
      `/${this.cgroup}`,
      ...engineArgs,
      ...this.dataRootArgs(),
      ...(this.options.engineArgs ?? []),
    ];
    const out = openSync(this.logFile, 'a');
    // In its own session the engine gets no Ctrl+C from the terminal. The test run gets it, and stops the
    // host.
    const engine = spawn('nsenter', [...this.enter(), 'dockerd', ...args], {
      stdio: ['ignore', out, out],
      detached: true,
      env: { ...process.env, PATH: `${process.env['PATH'] ?? ''}:/usr/sbin:/sbin` },
    });
    closeSync(out);
    engine.unref();
    this.engineGroup = engine.pid;
    return engine;
  }

  signalEngine(signal: 'SIGSTOP' | 'SIGCONT'): void {
    if (this.engineGroup === undefined) throw new Error(`${this.name} has no engine: start it first`);
    // nsenter stops itself when its child is stopped, so it needs a SIGCONT too. After a SIGSTOP of its own,
    // it could stop a second time.
    const group = String(this.engineGroup);
    const engine = readFileSync(`/proc/${group}/task/${group}/children`, 'utf8');
    process.kill(signal === 'SIGSTOP' ? parseInt(engine, 10) : -this.engineGroup, signal);
  }

  private enginePids(): string[] {
    return ['docker.pid', 'docker/containerd/containerd.pid']
      .map((file) => readText(join(this.run, file))?.trim())
      .filter((pid) => pid !== undefined);
  }

  /** A new dockerd fails to start while the old one or its containerd still runs. */
  private async waitUntilStopped(pids: readonly string[]): Promise<void> {
    const gone = pids.map((pid) => `! kill -0 ${pid} 2>/dev/null`).join(' && ');
    await waitFor(`the engine of ${this.name} has stopped`, async () => (await this.shell(gone)).code === 0, {
      timeoutMs: LONG_WAIT_MS,
    }).catch((reason: unknown) => {
      throw new Error(`${String(reason)}\nend of the engine's log:\n${tail(this.log())}`);
    });
    rmSync(join(this.run, 'docker.pid'), { force: true });
  }

  async stopEngine(options: { signal?: 'SIGTERM' | 'SIGKILL' } = {}): Promise<void> {
    const engine = readText(join(this.run, 'docker.pid'))?.trim();
    if (engine === undefined) throw new Error(`the engine of ${this.name} is not running`);
    const pids = this.enginePids();
    await this.shellOk(`kill -${(options.signal ?? 'SIGTERM').slice(3)} ${engine}`);
    await this.waitUntilStopped(pids);
  }

  async reboot(prepare?: () => Promise<void>): Promise<void> {
    await this.powerOff();
    await this.powerOn(prepare);
  }

  async powerOff(): Promise<void> {
    if (!this.isUp()) return;
    // First, so that no other host hears of the errors of the disk.
    await this.cut();
    await this.disk.losePower(this.dataRoot);
    await this.stop();
    await this.disk.recover();
  }

  async powerOn(prepare?: () => Promise<void>): Promise<void> {
    for (const name of readdirSync(this.run)) rmSync(join(this.run, name), { recursive: true, force: true });
    await prepare?.();
    this.disk.forgetBoot();
    await this.disk.sync();
    await this.boot();
    await this.startEngine();
  }

  docker(...args: string[]): Promise<Result> {
    const call = () => exec('docker', ['-H', `unix://${this.socket}`, ...args], { timeoutMs: 180_000 });
    return args[0] === 'plugin' && args[1] === 'enable' ? counted('plugins', call) : call();
  }

  async ok(...args: string[]): Promise<string> {
    const result = await this.docker(...args);
    if (result.code !== 0) throw new Error(failure(`docker ${args.join(' ')}`, result));
    return result.stdout.trim();
  }

  async compose(cwd: string, ...args: string[]): Promise<Result> {
    const env = { DOCKER_HOST: `unix://${this.socket}`, COMPOSE_HTTP_TIMEOUT: '120' };
    const plugin = (await exec('docker', ['compose', 'version'])).code === 0;
    const [command, first] = plugin ? ['docker', ['compose']] : ['docker-compose', []];
    return exec(command, [...first, ...args], { cwd, env, timeoutMs: 180_000 });
  }

  shell(script: string, options: ExecOptions = {}): Promise<Result> {
    return exec('nsenter', [...this.enter(), 'sh', '-ec', script], { timeoutMs: 60_000, ...options });
  }

  async shellOk(script: string, options: ExecOptions = {}): Promise<string> {
    const result = await this.shell(script, options);
    if (result.code !== 0) throw new Error(failure(`on ${this.name}: ${script}`, result));
    return result.stdout.trim();
  }

  spawn(command: string, args: readonly string[]): LabProcess {
    const child = spawn('nsenter', [...this.enter(), command, ...args], {
      stdio: ['ignore', 'pipe', 'pipe'],
    });
    let output = '';
    child.stdout.setEncoding('utf8').on('data', (text: string) => (output += text));
    child.stderr.setEncoding('utf8').on('data', (text: string) => (output += text));
    const ended = new Promise<number>((resolve) => {
      child.on('error', (reason) => {
        output += reason.message;
        resolve(127);
      });
      child.on('close', (code) => {
        resolve(code ?? 128);
      });
    });
    const stop = async (): Promise<void> => {
      // nsenter does not forward signals, so the signal goes to its child.
      const pid = String(child.pid ?? 0);
      const inner = readText(`/proc/${pid}/task/${pid}/children`)?.trim();
      if (inner !== undefined && inner !== '') signalAll([Number(inner)], 'SIGTERM');
      // nsenter stops itself when its child is stopped by a signal. Without SIGCONT it would never exit.
      child.kill('SIGCONT');
      await ended;
    };
    return { output: () => output, ended, stop };
  }

  async pluginPid(name = 'openebs'): Promise<number> {
    const id = await this.ok('plugin', 'inspect', name, '--format', '{{.Id}}');
    const tasks = 'docker/containerd/daemon/io.containerd.runtime.v2.task/plugins.moby';
    const pid = readText(join(this.run, tasks, id, 'init.pid'));
    if (pid === undefined) throw new Error(`plugin ${name} has no process on ${this.name}: is it enabled?`);
    return Number(pid);
  }

  async killPlugin(name?: string): Promise<number> {
    const pid = await this.pluginPid(name);
    await this.shellOk(`kill -KILL ${String(pid)}`);
    return pid;
  }

  async cut(): Promise<void> {
    await this.link('down');
  }

  async mend(): Promise<void> {
    await this.link('up');
  }

  private async link(state: 'up' | 'down'): Promise<void> {
    const net = `--net=/proc/${String(this.lan.pid)}/ns/net`;
    const result = await exec('nsenter', [net, 'ip', 'link', 'set', this.port, state]);
    if (result.code !== 0) throw new Error(failure(`ip link set ${this.port} ${state}`, result));
  }

  log(): string {
    return readText(this.logFile) ?? '';
  }

  loops(): Promise<Loop[]> {
    return loopsOf(this.init, this.dir);
  }

  get root(): string {
    return `/proc/${String(this.init)}/root`;
  }

  processes(): number[] {
    return this.init === 0 ? [] : processesOf(this.init);
  }

  private isUp(): boolean {
    return this.holder?.exitCode === null && this.holder.signalCode === null;
  }

  /** Kills every process of the host at once. */
  kill(): void {
    if (this.init > 0 && this.isUp()) {
      try {
        process.kill(this.init, 'SIGKILL');
      } catch {
        // already gone
      }
    } else {
      this.holder?.kill('SIGKILL');
    }
  }

  private async stop(): Promise<void> {
    const loops = this.init === 0 ? [] : await this.loops();
    this.kill();
    await waitFor(`all processes of ${this.name} are gone`, () => !this.isUp());
    this.init = 0;
    await detachLoops(loops);
  }

  async close(): Promise<void> {
    if (!hosts.has(this)) return;
    await this.stop();
    for (const name of [this.cgroup, ...pluginIds(this.dataRoot)]) removeCgroups(name);
    await this.disk.unmount();
    if (process.env['LAB_KEEP'] === undefined) removeWithGuards(this.dir);
    hosts.delete(this);
    try {
      rmdirSync(runDir); // succeeds for the last host only
      rmdirSync(labRoot);
    } catch {
      // another host still runs
    }
  }
}
