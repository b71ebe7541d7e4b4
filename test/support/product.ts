/**
 * Uses the product on a lab host as a user does: installs the plugin, creates and mounts volumes, reads
 * records, finds leftovers.
 */
import { closeSync, existsSync, lstatSync, openSync, readdirSync } from 'node:fs';
import { request } from 'node:http';
import { basename, dirname, join } from 'node:path';
import { expect } from 'vitest';
import type { ClusterMessage } from '../../src/admin/messages/cluster.js';
import type { HealthMessage } from '../../src/admin/messages/health.js';
import { parseMountInfo } from '../../src/lib/mount-info.js';
import { LONG_WAIT_MS, exec, failure, type Result, sleep, waitFor } from './exec.js';
import { type LabHost, type LabOptions, startLabHost } from './lab.js';
import { pluginIds } from './lab-leftovers.js';
import { installFromRegistry, registryStorage, startRegistry } from './lab-seed.js';

/**
 * The setting for tests which check that a removed volume leaves nothing behind, or that its pool has the
 * space back.
 */
export const NO_TRASH = { TRASH_KEEP: '0' } as const;

export interface InstallOptions {
  /** `copy`: a copy of an earlier installation on another host. `registry`: `docker plugin install`. */
  readonly from?: 'copy' | 'registry';
  readonly settings?: Readonly<Record<string, string>>;
  /**
   * Returns as soon as the plugin is enabled. For tests of its first start, and of a plugin that cannot
   * start.
   */
  readonly skipsWait?: boolean;
}

/**
 * Installs and enables the plugin, and waits until it is usable, as install.sh does. `copy` needs a host that
 * was started with `plugin: true`.
 */
export async function installPlugin(host: LabHost, options: InstallOptions = {}): Promise<void> {
  const settings = Object.entries(options.settings ?? {}).map(([name, value]) => `${name}=${value}`);
  if (options.from === 'registry') {
    const storage = await registryStorage((name) => startLabHost({ name, images: false }));
    const registry = await startRegistry(host, storage);
    await installFromRegistry(host, ...settings);
    await registry.stop();
  } else if (settings.length > 0) {
    await host.ok('plugin', 'set', 'openebs', ...settings);
  }
  await host.ok('plugin', 'enable', 'openebs');
  if (options.skipsWait !== true) await untilUsable(host);
}

/** Waits until a plugin that is starting has its image and its shared state. */
export async function untilUsable(host: LabHost): Promise<void> {
  const isUsable = async () => {
    const { image, problems } = JSON.parse(await askAdmin(host, '/v1/health')) as HealthMessage;
    const { etcd } = JSON.parse(await askAdmin(host, '/v1/cluster')) as ClusterMessage;
    const isReady = etcd.usable && (image?.state ?? 'ready') === 'ready';
    return isReady || expect.fail(JSON.stringify({ image, etcd, problems }));
  };
  await waitFor(`the plugin on ${host.name} is usable`, isUsable, { ignoreErrors: true });
}

/** Disables the plugin, even if it is in use. */
export async function disablePlugin(host: LabHost): Promise<void> {
  await host.ok('plugin', 'disable', '-f', 'openebs');
}

/** A host with test images and the plugin enabled. */
export async function startProductHost(
  options: LabOptions & Pick<InstallOptions, 'skipsWait'> = {},
  settings: Readonly<Record<string, string>> = {},
): Promise<LabHost> {
  const host = await startLabHost({ ...options, plugin: true });
  try {
    await installPlugin(host, { settings, skipsWait: options.skipsWait === true });
    return host;
  } catch (reason) {
    const log = host.log().split('\n').slice(-30).join('\n');
    await host.close();
    throw new Error(`${String(reason)}\nend of the engine's log on ${host.name}:\n${log}`);
  }
}

