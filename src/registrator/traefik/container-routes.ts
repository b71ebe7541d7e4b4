/** The routers, services and middlewares of one container: its labels, and what Traefik's Docker provider adds to them. */
import { z } from 'zod';
import { AppError, hasCode } from '../../errors.js';
import { hostPort } from '../../lib/addresses.js';
import { asObject, asText, type JsonObject } from '../../lib/json.js';
import { few, quote } from '../../lib/text.js';
import { readLabels } from './labels.js';
import type { Version } from './options.js';

/** Where other hosts reach a port of a container, or why they do not. */
const endpoint = z.union([
  z.object({ address: z.string(), port: z.int() }),
  z.object({ problem: z.string() }),
]);
export type Endpoint = z.infer<typeof endpoint>;

/**
 * What a host publishes about a container. It has the labels, not their result: each host that writes a file checks them
 * itself, for its own version of Traefik.
 */
export const publishedContainer = z.object({
  name: z.string(),
  host: z.string(),
  /** For the service and the router that labels do not name. */
  defaultName: z.string(),
  defaultRule: z.string(),
  /** False: its services have no server. */
  serving: z.boolean(),
  prefix: z.string(),
  /** By name without the prefix. */
  labels: z.record(z.string(), z.string()),
  /** By `tcp/80`, or `tcp/` for a service that names no port. */
  endpoints: z.record(z.string(), endpoint),
});
export type PublishedContainer = z.infer<typeof publishedContainer>;

/** @param port as the label has it; empty: there is no label */
export type FindEndpoint = (transport: 'tcp' | 'udp', port: string) => Endpoint;

export type Protocol = 'http' | 'tcp' | 'udp';

export interface Definition {
  readonly protocol: Protocol | 'tls';
  readonly kind: 'routers' | 'services' | 'middlewares' | 'stores';
  readonly name: string;
  /** As in Traefik's file; for a service, without its servers. */
  readonly settings: JsonObject;
  readonly server?: JsonObject | undefined;
  /** True for a router whose rule is not in the labels. */
  readonly hasDefaultRule?: boolean;
}

export interface ContainerRoutes {
  readonly definitions: Definition[];
  readonly problems: string[];
}

type Container = Omit<PublishedContainer, 'endpoints'>;

/** Like the Docker provider, returns nothing for a container with a wrong label: it may be the one that asks for a password. */
export function routesOf(container: Container, version: Version, find: FindEndpoint): ContainerRoutes {
  try {
    const { tree, ignored } = readLabels(container.labels, container.prefix, version);
    const routes: ContainerRoutes = { definitions: [], problems: [] };
    if (ignored.length > 0)
      routes.problems.push(
        `Traefik ignores ${few(ignored.map((label) => quote(label, 200)))}: correct or remove it`,
      );
    for (const protocol of protocolsOf(tree))
      addProtocol(routes, { container, protocol, find }, tree[protocol]);
    for (const [name, settings] of named(tree['tls'], 'stores'))
      routes.definitions.push({ protocol: 'tls', kind: 'stores', name, settings });
    return routes;
  } catch (reason) {
    if (!hasCode(reason, 'invalid_argument')) throw reason;
    return { definitions: [], problems: [`it has no routes, because ${reason.message}`] };
  }
}

function named(section: unknown, kind: Definition['kind']): [string, JsonObject][] {
  return Object.entries(asObject(asObject(section)[kind])).map(([name, settings]) => {
    if (name.includes('@'))
      throw new AppError('invalid_argument', `the name ${quote(name)} in its labels has an @: remove it`);
    return [name, asObject(settings)];
  });
}

/** A container whose labels are all for TCP or UDP gets nothing for HTTP. */
function protocolsOf(tree: JsonObject): Protocol[] {
  const others = (['tcp', 'udp'] as const).filter((protocol) => protocol in tree);
  return 'http' in tree || !others.some((protocol) => needsService(tree[protocol]))
    ? ['http', ...others]
    : others;
}

const needsService = (section: unknown) =>
  named(section, 'routers').length + named(section, 'services').length > 0;

interface Context {
  readonly container: Container;
  readonly protocol: Protocol;
  readonly find: FindEndpoint;
}

