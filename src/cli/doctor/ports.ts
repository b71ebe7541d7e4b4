/** Checks whether other programs use the ports that the plugin needs. */
import { readlinkSync } from 'node:fs';
import { basename } from 'node:path';
import { attempt } from '../../lib/attempt.js';
import { isOwnContainer, ROLE_LABEL } from '../../docker/container-labels.js';
import { few } from '../../lib/text.js';
import type { EngineClient } from '../command.js';
import { count } from '../output/table.js';
import { type Check, fail, ok, skip, warn } from '../../dataplane/host-checks/check.js';
import { readDirectoryOrEmpty, readFileOrEmpty } from '../../dataplane/host-checks/system-files.js';

/** A TCP port on which a process listens. */
export interface Listener {
  readonly port: number;
  /** Process ID; 0 if unknown, because only root can see the processes of other users. */
  readonly pid: number;
  readonly command: string;
  /** The process runs in a container of the plugin. */
  readonly isOurs: boolean;
}

/**
 * Checks the ports of etcd and of volumes.
 * @param settings the settings of the plugin
 */
export async function checkPorts(
  engine: EngineClient,
  settings: ReadonlyMap<string, string>,
  isRoot = true,
): Promise<Check[]> {
  const wanted = wantedPorts(settings);
  const ours = await ourContainers(engine).catch(() => null);
  if (ours !== null) return judgePorts(wanted, listenersOf(ours), isRoot);
  const means = 'another program may use the ports that the plugin needs for etcd and volumes';
  const found = 'not checked, because Docker does not answer';
  return [warn('engine-unsuitable', 'ports', found, means, 'start Docker, and run this command again')];
}

/** The ports that the plugin needs. */
export interface WantedPorts {
  /** The client port of etcd, which the peer port follows; null if the plugin runs no etcd. */
  readonly etcd: number | null;
  /** The range from `first` to `last` is for the targets of volumes. */
  readonly first: number;
  readonly last: number;
}

/** A socket in the state LISTEN. */
export interface ListeningSocket {
  readonly port: number;
  readonly inode: string;
}

/** Returns the ports that the plugin needs with these settings. */
export function wantedPorts(settings: ReadonlyMap<string, string>): WantedPorts {
  const [, first = '13260', last = '14259'] = /^(\d+)-(\d+)$/.exec(settings.get('TARGET_PORTS') ?? '') ?? [];
  const isOwn = (settings.get('ETCD_ENDPOINTS') ?? '') === '' && settings.get('CLUSTER') !== 'none';
  const port = Number(settings.get('ETCD_PORT') ?? '') || 23_790;
  return { etcd: isOwn ? port : null, first: Number(first), last: Number(last) };
}

/** Judges whether other programs listen on the wanted ports. */
export function judgePorts(
  { etcd, first, last }: WantedPorts,
  listeners: readonly Listener[],
  isRoot = true,
): Check[] {
  const judge = (all: readonly Listener[]) => {
    const volumes = judgeTargetPorts(first, last, all);
    return etcd === null ? [volumes] : [judgeEtcdPorts(etcd, all), volumes];
  };
  if (isRoot) return judge(listeners);
  // A user without root cannot see the plugin's processes. So a problem is certain only if it remains when
  // all unknown listeners count as the plugin's.
  const atBest = judge(listeners.map((one) => ({ ...one, isOurs: one.isOurs || one.pid === 0 })));
  const atWorst = judge(listeners);
  return atBest.map((check, index) =>
    check.state === 'ok' && atWorst[index]?.state !== 'ok'
      ? skip(check.name, 'see which programs use them')
      : check,
  );
}

function judgeEtcdPorts(port: number, listeners: readonly Listener[]): Check {
  const here = listeners.filter((one) => one.port === port || one.port === port + 1);
  const foreign = here.filter(({ isOurs }) => !isOurs);
  const name = 'ports of etcd';
  const both = `${String(port)} and ${String(port + 1)}`;
  if (foreign.length === 0)
    return ok(name, here.length === 0 ? `${both} are free` : `${both} are used by the plugin's etcd`);
  const found = `${both}; in use: ${few(foreign.map(describe))}`;
  const isKnown = foreign.some(({ pid }) => pid !== 0);
  if (!isKnown)
    return warn('port-taken', name, found, 'it is unknown which program uses them', 'find it with: ss -ltnp');
  const todo =
    'stop that program, or (only without a cluster) choose another port with the setting ETCD_PORT, at the installation or with: docker openebs set ETCD_PORT=PORT';
  return fail('port-taken', name, found, "the plugin's etcd cannot listen there", todo);
}

