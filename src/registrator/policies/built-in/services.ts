/**
 * Registers services of containers by the rules of gliderlabs/registrator: each published port of a running
 * container is a service. It has the name of the container's image, unless the container chooses another name
 * (see `readDeclaredMetadata`).
 *
 * Differences from gliderlabs/registrator:
 * - An ID begins with the host's name, not with that of the registrator's container, which changes with each
 *   update.
 * - All bindings of a port are registered, not only the first. Those with the same published port count as
 *   one.
 * - A container is registered only while it is not paused and, if it has a health check, healthy.
 * - An ignored port has no influence on the names of the other services.
 * - Addresses may be IPv6.
 * - A container that was started by the ID of its image gets the name of the image's tag, or else its own.
 * - Containers of `docker compose run` are not registered.
 * - A port that is not exposed is registered if it is reachable, and the container declares a service for it.
 * - Replicas with the same SERVICE_ID are all registered.
 * - Only the SERVICE_ keys that the option `attributes` names become attributes.
 *
 * The option `compatible` restores the behaviour of gliderlabs/registrator for all but IDs, IPv6,
 * replicas and attributes.
 */
import { z } from 'zod';
import { isLoopback } from '../../../lib/addresses.js';
import { few } from '../../../lib/text.js';
import { keys } from '../../../cluster/state/keys.js';
import {
  type PolicyDefinition,
  type ContainerOfSubject,
  invalidArgument,
  type PortOfSubject,
  type Remarks,
  type Subject,
} from '../policy.js';
import {
  addressOn,
  boundAddress,
  dnsEntry,
  endpointOf,
  firstNetwork,
  howToPublish,
  NO_HOST_ADDRESS,
  notOnNetwork,
  reachableAt,
  replicaId,
  servingOptions,
  ttlOption,
  whyNotServing,
} from './serving.js';
import { consulEntry, whatConsulLacks } from './consul-service.js';
import {
  type DeclaredMetadata,
  declaredPorts,
  metadataOf,
  readDeclaredMetadata,
  type ServiceMetadata,
  splitTags,
} from './service-labels.js';
import type { RegisteredService } from './service.js';

const config = z.strictObject({
  layout: z
    .enum(['address', 'json', 'skydns', 'consul'])
    .default('json')
    .describe(
      'format: json (everything), address (`IP:PORT`), skydns (for SkyDNS and CoreDNS) or consul (services with checks at the Consul agent; the default without etcd)',
    ),
  prefix: z
    .string()
    .regex(/^(\/.*[^/])?$/, 'must be empty, or begin with a slash and not end with one')
    .default(keys.services.slice(0, -1))
    .describe('first part of the keys, if `layout` is `json` or `address`: `PREFIX/NAME/ID`'),
  domain: z
    .string()
    .min(1)
    .default('skydns.local')
    .describe('DNS domain of the services, if `layout` is `skydns`'),
  ...ttlOption,
  internal: z
    .boolean()
    .default(false)
    .describe(
      'register exposed ports at the address of the container, instead of published ports at the address of the host',
    ),
  explicit: z.boolean().default(false).describe('register only containers with a `SERVICE_NAME`'),
  ip: z.string().default('').describe('address of published ports; empty: the address of the host'),
  ipLabel: z
    .string()
    .default('')
    .describe("name of the container label that contains the address of the container's services"),
  network: z.string().default('').describe('network whose address is used with `internal`'),
  tags: z.string().default('').describe('tags of all services, separated by commas'),
  attributes: z
    .string()
    .refine(
      (text) => splitTags(text).every((key) => !/^(service|\d+)_|[*\s]/i.test(key)),
      'must name each key without SERVICE_ and without a port, as in "region,version"',
    )
    .default('')
    .describe(
      'keys that become attributes, separated by commas: `region` for `SERVICE_REGION` and `SERVICE_80_REGION`',
    ),
  scripts: z
    .boolean()
    .default(false)
    .describe(
      'let containers choose commands that the Consul agent runs as checks (`SERVICE_CHECK_SCRIPT`, `SERVICE_CHECK_CMD`); etcd cannot set it',
    ),
  compatible: z
    .boolean()
    .default(false)
    .describe('register the same services, under the same names and IDs, as gliderlabs/registrator'),
  ...servingOptions,
});

export type ServicesConfig = z.infer<typeof config>;

export const services: PolicyDefinition<ServicesConfig> = {
  name: 'services',
  config,
  localOptions: ['scripts'],
  functions: {
    container: entriesOf,
  },
};

