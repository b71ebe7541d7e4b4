/**
 * Reads back for users what the policies `services` and `traefik` of all hosts have registered in shared
 * state.
 */
import type { Ctx } from '../context.js';
import { hostPort } from '../lib/addresses.js';
import { asList, asObject, asText, parseJson } from '../lib/json.js';
import { keys } from '../cluster/state/keys.js';
import type { State } from '../cluster/state/state.js';
import { publishedContainer, routesOf } from './traefik/container-routes.js';
import { NEWEST } from './traefik/versions.js';

/** A port that the registrator has registered. */
export interface ListedService {
  readonly name: string;
  readonly id: string;
  /** `address:port`; empty if a policy of the user has written another format. */
  readonly endpoint: string;
  readonly tags: readonly string[];
}

/** A router for Traefik. */
export interface ListedRoute {
  readonly name: string;
  /** Empty for UDP. */
  readonly rule: string;
  readonly container: string;
  /** Name of the container's host. */
  readonly host: string;
  /** False while the container is paused, unhealthy or stopping, and if it has not published the port. */
  readonly isServing: boolean;
}

/** The value in ``Header(`X-Key`, `value`)`` and its relatives can be a secret. */
const MATCHED_VALUE = /\b((?:header|query)\w*\([^,=)]*[,=]\s*[`"]?)[^`"]*/gi;

/**
 * Lists the services below the default prefix, in the layouts `json` and `address`. Leaves out attributes,
 * which may be secret.
 */
export async function listServices(ctx: Ctx, state: Pick<State, 'range'>): Promise<ListedService[]> {
  const { entries } = await state.range(ctx, keys.services);
  return entries.map(({ key, value }) => {
    const [name = '', ...id] = key.slice(keys.services.length).split('/');
    const { address, port, tags } = asObject(parseJson(value));
    const plain = /^[\w.:[\]-]+:\d+$/.test(value) ? value : '';
    const endpoint = typeof port === 'number' ? hostPort(asText(address), port) : plain;
    return { name, id: id.join('/'), endpoint, tags: asList(tags).map(asText) };
  });
}

/**
 * Lists the routers that the labels of containers define. Leaves out middlewares, which may have passwords.
 */
export async function listRoutes(ctx: Ctx, state: Pick<State, 'range'>): Promise<ListedRoute[]> {
  const { entries } = await state.range(ctx, keys.routes);
  return entries.flatMap(({ value }) => {
    const { data: container } = publishedContainer.safeParse(parseJson(value));
    if (!container) return [];
    const { definitions } = routesOf(
      container,
      NEWEST,
      (kind, port) => container.endpoints[`${kind}/${port}`] ?? { problem: 'not published' },
    );
    const lacksServer = (service: unknown) =>
      definitions.some(({ kind, name, server }) => kind === 'services' && name === service && !server);
    return definitions
      .filter(({ kind }) => kind === 'routers')
      .map(({ name, settings }) => ({
        name,
        rule: asText(settings['rule']).replaceAll(MATCHED_VALUE, '$1***'),
        container: container.name,
        host: container.host,
        isServing: container.serving && !lacksServer(settings['service']),
      }));
  });
}
