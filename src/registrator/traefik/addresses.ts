/**
 * Translates addresses in labels, such as `http://gate:9091/auth`. Users write them for a Traefik on the
 * container's network. An address that names the container itself is replaced with one that all hosts can
 * reach. An address that works only on some hosts is reported as a problem.
 */
import { isIP } from 'node:net';
import { z } from 'zod';
import { hostPort, isInSubnet, isLoopback } from '../../lib/addresses.js';
import { asObject, type JsonObject } from '../../lib/json.js';
import { quote } from '../../lib/text.js';
import type { FindEndpoint, Unreachable } from './endpoints.js';
import { isInDefaultPool } from './networks.js';

/** What a host publishes about the networks of a container. Names are in lower case. */
export const networkIdentityShape = z.object({
  /** Its names and IP addresses on its networks. */
  names: z.array(z.string()).default([]),
  /** The names of its networks. Docker also resolves `NAME.NETWORK`. */
  networks: z.array(z.string()).default([]),
  /**
   * It is on the network of the option `network`. Traefik is there too, and knows the names of its
   * containers.
   */
  isOnSharedNetwork: z.boolean().optional(),
  /** Those of its networks that other hosts do not reach, such as `172.18.0.5/16`. */
  subnets: z.array(z.string()).default([]),
  /** The address of its published ports. */
  hostAddress: z.string().default(''),
});

/** The names and networks of a container, which decide what an address in its labels means. */
export type NetworkIdentity = z.infer<typeof networkIdentityShape>;

/** The container whose label has the address, and the function that finds its ports. */
export interface AddressOwner {
  readonly container: NetworkIdentity;
  readonly find: FindEndpoint;
}

/** An address of a label, as Traefik on another host needs it. */
export interface Translation {
  /** For Traefik's file. */
  readonly text: string;
  /** Set if the address names the container, and other hosts reach the port. */
  readonly endpoint?: { readonly address: string; readonly port: number };
  /**
   * Set if the address names the container, but other hosts do not reach the port. The text must not be used.
   */
  readonly unreachable?: Unreachable;
  /**
   * Set if the text is unchanged, and may not work. It has only the host, because the rest may have a
   * password.
   */
  readonly warning?: string;
  /**
   * True if the warning is about an IP address on a network of the container. On other hosts, any container
   * may have it.
   */
  readonly isAmbiguous?: boolean;
}

