/**
 * Starts several hosts with the plugin and its own etcd, and forms a cluster of them through the admin
 * socket.
 */
import { join } from 'node:path';
import type { ClusterMessage, FormationMessage } from '../../src/admin/messages.js';
import type { ClusterChange } from '../../src/cluster/requests/deps.js';
import type { NewToken } from '../../src/cluster/requests/tokens.js';
import { LONG_WAIT_MS, waitFor } from './exec.js';
import type { LabHost } from './lab.js';
import { askAdmin, exchange, startProductHost, untilUsable } from './product.js';

/** Short, so that tests do not wait for minutes until a member is replaced. */
export const GRACE = { MEMBER_GRACE: '8s' } as const;

export async function startHosts(
  names: readonly string[],
  settings: Readonly<Record<string, string>> = GRACE,
): Promise<LabHost[]> {
  const hosts: LabHost[] = [];
  try {
    for (const name of names) hosts.push(await startProductHost({ name }, settings));
    return hosts;
  } catch (reason) {
    await closeAll(hosts);
    throw reason;
  }
}

export async function closeAll(hosts: readonly LabHost[]): Promise<void> {
  await Promise.all(hosts.map((host) => host.close()));
}

/** Calls the admin socket. Throws with the plugin's message if the status is 400 or more. */
export async function admin<T>(host: LabHost, method: string, path: string, body?: unknown): Promise<T> {
  const [code, text] = await exchange(
    join(host.run, 'openebs/admin.sock'),
    method,
    path,
    body === undefined ? '' : JSON.stringify(body),
  );
  if (code >= 400) throw new Error(`${path}: ${String(code)} ${text}`);
  return JSON.parse(text) as T;
}

export async function clusterOf(host: LabHost): Promise<ClusterMessage> {
  return JSON.parse(await askAdmin(host, '/v1/cluster')) as ClusterMessage;
}

/** Calls etcd's JSON gateway on a host with a member, for operations that the plugin does not use. */
export function askEtcd(host: LabHost, path: string, body: object, timeoutMs = 60_000): Promise<string> {
  return host.shellOk(
    `cd /var/lib/openebs/certificates
    curl -sS --fail --cacert ca.crt --cert client.crt --key client.key -d @- 'https://127.0.0.1:23790/v3/${path}'`,
    { input: JSON.stringify(body), timeoutMs },
  );
}

export async function formationOf(host: LabHost): Promise<FormationMessage> {
  const { formation } = await clusterOf(host);
  if (!formation) throw new Error(`${host.name} runs no etcd of its own, so it has no formation`);
  return formation;
}

/**
 * Waits until `fits` returns true. Ignores errors, because the socket is unavailable while the plugin
 * restarts.
 */
export async function waitForFormation(
  host: LabHost,
  what: string,
  fits: (formation: FormationMessage, cluster: ClusterMessage) => boolean,
  timeoutMs = LONG_WAIT_MS,
): Promise<FormationMessage> {
  let last = '';
  return waitFor(
    `${host.name}: ${what}`,
    async () => {
      const cluster = await clusterOf(host).catch((reason: unknown) => {
        last = String(reason);
        return null;
      });
      if (cluster) last = JSON.stringify({ etcd: cluster.etcd, formation: cluster.formation });
      return cluster?.formation && fits(cluster.formation, cluster) ? cluster.formation : false;
    },
    { timeoutMs },
  ).catch((reason: unknown) => {
    throw new Error(`${String(reason)}\nlast state: ${last}\nend of the plugin's log:\n${endOfLog(host)}`);
  });
}

export async function initCluster(host: LabHost, voters?: 1 | 3 | 5): Promise<string> {
  await untilUsable(host);
  await admin<ClusterChange>(host, 'POST', '/v1/cluster/init', { advertise: host.address, voters });
  await waitForFormation(
    host,
    'other hosts can join it',
    ({ advertise, role }, { etcd }) => advertise === host.address && role === 'voter' && etcd.usable,
  );
  return (await admin<NewToken>(host, 'POST', '/v1/cluster/tokens', { hosts: 20 })).token;
}

export async function joinCluster(host: LabHost, token: string): Promise<void> {
  await untilUsable(host);
  const { cluster } = await admin<ClusterChange>(host, 'POST', '/v1/cluster/join', { token });
  await waitForFormation(
    host,
    'the host has joined the cluster',
    ({ advertise }, { id, etcd }) => advertise !== null && id === cluster && etcd.usable,
  );
}

/**
 * Waits until the cluster has exactly `count` members, all of them healthy voters, and no change is in
 * progress.
 */
export function waitForVoters(host: LabHost, count: number): Promise<FormationMessage> {
  return waitForFormation(
    host,
    `all ${String(count)} voters are healthy`,
    ({ members, doing }) =>
      members.length === count &&
      members.every(({ role, healthy }) => role === 'voter' && healthy) &&
      doing === null,
  );
}

/** Returns the last lines of the plugin's log, without stack traces. */
export function endOfLog(host: LabHost): string {
  const lines = [
    ...host
      .log()
      .matchAll(/\\"level\\":\\"(\w+)\\".*?(?:\\"message\\":\\"(.{0,200}).*?)?\\"msg\\":\\"(.{0,200}?)\\"/g),
  ];
  return lines
    .slice(-12)
    .map(([, level = '', message = '', text = '']) => `${level} ${text} ${message}`)
    .join('\n');
}
