/**
 * The routers, services and middlewares of one container: its labels, and what Traefik's Docker provider adds
 * to them.
 */
import { z } from 'zod';
import { AppError, hasCode } from '../../errors.js';
import { hostPort } from '../../lib/addresses.js';
import { asObject, asText, type JsonObject } from '../../lib/json.js';
import { few, quote } from '../../lib/text.js';
import {
  type AddressOwner,
  translateAddress,
  translateMiddleware,
  type Translation,
  networkIdentityShape,
} from './addresses.js';
import { type Endpoint, endpoint, type FindEndpoint, type Unreachable } from './endpoints.js';
import { isInvented, readLabels } from './labels.js';
import { typeOf } from './middleware-types.js';
import type { Version } from './versions.js';

/**
 * What a host publishes about a container. It has the labels, not their result: each host that writes a file
 * checks them itself, for its own version of Traefik.
 */
export const publishedContainer = networkIdentityShape.extend({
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
  /** By kind and port: `tcp/80`, or `tcp/` for a service that names no port. */
  endpoints: z.record(z.string(), endpoint),
});

/** A container with labels for Traefik, as its host has published it. */
export type PublishedContainer = z.infer<typeof publishedContainer>;

/** The protocols for which Traefik has routers. */
export type RouterProtocol = 'http' | 'tcp' | 'udp';

/** One router, service, middleware or certificate store of a container. */
export interface Definition {
  readonly protocol: RouterProtocol | 'tls';
  readonly kind: 'routers' | 'services' | 'middlewares' | 'stores';
  readonly name: string;
  /** As in Traefik's file; for a service, without its servers. */
  readonly settings: JsonObject;
  /** For a middleware, also one that does not work: see `typeOf`. */
  readonly type?: string | undefined;
  readonly server?: JsonObject | undefined;
  /** For a service with a port for health checks. */
  readonly check?: CheckedPort | undefined;
  /**
   * Set for a service without a server, unless its container has already reported that. Whether this is a
   * problem depends on other containers.
   */
  readonly unreachable?: Unreachable | undefined;
  /**
   * Set for a middleware that has the address of its own container: the settings that are equal for all
   * replicas of that container on its host.
   */
  readonly identity?: JsonObject | undefined;
  /**
   * True for a middleware that does not work, or whose container does not serve. The middleware of a replica
   * is then preferred.
   */
  readonly isStandby?: boolean;
  /**
   * True for a default router to a service that the labels define. It is ignored when the merge decides which
   * containers share the service.
   */
  readonly isIncidental?: boolean;
}

/** The port to which the health check of a service connects. */
export interface CheckedPort {
  /** Where the port is published. Null: not at the address of the server. */
  readonly port: number | null;
  readonly isOfServer: boolean;
}

/** All that the labels of one container define, and what is wrong with them. */
export interface ContainerRoutes {
  readonly definitions: Definition[];
  readonly problems: string[];
  /** Notes about labels that have no effect, where that is expected. */
  readonly remarks: string[];
}

/** All hosts merge all containers after each change, in the process that also serves volumes. */
const MAX_DEFINITIONS = 200;
const MAX_PROBLEMS = 10;

type Container = Omit<PublishedContainer, 'endpoints'>;

/**
 * Turns the labels of a container into definitions. Like the Docker provider, it returns none if any label is
 * wrong, because that label may be the one that asks for a password.
 */
