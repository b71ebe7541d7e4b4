/**
 * Publishes the labels `traefik.*` of containers, with the addresses at which other hosts reach their ports. Each host that runs
 * this policy merges those of all hosts into a file for Traefik: traefik/files.ts.
 */
import { z } from 'zod';
import { networkOwnerOf } from '../../../docker/objects.js';
import { isLoopback } from '../../../lib/addresses.js';
import { isOwnContainer } from '../../../lib/container-labels.js';
import { asObject, asText } from '../../../lib/json.js';
import { few, quote, splitPair } from '../../../lib/text.js';
import { keys } from '../../../state/keys.js';
import { type Endpoint, type PublishedContainer, routesOf } from '../../traefik/container-routes.js';
import { MAX_NAME, readBoolean } from '../../traefik/labels.js';
import { versions } from '../../traefik/options.js';
import {
  type PolicyDefinition,
  type PortOfSubject,
  type Remarks,
  type Subject,
  subjectOf,
} from '../policy.js';
import {
  addressOn,
  boundAddress,
  isOneOff,
  NO_HOST_ADDRESS,
  notOnNetwork,
  reachableAt,
  servingOptions,
  whyNotServing,
} from './serving.js';

const config = z.strictObject({
  version: z
    .enum(versions)
    .default('3.7')
    .describe('version of Traefik, from 2.11; containers with labels of a newer one are left out'),
  exposedByDefault: z
    .boolean()
    .default(false)
    .describe('also route to containers without the label `traefik.enable`'),
  defaultRule: z
    .string()
    .refine((rule) => !rule.includes('{{'), 'is no Go template: write {name} or {label:NAME}')
    .default('Host(`{name}`)')
    .describe(
      'rule of routers without one; `{name}` is the name of the service, `{label:NAME}` the value of a label',
    ),
  constraint: z
    .string()
    .regex(/^([^=]+=.*)?$/, 'must be LABEL=VALUE')
    .default('')
    .describe('`LABEL=VALUE`: only containers whose label has this value, alone or in a list with commas'),
  labelPrefix: z
    .string()
    .default('')
    .describe('`edge`: read the labels `edge.traefik.*` instead of `traefik.*`'),
  ip: z.string().default('').describe('address of published ports; empty: the address of the host'),
  network: z
    .string()
    .default('')
    .describe(
      'network that all hosts reach, such as macvlan: use the addresses of containers on it, instead of published ports',
    ),
  allowEmptyServices: z
    .boolean()
    .default(false)
    .describe(
      'keep the routes of paused, unhealthy and stopping containers, so that clients get 503 instead of 404',
    ),
  ...servingOptions,
});
export type TraefikConfig = z.infer<typeof config>;

/** Stands in the place of a container's ID in one key that each host has, with or without containers. */
export const PRESENCE = 'host';
/** Leaves room for the other fields in the 64 KiB of a value. */
const MAX_CHARS = 48_000;

export const traefik: PolicyDefinition<TraefikConfig> = {
  name: 'traefik',
  config,
  functions: {
    daemon: ({ node }, _given, _remarks, instance) => ({
      [`${keys.routesOf(instance)}${node.id}/${PRESENCE}`]: node.hostname,
    }),
    container: (subject, given, remarks, instance) => ({
      [`${keys.routesOf(instance)}${subject.node.id}/${subject.id}`]: publish(subject, given, remarks),
    }),
  },
};

function publish(subject: Subject, given: TraefikConfig, remarks: Remarks): PublishedContainer | null {
  const own = ownLabels(subject, given);
  const { prefix, labels, staysWhenStopped } = own;
  if (!(subject.container?.running === true || staysWhenStopped) || !isSelected(subject, given, own, remarks))
    return null;
  const notServing = whyNotServing(subject, given);
  if (notServing !== null) {
    remarks.expected(notServing);
    if (isOneOff(subject.labels) || !(given.allowEmptyServices || staysWhenStopped)) return null;
  }
  if (JSON.stringify(labels).length > MAX_CHARS) {
    remarks.problem(
      `it has no routes, because its labels ${prefix}* have more than ${String(MAX_CHARS)} characters: shorten them`,
    );
    return null;
  }
  const about = {
    name: subject.name,
    host: subject.node.hostname,
    serving: notServing === null,
    prefix,
    labels,
  };
  return withEndpoints({ ...about, ...defaultsOf(subject, given) }, subject, given, remarks);
}

/** The labels for this instance of the policy, without their prefix. */
function ownLabels(subject: Subject, { labelPrefix }: TraefikConfig) {
  const prefix = labelPrefix === '' ? 'traefik.' : `${labelPrefix}.traefik.`;
  const own = Object.entries(subject.labels)
    .filter(([name]) => name.toLowerCase().startsWith(prefix.toLowerCase()))
    .map(([name, value]) => [name.slice(prefix.length), value] as const);
  const valueOf = (wanted: string) => own.find(([name]) => name.toLowerCase() === wanted)?.[1];
  const staysWhenStopped = readBoolean(valueOf('docker.allownonrunning') ?? '') === true;
  return { prefix, labels: Object.fromEntries(own), enable: valueOf('enable'), staysWhenStopped };
}

function isSelected(
  subject: Subject,
  { exposedByDefault, constraint }: TraefikConfig,
  { prefix, enable, labels }: ReturnType<typeof ownLabels>,
  remarks: Remarks,
): boolean {
  // The plugin's own containers serve volumes and etcd.
  if (Object.keys(labels).length === 0 && (!exposedByDefault || isOwnContainer(subject.inspect)))
    return false;
  if (!meets(subject, constraint)) remarks.expected(`it does not have the label ${constraint}`);
  else if (enable === undefined && !exposedByDefault)
    remarks.problem(
      `it has labels for Traefik, but no routes: add the label ${prefix}enable=true, or ${prefix}enable=false`,
    );
  else if (readBoolean(enable ?? '') === false) remarks.expected(`it has the label ${prefix}enable=false`);
  else return true;
  return false;
}

