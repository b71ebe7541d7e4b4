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
  /** For a service with a port for health checks: where that port is published, and whether it is the port of the server. */
  readonly check?: { readonly port: unknown; readonly isOfServer: boolean } | undefined;
  /** True for a router that the labels did not ask for, to a service that they did. It says nothing about who shares the service. */
  readonly isIncidental?: boolean;
}

export interface ContainerRoutes {
  readonly definitions: Definition[];
  readonly problems: string[];
}

/** All hosts merge all containers after each change, in the process that also serves volumes. */
const MAX_DEFINITIONS = 200;
const MAX_PROBLEMS = 10;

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
    for (const protocol of protocolsOf(tree)) {
      addMiddlewares(routes, protocol, tree[protocol]);
      if (protocol === 'http' || needsService(tree[protocol]))
        addRoutersAndServices(routes, { container, protocol, find }, tree[protocol]);
    }
    for (const [name, settings] of named(tree['tls'], 'stores'))
      routes.definitions.push({ protocol: 'tls', kind: 'stores', name, settings });
    if (routes.definitions.length > MAX_DEFINITIONS)
      throw new AppError(
        'invalid_argument',
        `its labels define more than ${String(MAX_DEFINITIONS)} routers, services and middlewares`,
      );
    return { ...routes, problems: routes.problems.slice(0, MAX_PROBLEMS) };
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

function addMiddlewares(routes: ContainerRoutes, protocol: Protocol, section: unknown): void {
  for (const [name, settings] of named(section, 'middlewares')) {
    const mistake = mistakeIn(settings);
    // An empty one makes its routers fail. Without it, they would use the middleware of another container with this name.
    routes.definitions.push({
      protocol,
      kind: 'middlewares',
      name,
      settings: mistake === null ? settings : {},
    });
    if (mistake !== null)
      routes.problems.push(`the routers with the middleware ${name} serve nothing, because ${mistake}`);
  }
}

function addRoutersAndServices(routes: ContainerRoutes, context: Context, section: unknown): void {
  const { container, protocol } = context;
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

/** Null if Traefik can build the middleware. */
function mistakeIn(middleware: JsonObject): string | null {
  const types = Object.keys(middleware);
  if (types.length !== 1) return `it needs exactly one type, but has ${few(types) || 'none'}`;
  // Traefik 3.7.1 crashes without users, and then ignores all changes. A variable that is not set is enough.
  const { users = [], usersFile = '' } = asObject(middleware['basicAuth']);
  return 'basicAuth' in middleware && usersFile === '' && Array.isArray(users) && users.length === 0
    ? 'it has no users: set basicauth.users'
    : null;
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
  return {
    ...router,
    settings: { ...router.settings, rule: container.defaultRule },
    isIncidental: service !== container.defaultName,
  };
}

/** A text is the reason why there is no service. */
function serviceOf(name: string, given: JsonObject, context: Context): Definition | string {
  const { container, protocol } = context;
  const { server: labels, ...balancer } = asObject(given['loadBalancer']);
  const checkPort = asObject(balancer['healthCheck'])['port'];
  const found = container.serving ? serverOf(asObject(labels), checkPort, context) : {};
  if (typeof found === 'string') return `the service ${name} and its routers are left out: ${found}`;
  return { protocol, kind: 'services', name, settings: { ...given, loadBalancer: balancer }, ...found };
}

type Server = Pick<Definition, 'server' | 'check'>;

function serverOf(labels: JsonObject, checkPort: unknown, { protocol, find }: Context): Server | string {
  const { url, port, scheme, ...more } = labels;
  if (url) return serverAtUrl(labels, checkPort);
  const transport = protocol === 'udp' ? 'udp' : 'tcp';
  const found = find(transport, asText(port));
  if ('problem' in found) return found.problem;
  const checked = checkPort ? find(transport, JSON.stringify(checkPort)) : found;
  if ('problem' in checked) return `for its health check, ${checked.problem}`;
  const address = hostPort(found.address, found.port);
  const server = protocol === 'http' ? { url: `${asText(scheme) || 'http'}://${address}` } : { address };
  // One invalid URL would cost the whole service, also the servers of other containers.
  if (!/^[a-z][a-z\d+.-]*$|^$/i.test(asText(scheme)))
    return `${quote(asText(scheme))} is no scheme: use http, https or h2c`;
  const check = checkPort ? { port: checked.port, isOfServer: checked.port === found.port } : undefined;
  return { server: { ...server, ...more }, check };
}

function serverAtUrl({ port, scheme, ...server }: JsonObject, checkPort: unknown): Server | string {
  if (port || scheme) return 'server.url cannot be combined with server.port or server.scheme: remove one';
  const url = asText(server['url']);
  if (!/^[a-z][a-z\d+.-]*:\/\/[!-~]+$/i.test(url) || !URL.canParse(url))
    return 'server.url is not a valid URL: correct it';
  return { server, check: checkPort ? { port: checkPort, isOfServer: false } : undefined };
}