function addProtocol(routes: ContainerRoutes, context: Context, section: unknown): void {
  const { container, protocol } = context;
  for (const [name, settings] of named(section, 'middlewares')) {
    const types = Object.keys(settings);
    if (types.length === 1) routes.definitions.push({ protocol, kind: 'middlewares', name, settings });
    else
      routes.problems.push(
        `the middleware ${name} is left out: it needs exactly one type, but has ${few(types) || 'none'}`,
      );
  }
  if (protocol !== 'http' && !needsService(section)) return;
  const orDefault = (found: [string, JsonObject][]): [string, JsonObject][] =>
    found.length > 0 ? found : [[container.defaultName, {}]];
  const services = new Map(
    orDefault(named(section, 'services')).map(([name, settings]) => [
      name,
      serviceOf(name, settings, context),
    ]),
  );
  const labelled = named(section, 'routers');
  const routers = protocol === 'http' && services.size === 1 ? orDefault(labelled) : labelled;
  const results = routers.map(([name, settings]) => routerOf(name, settings, services, context));
  // A service that no router of this container uses often has a dummy port, but other containers may need it.
  const isNeeded = (name: string) =>
    routers.length === 0 ||
    routers.some(([, { service }]) => !service || withoutProvider(asText(service)) === name);
  for (const [name, service] of services)
    if (typeof service !== 'string' || isNeeded(name)) results.push(service);
  for (const result of results) {
    if (typeof result === 'string') routes.problems.push(result);
    else if (result) routes.definitions.push(result);
  }
}

/** Names of the Docker provider, and of Redis for users of traefik-kop, are now in the same file. */
export function withoutProvider(reference: string): string {
  return reference.replace(/@(docker|redis)$/, '');
}

/** A text is the reason why there is no router. Null: its service has that reason. */
function routerOf(
  name: string,
  settings: JsonObject,
  services: ReadonlyMap<string, Definition | string>,
  { container, protocol }: Context,
): Definition | string | null {
  const [only = ''] = services.size === 1 ? services.keys() : [];
  const service = withoutProvider(asText(settings['service'])) || only;
  if (service === '')
    return `the router ${name} is left out, because the container has several services: name one with the label ${container.prefix}${protocol}.routers.${name}.service`;
  if (typeof services.get(service) === 'string') return null;
  const router = { protocol, kind: 'routers', name, settings: { ...settings, service } } as const;
  if (protocol === 'udp' || settings['rule']) return router;
  if (protocol === 'tcp' || container.defaultRule === '')
    return `the router ${name} is left out: give it the label ${container.prefix}${protocol}.routers.${name}.rule`;
  return { ...router, settings: { ...router.settings, rule: container.defaultRule }, hasDefaultRule: true };
}

/** A text is the reason why there is no service. */
function serviceOf(name: string, given: JsonObject, context: Context): Definition | string {
  const { container, protocol } = context;
  const { server: labels, ...balancer } = asObject(given['loadBalancer']);
  const found: Server | string = container.serving
    ? serverOf(asObject(labels), asObject(balancer['healthCheck']), context)
    : {};
  if (typeof found === 'string') return `the service ${name} and its routers are left out: ${found}`;
  const check = { ...asObject(balancer['healthCheck']), port: found.checkPort };
  // Traefik refuses an empty group, so one that had only the port gets a default.
  const healthCheck =
    protocol === 'http' && Object.keys(check).length === 1 ? { ...check, followRedirects: true } : check;
  const loadBalancer = { ...balancer, ...('healthCheck' in balancer && { healthCheck }) };
  return { protocol, kind: 'services', name, settings: { ...given, loadBalancer }, server: found.server };
}

interface Server {
  readonly server?: JsonObject;
  /** The port for health checks, if that is not the port of the server. */
  readonly checkPort?: unknown;
}

function serverOf(labels: JsonObject, check: JsonObject, { protocol, find }: Context): Server | string {
  const { url, port, scheme, ...more } = labels;
  if (url) return serverAtUrl(labels, check);
  const transport = protocol === 'udp' ? 'udp' : 'tcp';
  const found = find(transport, asText(port));
  if ('problem' in found) return found.problem;
  const checked = check['port'] ? find(transport, JSON.stringify(check['port'])) : found;
  if ('problem' in checked) return `for its health check, ${checked.problem}`;
  const address = hostPort(found.address, found.port);
  const server = protocol === 'http' ? { url: `${asText(scheme) || 'http'}://${address}` } : { address };
  // One invalid URL would cost the whole service, also the servers of other containers.
  if (!/^[a-z][a-z\d+.-]*$|^$/i.test(asText(scheme)))
    return `${quote(asText(scheme))} is no scheme: use http, https or h2c`;
  return { server: { ...server, ...more }, ...(checked.port !== found.port && { checkPort: checked.port }) };
}

function serverAtUrl({ port, scheme, ...server }: JsonObject, check: JsonObject): Server | string {
  if (port || scheme) return 'server.url cannot be combined with server.port or server.scheme: remove one';
  const url = asText(server['url']);
  if (!/^[a-z][a-z\d+.-]*:\/\/[!-~]+$/i.test(url) || !URL.canParse(url))
    return 'server.url is not a valid URL: correct it';
  return { server, ...(check['port'] !== undefined && { checkPort: check['port'] }) };
}
