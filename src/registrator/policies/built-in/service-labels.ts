/** The labels and environment variables with which a container describes its services. */
import type { ContainerOfSubject } from '../policy.js';

/** Keys that are fields of a service, not attributes. */
const FIELDS = ['name', 'id', 'tags', 'ignore'];
/** The attributes that need no option. */
const KNOWN_ATTRIBUTES = ['network'];

/**
 * Reads the metadata that a container declares for its services, by the rules of gliderlabs/registrator.
 * Labels and environment variables have the same names: SERVICE_NAME, SERVICE_TAGS, SERVICE_ID,
 * SERVICE_IGNORE and any other SERVICE_KEY apply to all ports, SERVICE_80_NAME to one port, and
 * SERVICE_53_UDP_NAME to one port and protocol. The most specific one counts; among equally specific ones, a
 * label overrides a variable.
 * @param named the keys that may become attributes, in lower case. Programs also keep their secrets in
 * variables such as SERVICE_ROLE_KEY
 */
export function readDeclaredMetadata(
  { env }: Pick<ContainerOfSubject, 'env'>,
  labels: Readonly<Record<string, string>>,
  named: readonly string[],
): DeclaredMetadata {
  const items = [...Object.entries(env), ...Object.entries(labels)].flatMap(
    ([name, value]) => parse(name, value) ?? [],
  );
  const common = items.filter(({ port }) => port === undefined);
  const byPort = Map.groupBy(
    items.filter((item) => item.port !== undefined),
    ({ port = 0 }) => port,
  );
  // The common metadata counts once more for each port with metadata of its own, because it is processed
  // again there.
  const chars = charsOf(items) + byPort.size * charsOf(common);
  const allowed = new Set([...KNOWN_ATTRIBUTES, ...named]);
  return { common, byPort, allowed, shared: metadataFrom(common, allowed), chars };
}

/** What the labels and variables of one container declare. */
export interface DeclaredMetadata {
  /** The items for all ports. */
  readonly common: readonly Item[];
  /** The items for single ports. */
  readonly byPort: ReadonlyMap<number, readonly Item[]>;
  /** The keys that may become attributes. */
  readonly allowed: ReadonlySet<string>;
  /**
   * The metadata of all ports that have no items of their own. There can be thousands of them, so they share
   * this object.
   */
  readonly shared: ServiceMetadata;
  /** The number of characters that the plugin has to process. */
  readonly chars: number;
}

/**
 * The ports for which the container declares a service; an empty protocol stands for any. Other variables
 * with a number, such as SERVICE_1_URL, do not count.
 */
export function declaredPorts({ byPort }: DeclaredMetadata): { port: number; protocol: string }[] {
  return [...byPort].flatMap(([port, items]) => {
    const declaring = items.filter(({ key }) => ['name', 'id', 'tags'].includes(key) || isCheck(key));
    const protocols = new Set(port >= 1 && port <= 65_535 ? declaring.map(({ protocol }) => protocol) : []);
    return [...protocols].map((protocol = '') => ({ port, protocol }));
  });
}

/** The metadata of the service at one port: the items for all ports, overridden by those for this one. */
export function metadataOf(
  { common, byPort, allowed, shared: usual }: DeclaredMetadata,
  { port, protocol }: { readonly port: number; readonly protocol: string },
): ServiceMetadata {
  const own = (byPort.get(port) ?? []).filter((item) => (item.protocol ?? protocol) === protocol);
  return own.length === 0 ? usual : metadataFrom([...common, ...own], allowed);
}

/** The metadata of the service at one port. A text is empty if the container does not declare it. */
export interface ServiceMetadata {
  /** The number of its characters. It is limited, because the service of each port repeats them. */
  readonly chars: number;
  readonly name: string;
  readonly id: string;
  readonly tags: readonly string[];
  readonly ignore: boolean;
  /** True if the name was declared for this port alone. */
  readonly isNamedByPort: boolean;
  /** The other metadata, as far as it is allowed. */
  readonly attributes: Readonly<Record<string, string>>;
  /** The keys that are neither allowed nor a part of a check. */
  readonly leftOut: readonly string[];
  /** What defines a check. Only Consul gets it, because a path or a command can have a password. */
  readonly checks: Readonly<Record<string, string>>;
}

function metadataFrom(declared: readonly Item[], allowed: ReadonlySet<string>): ServiceMetadata {
  // The map keeps the last item of each key, which is the most specific one. The sort is stable, so a label
  // overrides an environment variable that is equally specific.
  const all = new Map(
    declared.toSorted((a, b) => specificity(a) - specificity(b)).map((item) => [item.key, item]),
  );
  const textOf = (key: string) => all.get(key)?.value ?? '';
  const others = [...all.values()].filter(({ key, value }) => !FIELDS.includes(key) && value !== '');
  return {
    chars: charsOf(declared),
    name: textOf('name'),
    id: textOf('id'),
    tags: splitTags(textOf('tags')),
    // Any value counts, even "false", as in gliderlabs/registrator.
    ignore: textOf('ignore') !== '',
    isNamedByPort: all.get('name')?.port !== undefined,
    attributes: Object.fromEntries(
      others.filter(({ key }) => allowed.has(key)).map(({ key, value }) => [key, value]),
    ),
    leftOut: others.map(({ key }) => key).filter((key) => !allowed.has(key) && !isCheck(key)),
    checks: Object.fromEntries(
      others.filter(({ key }) => isCheck(key)).map(({ key, value }) => [key, value]),
    ),
  };
}

function charsOf(items: readonly Item[]): number {
  return items.reduce((sum, { key, value }) => sum + key.length + value.length, 0);
}

function isCheck(key: string): boolean {
  return key.startsWith('check_');
}

interface Item {
  /** In lower case. */
  readonly key: string;
  readonly value: string;
  /** Undefined: for all ports and protocols. */
  readonly port?: number;
  readonly protocol?: string;
}

function parse(name: string, value: string): Item | null {
  const [, port, protocol, plain] = /^SERVICE_(?:(\d+)_)?(?:(tcp|udp|sctp)_)?(.+)$/i.exec(name) ?? [];
  if (plain === undefined || !name.startsWith('SERVICE_')) return null;
  // A protocol is only recognized after a port: SERVICE_TCP_X has the key `tcp_x`.
  if (port === undefined) return { key: name.slice('SERVICE_'.length).toLowerCase(), value };
  const key = plain.toLowerCase();
  return protocol === undefined
    ? { key, value, port: Number(port) }
    : { key, value, port: Number(port), protocol: protocol.toLowerCase() };
}

function specificity({ port, protocol }: Item): number {
  if (protocol !== undefined) return 2;
  return port === undefined ? 0 : 1;
}

/** Splits at commas, and removes the spaces around each tag; `\,` is a comma within a tag. */
export function splitTags(text: string): string[] {
  return text
    .split(/(?<!\\),/)
    .map((tag) => tag.replaceAll('\\,', ',').trim())
    .filter((tag) => tag !== '');
}