export interface Status {
  readonly usedBytes?: number;
  readonly id: string;
  readonly size: string;
  readonly sizeBytes: number;
  /** What a resize still waits for. */
  readonly resize?: string;
  readonly fs: string;
  readonly pool: string;
  readonly state: string;
  readonly node: string;
  /** `address:port` */
  readonly target: string;
  readonly iqn: string;
  readonly vsm: string;
  readonly attachedTo: string;
  /** How this host has attached the volume: `direct`, `iscsi`, or empty if it has not. */
  readonly access: string;
  /** Mounts that the plugin counts on this host. */
  readonly mountsHere: number;
  readonly error: string;
  /** The last automatic repair; empty if there was none. */
  readonly repaired: string;
}

export async function statusOf(host: LabHost, volume: string): Promise<Status> {
  return JSON.parse(await host.ok('volume', 'inspect', '--format', '{{json .Status}}', volume)) as Status;
}

export async function createVolume(
  host: LabHost,
  name: string,
  options: Readonly<Record<string, string>> = {},
): Promise<void> {
  const list = Object.entries({ size: '1G', ...options }).flatMap(([key, value]) => [
    '-o',
    `${key}=${value}`,
  ]);
  await host.ok('volume', 'create', '--driver', 'openebs', ...list, name);
}

/** Runs a shell script in a new container with the volume at /data, and returns its output. */
export async function runOn(host: LabHost, volume: string, script: string): Promise<string> {
  return outputOf(
    await tryOn(host, volume, script),
    `sh -ec '${script}' with volume ${volume} on ${host.name}`,
  );
}

/**
 * Like `runOn`, but retries while another host has the volume. After a fault, that host releases it only with
 * its timer.
 */
export async function runOnceReleased(host: LabHost, volume: string, script: string): Promise<string> {
  const run = async () => {
    const result = await tryOn(host, volume, script);
    expect(result.stderr).not.toContain('is in use on host');
    return result;
  };
  const result = await waitFor(`volume ${volume} is released`, run, { everyMs: 1000 });
  return outputOf(result, `sh -ec '${script}' with volume ${volume} on ${host.name}`);
}

function outputOf(result: Result, what: string): string {
  if (result.code !== 0) throw new Error(failure(what, result));
  return result.stdout.trim();
}

export function tryOn(host: LabHost, volume: string, script: string): Promise<Result> {
  return host.docker('run', '--rm', '--network', 'none', '-v', `${volume}:/data`, 'lab', 'sh', '-ec', script);
}

/** Starts an idle container with the volume at /data. */
export async function startIdle(
  host: LabHost,
  name: string,
  volume: string,
  ...more: string[]
): Promise<void> {
  await host.ok('run', '-d', '--name', name, '--network', 'none', ...more, '-v', `${volume}:/data`, 'lab');
}

export function inside(host: LabHost, container: string, script: string): Promise<string> {
  return host.ok('exec', container, 'sh', '-ec', script);
}

export interface RecordEntry {
  readonly key: string;
  readonly value: unknown;
}

/**
 * Sends one HTTP request to a unix socket and returns status and body. It names the socket through a file
 * descriptor of its directory, because a socket's path can have at most 107 bytes and the paths of lab hosts
 * are longer.
 */
export function exchange(
  socketPath: string,
  method: string,
  path: string,
  body = '',
): Promise<[number, string]> {
  const directory = openSync(dirname(socketPath), 'r');
  const near = `/proc/self/fd/${String(directory)}/${basename(socketPath)}`;
  return new Promise<[number, string]>((resolve, reject) => {
    // An agent would reuse a connection with the same path, but this /proc path can later belong to another
    // host.
    const call = request({ socketPath: near, path, method, timeout: 60_000, agent: false }, (answer) => {
      let text = '';
      answer.setEncoding('utf8').on('data', (part: string) => (text += part));
      answer.on('end', () => {
        resolve([answer.statusCode ?? 0, text]);
      });
    });
    call.on('timeout', () => call.destroy(new Error(`${path}: no answer within 60 s`)));
    call.on('error', reject);
    call.end(body);
  }).finally(() => {
    closeSync(directory);
  });
}

/** Reads records of shared state through the admin socket. */
export async function recordsOf(host: LabHost, prefix = '/openebs/'): Promise<RecordEntry[]> {
  const path = `/v1/records?prefix=${encodeURIComponent(prefix)}`;
  return (JSON.parse(await askAdmin(host, path)) as { entries: RecordEntry[] }).entries;
}