function meets({ labels }: Subject, constraint: string): boolean {
  const [label, value] = splitPair(constraint);
  return (
    constraint === '' ||
    asText(labels[label])
      .split(',')
      .some((one) => one.trim() === value)
  );
}

/** The service `web` of the Compose project `shop` has the name `web-shop`. */
function defaultsOf({ name, labels }: Subject, { defaultRule }: TraefikConfig) {
  const [service, project] = [labels['com.docker.compose.service'], labels['com.docker.compose.project']];
  const words = (service && project ? `${service}_${project}` : name).match(/[\p{L}\p{N}]+/gu) ?? [
    'container',
  ];
  const defaultName = Array.from(words.join('-')).slice(0, MAX_NAME).join('');
  const rule = defaultRule.replaceAll(/\{name\}|\{label:([^}]+)\}/g, (_all, label?: string) =>
    label === undefined ? defaultName : asText(labels[label]),
  );
  return { defaultName, defaultRule: rule };
}

/** Adds the endpoints that the labels ask for. */
function withEndpoints(
  container: Omit<PublishedContainer, 'endpoints'>,
  subject: Subject,
  given: TraefikConfig,
  remarks: Remarks,
): PublishedContainer {
  const endpoints: Record<string, Endpoint> = {};
  const find = (transport: string, port: string) =>
    (endpoints[`${transport}/${port}`] ??= endpointOf(subject, given, transport, port));
  const { problems } = routesOf(container, given.version, find);
  // Another host may have a newer Traefik.
  if (given.version !== versions.at(-1)) routesOf(container, versions.at(-1) ?? given.version, find);
  // With `exposedByDefault`, many containers have no port, and want no route.
  const report = Object.keys(container.labels).length > 0 ? 'problem' : 'expected';
  for (const problem of problems) remarks[report](problem);
  if (Object.keys(subject.labels).some((name) => /^kop\..*bind\.ip$/.test(name)))
    remarks.problem(
      'the label kop.bind.ip has no effect: publish the port at that address, and remove the label',
    );
  return { ...container, endpoints };
}

/** @param label the container's port; empty: its lowest one */
function endpointOf(subject: Subject, given: TraefikConfig, transport: string, label: string): Endpoint {
  const wanted = Number(label);
  if (!/^$|^[1-9]\d*$/.test(label) || wanted > 65_535)
    return { problem: `${quote(label)} is no port: use a number from 1 to 65535` };
  const host = given.ip || subject.node.address;
  const portsOf = ({ container }: Subject) =>
    (container?.ports ?? []).filter(({ protocol }) => protocol === transport);
  const { NetworkOwner: shared } = subject.inspect;
  if (shared === undefined)
    return endpointOn(subject, { ports: portsOf(subject), wanted, transport }, given, host);
  // The other container has the address, and publishes the ports of both.
  const owner = { ...subjectOf('container', '', asObject(shared), subject.node), labels: subject.labels };
  return endpointOn(
    owner,
    { ports: portsOf(owner), wanted: wanted || (portsOf(subject)[0]?.port ?? 0), transport },
    given,
    host,
  );
}

function endpointOn(
  subject: Subject,
  { ports, wanted, transport }: { ports: readonly PortOfSubject[]; wanted: number; transport: string },
  { network }: TraefikConfig,
  host: string,
): Endpoint {
  // Without the inspection of the other container, as in "policy test", its published port has to be the same.
  if (subject.container?.hostNetwork === true || networkOwnerOf(subject.inspect) !== null)
    return host === '' ? { problem: NO_HOST_ADDRESS } : directEndpoint(ports, wanted, host);
  if (network === '') return publishedEndpoint(ports, wanted, host, transport);
  const address = addressOn(subject, network);
  return address === ''
    ? { problem: notOnNetwork(subject, network) }
    : directEndpoint(ports, wanted, address);
}

/** @param wanted 0: the lowest exposed port */
function directEndpoint(ports: readonly PortOfSubject[], wanted: number, address: string): Endpoint {
  const port = wanted || ports[0]?.port;
  const problem = 'the container exposes no port: set the label loadbalancer.server.port of the service';
  return port ? { address, port } : { problem };
}

/** @param wanted a port of the container, or else of the host, as in labels for traefik-kop; 0: the lowest published one */
function publishedEndpoint(
  ports: readonly PortOfSubject[],
  wanted: number,
  host: string,
  transport: string,
): Endpoint {
  const all = ports.flatMap(({ port, published }) =>
    reachableAt(host, published).map((binding) => ({ ...binding, inner: port })),
  );
  const ofContainer = all.filter(({ inner }) => wanted === 0 || inner === wanted);
  const fitting = ofContainer.length > 0 ? ofContainer : all.filter(({ port }) => port === wanted);
  const found = fitting.find(({ ip }) => !isLoopback(ip));
  if (found) {
    const address = boundAddress(host, found.ip);
    return address === '' ? { problem: NO_HOST_ADDRESS } : { address, port: found.port };
  }
  const port = wanted === 0 ? `no ${transport} port is` : `port ${String(wanted)}/${transport} is not`;
  const where = fitting.length > 0 ? ` for other hosts, only at ${few(fitting.map(({ ip }) => ip))}` : '';
  return {
    problem: `${port} published${where}: publish it, as in ports: ["${String(wanted || 80)}${transport === 'udp' ? '/udp' : ''}"]`,
  };
}
