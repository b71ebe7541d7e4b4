/** Checks the plugin, and what it reports about this host and the others. */
import type { HealthMessage, NodesMessage } from '../../admin/messages.js';
import type { NeighbourReport } from '../../cluster/neighbours.js';
import { few } from '../../lib/text.js';
import type { AdminClient } from '../../admin/client.js';
import { NoPermission } from '../command.js';
import type { InstalledPlugin } from '../engine-client.js';
import { count } from '../output/table.js';
import { taskNamesOf } from '../../admin/status/documents.js';
import type { ServiceViews } from '../service-views.js';
import { nameOfTask } from '../../admin/status/finding.js';
import { ownMemberFailure } from '../../admin/status/member-failure.js';
import { pluginFindings } from '../status/plugin-findings.js';
import { HOW_TO_INSTALL, STUCK_PLUGIN_HINT } from '../unreachable.js';
import { about, type Finding, LOG_COMMAND, wrong } from '../../lib/finding.js';
import { advice, command } from '../../lib/remedy.js';
import { type Check, checkOf, fail, ok, skip, warn } from '../../dataplane/host-checks/check.js';

/**
 * Checks that the plugin is installed and enabled.
 * @param plugin null if it is not installed; undefined if the engine did not answer
 * @param rejected why its last start has rejected the settings
 */
export function checkPlugin(
  plugin: InstalledPlugin | null | undefined,
  rejected: string | null = null,
): Check {
  if (plugin === undefined) {
    const todo = 'first fix the problem that the check "engine" reports';
    return warn(
      'engine-unsuitable',
      'plugin',
      'unknown',
      'Docker does not answer, so the plugin cannot be checked',
      todo,
    );
  }
  if (plugin === null)
    return warn(
      'plugin-unusable',
      'plugin',
      'not installed',
      'this host cannot use openebs volumes yet',
      HOW_TO_INSTALL,
    );
  const { Name: name, Enabled: enabled } = plugin;
  if (enabled) return ok('plugin', `${name}, enabled`);
  const means = 'volumes cannot be created or mounted; running containers keep writing to their volumes';
  if (rejected !== null) return fail('plugin-unusable', 'plugin', `${name}, does not start`, means, rejected);
  const todo = advice`${command`docker plugin enable ${name.replace(/:latest$/, '')}`} (${STUCK_PLUGIN_HINT})`;
  return checkOf('warn', 'plugin', wrong('plugin-stopped', 'plugin', `${name}, disabled`, todo, means));
}

/** Checks the names of all installations. It returns a result only for each problem. */
export function checkPluginNames(plugins: readonly InstalledPlugin[]): Check[] {
  return pluginFindings(plugins).map((finding) => ({
    ...checkOf('fail', 'plugin', finding),
    found: `${finding.object} ${finding.what}`,
  }));
}

const seeStatus = 'run "docker openebs status": it shows the causes and what to do';

/** Checks that the plugin answers. */
export async function checkAdminSocket(
  admin: Pick<AdminClient, 'get'>,
  services: readonly ServiceViews[] = [],
): Promise<Check> {
  try {
    return judgeHealth(await admin.get('/v1/health'), services);
  } catch (reason) {
    if (reason instanceof NoPermission) return skip('admin socket', 'ask the plugin on this host');
    const todo = `find the reason in the plugin's log: ${LOG_COMMAND}`;
    return fail('plugin-unusable', 'admin socket', 'no answer', (reason as Error).message, todo);
  }
}

/** Judges the health that the plugin reports. */
export function judgeHealth(
  { problems, version }: HealthMessage,
  services: readonly ServiceViews[] = [],
): Check {
  const tasks = Object.keys(problems);
  if (tasks.length === 0) return ok('admin socket', `the plugin answers, version ${version}`);
  const means = `some of its tasks fail: ${few(tasks.map((task) => nameOfTask(task, taskNamesOf(services))))}`;
  return warn('task-failed', 'admin socket', 'the plugin answers, but has problems', means, seeStatus);
}

/** Checks the etcd member of this host. It returns a result only if the member cannot run. */
export async function checkMember(admin: Pick<AdminClient, 'get'>): Promise<Check[]> {
  const cluster = await admin.get('/v1/cluster').catch(() => null);
  const failure = cluster && ownMemberFailure(cluster);
  if (!failure) return [];
  return [checkOf(cluster.etcd.usable ? 'warn' : 'fail', 'etcd member', failure)];
}

/** Checks the pools of this host. It returns a result only for each problem. */
export async function checkPools(admin: Pick<AdminClient, 'get'>): Promise<Check[]> {
  const answer = await admin.get('/v1/pools/problems').catch(() => null);
  const meanwhile = 'volumes are unavailable, or a reboot can lose their data';
  return (answer?.findings ?? []).map((finding) => checkOf('fail', 'pools', { ...finding, meanwhile }));
}

/**
 * Checks for volumes with errors. It returns nothing if the plugin does not answer: `checkAdminSocket`
 * reports that.
 */