/** The form of the IDs that this policy generates, for example `HOST:CONTAINER:PORT`. */
const GENERATED_ID = /^[^:]+:[^:]+:\d+(:udp)?(:\d+)?$/;
const MAX_SERVICES = 10_000;
/**
 * Limit for the SERVICE_ labels and variables of one container. They count once for each service that repeats
 * them.
 */
const MAX_CHARS = 4 * 2 ** 20;
/** How often a service repeats the name of its container, in its key, its ID and its value. */
const NAMES_PER_SERVICE = 4;

/**
 * If a SERVICE_ID applies to several ports, all services except the first get their port added to the ID. So
 * none is lost.
 */
function entriesOf(subject: Subject, given: ServicesConfig, remarks: Remarks): Record<string, unknown> {
  const entries = new Map<string, unknown>();
  for (const found of servicesOf(subject, given, remarks)) {
    // With a dash, because a colon could create the ID of another container.
    const port = `${String(found.exposedPort)}${found.protocol === 'udp' ? '-udp' : ''}`;
    const isFree = !entries.has(entryOf(subject.id, found, given)[0]);
    const service = isFree ? found : { ...found, id: `${found.id}-${port}` };
    const [key, value] = entryOf(subject.id, service, given);
    entries.set(key, value);
    // Consul keeps the state of a check by ID, so a replica must not inherit the ID of another one.
    const isFinal = given.layout === 'consul' && !GENERATED_ID.test(service.id);
    remarks.ifTaken(key, asReplica(subject.id, service, given), isFinal);
    if (given.layout === 'consul') for (const text of whatConsulLacks(service, given)) remarks.problem(text);
  }
  return Object.fromEntries(entries);
}

/**
 * Returns the entry to use if a replica has taken the key. It is a function of its own, so that the closure
 * does not keep the whole inspection in memory.
 */
function asReplica(containerId: string, service: RegisteredService, given: ServicesConfig) {
  return () => entryOf(containerId, { ...service, id: replicaId(service.id, containerId) }, given);
}

function servicesOf(subject: Subject, given: ServicesConfig, remarks: Remarks): RegisteredService[] {
  const { container, labels } = subject;
  if (container?.running !== true) return [];
  const declared = readDeclaredMetadata(container, labels, splitTags(given.attributes.toLowerCase()));
  const ports = portsOf(container, declared, given);
  const endpoints = ports.flatMap((port) => endpointsOf(subject, container, port, given));
  const missing = unreachableServices(endpoints, declared, subject);
  const notServing = given.compatible ? null : whyNotServing(subject, given);
  if (notServing !== null) {
    if (endpoints.length + missing.length > 0) remarks.expected(notServing);
    return [];
  }
  if (declared.chars > MAX_CHARS)
    throw invalidArgument(
      `the container's SERVICE_ labels and variables are too long: ${String(declared.chars)} characters, the limit is ${String(MAX_CHARS)}. ` +
        'Those for all ports count again for each port that has its own. Use fewer or shorter labels and variables',
    );
  for (const text of missing) remarks.problem(text);
  const byPort = new Map(ports.map((port) => [port, metadataOf(declared, port)]));
  const all = endpoints.map((endpoint) => ({
    endpoint,
    metadata: byPort.get(endpoint.port) ?? declared.shared,
  }));
  const registered = all.filter((one) => isRegistered(subject, one, given, remarks));
  checkSize(registered.map(({ metadata }) => metadata.chars + NAMES_PER_SERVICE * subject.name.length));
  const counted = new Set((given.compatible ? all : registered).map(({ endpoint }) => endpoint.port));
  return registered.map(({ endpoint, metadata }) =>
    serviceOf(subject, endpoint, metadata, { given, isOnly: counted.size === 1 }),
  );
}

interface Endpoint {
  readonly port: PortOfSubject;
  /** Empty: there is none. */
  readonly address: string;
  /** The port at that address. */
  readonly number: number;
  /** The network of the address. Missing for an address of the host. */
  readonly network?: string;
  /** True for all bindings of a port except the first. Their IDs end with the published port. */
  readonly isFurther: boolean;
}

/**
 * The exposed ports. Where no port has to be published, also those for which the container declares a
 * service.
 */
function portsOf(
  { ports, hostNetwork }: ContainerOfSubject,
  declared: DeclaredMetadata,
  { internal, compatible }: ServicesConfig,
): readonly PortOfSubject[] {
  if (compatible || !(hostNetwork || internal)) return ports;
  const more = notAmong(ports, declared).map(({ port, protocol }) => ({ port, protocol: protocol || 'tcp' }));
  const distinct = new Map(more.map((one) => [nameOf(one), { ...one, published: [] }]));
  return [...ports, ...distinct.values()];
}