function judgeTargetPorts(first: number, last: number, listeners: readonly Listener[]): Check {
  const here = listeners.filter(({ port }) => port >= first && port <= last);
  const foreign = here.filter(({ isOurs }) => !isOurs);
  const all = last - first + 1;
  const free = all - new Set(here.map(({ port }) => port)).size;
  const name = 'ports of volumes';
  const ours = count(here.length - foreign.length, 'port');
  const found = `${String(first)}-${String(last)}: ${String(free)} of ${String(all)} free, ${ours} used by volumes`;
  const todo =
    'choose other ports below 32768 with the setting TARGET_PORTS, at the installation or with: docker openebs set TARGET_PORTS=FIRST-LAST';
  if (free === 0)
    return fail(
      'port-taken',
      name,
      found,
      'each volume needs one port: this host cannot store more volumes',
      todo,
    );
  if (foreign.length === 0) return ok(name, found);
  const means =
    'a volume whose port is taken gets a new port, but not while it is in use: until then it is unavailable';
  const users = `used by other programs: ${few(foreign.map(describe))}`;
  return warn('port-taken', name, `${found}; ${users}`, means, `stop these programs, or ${todo}`);
}

function describe({ port, pid, command }: Listener): string {
  return `${String(port)} (${pid === 0 ? 'unknown process' : `${command}, process ${String(pid)}`})`;
}

const LISTEN = '0A';

/** Finds the listening sockets in the text of /proc/net/tcp or tcp6. */
export function parseSockets(text: string): ListeningSocket[] {
  return text.split('\n').flatMap((line) => {
    const fields = line.trim().split(/\s+/);
    const [, local = '', , state] = fields;
    const port = parseInt(local.slice(local.lastIndexOf(':') + 1), 16);
    return state === LISTEN && port > 0 ? [{ port, inode: fields[9] ?? '' }] : [];
  });
}

function listenersOf(ours: ReadonlySet<string>): Listener[] {
  const owners = socketOwners();
  const sockets = ['/proc/self/net/tcp', '/proc/self/net/tcp6'].flatMap((file) =>
    parseSockets(readFileOrEmpty(file)),
  );
  return sockets.map(({ port, inode }) => {
    const pid = owners.get(inode) ?? 0;
    const process = `/proc/${String(pid)}`;
    // The name in `comm` is of no use: with newer versions of Node it is that of a thread.
    const command = basename(readLink(`${process}/exe`).replace(/ \(deleted\)$/, ''));
    return { port, pid, command, isOurs: isInContainer(readFileOrEmpty(`${process}/cgroup`), ours) };
  });
}

/** Maps the inode of each socket to the ID of a process that has it open. */
function socketOwners(): ReadonlyMap<string, number> {
  const owners = new Map<string, number>();
  for (const pid of readDirectoryOrEmpty('/proc').filter((name) => /^\d+$/.test(name)))
    for (const fd of readDirectoryOrEmpty(`/proc/${pid}/fd`)) {
      const inode = /^socket:\[(\d+)\]$/.exec(readLink(`/proc/${pid}/fd/${fd}`))?.[1];
      if (inode !== undefined) owners.set(inode, Number(pid));
    }
  return owners;
}

/** True if the process is in one of the containers: the path of its cgroup contains the container's ID. */
export function isInContainer(cgroup: string, containers: ReadonlySet<string>): boolean {
  return [...cgroup.matchAll(/[0-9a-f]{64}/g)].some(([id]) => containers.has(id));
}

async function ourContainers(engine: EngineClient): Promise<ReadonlySet<string>> {
  const filters = encodeURIComponent(JSON.stringify({ label: [ROLE_LABEL] }));
  const found = await engine.ask(`/containers/json?all=1&filters=${filters}`);
  return new Set((found as readonly { readonly Id: string }[]).filter(isOwnContainer).map(({ Id }) => Id));
}

function readLink(file: string): string {
  return attempt(() => readlinkSync(file)) ?? '';
}