export async function checkVolumes(admin: Pick<AdminClient, 'get'>): Promise<Check[]> {
  const answer = await admin.get('/v1/volumes').catch(() => null);
  if (answer === null) return [];
  const failed = answer.volumes.filter(({ status }) => (status.error ?? '') !== '').map(({ name }) => name);
  if (failed.length === 0) return [ok('volumes', 'this host reports no problem with a volume')];
  const means = 'containers on this host may be unable to use these volumes';
  return [warn('volume-failed', 'volumes', `problems with ${few(failed)}`, means, seeStatus)];
}

/**
 * Checks the other hosts of the cluster. The plugin contacts them, because it has the certificates. Empty if
 * there are no other hosts, or if the plugin does not answer: the check of the admin socket reports that.
 */
export async function checkOtherHosts(admin: Pick<AdminClient, 'get'>): Promise<Check[]> {
  const answers = Promise.all([
    admin.get('/v1/cluster/neighbours'),
    admin.get('/v1/nodes').catch(() => null),
  ]);
  return answers.then(
    ([{ neighbours }, known]) => judgeNeighbours(neighbours, known?.nodes),
    () => [],
  );
}

const HOSTS = 'other hosts';

/** Judges the ports and clocks of the other hosts. */
export function judgeNeighbours(
  neighbours: readonly NeighbourReport[],
  nodes: NodesMessage['nodes'] = [],
): Check[] {
  if (neighbours.length === 0) return [];
  const problems = neighbours.flatMap((host) =>
    judgeHost(host, nodes.find(({ id }) => id === host.node)?.diskProblem),
  );
  const answering = count(neighbours.length, 'host answers', 'hosts answer');
  const where = neighbours.every(({ ports }) => isOnlyLink(ports))
    ? 'the port of the link'
    : 'the ports for etcd and for joining';
  const fine = ok(HOSTS, `${answering} on ${where}`);
  return [...(problems.length > 0 ? problems : [fine]), ...judgeClocks(neighbours)];
}

/** With the user's etcd, a host has no ports for etcd or for joining. */
function isOnlyLink(ports: NeighbourReport['ports']): boolean {
  return ports.every(({ purpose }) => purpose === 'link');
}

function judgeHost({ hostname, address, alive, ports }: NeighbourReport, diskProblem?: string): Check[] {
  const report = (state: 'warn' | 'fail', finding: Finding) => [
    checkOf(state, HOSTS, about({ host: hostname }, finding)),
  ];
  const object = `host ${hostname}`;
  if (diskProblem !== undefined) {
    const means = 'that host cannot store anything, so its member of etcd may have stopped';
    const repair = 'run "dmesg" on that host, and repair its disk';
    return report('fail', wrong('host-disk-failed', object, `${hostname}: ${diskProblem}`, repair, means));
  }
  const silent = ports.filter(({ problem }) => problem !== null);
  if (silent.length === 0) return [];
  const what = silent.map(
    ({ port, purpose, problem }) => `port ${String(port)} (${purpose}): ${problem ?? ''}`,
  );
  const found = `${hostname}, ${address}: ${few(what)}`;
  const todo =
    `allow TCP ${few(silent.map(({ port }) => String(port)))} from this host to ${address} in the firewalls of both hosts ` +
    'and of the network between them';
  if (!alive && silent.length === ports.length) {
    const means = 'that host is unavailable, or this host cannot reach it';
    const start = `start that host again; if it is running, ${todo}`;
    return report('warn', wrong('host-unavailable', object, found, start, means));
  }
  const means = isOnlyLink(ports)
    ? 'this host cannot send requests to that host'
    : 'the etcd members lose their connection, or hosts cannot join through that host';
  return report('fail', wrong('port-blocked', object, found, todo, means));
}

/** etcd logs a warning if clocks differ by more than this. */
const MAX_DIFFERENCE_MS = 1000;

function judgeClocks(neighbours: readonly NeighbourReport[]): Check[] {
  const clocks = neighbours.flatMap(({ hostname, clock }) => (clock ? [{ hostname, ...clock }] : []));
  if (clocks.length === 0) return [];
  const wrong = clocks.filter(({ aheadMs, withinMs }) => Math.abs(aheadMs) - withinMs > MAX_DIFFERENCE_MS);
  if (wrong.length === 0) {
    const most = Math.max(...clocks.map(({ aheadMs, withinMs }) => Math.abs(aheadMs) + withinMs));
    return [ok('clocks', `${count(clocks.length, 'other host')} within ${seconds(most)} of this one`)];
  }
  const found = wrong.map(
    ({ hostname, aheadMs }) =>
      `${hostname} is ${seconds(Math.abs(aheadMs))} ${aheadMs > 0 ? 'ahead' : 'behind'}`,
  );
  const means = 'events, tokens and backups get wrong times, and etcd logs warnings; volumes keep working';
  const todo =
    'synchronize the clocks of all hosts, including this one, with NTP (chrony or systemd-timesyncd)';
  return [warn('clocks-differ', 'clocks', few(found), means, todo)];
}

function seconds(ms: number): string {
  return `${(ms / 1000).toFixed(1)} s`;
}
