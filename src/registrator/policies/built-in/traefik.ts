/**
 * Publishes the labels `traefik.*` of containers, with the addresses at which other hosts reach their ports.
 * Each host that runs this policy merges those of all hosts into a file for Traefik: traefik/files.ts.
 */
import { z } from 'zod';
import { isOwnContainer } from '../../../docker/container-labels.js';
import { asText } from '../../../lib/json.js';
import { splitPair } from '../../../lib/text.js';
import { keys } from '../../../cluster/state/keys.js';
import { type PublishedContainer, routesOf } from '../../traefik/container-routes.js';
import type { Endpoint, FindEndpoint } from '../../traefik/endpoints.js';
import { isInvented, MAX_NAME, readBoolean } from '../../traefik/labels.js';
import { NEWEST, versionPattern } from '../../traefik/versions.js';
import type { PolicyDefinition, Remarks, Subject } from '../policy.js';
import { isOneOff, servingOptions, whyNotServing } from './serving.js';
import { findEndpoint, networkIdentityOf } from './traefik-ports.js';

const config = z.strictObject({
  version: z
    .string()
    .regex(versionPattern, 'must be a version of Traefik from 2.11 on, such as "3.6.12"')
    .default(NEWEST)
    .describe(
      'version of Traefik, such as `3.6.12`, from 2.11; containers with labels of a newer one are left out',
    ),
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
      'network that all hosts reach, such as an overlay: use the addresses of containers on it, instead of published ports',
    ),
  hostPorts: z
    .boolean()
    .default(false)
    .describe('`server.port` and `healthcheck.port` are published ports of the host, as for traefik-kop'),
  allowEmptyServices: z
    .boolean()
    .default(false)
    .describe(
      'keep the routes of paused, unhealthy and stopping containers, so that clients get 503 instead of 404',
    ),
  ...servingOptions,
});

export type TraefikConfig = z.infer<typeof config>;

/** Replaces the container ID in a marker key that each host publishes, even if it has no containers. */
export const HOST_MARKER = 'host';
/** Leaves room for the other fields in the 64 KiB of a value. */
const MAX_CHARS = 48_000;

export const traefik: PolicyDefinition<TraefikConfig> = {
  name: 'traefik',
  config,
  functions: {
    daemon: ({ node }, _given, _remarks, instance) => ({
      [`${keys.routesOf(instance)}${node.id}/${HOST_MARKER}`]: node.hostname,
    }),
    container: (subject, given, remarks, instance) => ({
      [`${keys.routesOf(instance)}${subject.node.id}/${subject.id}`]: publish(subject, given, remarks),
    }),
    service: reportSwarmLabels,
  },
};

/**
 * Reports the labels of a Swarm service as having no effect. Only managers see the labels of a Swarm service,
 * and its containers do not have them.
 */
function reportSwarmLabels(subject: Subject, given: TraefikConfig, remarks: Remarks): null {
  const { prefix, enable, labels } = ownLabels(subject, given);
  const hasRoutes =
    Object.keys(labels).some((name) => !isInvented(name)) && readBoolean(enable ?? '') !== false;
  if (hasRoutes && meets(subject, given.constraint))
    remarks.problem(
      `its labels ${prefix}* have no effect, because only those of containers count: move them from deploy.labels to labels, and publish the port with "mode: host"`,
    );
  return null;
}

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
    ...networkIdentityOf(subject, given),
    serving: notServing === null,
    prefix,
    labels,
  };
  return withEndpoints({ ...about, ...defaultsOf(subject, given) }, subject, given, remarks);
}

/** The labels for this instance of the policy. */
interface OwnLabels {
  readonly prefix: string;
  /** By name without the prefix. */
  readonly labels: Record<string, string>;
  readonly enable: string | undefined;
  readonly staysWhenStopped: boolean;
}

function ownLabels(subject: Subject, { labelPrefix, constraint, defaultRule }: TraefikConfig): OwnLabels {
  const prefix = labelPrefix === '' ? 'traefik.' : `${labelPrefix}.traefik.`;
  const isForOptions = (name: string) =>
    name === splitPair(constraint)[0] || defaultRule.includes(`{label:${name}}`);
  const own = Object.entries(subject.labels)
    .filter(([name]) => name.toLowerCase().startsWith(prefix.toLowerCase()))
    .filter(([name]) => !(isForOptions(name) && isInvented(name.slice(prefix.length))))
    .map(([name, value]) => [name.slice(prefix.length), value] as const);
  const valueOf = (wanted: string) => own.find(([name]) => name.toLowerCase() === wanted)?.[1];
  const staysWhenStopped = readBoolean(valueOf('docker.allownonrunning') ?? '') === true;
  return { prefix, labels: Object.fromEntries(own), enable: valueOf('enable'), staysWhenStopped };
}

function isSelected(
  subject: Subject,
  { exposedByDefault, constraint }: TraefikConfig,
  { prefix, enable, labels }: OwnLabels,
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
  const find: FindEndpoint = (kind, port) =>
    (endpoints[`${kind}/${port}`] ??= findEndpoint(subject, given, kind, port));
  const { problems, remarks: harmless } = routesOf(container, given.version, find);
  // Another host may have a newer Traefik.
  if (given.version !== NEWEST) routesOf(container, NEWEST, find);
  for (const remark of harmless) remarks.expected(remark);
  // With `exposedByDefault`, many containers have no port, and want no route.
  const report = Object.keys(container.labels).length > 0 ? 'problem' : 'expected';
  for (const problem of problems) remarks[report](problem);
  if (Object.keys(subject.labels).some((name) => /^kop\..*bind\.ip$/.test(name)))
    remarks.problem(
      'the label kop.bind.ip has no effect: publish the port at that address, and remove the label',
    );
  return { ...container, endpoints };
}