const nameOf = ({ port, protocol }: Pick<PortOfSubject, 'port' | 'protocol'>) =>
  `${String(port)}${protocol && '/'}${protocol}`;

/** The declared ports that these ports do not include. */
function notAmong(ports: readonly PortOfSubject[], declared: DeclaredMetadata) {
  if (declared.byPort.size === 0) return [];
  const names = new Set(ports.flatMap((port) => [nameOf(port), String(port.port)]));
  return declaredPorts(declared).filter((port) => !names.has(nameOf(port)));
}

/** The problems of services that the container declares, but for which it has no port. */
function unreachableServices(
  endpoints: readonly Endpoint[],
  declared: DeclaredMetadata,
  subject: Subject,
): string[] {
  const { name, ignore } = declared.shared;
  if (ignore) return [];
  const remedyFor = (ports: readonly Pick<PortOfSubject, 'port' | 'protocol'>[]) => {
    if (subject.container?.hostNetwork === true) return 'expose the port, or name it as in SERVICE_80_NAME';
    const special = ports.map(({ port, protocol }) =>
      howToPublish(subject, nameOf({ port, protocol: protocol || 'tcp' })),
    );
    return special.find((remedy) => remedy !== null) ?? 'publish the port';
  };
  const missing = notAmong(
    endpoints.map(({ port }) => port),
    declared,
  )
    .filter((port) => !declared.byPort.get(port.port)?.some(({ key }) => key === 'ignore'))
    .map(
      (port) => `it declares a service at port ${nameOf(port)}, which is not reachable: ${remedyFor([port])}`,
    );
  if (name === '' || endpoints.length + missing.length > 0) return missing;
  return [
    `it has a SERVICE_NAME, but no reachable port: ${remedyFor(subject.container?.ports.slice(0, 10) ?? [])}`,
  ];
}

/**
 * Decides whether the service at this endpoint is registered. Tells `remarks` why not, or what its
 * registration lacks.
 */
function isRegistered(
  subject: Subject,
  { endpoint, metadata }: { readonly endpoint: Endpoint; readonly metadata: ServiceMetadata },
  given: ServicesConfig,
  remarks: Remarks,
): boolean {
  const { ignore, name, id, leftOut } = metadata;
  const port = `port ${nameOf(endpoint.port)}`;
  if (ignore) remarks.expected(`${port} has SERVICE_IGNORE`);
  else if (name === '' && given.explicit)
    remarks.expected(`${port} has no SERVICE_NAME, which the option "explicit" requires`);
  else if (endpoint.address === '')
    remarks.problem(
      endpoint.network === undefined ? NO_HOST_ADDRESS : notOnNetwork(subject, endpoint.network),
    );
  else {
    if (GENERATED_ID.test(id))
      remarks.problem(
        'its SERVICE_ID is not used, because IDs of the form HOST:NAME:PORT are reserved: choose another one',
      );
    if (leftOut.length > 0)
      remarks.expected(`left out, because the option "attributes" does not name them: ${few(leftOut)}`);
    return true;
  }
  return false;
}

/**
 * Protects the volume driver, which runs in the same process: no container may block it with thousands of
 * long services.
 */
function checkSize(charsOfEach: readonly number[]): void {
  const ports = String(charsOfEach.length);
  if (charsOfEach.length > MAX_SERVICES)
    throw invalidArgument(
      `the container has ${ports} ports to register; the limit is ${String(MAX_SERVICES)}`,
    );
  const chars = charsOfEach.reduce((sum, more) => sum + more, 0);
  if (chars > MAX_CHARS)
    throw invalidArgument(
      `the container has too many SERVICE_ labels and variables: repeated for each of its ${ports} ports, they have ${String(chars)} characters; ` +
        `the limit is ${String(MAX_CHARS)}. Use fewer or shorter labels and variables`,
    );
}

