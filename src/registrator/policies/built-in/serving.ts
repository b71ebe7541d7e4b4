/**
 * What the policies that register services have in common: when a container is registered, and at which
 * address.
 */
import { createHash } from 'node:crypto';
import { isIP, isIPv6 } from 'node:net';
import { z } from 'zod';
import { asObject } from '../../../lib/json.js';
import { few, quote } from '../../../lib/text.js';
import type { ContainerOfSubject, Subject } from '../policy.js';

/** The options that say when a container is registered. */
export const servingOptions = {
  healthyOnly: z
    .boolean()
    .default(true)
    .describe('register a container with a health check only while it is healthy'),
  drainOnStop: z
    .boolean()
    .default(true)
    .describe('remove the registration when the container gets its stop signal, not when it ends'),
};

/** Why a container must not get requests now. Null: it may. */
export function whyNotServing(
  { container, labels }: Subject,
  { healthyOnly, drainOnStop }: Readonly<Record<keyof typeof servingOptions, boolean>>,
): string | null {
  if (container?.running !== true) return 'it does not run';
  if (isOneOff(labels)) return 'it was started by "docker compose run"';
  if (container.paused) return 'it is paused';
  if (container.stopping && drainOnStop)
    return 'it has got its stop signal; if it is meant to keep running, restart it';
  return healthyOnly ? (UNHEALTHY[container.health] ?? null) : null;
}

const UNHEALTHY: Partial<Record<ContainerOfSubject['health'], string>> = {
  starting: 'its health check has not passed yet',
  unhealthy: 'its health check fails',
};

/**
 * True for a container of `docker compose run`. It has the labels, variables and host name of its service,
 * but runs another command.
 */
export function isOneOff(labels: Subject['labels']): boolean {
  return labels['com.docker.compose.oneoff']?.toLowerCase() === 'true';
}

/** The problem of a container whose registration needs the address of its host. */
export const NO_HOST_ADDRESS =
  'this host has no address that other hosts can reach: connect it, or set the address';

type Networks = ContainerOfSubject['networks'];

/**
 * The first network by name. Swarm's network `ingress` counts only if there is no other: containers cannot
 * use it.
 */
export function firstNetwork(networks: Networks): string {
  const names = Object.keys(networks);
  return names.find((name) => name !== 'ingress') ?? names[0] ?? '';
}

/**
 * The container's address on a network, IPv4 if it has both. Empty if the container is not on that network.
 * @param name as Docker or as the container's Compose file calls the network
 */
export function addressOn({ container, labels }: Subject, name: string): string {
  const networks = new Map(Object.entries(container?.networks ?? {}));
  const network = networks.get(name) ?? networks.get(`${labels['com.docker.compose.project'] ?? ''}_${name}`);
  if (!network) return '';
  return network.ip === '' ? network.ip6 : network.ip;
}

/** The problem if `addressOn` finds nothing. */
export function notOnNetwork({ container }: Subject, name: string): string {
  const names = Object.keys(container?.networks ?? {});
  if (names.length === 0) return 'it has no address of its own on any network: connect it to one';
  return `it is not on the network ${quote(name)}, only on ${few(names)}: connect it, or correct the name`;
}

type Bindings = ContainerOfSubject['ports'][number]['published'];

/**
 * The bindings that are reachable at this address of the host. A binding to `::` is only for IPv6, and one to
 * 0.0.0.0 only for IPv4: the same port of the other family may belong to another container. A host name means
 * IPv4, if the port has that.
 */
export function reachableAt(host: string, published: Bindings): Bindings {
  const [own, other] = isIPv6(host) ? ['::', '0.0.0.0'] : ['0.0.0.0', '::'];
  if (isIP(host) === 0 && !published.some(({ ip }) => ip === own)) return published;
  return published.filter(({ ip }) => ip !== other);
}

