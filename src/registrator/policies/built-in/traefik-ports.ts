/**
 * Finds the address at which other hosts reach the port in a Traefik label. If they cannot reach it, no other
 * port is used instead: that port may belong to another program, which the label's router does not protect.
 */
import { networkOwnerOf } from '../../../docker/objects.js';
import { isInSubnet, isLoopback } from '../../../lib/addresses.js';
import { asObject, asText, type JsonObject } from '../../../lib/json.js';
import { quote } from '../../../lib/text.js';
import type { NetworkIdentity } from '../../traefik/addresses.js';
import type { Endpoint, PortKind, Unreachable } from '../../traefik/endpoints.js';
import { isInDefaultPool } from '../../traefik/networks.js';
import { type PortOfSubject, type Subject, policySubjectOf } from '../policy.js';
import {
  addressOn,
  boundAddress,
  howToPublish,
  NO_HOST_ADDRESS,
  notOnNetwork,
  reachableAt,
} from './serving.js';

/** The options of the policy that decide on endpoints. */
export interface PortOptions {
  readonly ip: string;
  readonly network: string;
  readonly hostPorts: boolean;
}

/** The names are part of a value in etcd, whose size is limited. */
const MAX_NAMES = 40;
const MAX_NAME_CHARS = 200;

const SET_LABEL = 'set the label loadbalancer.server.port of the service';

/**
 * The container that has the addresses and publishes the ports: with `network_mode: service:vpn`, that is
 * `vpn`.
 */
function networkHolderOf(subject: Subject): Subject {
  if (networkOwnerOf(subject.inspect) === null) return subject;
  const owner = policySubjectOf('container', '', asObject(subject.inspect['NetworkOwner']), subject.node);
  return { ...owner, labels: subject.labels };
}

/** What decides whether an address in a label of the container works on other hosts. */
export function networkIdentityOf(subject: Subject, options: PortOptions): NetworkIdentity {
  const holder = networkHolderOf(subject);
  // All hosts can reach the host's own network, also through macvlan, and the network that the option names.
  const shared = [subject.node.address, options.ip, addressOn(holder, options.network)];
  const subnets = inspectedNetworksOf(holder)
    .filter((network) => !subnetsOf(network).some((subnet) => shared.some((ip) => isInSubnet(ip, subnet))))
    .flatMap(subnetsOf);
  return {
    names: namesOf(subject),
    networks: forValue(Object.keys(holder.container?.networks ?? {})),
    subnets: forValue(subnets),
    ...(isOnOverlay(holder, options.network) && { isOnSharedNetwork: true }),
    hostAddress: options.ip || subject.node.address,
  };
}

/** Docker resolves names across hosts only in the networks of a Swarm, whose IDs are short. */
function isOnOverlay({ inspect }: Subject, network: string): boolean {
  const endpoint = asObject(asObject(asObject(inspect['NetworkSettings'])['Networks'])[network]);
  return asText(endpoint['NetworkID']).length === 25;
}

function inspectedNetworksOf({ inspect }: Subject): JsonObject[] {
  return Object.values(asObject(asObject(inspect['NetworkSettings'])['Networks'])).map(asObject);
}

function subnetsOf(network: JsonObject): string[] {
  const families = [
    [network['IPAddress'], network['IPPrefixLen']],
    [network['GlobalIPv6Address'], network['GlobalIPv6PrefixLen']],
  ];
  return families.flatMap(([ip, length]) => (ip && length ? `${asText(ip)}/${String(Number(length))}` : []));
}

/** What other containers on its networks may call the container. */
function namesOf(subject: Subject): string[] {
  const holder = networkHolderOf(subject);
  const service = subject.labels['com.docker.compose.service'] ?? '';
  const networks = Object.entries(holder.container?.networks ?? {});
  const aliases = networks.flatMap(([, network]) => network.aliases);
  const plain = [
    subject.name,
    service,
    holder.name,
    subject.container?.hostname ?? '',
    subject.id.slice(0, 12),
    ...aliases,
  ];
  const addresses = networks.flatMap(([, { ip, ip6 }]) => [ip, ip6]);
  return forValue([...addresses, ...plain]);
}

/** Converts the names to lower case, and limits their number and length. */
function forValue(names: readonly string[]): string[] {
  const all = names.filter((name) => name !== '' && name.length <= MAX_NAME_CHARS);
  return [...new Set(all.map((name) => name.toLowerCase()))].slice(0, MAX_NAMES);
}

/**
 * Returns the address and port at which other hosts reach a port of the container, or why they do not.
 * @param label the port; empty: the lowest one that the container exposes, as for the Docker provider
 */
export function findEndpoint(
  subject: Subject,
  options: PortOptions,
  kind: PortKind,
  label: string,
): Endpoint {
  if (label !== '' && !isPort(label))
    return { problem: `${quote(label)} is no port: use a number from 1 to 65535` };
  const transport = kind === 'udp' ? 'udp' : 'tcp';
  const port = label === '' ? defaultPortOf(subject, transport) : Number(label);
  if (typeof port !== 'number') return port;
  const holder = networkHolderOf(subject);
  const wanted = { port, transport, host: options.ip || subject.node.address, isDefault: label === '' };
  const isOfHost = options.hostPorts && kind !== 'address' && !wanted.isDefault;
  return directEndpoint(holder, wanted, options) ?? publishedEndpoint(subject, wanted, isOfHost);
}