/** Sends a GET request to the admin socket and returns the body. */
export async function askAdmin(host: LabHost, path: string): Promise<string> {
  const [code, text] = await exchange(join(host.run, 'openebs/admin.sock'), 'GET', path);
  if (code !== 200) throw new Error(`${path}: ${String(code)} ${text}`);
  return text;
}

export interface Traces {
  readonly volumes: readonly string[];
  readonly containers: readonly string[];
  readonly files: readonly string[];
  readonly keys: readonly string[];
  readonly ports: readonly string[];
  readonly loops: readonly string[];
  /** Mounts and mount points in the plugin's directory. */
  readonly mounts: readonly string[];
}

/** Lists the TCP ports on which a process of this host listens. */
export async function listeningPorts(host: LabHost): Promise<string[]> {
  const table = await host.shellOk('cat /proc/net/tcp /proc/net/tcp6');
  const ports = [...table.matchAll(/:([0-9A-F]{4}) [0-9A-F]+:0000 0A/g)].map((match) =>
    String(parseInt(match[1] ?? '', 16)),
  );
  return [...new Set(ports)].sort();
}

/**
 * Keys that change independently of volumes: the registrator's, those about containers, and the state of the
 * certificate authority, which a host writes some seconds after its first start. The notes of volumes that
 * were given up stay for good.
 */
export const volumeIndependentKeys =
  /^\/openebs\/(events|registry|objects|services|vsms|authority|inventory|projects|project-backups|given-up-volumes)\b/;

/**
 * Lists the mounts in the plugin's directory as the engine sees them: `ID: ext4` for each mount (several if
 * they are stacked), and `ID` for each mount point. Leaves out the probe
 * (src/dataplane/mounts/mount-check.ts), which exists only while the plugin starts, and the two folders for
 * the other mounts of all volumes.
 */
async function mountsOf(host: LabHost): Promise<string[]> {
  const all = parseMountInfo(await host.shellOk('cat /proc/self/mountinfo'));
  const mounted = all.flatMap(({ mountpoint, type, parent }) => {
    const name = /\/propagated-mount\/(.*)$/.exec(mountpoint)?.[1];
    // With a shared root, the kernel lists each mount a second time, below the plugin's directory.
    const isVisible = all.some((one) => one.id === parent && one.mountpoint.includes('/propagated-mount'));
    return name === undefined || !isVisible ? [] : [`${name}: ${type}`];
  });
  // Reads the directories from outside the lab host, where no volume is mounted on them. So a dead device
  // cannot block this call.
  const directories = pluginIds(host.dataRoot).flatMap((id) => {
    const tree = join(host.dataRoot, 'plugins', id, 'propagated-mount');
    return existsSync(tree) ? readdirSync(tree).filter((name) => !isGuarded(join(tree, name))) : [];
  });
  return [...mounted, ...directories]
    .filter((name) => !/^(probe(: tmpfs)?|staging|pinned)$/.test(name))
    .sort();
}

/** Such a mount point stays for as long as its volume exists (src/dataplane/mounts/mountpoints.ts). */
function isGuarded(mountpoint: string): boolean {
  return lstatSync(join(mountpoint, 'data'), { throwIfNoEntry: false })?.isSymbolicLink() === true;
}

function linesOf(text: string): string[] {
  return text
    .split('\n')
    .filter((line) => line !== '')
    .sort();
}

/**
 * Lists the files in the plugin's state directory, without those of etcd. Retries while a file is being
 * written (`.tmp`).
 */