function endpointsOf(
  subject: Subject,
  container: ContainerOfSubject,
  port: PortOfSubject,
  given: ServicesConfig,
): Endpoint[] {
  const labeled = labeledAddress(subject, given);
  if (given.internal && !container.hostNetwork) {
    const network = networkOf(subject, container, given);
    return [
      { port, address: labeled || addressOn(subject, network), network, number: port.port, isFurther: false },
    ];
  }
  const fixed = labeled || (given.compatible ? given.ip : '');
  const host = labeled || given.ip || subject.node.address;
  // On the host's own network no port is published: exposed ports are reachable at the host's address.
  if (container.hostNetwork) return [{ port, address: host, number: port.port, isFurther: false }];
  return bindingsOf(host, port, given).map(({ ip, port: number }, index) => ({
    port,
    address: fixed || boundAddress(host, ip),
    number,
    isFurther: index > 0,
  }));
}

/** gliderlabs' registrator uses only the first binding of a port. */
function bindingsOf(
  host: string,
  { published }: PortOfSubject,
  { compatible }: ServicesConfig,
): PortOfSubject['published'] {
  const reachable = reachableAt(host, published);
  if (compatible) return (reachable.length > 0 ? reachable : published).slice(0, 1);
  return oneOfEachPort(reachable);
}

/**
 * A container port can be published at several host addresses with the same port number. Only the first of
 * these bindings counts. A binding to loopback counts only if there is no other, because other hosts cannot
 * use it.
 */
function oneOfEachPort(bindings: PortOfSubject['published']): PortOfSubject['published'] {
  const sorted = bindings.toSorted((one, other) => Number(isLoopback(one.ip)) - Number(isLoopback(other.ip)));
  const chosen = new Map(sorted.toReversed().map((binding) => [binding.port, binding]));
  return bindings.filter((binding) => chosen.get(binding.port) === binding);
}

/** The address in the label that `ipLabel` names. Some networks write it with a mask: `10.2.0.7/16`. */
function labeledAddress({ labels }: Subject, { ipLabel }: ServicesConfig): string {
  const [address = ''] = (ipLabel === '' ? '' : (labels[ipLabel] ?? '')).split('/');
  return address;
}

function networkOf(
  { labels }: Subject,
  { env, networks }: ContainerOfSubject,
  { network }: ServicesConfig,
): string {
  const chosen = [labels['SERVICE_NETWORK'] ?? '', env['SERVICE_NETWORK'] ?? '', network].find(
    (name) => name !== '',
  );
  return chosen ?? (networks['bridge'] ? 'bridge' : firstNetwork(networks));
}

function serviceOf(
  { name: container, node, container: details }: Subject,
  { port, address, number, isFurther }: Endpoint,
  metadata: ServiceMetadata,
  { given, isOnly }: { given: ServicesConfig; isOnly: boolean },
): RegisteredService {
  const base = metadata.name || defaultName(details, given) || container;
  const udp = port.protocol === 'udp' ? ['udp'] : [];
  const further = isFurther ? [String(number)] : [];
  const id = [node.hostname, container, String(port.port), ...udp, ...further].join(':');
  return {
    id: !isFurther && isAllowedId(metadata.id) ? metadata.id : id,
    name: isOnly || metadata.isNamedByPort ? base : `${base}-${String(port.port)}`,
    address,
    port: number,
    exposedPort: port.port,
    protocol: port.protocol,
    tags: [...new Set([...metadata.tags, ...splitTags(given.tags), ...udp])],
    attributes: metadata.attributes,
    checks: metadata.checks,
  };
}

/** A container must not choose an ID that this policy could generate for another container. */
function isAllowedId(id: string): boolean {
  return id !== '' && !GENERATED_ID.test(id);
}

/** `redis` for the image `registry:5000/team/redis:7@sha256:...`. Empty for an image without a name. */
function defaultName(container: Subject['container'], { compatible }: ServicesConfig): string {
  const image = (compatible ? container?.image : container?.imageName) ?? '';
  const [, last = image] = /([^/]*)$/.exec(image.replace(/@.*$/, '')) ?? [];
  return last.replace(/:.*$/, '');
}

function entryOf(
  containerId: string,
  { exposedPort, checks, ...service }: RegisteredService,
  { layout, prefix, domain, ttl, scripts }: ServicesConfig,
): [string, unknown] {
  const { id, name, address, port } = service;
  if (layout === 'consul')
    return consulEntry({ ...service, exposedPort, checks }, { id: containerId, scripts });
  if (layout === 'skydns') return dnsEntry(`${name}.${domain}`, id, { host: address, port, ttl });
  // Without a prefix, a slash in a name or ID would let the container write any key.
  const part = (text: string) => (prefix === '' ? text.replaceAll('/', '-') : text);
  const key = `${prefix}/${part(name)}/${part(id)}`;
  return [key, layout === 'json' ? service : endpointOf(service)];
}