const ADDRESS =
  /^(?<start>(?:(?<scheme>[a-z][a-z\d+.-]*):\/\/)?(?:[^/?#@]*@)?)(?<host>\[[\da-f:.]+\]|[\w.-]+)(?::(?<port>\d+))?(?<rest>[/?#].*)?$/is;

const DEFAULT_PORTS = new Map(
  Object.entries({ http: '80', h2c: '80', https: '443', redis: '6379', rediss: '6379' }),
);
const TLS_SCHEMES = ['https', 'rediss', 'wss', 'ldaps'];
/** Names that mean the caller's own host or network namespace. */
const LOCAL_HOSTS = ['localhost', 'host.docker.internal', 'host.containers.internal', '172.17.0.1'];

/** Whether Traefik compares a certificate with the host of the address. `byScheme`: if the scheme has TLS. */
type NameCheck = 'never' | 'byScheme' | 'always';

interface Address {
  /** Scheme, user and password. */
  readonly start: string;
  /** The host, in lower case. Empty if the text is no address. */
  readonly name: string;
  /** Undefined if neither the text nor its scheme says it. */
  readonly port: string | undefined;
  readonly isPortWritten: boolean;
  readonly hasTls: boolean;
  readonly rest: string;
}

function parseAddress(text: string): Address {
  const { start = '', scheme = '', host = '', port, rest = '' } = ADDRESS.exec(text)?.groups ?? {};
  return {
    start,
    name: host.toLowerCase().replaceAll(/[[\]]|\.$/g, ''),
    port: port ?? DEFAULT_PORTS.get(scheme.toLowerCase()),
    isPortWritten: port !== undefined,
    hasTls: TLS_SCHEMES.includes(scheme.toLowerCase()),
    rest,
  };
}

/**
 * Rewrites an address that names the container itself, so that Traefik reaches it from any host.
 * @param text a URL, or `HOST:PORT`; any other text stays as it is
 */
export function translateAddress(text: string, owner: AddressOwner, nameCheck: NameCheck): Translation {
  const address = parseAddress(text);
  const { start, name, port, hasTls, rest } = address;
  if (!isOwn(address, owner.container) || port === undefined)
    return { text, ...warningAbout(address, owner.container) };
  if (nameCheck === 'byScheme' ? hasTls : nameCheck === 'always')
    return {
      text,
      warning: `its certificate has to match ${quote(name)}, which only Docker's networks on its host know: write a name that all hosts resolve, with the published port`,
    };
  const found = owner.find('address', port);
  if ('problem' in found) return { text, unreachable: found };
  return { text: `${start}${hostPort(found.address, found.port)}${rest}`, endpoint: found };
}

/** `gate` for `gate.NETWORK`. Any other name stays. */
function withoutNetwork(name: string, { networks }: NetworkIdentity): string {
  const network = networks.find((one) => name.endsWith(`.${one}`));
  return network === undefined ? name : name.slice(0, -network.length - 1);
}

function isOwn({ name, isPortWritten }: Address, container: NetworkIdentity): boolean {
  const short = withoutNetwork(name, container);
  if (short !== name && container.names.includes(short)) return true;
  // A container may also use its public name. Without a port, such an address goes through Traefik.
  const mayBePublic = name.includes('.') && isIP(name) === 0 && !isPortWritten;
  return container.names.includes(name) && !mayBePublic;
}

function warningAbout(
  address: Address,
  container: NetworkIdentity,
): Pick<Translation, 'warning' | 'isAmbiguous'> {
  const { name } = address;
  if (LOCAL_HOSTS.includes(name) || isLoopback(name))
    return {
      warning: `${quote(name)} means another machine for a Traefik on another host: write the address of the host`,
    };
  const isAmbiguous = container.subnets.some((subnet) => isInSubnet(name, subnet));
  if (isAmbiguous || isInDefaultPool(name, container.hostAddress))
    return {
      warning: `${quote(name)} is on a Docker network, so it means another machine for a Traefik on another host: ${remedyFor(address, container)}`,
      isAmbiguous,
    };
  // No top-level domain has an underscore, but the networks of Compose do.
  const isOfDocker = /^[\w-]+$|_[a-zA-Z\d-]*$/.test(name) || withoutNetwork(name, container) !== name;
  if (!isOfDocker || container.isOnSharedNetwork) return {};
  return {
    warning: `only a Traefik on the network of ${quote(name)} finds that name: ${remedyFor(address, container)}. If it is no container, write its IP address`,
  };
}

/** For the address of another container on the same host. */
function remedyFor({ name, port, isPortWritten }: Address, { hostAddress }: NetworkIdentity): string {
  if (port === undefined || hostAddress === '')
    return 'publish the port of that container, and write the address of its host with the published port';
  const written = isPortWritten ? hostPort(name, Number(port)) : name;
  // Traefik itself usually has the ports 80 and 443 of a host.
  const published = Number(port) < 1024 ? Number(port) + 8000 : Number(port);
  return `publish the port of that container, as in ports: ["${String(published)}:${port}"], and write ${quote(hostPort(hostAddress, published))} in place of ${quote(written)}`;
}

/** The settings of a middleware with translated addresses, and these translations. */
export interface TranslatedMiddleware {
  readonly settings: JsonObject;
  readonly translations: readonly Translation[];
}

/** The addresses that Traefik connects to. `authSigninURL` and redirects are for browsers, so they stay. */
export function translateMiddleware(given: JsonObject, owner: AddressOwner): TranslatedMiddleware {
  const translations: Translation[] = [];
  const translate = (text: unknown, nameCheck: NameCheck) => {
    if (typeof text !== 'string') return text;
    const translation = translateAddress(text, owner, nameCheck);
    translations.push(translation);
    return translation.text;
  };
  const skipsCheck = ({ tls }: JsonObject) => asObject(tls)['insecureSkipVerify'] === true;
  const settings: Record<string, unknown> = { ...given };
  const auth = asObject(given['forwardAuth']);
  if ('address' in auth)
    settings['forwardAuth'] = {
      ...auth,
      address: translate(auth['address'], skipsCheck(auth) ? 'never' : 'byScheme'),
    };
  const rateLimit = asObject(given['rateLimit']);
  const redis = asObject(rateLimit['redis']);
  if (Array.isArray(redis['endpoints'])) {
    const nameCheck = 'tls' in redis && !skipsCheck(redis) ? 'always' : 'never';
    const endpoints = redis['endpoints'].map((endpoint) => translate(endpoint, nameCheck));
    settings['rateLimit'] = { ...rateLimit, redis: { ...redis, endpoints } };
  }
  if ('plugin' in given)
    settings['plugin'] = withPluginAddresses(given['plugin'], '', (text) => translate(text, 'byScheme'));
  return { settings, translations };
}

/** Options of plugins have no types, so their names and values have to show what is an address. */
function isPluginAddress(option: string, value: string): boolean {
  if (/redirect|callback|issuer|origin|regex|replacement|audience/i.test(option)) return false;
  if (/^[a-z][a-z\d+.-]*:\/\//i.test(value)) return true;
  return /(host|addr|address|url|uri|endpoint|server)(e?s)?$/i.test(option) && /^[^/]+:\d+(\/|$)/.test(value);
}

function withPluginAddresses(value: unknown, option: string, translate: (text: string) => unknown): unknown {
  if (typeof value === 'string') {
    const items = value.split(',');
    const isList = items.every((item) => isPluginAddress(option, item.trim()));
    if (isList)
      return items.map((item) => item.replace(/\S+/, (address) => String(translate(address)))).join();
    return isPluginAddress(option, value) ? translate(value) : value;
  }
  if (Array.isArray(value)) return value.map((item) => withPluginAddresses(item, option, translate));
  return Object.fromEntries(
    Object.entries(asObject(value)).map(([name, one]) => [name, withPluginAddresses(one, name, translate)]),
  );
}
