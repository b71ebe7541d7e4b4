/**
 * A real Ceph for tests: a monitor, a manager and OSDs from Debian's packages. LAB_CEPH selects the version,
 * 16 or 20 (default).
 *
 * It has an address of its own on the lab's bridge, so it survives whatever happens to a lab host. Its
 * daemons run in their own mount and pid namespaces, and end with the test run, as lab hosts do (lab.ts).
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { exec, execOk, failure, LONG_WAIT_MS, type Result, waitFor } from './exec.js';
import { type LabHost, labPlace } from './lab.js';
import { repository } from './lab-seed.js';
import { signalAll } from './suspension.js';

export const cephVersion = process.env['LAB_CEPH'] ?? '20';

export interface CephOptions {
  /** Default 1. With more than one, each object has two copies, and Ceph works without any one OSD. */
  readonly osds?: number;
  /**
   * Default false: the OSDs keep the data in memory, which is faster. `powerOff` and a restart of the only
   * OSD need true.
   */
  readonly isDurable?: boolean;
}

/** What a client needs to log in. */
export interface CephLogin {
  /** Without `client.`. */
  readonly user: string;
  readonly secret: string;
}

/**
 * The RBD pool that each Ceph has from its start. The user `openebs` has `profile rbd` for it, and no other
 * right.
 */
export const RBD_POOL = 'docker';

/** The directory of configuration, data and logs, as the daemons see it. */
const HOME = '/var/lib/ceph';
let count = 0;

/**
 * Starts a Ceph, and waits until it accepts writes. The first call on a machine unpacks Debian's packages.
 */
export async function startCeph(options: CephOptions = {}): Promise<LabCeph> {
  const unpack = join(repository, 'plugin/dev/ceph-folder.sh');
  const tree = await execOk(unpack, [cephVersion], { timeoutMs: 900_000 });
  const ceph = new LabCeph(options, { ...(await labPlace()), tree }, ++count);
  try {
    await ceph.create();
    return ceph;
  } catch (reason) {
    const log = ceph.log();
    await ceph.close();
    throw new Error(`${String(reason)}\noutput of Ceph's daemons:\n${log}`);
  }
}

export interface CephPoolOptions extends Partial<CephLogin> {
  /** The name for `-o pool=`. Default `ceph`. */
  readonly name?: string;
  /** Default `RBD_POOL`. */
  readonly rbdPool?: string;
  readonly namespace?: string;
  readonly force?: boolean;
}

/**
 * Adds a Ceph pool to the cluster of the hosts, and waits until each of them knows it. Each host needs the
 * Ceph client.
 */
export async function addCephPool(
  ceph: LabCeph,
  hosts: readonly LabHost[],
  options: CephPoolOptions = {},
): Promise<void> {
  const { fsid, login, monitors } = ceph;
  const pool = {
    name: 'ceph',
    fsid,
    monitors: [monitors],
    ...login,
    rbdPool: RBD_POOL,
    namespace: '',
    ...options,
  };
  // The first call on a host imports the client, which can take minutes on a busy machine.
  const post =
    'curl -sS --fail-with-body --unix-socket /run/openebs/admin.sock -d @- http://plugin/v1/pools/ceph';
  await hosts[0]!.shellOk(`${post} -H 'Content-Type: application/json'`, {
    input: JSON.stringify(pool),
    timeoutMs: LONG_WAIT_MS,
  });
  for (const host of hosts) {
    const isCached = `grep -qs '"/openebs/ceph-pools/${pool.name}"' /var/lib/openebs/cache/records.json`;
    await waitFor(`${host.name} knows the pool`, async () => (await host.shell(isCached)).code === 0);
  }
}

interface Place {
  readonly network: string;
  readonly dir: string;
  readonly tree: string;
}