export function routesOf(container: Container, version: Version, find: FindEndpoint): ContainerRoutes {
  try {
    const { tree, problems } = readLabels(container.labels, container.prefix, version);
    const invented = Object.keys(container.labels).filter(isInvented);
    const shown = few(invented.map((name) => quote(`${container.prefix}${name}`, 200)));
    const remarks = invented.length > 0 ? [`Traefik ignores ${shown}`] : [];
    const routes: ContainerRoutes = { definitions: [], problems, remarks };
    for (const protocol of protocolsOf(tree)) {
      const context = { container, protocol, find };
      for (const [name, settings] of named(tree[protocol], 'middlewares'))
        addMiddleware(routes, context, name, settings);
      if (protocol === 'http' || needsService(tree[protocol]))
        addRoutersAndServices(routes, context, tree[protocol]);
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
    return { definitions: [], problems: [`it has no routes, because ${reason.message}`], remarks: [] };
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
function protocolsOf(tree: JsonObject): RouterProtocol[] {
  const others = (['tcp', 'udp'] as const).filter((protocol) => protocol in tree);
  return 'http' in tree || !others.some((protocol) => needsService(tree[protocol]))
    ? ['http', ...others]
    : others;
}

const needsService = (section: unknown) =>
  named(section, 'routers').length + named(section, 'services').length > 0;

interface Context extends AddressOwner {
  readonly container: Container;
  readonly protocol: RouterProtocol;
}

function addMiddleware(routes: ContainerRoutes, context: Context, name: string, given: JsonObject): void {
  const { container, protocol } = context;
  const { settings, translations } = translateMiddleware(given, context);
  const mistake = findMiddlewareProblem(given) ?? wrongAddressIn(given, translations, container);
  const works = mistake === null && !translations.some((one) => one.unreachable);
  const namesContainer = translations.some((one) => one.endpoint ?? one.unreachable);
  routes.definitions.push({
    protocol,
    kind: 'middlewares',
    name,
    // Keep a broken middleware as an empty one, which refuses all requests. Otherwise the requests would use
    // another container's middleware of the same name.
    settings: works ? settings : {},
    type: typeOf(given),
    identity: namesContainer ? { given, service: container.defaultName } : undefined,
    isStandby: !(container.serving && works),
  });
  if (mistake !== null)
    routes.problems.push(`the routers with the middleware ${name} serve nothing, because ${mistake}`);
  for (const warning of new Set(translations.flatMap((one) => one.warning ?? [])))
    if (warning !== mistake) routes.problems.push(`the middleware ${name} may not work, because ${warning}`);
}

/** Says which address keeps the middleware from working. Returns null if none does. */
function wrongAddressIn(
  given: JsonObject,
  translations: readonly Translation[],
  container: Container,
): string | null {
  // Traefik accepts the request if any program at that address answers with 200.
  const ambiguous = translations.find((one) => one.isAmbiguous)?.warning;
  if ('forwardAuth' in given && ambiguous !== undefined) return ambiguous;
  const [unreachable] = translations.flatMap((one) => one.unreachable ?? []);
  // A stopped container has no published ports, and that is no mistake.
  return unreachable && container.serving
    ? `its address names this container, and ${unreachable.problem}`
    : null;
}

function addRoutersAndServices(routes: ContainerRoutes, context: Context, section: unknown): void {
  const { container, protocol } = context;
  const orDefault = (found: [string, JsonObject][]): [string, JsonObject][] =>
    found.length > 0 ? found : [[container.defaultName, {}]];
  const services = orDefault(named(section, 'services')).map(([name, settings]) =>
    serviceOf(name, settings, context, routes.problems),
  );
  const labelled = named(section, 'routers');
  const wanted = protocol === 'http' && services.length === 1 ? orDefault(labelled) : labelled;
  const results = wanted.map(([name, settings]) => routerOf(name, settings, services, context));
  routes.problems.push(...results.filter((result) => typeof result === 'string'));
  const routers = results.filter((result) => typeof result !== 'string');
  // If the labels define only middlewares, it is no problem that the default router does not work.
  const onlyProvides = labelled.length === 0 && named(section, 'middlewares').length > 0;
  const isMissed = (service: Definition) =>
    wanted.length === 0 ||
    routers.some(
      ({ settings }) =>
        settings['service'] === service.name &&
        !(service.unreachable?.mayBeDummy === true && (onlyProvides || hasMiddlewares(settings))),
    );
  for (const service of services) {
    const missed = service.unreachable && isMissed(service) ? service.unreachable : null;
    if (missed) routes.problems.push(`the service ${service.name} has no server: ${missed.problem}`);
    routes.definitions.push(missed ? { ...service, unreachable: undefined } : service);
  }
  routes.definitions.push(...routers.filter((router) => isKept(router, services)));
}

/** True for the settings of a router or service that names middlewares. */
export function hasMiddlewares({ middlewares }: JsonObject): boolean {
  return Array.isArray(middlewares) && middlewares.length > 0;
}

/**
 * False for a router that has no server and no other purpose. A middleware may answer by itself, and a router
 * may exist only for its certificate. A router that protects a path must stay too: otherwise a router with a
 * wider rule would serve that path.
 */
function isKept({ settings }: Definition, services: readonly Definition[]): boolean {
  const service = services.find(({ name }) => name === settings['service']);
  if (!service?.unreachable) return true;
  const hasTlsOptions = Object.keys(asObject(settings['tls'])).some((option) => option !== 'passthrough');
  return hasMiddlewares(settings) || hasMiddlewares(service.settings) || hasTlsOptions;
}

/** Says why Traefik cannot build the middleware. Returns null if it can. */
function findMiddlewareProblem(middleware: JsonObject): string | null {
  const types = Object.keys(middleware);
  if (types.length !== 1) return `it needs exactly one type, but has ${few(types) || 'none'}`;
  // Traefik 3.7.1 crashes without users, and then ignores all changes. A variable that is not set is enough.
  const { users = [], usersFile = '' } = asObject(middleware['basicAuth']);
  return 'basicAuth' in middleware && usersFile === '' && Array.isArray(users) && users.length === 0
    ? 'it has no users: set basicauth.users'
    : null;
}

/**
 * Removes `@docker` from a reference, and `@redis` for users of traefik-kop. The definitions of these
 * providers are now in the same file.
 */
export function withoutProvider(reference: string): string {
  return reference.replace(/@(docker|redis)$/, '');
}

/** Returns the router, or a string that says why there is none. */
function routerOf(
  name: string,
  settings: JsonObject,
  services: readonly Definition[],
  { container, protocol }: Context,
): Definition | string {
  const [only = ''] = services.length === 1 ? services.map((one) => one.name) : [];
  const service = withoutProvider(asText(settings['service'])) || only;
  if (service === '')
    return `the router ${name} is left out, because the container has several services: name one with the label ${container.prefix}${protocol}.routers.${name}.service`;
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

/**
 * Keeps a service even if it has no server. Otherwise its name would refer to the service of another
 * container.
 */
function serviceOf(name: string, given: JsonObject, context: Context, problems: string[]): Definition {
  const { container, protocol } = context;
  const { server: labels, ...balancer } = asObject(given['loadBalancer']);
  const checkPort = Number(asObject(balancer['healthCheck'])['port'] ?? 0);
  const { warning, withoutCheck, ...found }: Server = container.serving
    ? serverOf(asObject(labels), checkPort, context)
    : {};
  if (warning !== undefined) problems.push(`the service ${name} may not work, because ${warning}`);
  if (withoutCheck !== undefined)
    problems.push(`the service ${name} has no health check, because ${withoutCheck}`);
  return { protocol, kind: 'services', name, settings: { ...given, loadBalancer: balancer }, ...found };
}

interface Server extends Pick<Definition, 'server' | 'check' | 'unreachable'> {
  /** Why its URL may not work. */
  readonly warning?: string | undefined;
  /** Why Traefik cannot check its health. */
  readonly withoutCheck?: string;
}

const invalid = (problem: string): Server => ({ unreachable: { problem } });
const unchecked = (withoutCheck: string): Server => ({
  check: { port: null, isOfServer: false },
  withoutCheck,
});

/** @param checkPort 0: there is no label */
function serverOf(labels: JsonObject, checkPort: number, context: Context): Server {
  const { protocol, find } = context;
  const { url, port, scheme, ...more } = labels;
  if (url) return serverAtUrl(labels, checkPort, context);
  // One invalid URL would break the whole service, including the servers of other containers.
  if (!/^[a-z][a-z\d+.-]*$|^$/i.test(asText(scheme)))
    return invalid(`${quote(asText(scheme))} is no scheme: use http, https or h2c`);
  const transport = protocol === 'udp' ? 'udp' : 'tcp';
  const found = find(transport, asText(port));
  if ('problem' in found) return { unreachable: found };
  const address = hostPort(found.address, found.port);
  const server = protocol === 'http' ? { url: `${asText(scheme) || 'http'}://${address}` } : { address };
  const check = checkPort === 0 ? {} : checkAt(find(transport, String(checkPort)), found);
  return { server: { ...server, ...more }, ...check };
}

function serverAtUrl({ port, scheme, ...server }: JsonObject, checkPort: number, context: Context): Server {
  if (port || scheme)
    return invalid('server.url cannot be combined with server.port or server.scheme: remove one');
  const url = asText(server['url']);
  if (!/^[a-z][a-z\d+.-]*:\/\/[!-~]+$/i.test(url) || !URL.canParse(url))
    return invalid('server.url is not a valid URL: correct it');
  // As for any server of the Docker provider, a serversTransport names the certificate.
  const { text, endpoint: found, unreachable, warning } = translateAddress(url, context, 'never');
  if (unreachable) return { unreachable };
  const translated = { server: { ...server, url: text }, warning };
  if (checkPort === 0) return translated;
  if (checkPort < 0 || checkPort > 65_535)
    return { ...translated, ...unchecked('healthcheck.port is no port: use a number from 1 to 65535') };
  if (!found) return { ...translated, check: { port: checkPort, isOfServer: false } };
  return { ...translated, ...checkAt(context.find('address', String(checkPort)), found) };
}

/**
 * Traefik sends health checks to the address of the server. There, a port that is not published may be
 * another program's.
 */
function checkAt(checked: Endpoint, server: Exclude<Endpoint, Unreachable>): Server {
  if ('problem' in checked) return unchecked(checked.problem);
  if (checked.address !== server.address)
    return unchecked(`healthcheck.port is published at ${checked.address}: publish it at ${server.address}`);
  return { check: { port: checked.port, isOfServer: checked.port === server.port } };
}