async function filesOf(host: LabHost): Promise<string[]> {
  // State backups belong to the cluster, not to a volume, and are created by a timer. Nor do the notes about
  // pools, or the definitions of projects, which outlive their volumes.
  const find =
    'cd /var/lib/openebs && find . -path "*etcd*" -prune -o -path ./state-backups -prune -o -path ./projects -prune -o -path "./pool-*" -prune -o -name .openebs-pool -prune -o -print';
  let files: string[] = [];
  for (let tries = 0; tries < 10; tries += 1) {
    files = linesOf(await host.shellOk(find));
    if (!files.some((name) => name.endsWith('.tmp'))) break;
    await sleep(200);
  }
  // A target keeps its notes about the last initiator, and falls asleep at some time.
  const changing = /^\.\/containers\/(openebs-keeper.*|.*\/(served|writer)|openebs-target-.*\/(asleep|ctl))$/;
  // A volume gets its description a moment after its data.
  const isDescription = (name: string) => {
    const data = name.replace(/volume-(\w+)\.json$/, '$1');
    return data !== name && files.includes(data);
  };
  return files.filter((name) => !changing.test(name) && !isDescription(name));
}

/**
 * Collects everything that a volume can leave behind. Leaves out what changes by itself: etcd's files,
 * registrations, and whether VSMs sleep.
 */
export async function tracesOf(host: LabHost): Promise<Traces> {
  const state = existsSync(join(host.lib, 'openebs'));
  const names = await host.ok('ps', '-a', '--format', '{{.Names}}');
  const targets = await recordsOf(host, '/openebs/targets/');
  const ownPorts = targets.map(({ value }) => String((value as { port?: number } | null)?.port));
  return {
    volumes: linesOf(await host.ok('volume', 'ls', '--format', '{{.Driver}} {{.Name}}')),
    containers: linesOf(names.replace(/-asleep$|^openebs-keeper$/gm, '')),
    files: state ? await filesOf(host) : [],
    keys: (await recordsOf(host))
      .map((entry) => entry.key)
      .filter((key) => !volumeIndependentKeys.test(key))
      .sort(),
    ports: (await listeningPorts(host)).filter((port) => !ownPorts.includes(port)),
    loops: (await host.loops()).map((loop) => loop.name).sort(),
    mounts: await mountsOf(host),
  };
}

/** Waits until the host has the same traces as before. Fails with the difference after the timeout. */
export async function expectTraces(host: LabHost, before: Traces): Promise<void> {
  let now: Traces | undefined;
  await waitFor(
    'nothing is left behind',
    async () => {
      now = await tracesOf(host);
      return JSON.stringify(now) === JSON.stringify(before);
    },
    { everyMs: 500, ignoreErrors: true },
  ).catch(() => undefined);
  expect(now).toEqual(before);
}

export interface Writer {
  /** How many times it has written and verified the whole file. */
  passes(): Promise<number>;
  /** Waits for more passes (default 2), which proves that the volume works now. */
  waitForPasses(passes?: number): Promise<void>;
  /** Stops it after the current pass. Throws with its output if a write or a verification failed. */
  finish(): Promise<void>;
}

/** Size of /data/load, which each pass writes in random order. So small that a pass takes one second. */
export const LOAD_BYTES = 4 * 1024 ** 2;

const fio =
  `fio --name=load --filename=/data/load --size=${String(LOAD_BYTES)} --bs=4k --direct=1 --ioengine=libaio --iodepth=4 ` +
  '--verify=crc32c --verify_fatal=1 --thread --output=/tmp/fio.log';

/** Starts a container that keeps writing to the volume in random order and verifies what it wrote. */
export async function startWriter(host: LabHost, name: string, volume: string): Promise<Writer> {
  const script = `
    n=0
    while [ ! -e /tmp/stop ]; do
      ${fio} --rw=randwrite --do_verify=1 --randseed=$n || { cat /tmp/fio.log; exit 1; }
      n=$((n + 1)); echo pass $n
    done`;
  const where = ['--network', 'none', '-v', `${volume}:/data`];
  await host.ok('run', '-d', '--name', name, ...where, 'lab', 'sh', '-c', script);
  const passes = async (): Promise<number> => {
    const { stdout } = await host.docker('logs', '--tail', '1', name);
    return Number(/pass (\d+)/.exec(stdout)?.[1] ?? '0');
  };
  const log = (): Promise<Result> => host.docker('logs', '--tail', '60', name);
  const finish = async (): Promise<void> => {
    // If the container has exited, `wait` below reports its code.
    await host.docker('exec', name, 'touch', '/tmp/stop');
    const code = await host.ok('wait', name);
    if (code !== '0')
      throw new Error(failure(`the writer ${name} on ${host.name} (exit code ${code})`, await log()));
  };
  return {
    passes,
    async waitForPasses(more = 2) {
      const first = await passes();
      let running = true;
      await waitFor(
        `the writer ${name} on ${host.name} has finished ${String(more)} more passes`,
        async () => {
          running = (await host.ok('inspect', '--format', '{{.State.Running}}', name)) === 'true';
          return (await passes()) >= first + more;
        },
        { timeoutMs: LONG_WAIT_MS, giveUp: () => !running },
      ).catch(async (reason: unknown) => {
        throw new Error(`${String(reason)}\n${failure(name, await log())}`);
      });
    },
    finish,
  };
}

