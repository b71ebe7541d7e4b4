/**
 * Parses the parts of a Docker API request that decide which host gets it. The rest is forwarded unchanged.
 */
import type { Duplex } from 'node:stream';
import { PROJECT_LABEL } from '../../docker/containers.js';
import { AppError } from '../../errors.js';
import { filtersIn } from './filters.js';

/**
 * Who answers a request:
 * - `object`: the host that has the object which the path names
 * - `own`: this host, for example for builds and images
 * - the others: this plugin, because they concern several hosts, or because their container is not in the
 *   path
 */
export type RequestKind =
  | 'commit'
  | 'connect'
  | 'create'
  | 'events'
  | 'explain'
  | 'list'
  | 'object'
  | 'own'
  | 'prune'
  | 'pull'
  | 'rename'
  | 'volume';

/**
 * The first pattern that matches the method and the path applies. All other requests are of the kind `own`.
 */
const kinds: readonly (readonly [kind: RequestKind, pattern: RegExp])[] = [
  ['events', /^GET \/events$/],
  ['list', /^GET \/(containers\/json|info|networks|volumes)$/],
  ['create', /^POST \/(containers|networks|volumes)\/create$/],
  ['connect', /^POST \/networks\/[^/]+\/(dis)?connect$/],
  ['commit', /^POST \/commit$/],
  ['pull', /^POST \/images\/create$/],
  ['rename', /^POST \/containers\/[^/]+\/rename$/],
  // For `docker openebs placement explain --container`. Docker's API has no such request.
  ['explain', /^POST \/openebs\/explain$/],
  ['prune', /^POST \/(containers|networks|volumes)\/prune$/],
  ['volume', /^(GET|DELETE) \/volumes\/[^/]+$/],
  ['object', /^\w+ \/(containers|exec|networks|volumes)\/./],
];

/** The parts of a request to Docker's API that decide who answers it. */
export interface ApiRequest {
  readonly kind: RequestKind;
  readonly method: string;
  /** `1.43`; empty if the request names none. */
  readonly version: string;
  /** The first part of the path: `containers`, `images`, ... */
  readonly collection: string;
  /** The second part, decoded: the name or ID of an object, or a word such as `json`. */
  readonly name: string;
  /** The rest of the path: `/logs` */
  readonly action: string;
  readonly query: URLSearchParams;
  /** Names the program that asks. */
  readonly userAgent: string;
}

/**
 * True if the client is the command `docker` itself. False for Compose, also before 2.24, and for all other
 * programs.
 */
export function isDockerCommand({ userAgent }: Pick<ApiRequest, 'userAgent'>): boolean {
  return /^Docker-Client\/\d/.test(userAgent);
}

/**
 * True if the client is Compose. Before 2.24, Compose calls itself like the command `docker`, but without a
 * version.
 */
export function isCompose({ userAgent }: Pick<ApiRequest, 'userAgent'>): boolean {
  return /compose|^Docker-Client\/unknown/i.test(userAgent);
}

/**
 * Reads the method, the object and the client's name from a request.
 * @param head the first line and the headers
 */
export function parseRequest(head: string): ApiRequest {
  const [method = '', url = ''] = head.split(/\s/, 2);
  const [, version = '', path = '', query = ''] = /^(?:\/v([\d.]+))?([^?]*)\??(.*)$/.exec(url) ?? [];
  const [, userAgent = ''] = /^user-agent: *(.*)$/im.exec(head) ?? [];
  return { ...parsePath(method, path), method, version, query: new URLSearchParams(query), userAgent };
}

function parsePath(method: string, path: string) {
  const [, collection = '', name = '', action = ''] = /^\/([^/]*)(?:\/([^/]*))?(.*)$/.exec(path) ?? [];
  const [kind] = kinds.find(([, pattern]) => pattern.test(`${method} ${path}`)) ?? ['own' as const];
  return { kind, collection, name: decode(name), action };
}

type Target = Pick<ApiRequest, 'version' | 'collection' | 'name' | 'action' | 'query'>;

/** Builds the path and query of a request from the parts that `parseRequest` returns. */
export function formatTarget({ version, collection, name, action, query }: Target): string {
  const parts = [version === '' ? '' : `v${version}`, collection, encodeURIComponent(name)];
  const path = parts.filter((part) => part !== '').join('/');
  const text = query.toString();
  return `/${path}${action}${text === '' ? '' : `?${text}`}`;
}

/** The image that a request inspects; null for any other request. Its name can have slashes. */
export function inspectedImage({ method, collection, name, action }: ApiRequest): string | null {
  const isInspection = method === 'GET' && collection === 'images' && action.endsWith('/json');
  return isInspection ? `${name}${decode(action.slice(0, -'/json'.length))}` : null;
}

/** True for a removal, and for a stop: after a stop, `--rm` or a prune can remove the container. */
export function mayEndContainer({ method, collection, action }: ApiRequest): boolean {
  return collection === 'containers' && (method === 'DELETE' || ['/stop', '/kill'].includes(action));
}

/** The Compose project to which a request restricts a list; empty: none. */
export function projectIn({ query }: Pick<ApiRequest, 'query'>): string {
  const found = filtersIn(query)['label']?.find((text) => text.startsWith(PROJECT));
  return found?.slice(PROJECT.length) ?? '';
}

const PROJECT = `${PROJECT_LABEL}=`;

/** Docker's engine also accepts lines without a carriage return. */
const LINE_END = /\r?\n/;
const HEAD_END = /\r?\n\r?\n/;
/** The same limit as in Docker's engine. One header can contain the passwords of all registries. */
const MAX_HEAD_BYTES = 2 ** 20;

interface FirstRequest {
  /** The first line and the headers. */
  readonly head: string;
  /** What has arrived after them. */
  readonly rest: Buffer;
  /** All bytes that have arrived: the head and the rest. */
  readonly received: Buffer;
}

/**
 * Reads from a connection until the head of its first request is complete. Returns null if the client sends
 * no request.
 */
export async function readRequestHead(client: Duplex): Promise<FirstRequest | null> {
  let received = Buffer.alloc(0);
  for await (const chunk of client.iterator({ destroyOnReturn: false }) as AsyncIterable<Buffer>) {
    received = Buffer.concat([received, chunk]);
    const text = received.toString('latin1');
    const end = HEAD_END.exec(text);
    if (end) {
      const rest = received.subarray(end.index + end[0].length);
      return { head: text.slice(0, end.index), rest, received };
    }
    if (received.length > MAX_HEAD_BYTES)
      throw new AppError('invalid_argument', 'the headers of the request are longer than 1 MiB');
  }
  return null;
}

/**
 * Rewrites the head so that the engine closes the connection after its answer, because the next request can
 * be for another host.
 * @param url the new URL; null keeps the original one
 */
export function headFor(head: string, url: string | null): Buffer {
  const [first = '', ...headers] = head.split(LINE_END);
  const line = url === null ? first : first.replace(/^(\S+) \S+/, (_, method: string) => `${method} ${url}`);
  const isUpgrade = headers.some((header) => /^upgrade:/i.test(header));
  const kept = headers.filter((header) => !/^connection:/i.test(header));
  // The connection must also close if an upgrade fails. The preface of HTTP/2 must not get a header.
  const connection = first.startsWith('PRI ') ? [] : [`Connection: ${isUpgrade ? 'Upgrade, ' : ''}close`];
  return Buffer.from(`${[line, ...kept, ...connection].join('\r\n')}\r\n\r\n`, 'latin1');
}

function decode(text: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}