interface WantedPort {
  readonly port: number;
  readonly transport: string;
  /** The address of the host. */
  readonly host: string;
  /** True if no label names the port. */
  readonly isDefault: boolean;
}

function isPort(text: string): boolean {
  return /^[1-9]\d*$/.test(text) && Number(text) <= 65_535;
}

function defaultPortOf(subject: Subject, transport: string): number | Unreachable {
  const [lowest] = portsOf(subject, transport);
  if (!lowest)
    return { problem: `the container exposes no ${transport} port: ${SET_LABEL}`, mayBeDummy: true };
  // Containers that share a network namespace often cannot use the default ports of their images, so the
  // exposed port may belong to another one.
  if (networkOwnerOf(subject.inspect) !== null)
    return {
      problem: `the container shares the network of another one, so its port is unknown: ${SET_LABEL}`,
    };
  return lowest.port;
}

/** The endpoint of a port that is reachable without being published. Returns null for any other port. */
function directEndpoint(
  holder: Subject,
  { host, port }: WantedPort,
  { network }: PortOptions,
): Endpoint | null {
  if (holder.container?.hostNetwork === true)
    return host === '' ? { problem: NO_HOST_ADDRESS } : { address: host, port };
  if (network === '') return null;
  const address = addressOn(holder, network);
  return address === '' ? { problem: notOnNetwork(holder, network) } : { address, port };
}

function publishedEndpoint(subject: Subject, wanted: WantedPort, isOfHost: boolean): Endpoint {
  const holder = networkHolderOf(subject);
  if (isOfHost) return hostEndpoint(holder, wanted);
  const exposedBy = (one: Subject) => portsOf(one, wanted.transport).find(({ port }) => port === wanted.port);
  const found = boundEndpoint(holder, exposedBy(holder)?.published ?? [], wanted.host);
  return (
    found ?? { problem: whyNotPublished(subject, wanted), mayBeDummy: ![subject, holder].some(exposedBy) }
  );
}

function portsOf({ container }: Subject, transport: string): PortOfSubject[] {
  return (container?.ports ?? []).filter(({ protocol }) => protocol === transport);
}

/** The endpoint of a published port. Returns null if other hosts reach none of its bindings. */
function boundEndpoint(holder: Subject, bindings: PortOfSubject['published'], host: string): Endpoint | null {
  const usable = reachableAt(host, bindings).filter(
    ({ ip }) => !isLoopback(ip) && (ip === host || !isBridgeGateway(holder, ip)),
  );
  const found = usable.find(({ ip }) => boundAddress(host, ip) === host) ?? usable[0];
  if (!found) return null;
  const address = boundAddress(host, found.ip);
  return address === '' ? { problem: NO_HOST_ADDRESS } : { address, port: found.port };
}

/** True for an address such as 172.17.0.1. Like loopback, it means a different machine on each host. */
function isBridgeGateway(holder: Subject, ip: string): boolean {
  const { address } = holder.node;
  if (ip === '' || ip === address) return false;
  const gateways = inspectedNetworksOf(holder).flatMap((one) => [one['Gateway'], one['IPv6Gateway']]);
  return gateways.includes(ip) || (isInDefaultPool(ip, address) && ip.endsWith('.1'));
}

function bindingsAt(holder: Subject, { port, transport }: WantedPort): PortOfSubject['published'] {
  return portsOf(holder, transport).flatMap(({ published }) =>
    published.filter((binding) => binding.port === port),
  );
}

/** For the option `hostPorts`. */
function hostEndpoint(holder: Subject, wanted: WantedPort): Endpoint {
  const bindings = bindingsAt(holder, wanted);
  const problem = `the container publishes nothing for other hosts at port ${String(wanted.port)}/${wanted.transport} of the host: with the option "hostPorts", the label has to name such a port`;
  const mayBeDummy = portsOf(holder, wanted.transport).length === 0;
  return boundEndpoint(holder, bindings, wanted.host) ?? { problem, mayBeDummy };
}

function whyNotPublished(subject: Subject, wanted: WantedPort): string {
  const holder = networkHolderOf(subject);
  const { port, transport } = wanted;
  const name = `${String(port)}/${transport}`;
  const where = holder === subject ? '' : ' in the container whose network it uses';
  const remedy =
    howToPublish(holder, name) ??
    `publish it${where}, as in ports: ["${transport === 'udp' ? name : String(port)}"]`;
  const cause = `port ${name} is not published for other hosts`;
  if (wanted.isDefault)
    return `${cause}: ${remedy}. It is the lowest exposed port; for another one, ${SET_LABEL}`;
  const isOfHost = bindingsAt(holder, wanted).length > 0;
  return `${cause}: ${remedy}${isOfHost ? '. Labels name ports of the container, not of the host' : ''}`;
}