/** Verifies each block that a writer has written, in a new container. */
export async function verifyWritten(host: LabHost, volume: string): Promise<void> {
  await runOn(host, volume, `${fio} --rw=read --do_verify=1 >&2 || { cat /tmp/fio.log >&2; exit 1; }`);
}

/** Path on this machine of the file that stores the volume's data. */
export function poolFile(host: LabHost, status: Status, pool = 'default'): string {
  return join(host.lib, 'openebs/pools', pool, status.id, 'disk.img');
}

export async function allocatedBytes(file: string): Promise<number> {
  const { stdout } = await exec('du', ['--block-size=1', file]);
  return Number(stdout.split('\t')[0]);
}

/** Path on this machine of the plugin's socket. */
export async function driverSocket(host: LabHost): Promise<string> {
  const id = await host.ok('plugin', 'inspect', 'openebs', '--format', '{{.Id}}');
  const socket = await host.ok('plugin', 'inspect', 'openebs', '--format', '{{.Config.Interface.Socket}}');
  return join(host.run, 'docker/plugins', id, socket);
}

/**
 * Calls the volume driver directly. The engine would reject some of the calls before the plugin sees them.
 */
export async function driverCall(
  host: LabHost,
  method: string,
  body: unknown,
): Promise<Record<string, unknown>> {
  const [, text] = await exchange(
    await driverSocket(host),
    'POST',
    `/VolumeDriver.${method}`,
    JSON.stringify(body),
  );
  return JSON.parse(text) as Record<string, unknown>;
}

/** Lists the processes of this host whose name begins with one of the names, as `pid name`. */
export async function processesNamed(host: LabHost, ...names: string[]): Promise<string[]> {
  const listed = await host.shellOk('grep -H . /proc/[0-9]*/comm 2>/dev/null || true');
  return listed
    .split('\n')
    .map((line) => /^\/proc\/(\d+)\/comm:(.*)$/.exec(line))
    .filter(
      (match) => match !== null && names.some((name) => match[2]?.startsWith(name.slice(0, 15)) === true),
    )
    .map((match) => `${match?.[1] ?? ''} ${match?.[2] ?? ''}`);
}

/**
 * Removes all volumes and all containers except the plugin's, so that a failed test does not make the next
 * one fail.
 */
export async function cleanUp(host: LabHost): Promise<void> {
  const names = (await host.ok('ps', '-a', '--format', '{{.Names}}')).split('\n');
  const users = names.filter((name) => name !== '' && !name.startsWith('openebs-'));
  if (users.length > 0) await host.docker('rm', '-f', '-v', ...users);
  const volumes = (await host.ok('volume', 'ls', '-q')).split('\n').filter((name) => name !== '');
  if (volumes.length > 0) await host.docker('volume', 'rm', ...volumes);
}

/**
 * Name of a data-plane container's image. `docker inspect` shows only the ID: the plugin creates containers
 * by ID, as users can give the name to another image.
 */
export async function imageOf(host: LabHost, container: string): Promise<string> {
  const variables = await host.ok('inspect', '--format', '{{join .Config.Env "\\n"}}', container);
  return /^OPENEBS_IMAGE=(.*)$/m.exec(variables)?.[1] ?? '';
}