/**
 * The remedy for a port that other hosts cannot reach, if "publish it" would not help. Otherwise null.
 * @param name `80/tcp`
 */
export function howToPublish({ container, labels, inspect }: Subject, name: string): string | null {
  const port = container?.ports.find((one) => `${String(one.port)}/${one.protocol}` === name);
  if (port && port.published.length > 0)
    return `publish it at the address of the host, not only at ${few(port.published.map(({ ip }) => ip))}`;
  if ('com.docker.swarm.service.id' in labels) return 'publish it in the Swarm service with "mode: host"';
  if (!isRequested(inspect, name, port !== undefined)) return null;
  if (Object.keys(container?.networks ?? {}).length === 0)
    return 'the container has no network, so connect it to one, or start the container whose network it uses';
  return 'Docker publishes no ports on an internal, macvlan or ipvlan network, so also connect the container to an ordinary bridge network';
}

/** True if `-p` or `-P` asks for the port. */
function isRequested(inspect: Subject['inspect'], name: string, isExposed: boolean): boolean {
  const { PortBindings: bindings, PublishAllPorts: publishesAll } = asObject(inspect['HostConfig']);
  return name in asObject(bindings) || (publishesAll === true && isExposed);
}

/** The address at which clients reach a binding. */
export function boundAddress(host: string, ip: string): string {
  return ['', '0.0.0.0', '::'].includes(ip) ? host : ip;
}

/** The ID for a replica, if another one has the ID that it wants. */
export function replicaId(id: string, containerId: string): string {
  return `${id.slice(0, 200)}-${containerId.slice(0, 12)}`;
}

/** Formats `ADDRESS:PORT`, with brackets around an IPv6 address. */
export function endpointOf({ address, port }: { address: string; port: number | string }): string {
  return `${isIPv6(address) ? `[${address}]` : address}:${String(port)}`;
}

const MAX_LABEL = 63;
const HASH_LENGTH = 8;

/** Every entry has a TTL: without one, CoreDNS before 1.12.4 returns the number of the lease as the TTL. */
export const ttlOption = {
  ttl: z
    .int()
    .min(1)
    .max(86_400)
    .default(30)
    .describe('how long DNS clients may cache an answer of SkyDNS or CoreDNS, in seconds'),
};

/**
 * The key and the value of one address of a name, for CoreDNS and SkyDNS. These servers look up a name under
 * a path: its labels in reverse order and lower case. So `web.shop.internal` is /skydns/internal/shop/web. A
 * label has up to 63 characters.
 *
 * They answer with all keys below that path, also with those of `api.web.shop.internal`, unless these are of
 * another group.
 * @param id tells the addresses of one name apart
 */
export function dnsEntry(name: string, id: string, value: object): [key: string, value: object] {
  const labels = name
    .split('.')
    .filter((label) => label !== '')
    .map(labelOf);
  return [
    `/skydns/${labels.toReversed().join('/')}/${uniqueLabel(id)}`,
    { ...value, group: labels.join('.') },
  ];
}

/** Returns a DNS label for an ID. Clients never query it, so it only has to be unique. */
function uniqueLabel(text: string): string {
  return /^[a-z0-9_:]{1,63}$/.test(text) ? text.replaceAll(':', '-') : withHash(text);
}

function labelOf(text: string): string {
  const label = clean(text);
  return label !== '' && label.length <= MAX_LABEL ? label : withHash(text);
}

function withHash(text: string): string {
  const hash = createHash('sha256').update(text).digest('hex').slice(0, HASH_LENGTH);
  return `${clean(text).slice(0, MAX_LABEL - HASH_LENGTH - 1)}-${hash}`.replace(/^-/, '');
}

/** Without its lookbehind, a label of an image with many hyphens would take quadratic time. */
function clean(text: string): string {
  return text
    .toLowerCase()
    .replace(/[^a-z0-9_-]+/g, '-')
    .replace(/^-+|(?<!-)-+$/g, '');
}
