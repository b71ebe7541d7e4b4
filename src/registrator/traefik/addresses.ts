/**
 * Addresses in labels, such as `http://gate:9091/auth`. They were written for a Traefik on the container's network. One that names
 * the container itself gets the address at which all hosts reach that port. One that only works on some hosts is a problem.
 */
import { hostPort, isLoopback } from '../../lib/addresses.js';
import { asObject, type JsonObject } from '../../lib/json.js';
import { quote } from '../../lib/text.js';
import type { FindEndpoint, Unreachable } from './endpoints.js';

export interface AddressOwner {
  /** The names and IP addresses of the container on its networks, in lower case. */
  readonly names: readonly string[];
  readonly find: FindEndpoint;
}

export interface Translation {
  /** For Traefik's file. */
  readonly text: string;
  /** Set if the address names the container, and other hosts reach the port. */
  readonly endpoint?: { readonly address: string; readonly port: number };
  /** Set if the address names the container, but other hosts do not reach the port. The text must not be used. */
  readonly unreachable?: Unreachable;
  /** Set if the text is unchanged, and may not work. It has only the host, because the rest may have a password. */
  readonly doubt?: string;
}

const ADDRESS =
  /^(?<start>(?:(?<scheme>[a-z][a-z\d+.-]*):\/\/)?(?:[^/?#@]*@)?)(?<host>\[[\da-f:.]+\]|[\w.-]+)(?::(?<port>\d+))?(?<rest>[/?#].*)?$/is;

const DEFAULT_PORTS = new Map(
  Object.entries({ http: '80', h2c: '80', https: '443', redis: '6379', rediss: '6379' }),
);
const TLS_SCHEMES = ['https', 'rediss', 'wss', 'ldaps'];
/** Names for the host, or for the network namespace, of whoever asks. */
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
    name: host.toLowerCase().replaceAll(/[[\]]/g, ''),
    port: port ?? DEFAULT_PORTS.get(scheme.toLowerCase()),
    isPortWritten: port !== undefined,
    hasTls: TLS_SCHEMES.includes(scheme.toLowerCase()),
    rest,
  };
}

/** @param text a URL, or `HOST:PORT`; any other text stays as it is */
export function translateAddress(text: string, owner: AddressOwner, nameCheck: NameCheck): Translation {
  const { start, name, port, isPortWritten, hasTls, rest } = parseAddress(text);
  // A container may also have its public name. Without a port, that means the way through Traefik.
  const isOwn = owner.names.includes(name) && (isPortWritten || !name.includes('.'));
  if (!isOwn || port === undefined) return { text, ...doubtAbout(name) };
  if (nameCheck === 'byScheme' ? hasTls : nameCheck === 'always')
    return {
      text,
      doubt: `its certificate has to match ${quote(name)}, which only Docker's networks on its host know: write a name that all hosts resolve, with the published port`,
    };
  const found = owner.find('address', port);
  if ('problem' in found) return { text, unreachable: found };
  return { text: `${start}${hostPort(found.address, found.port)}${rest}`, endpoint: found };
}

function doubtAbout(name: string): Pick<Translation, 'doubt'> {
  if (LOCAL_HOSTS.includes(name) || isLoopback(name))
    return {
      doubt: `${quote(name)} means another machine for a Traefik on another host: write the address of the host`,
    };
  if (!/^[\w-]+$/.test(name)) return {};
  return {
    doubt: `only a Traefik on the network of ${quote(name)} finds that name: move the labels to that container and publish its port. If Traefik does find it, write its full name, such as ${quote(`${name}.NETWORK`)}`,
  };
}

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