export class LabCeph {
  readonly fsid = randomUUID();
  readonly address: string;
  /** The lab's network namespace, for `nsenter --net=`: a process in it reaches this Ceph. */
  readonly network: string;
  /** On this machine. Ceph's programs see it as /var/lib/ceph. */
  readonly dir: string;
  #login: CephLogin = { user: 'openebs', secret: '' };
  readonly #options: CephOptions;
  readonly #osds: readonly string[];
  readonly #tree: string;
  #holder: ChildProcess | undefined;
  #init = 0;
  /** The number of the only monitor. Each has its own ports. */
  #monitor = 0;
  readonly #daemons = new Map<string, ChildProcess>();
  #output = '';

  constructor(options: CephOptions, place: Place, index: number) {
    this.#options = options;
    this.#osds = Array.from({ length: options.osds ?? 1 }, (_, id) => String(id));
    this.#tree = place.tree;
    this.network = place.network;
    this.dir = join(place.dir, `ceph${String(index)}`);
    this.address = `10.99.0.${String(254 - index)}`;
  }

  /** The value of `mon_host`. */
  get monitors(): string {
    return this.#addressesOf(this.#monitor);
  }

  /** The user `openebs`. */
  get login(): CephLogin {
    return this.#login;
  }

  /** For `startCeph`. */
  async create(): Promise<void> {
    mkdirSync(this.dir, { recursive: true });
    writeFileSync(join(this.dir, 'ceph.conf'), this.#configuration());
    await this.#inNetwork('ip', 'addr', 'add', `${this.address}/24`, 'dev', 'br0');
    await this.#boot();
    await this.#inHome(this.#firstScript());
    this.#start('mon', monitorName(this.#monitor));
    for (const id of this.#osds) {
      const uuid = randomUUID();
      mkdirSync(join(this.dir, `osd${id}`));
      await this.ceph('osd', 'new', uuid, id);
      await this.#ok('ceph-osd', '-i', id, '--mkfs', '--osd-uuid', uuid);
      this.#start('osd', id);
    }
    this.#start('mgr', 'a');
    await this.addRbdPool(RBD_POOL);
    const secret = await this.#ok('ceph-authtool', `${HOME}/keyring`, '-p', '-n', 'client.openebs');
    this.#login = { ...this.#login, secret };
  }

  /** Runs a program of Ceph, such as `rbd` or `rados`, as the administrator. */
  run(program: string, ...args: string[]): Promise<Result> {
    return exec('nsenter', this.#enter(program, args));
  }

  /** Runs `ceph` as the administrator, and returns its output. Throws if it fails. */
  ceph(...args: string[]): Promise<string> {
    return this.#ok('ceph', ...args);
  }

  /**
   * Runs `rbd` as the administrator, and returns its output. The default pool is `RBD_POOL`. Throws if it
   * fails.
   */
  rbd(...args: string[]): Promise<string> {
    return this.#ok('rbd', ...args);
  }

  async addRbdPool(name: string): Promise<void> {
    await this.ceph('osd', 'pool', 'create', name, '4');
    await this.rbd('pool', 'init', name);
  }

  /** @param rights such as `{ mon: 'allow r', osd: 'profile rbd' }` */
  async addUser(user: string, rights: Readonly<Record<string, string>>): Promise<CephLogin> {
    const caps = Object.entries(rights).flat();
    return { user, secret: await this.ceph('auth', 'get-or-create-key', `client.${user}`, ...caps) };
  }

  /**
   * Sets the quota of an RBD pool; 0 removes it. Ceph needs a few seconds to notice that a pool is full: see
   * `isFull`.
   */
  async setQuota(bytes: number, pool = RBD_POOL): Promise<void> {
    await this.ceph('osd', 'pool', 'set-quota', pool, 'max_bytes', String(bytes));
  }

  /** Of `RBD_POOL`. The figure is some seconds old. */
  async storedBytes(): Promise<number> {
    const { pools } = JSON.parse(await this.ceph('df', '--format=json')) as {
      pools: { name: string; stats: { stored: number } }[];
    };
    return pools.find(({ name }) => name === RBD_POOL)?.stats.stored ?? 0;
  }

  /** A pool that is only `nearfull` or `backfillfull` still takes writes, and does not count. */
  async isFull(pool = RBD_POOL): Promise<boolean> {
    const pools = await this.ceph('osd', 'pool', 'ls', 'detail');
    const flags = new RegExp(`'${pool}' .* flags (\\S+)`).exec(pools)?.[1] ?? '';
    return flags.split(',').includes('full');
  }

  /**
   * Silently drops all packets between the host and this Ceph, until `mend`. Also holds across a reboot of
   * the host.
   */
  async cut(host: Pick<LabHost, 'address'>): Promise<void> {
    for (const rule of this.#rules(host)) await this.#inNetwork('iptables', '-w', '-A', ...rule);
  }

  /** Does nothing if the host is not cut off. */
  async mend(host: Pick<LabHost, 'address'>): Promise<void> {
    for (const rule of this.#rules(host))
      await exec('nsenter', [`--net=${this.network}`, 'iptables', '-w', '-D', ...rule]);
  }

  /** Sends SIGKILL. */
  killOsd(id = 0): Promise<void> {
    return this.#kill(`osd.${String(id)}`);
  }

  /** Starts an OSD that was killed, and waits until it is up. One in memory returns empty. */
  async startOsd(id = 0): Promise<void> {
    const upFrom = async () =>
      Number(/ up_from (\d+)/.exec(await this.ceph('osd', 'info', `osd.${String(id)}`))?.[1]);
    const before = await upFrom();
    this.#start('osd', String(id));
    await waitFor(`osd.${String(id)} is up`, async () => (await upFrom()) > before, { everyMs: 1000 });
  }

  /** Stops an OSD with SIGSTOP: the monitor answers, but reads and writes wait until `resumeOsd`. */
  pauseOsd(id = 0): void {
    this.#signal(`osd.${String(id)}`, 'SIGSTOP');
  }

  resumeOsd(id = 0): void {
    this.#signal(`osd.${String(id)}`, 'SIGCONT');
  }

  /**
   * Adds a monitor with another address, and removes the former one. Clients that are connected learn of both
   * changes.
   */
  async replaceMonitor(): Promise<void> {
    const [former, next] = [monitorName(this.#monitor), monitorName(this.#monitor + 1)];
    await this.#inHome(`
      ceph mon getmap -o monmap
      monmaptool --addv ${next} '${this.#addressesOf(this.#monitor + 1)}' monmap
      ceph-mon -i ${next} --mkfs --monmap monmap`);
    this.#start('mon', next);
    const hasJoined = async () => new RegExp(`quorum \\S+ \\S*${next}`).test(await this.ceph('mon', 'stat'));
    await waitFor('the new monitor has joined', hasJoined, { everyMs: 1000 });
    this.#useNextMonitor();
    await this.ceph('mon', 'rm', former);
    await this.#kill(`mon.${former}`);
  }

  /**
   * Gives the monitor another address while all daemons are off, so that no client learns of it. Needs
   * `isDurable`.
   */
  async moveMonitor(): Promise<void> {
    const [former, next] = [monitorName(this.#monitor), monitorName(this.#monitor + 1)];
    await this.powerOff();
    this.#useNextMonitor();
    await this.powerOn(`
      mv mon-${former} mon-${next}
      ceph-mon -i ${next} --extract-monmap monmap
      monmaptool --rm ${former} monmap
      monmaptool --addv ${next} '${this.monitors}' monmap
      ceph-mon -i ${next} --inject-monmap monmap`);
  }

  /** Kills all daemons at once. */
  async powerOff(): Promise<void> {
    const holder = this.#holder;
    if (holder === undefined) return;
    this.#holder = undefined;
    for (const name of this.#daemons.keys()) this.#signal(name, 'SIGKILL');
    await Promise.all([...this.#daemons.keys()].map((name) => this.#kill(name)));
    holder.kill('SIGKILL');
  }

  /**
   * Starts all daemons again, and waits until Ceph answers reads. Needs `isDurable`.
   * @param script runs before the daemons start, in the directory of their data
   */
  async powerOn(script = ''): Promise<void> {
    await this.#boot();
    await this.#inHome(script);
    this.#start('mon', monitorName(this.#monitor));
    this.#start('mgr', 'a');
    for (const id of this.#osds) this.#start('osd', id);
    await this.rbd('ls');
  }

  /** The last lines that the daemons have printed. Their logs are in `dir`. */
  log(): string {
    return this.#output.split('\n').slice(-30).join('\n');
  }

  /** Close the lab hosts first: a host with a mounted volume may wait for this Ceph. */
  async close(): Promise<void> {
    await this.powerOff();
    await exec('nsenter', [`--net=${this.network}`, 'ip', 'addr', 'del', `${this.address}/24`, 'dev', 'br0']);
    if (process.env['LAB_KEEP'] === undefined) rmSync(this.dir, { recursive: true, force: true });
  }

  #rules({ address }: Pick<LabHost, 'address'>): string[][] {
    return [
      ['INPUT', '-s', address, '-d', this.address, '-j', 'DROP'],
      ['OUTPUT', '-s', this.address, '-d', address, '-j', 'DROP'],
    ];
  }

  #addressesOf(monitor: number): string {
    return `[v2:${this.address}:${String(3300 + monitor)}/0,v1:${this.address}:${String(6789 - monitor)}/0]`;
  }

  #useNextMonitor(): void {
    this.#monitor += 1;
    writeFileSync(join(this.dir, 'ceph.conf'), this.#configuration());
  }

  #inHome(script: string): Promise<string> {
    return this.#ok('sh', '-ec', `cd ${HOME}\n${script}`);
  }

  #inNetwork(...command: string[]): Promise<string> {
    return execOk('nsenter', [`--net=${this.network}`, ...command]);
  }

  async #boot(): Promise<void> {
    const [tree, booted] = [this.#tree, join(this.dir, 'booted')];
    rmSync(booted, { force: true });
    // pivot_root, and not chroot, lets go of the machine's mounts, among them the disks of lab hosts.
    const script = `
      mount --bind ${tree} ${tree} && cd ${tree}
      mount -t proc proc proc; mount --bind /dev dev; mount --bind /sys sys
      mount -t tmpfs run run; mount -t tmpfs tmp tmp; mount --bind ${this.dir} .${HOME}
      mkdir run/old; pivot_root . run/old; umount --lazy /run/old
      touch ${HOME}/booted
      exec sleep infinity`;
    const unshare = ['unshare', '--fork', '--kill-child', '--mount', '--pid', 'sh', '-ec', script];
    const holder = this.#spawn(
      ['--pdeathsig', 'KILL', 'nsenter', `--net=${this.network}`, ...unshare],
      'setpriv',
    );
    this.#holder = holder;
    await waitFor('Ceph has its namespaces', () => existsSync(booted), {
      everyMs: 20,
      giveUp: () => holder.exitCode !== null,
    });
    this.#init = childOf(holder);
  }

  #enter(program: string, args: readonly string[]): string[] {
    const environment = ['-i', 'PATH=/usr/bin:/bin', `CEPH_CONF=${HOME}/ceph.conf`];
    const namespaces = ['--target', String(this.#init), '--mount', '--net', '--pid'];
    return [...namespaces, '/usr/bin/env', ...environment, program, ...args];
  }

  async #ok(program: string, ...args: string[]): Promise<string> {
    const result = await this.run(program, ...args);
    if (result.code !== 0) throw new Error(failure(`${program} ${args.join(' ')}`, result));
    return result.stdout.trim();
  }

  #spawn(args: readonly string[], command = 'nsenter'): ChildProcess {
    const child = spawn(command, args, { stdio: ['ignore', 'ignore', 'pipe'] });
    child.stderr.setEncoding('utf8').on('data', (text: string) => {
      this.#output = (this.#output + text).slice(-10_000);
    });
    return child;
  }

  #start(kind: 'mon' | 'mgr' | 'osd', id: string): void {
    this.#daemons.set(`${kind}.${id}`, this.#spawn(this.#enter(`ceph-${kind}`, ['-f', '-i', id])));
  }

  #signal(name: string, signal: NodeJS.Signals): void {
    const entered = this.#daemons.get(name);
    if (entered?.exitCode !== null || entered.signalCode !== null) return;
    const pid = childOf(entered);
    if (pid > 0) signalAll([pid], signal);
    // nsenter stops itself when its child is stopped.
    if (signal !== 'SIGSTOP') entered.kill('SIGCONT');
  }

  async #kill(name: string): Promise<void> {
    const entered = this.#daemons.get(name);
    const isGone = () => {
      this.#signal(name, 'SIGKILL');
      return entered?.exitCode !== null || entered.signalCode !== null;
    };
    await waitFor(`${name} has ended`, isGone, { everyMs: 20 });
    this.#daemons.delete(name);
  }

  #firstScript(): string {
    const key = (name: string, caps: string) => `ceph-authtool keyring -g -n ${name} ${caps}`;
    return `
      mkdir no-modules
      ceph-authtool -C keyring -g -n mon. --cap mon 'allow *'
      ${key('client.admin', "--cap mon 'allow *' --cap osd 'allow *' --cap mgr 'allow *'")}
      ${key('mgr.a', "--cap mon 'profile mgr' --cap osd 'allow *'")}
      ${key('client.openebs', `--cap mon 'profile rbd' --cap osd 'profile rbd pool=${RBD_POOL}'`)}
      ${this.#osds.map((id) => key(`osd.${id}`, "--cap mon 'profile osd' --cap mgr 'profile osd' --cap osd 'allow *'")).join('\n')}
      monmaptool --create --fsid ${this.fsid} --addv ${monitorName(0)} '${this.monitors}' monmap
      ceph-mon -i ${monitorName(0)} --mkfs --monmap monmap`;
  }

  #configuration(): string {
    return `[global]
fsid = ${this.fsid}
mon_host = ${this.monitors}
keyring = ${HOME}/keyring
run_dir = /run
log_file = ${HOME}/$name.log
mon_cluster_log_file = ${HOME}/cluster.log
rbd_default_pool = ${RBD_POOL}
osd_pool_default_size = ${String(Math.min(2, this.#osds.length))}
osd_pool_default_min_size = 1
osd_pool_default_pg_autoscale_mode = off
# In Ceph 16, a placement group without a replica can stay "laggy" for ever once its lease has expired, as in a pause of the OSD.
osd_pool_default_read_lease_ratio = ${cephVersion === '16' && this.#osds.length === 1 ? '100' : '0.8'}
osd_crush_chooseleaf_type = 0
mon_data_avail_crit = 1
mon_allow_pool_delete = true
paxos_propose_interval = 0.02
mgr_stats_period = 1
mgr_tick_period = 1
mon_tick_interval = 1
[mon]
mon_data = ${HOME}/mon-$id
public_addr = ${this.address}
[mgr]
public_addr = ${this.address}
# The modules in Python cost much time and memory, and no client needs them.
mgr_module_path = ${HOME}/no-modules
[osd]
public_addr = ${this.address}
cluster_addr = ${this.address}
osd_data = ${HOME}/osd$id
osd_objectstore = ${this.#options.isDurable === true ? 'bluestore' : 'memstore'}
bluestore_block_size = 16G
memstore_device_bytes = 8G
osd_memory_target = 896M
# The default scheduler begins with a benchmark of the disk.
osd_op_queue = wpq
`;
  }
}

function monitorName(monitor: number): string {
  return `m${String(monitor)}`;
}

/** The pid of the only child of a process; 0 if it has none. */
function childOf({ pid }: ChildProcess): number {
  try {
    return Number(readFileSync(`/proc/${String(pid)}/task/${String(pid)}/children`, 'utf8').trim());
  } catch {
    return 0;
  }
}
