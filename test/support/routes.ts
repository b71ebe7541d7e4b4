/**
 * The file for Traefik from made-up containers, through the policy and the merge, without Docker and etcd.
 */
import type { Inspected } from '../../src/docker/objects.js';
import { splitPair } from '../../src/lib/text.js';
import { traefik } from '../../src/registrator/policies/built-in/traefik.js';
import { createInstance, keysOf, policySubjectOf } from '../../src/registrator/policies/policy.js';
import { publishedContainer, routesOf } from '../../src/registrator/traefik/container-routes.js';
import { mergeRoutes } from '../../src/registrator/traefik/document.js';
import type { Version } from '../../src/registrator/traefik/versions.js';

export interface MadeUp {
  readonly name?: string;
  /** The host `1` has the address 10.0.0.1. */
  readonly host?: number;
  readonly labels?: Readonly<Record<string, string>>;
  /** By port: its bindings as `IP:PORT`. */
  readonly ports?: Readonly<Record<string, readonly string[]>>;
  readonly state?: object;
  readonly mode?: string;
  /** The container whose network it uses. */
  readonly owner?: MadeUp;
  /** The ports of `-p`, if Docker has not published them. */
  readonly requested?: readonly string[];
  readonly aliases?: readonly string[];
  /** Besides `lan`, as in an inspection. */
  readonly networks?: object;
}

export const usualPorts = {
  '80/tcp': ['0.0.0.0:8080'],
  '443/tcp': ['0.0.0.0:8443'],
  '53/udp': ['0.0.0.0:5353'],
};

export function inspectionOf(container: MadeUp): Inspected {
  const {
    name = 'web',
    labels = {},
    ports = usualPorts,
    state,
    mode,
    owner,
    requested = [],
    aliases,
  } = container;
  const bindingOf = (text: string) => ({
    HostIp: text.replace(/:\d+$/, ''),
    HostPort: text.replace(/.*:/, ''),
  });
  return {
    Name: `/${name}`,
    Config: { Labels: { 'traefik.enable': 'true', ...labels } },
    State: { Running: true, ...state },
    HostConfig: {
      NetworkMode: owner ? 'container:owner' : (mode ?? 'default'),
      PortBindings: Object.fromEntries(requested.map((port) => [port, [{}]])),
    },
    ...(owner && { NetworkOwner: inspectionOf(owner) }),
    NetworkSettings: {
      Ports: Object.fromEntries(Object.entries(ports).map(([port, all]) => [port, all.map(bindingOf)])),
      Networks: { lan: { IPAddress: '127.0.5.9', Aliases: aliases }, ...container.networks },
    },
  };
}

/** Labels from lines without `traefik.http.` */
export function http(...lines: string[]): Record<string, string> {
  return Object.fromEntries(lines.map((line) => splitPair(`traefik.http.${line}`)));
}

/** What takes the place of a middleware that is missing or wrong. */
export const refusal = { ipAllowList: { sourceRange: ['255.255.255.255/32'], rejectStatusCode: 404 } };

type Section = Partial<
  Record<'routers' | 'services' | 'middlewares', Record<string, Record<string, unknown>>>
>;
export type TraefikDocument = Partial<Record<'http' | 'tcp' | 'udp' | 'tls', Section>>;

/** `remarks` has the problems that are expected, `problems` the others. */
export async function fileFor(
  containers: readonly MadeUp[],
  config: { version?: Version } & Record<string, unknown> = {},
) {
  const policy = createInstance(traefik, 'traefik', config);
  const problems: string[] = [];
  const harmless: string[] = [];
  const routed = [];
  for (const container of containers) {
    const { name = 'web', host = 1 } = container;
    const node = { id: `n${String(host)}`, hostname: `h${String(host)}`, address: `10.0.0.${String(host)}` };
    const remarks = {
      problem: (text: string) => problems.push(`${name}: ${text}`),
      expected: (text: string) => harmless.push(`${name}: ${text}`),
      ifTaken: () => 0,
    };
    for (const value of keysOf(
      await policy.run(policySubjectOf('container', name, inspectionOf(container), node), remarks),
    ).values()) {
      const published = publishedContainer.parse(JSON.parse(value));
      const routes = routesOf(
        published,
        config.version ?? '3.7',
        (kind, port) => published.endpoints[`${kind}/${port}`]!,
      );
      routed.push({ object: name, node: node.id, ...routes });
    }
  }
  const { text, problems: merged } = mergeRoutes(routed, config.version ?? '3.7');
  for (const { object, problem, expected } of merged)
    (expected ? harmless : problems).push(`${object}: ${problem}`);
  return { text, document: JSON.parse(text) as TraefikDocument, problems, remarks: harmless };
}

/** By rule: the servers that get the requests of the HTTP routers. */
export function serversByRule(document: TraefikDocument): Record<string, string[]> {
  const { routers = {}, services = {} } = document.http ?? {};
  const found: Record<string, string[]> = {};
  for (const { rule, service } of Object.values(routers)) {
    const { servers = [] } = (services[String(service)]?.['loadBalancer'] ?? {}) as {
      servers?: { url: string }[];
    };
    found[String(rule)] = [...(found[String(rule)] ?? []), ...servers.map(({ url }) => url)].toSorted();
  }
  return found;
}
