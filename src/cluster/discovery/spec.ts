/** Parses the discovery that a user has chosen: `KIND` or `KIND:ARGUMENT`. */
import type { Resolver } from 'node:dns/promises';
import { hostPath } from '../../config/values.js';
import type { EngineSwarm } from '../../docker/swarm.js';
import { AppError } from '../../errors.js';
import { nearest, quote } from '../../lib/text.js';
import {
  createBoundedDiscovery,
  type Discovery,
  findLimits,
  readAddress,
  readName,
  type PeerSearch,
  type ListedHost,
} from './discovery.js';
import { createDnsSearch, createExternalSearch, createSwarmSearch } from './searches.js';
import { createMulticastSearch, type MulticastGroup, ownGroup } from './multicast.js';

/** The words with which the option --discovery can begin. */
export const discoveryKinds = ['token', 'static', 'dns', 'multicast', 'swarm', 'unix'] as const;

/** The discovery that a user has chosen, with its argument. */
export type DiscoverySpec =
  | { readonly kind: 'token' | 'multicast' | 'swarm' }
  | { readonly kind: 'static'; readonly hosts: readonly ListedHost[] }
  | { readonly kind: 'dns'; readonly name: string }
  | { readonly kind: 'unix'; readonly path: string };

const FORMS =
  'token, static:HOST[:PORT],..., dns:NAME, multicast, swarm, or unix:PATH of a socket below /run or /var/lib';

/**
 * Parses the option --discovery.
 * @throws `invalid_argument`
 */
export function parseDiscovery(text: string): DiscoverySpec {
  const spec = text.trim();
  const colon = spec.indexOf(':');
  const word = colon < 0 ? spec : spec.slice(0, colon);
  try {
    return parseKind(word, colon < 0 ? null : spec.slice(colon + 1));
  } catch (reason) {
    const { message } = AppError.from(reason);
    const problem = `option --discovery: ${quote(text)} is not allowed: ${message}`;
    throw new AppError('invalid_argument', problem, { cause: reason });
  }
}

/**
 * Reads one way of discovery.
 * @param argument the text after the colon; null if there is no colon
 */
function parseKind(word: string, argument: string | null): DiscoverySpec {
  const kind = discoveryKinds.find((one) => one === word);
  const text = argument ?? '';
  if (kind === undefined) {
    const meant = nearest(word, discoveryKinds);
    throw invalid(`give ${FORMS}${meant === undefined ? '' : `; did you mean ${meant}?`}`);
  }
  if (kind === 'static') return { kind, hosts: readHosts(text) };
  if (kind === 'dns') return { kind, name: readRecordName(text) };
  if (kind === 'unix') return { kind, path: readPath(text) };
  if (argument !== null) throw invalid('remove the colon and the text after it');
  return { kind };
}

function invalid(text: string): AppError {
  return new AppError('invalid_argument', text);
}

function readHosts(argument: string): readonly ListedHost[] {
  const texts = argument.split(',').map((text) => text.trim());
  if (texts.length > findLimits.peers) throw invalid(`give at most ${String(findLimits.peers)} hosts`);
  return texts.map((text) => {
    const address = readAddress(text);
    if (address !== null) return address;
    throw invalid(
      `${quote(text)} is not a host: give names or IP addresses separated by commas, with :PORT if it is not the default, and ` +
        'IPv6 addresses in brackets',
    );
  });
}

/** Returns the full name of the SRV records, such as `_openebs._tcp.example.org`. */
function readRecordName(argument: string): string {
  const name = readName(argument);
  const full = name === null || name.startsWith('_') ? name : readName(`_openebs._tcp.${name}`);
  if (full !== null) return full;
  throw invalid('give dns:NAME, where NAME is a full domain name with SRV records at _openebs._tcp.NAME');
}

/** Checks the argument, and returns it as a path on the host. */
function readPath(argument: string): string {
  const path = argument.replace(/^\/\/(?=\/)/, '');
  return hostPath(path.startsWith('/var/lib/') ? '/var/lib' : '/run')(path);
}

export interface DiscoveryDeps {
  /** Addresses in the join token, each `HOST:PORT`. */
  readonly addresses: readonly string[];
  readonly fingerprint: string;
  /** Port of the link, for discoveries that find only host names. */
  readonly defaultPort: number;
  /** Translates a path on the host to the path that this process sees. */
  readonly view: (hostPath: string) => string;
  readonly swarm: EngineSwarm;
  readonly resolver?: Pick<Resolver, 'resolveSrv'>;
  readonly group?: MulticastGroup;
  readonly limitMs?: number;
}

/** Creates the discovery that a user has chosen. Sends nothing until `find` is called. */
export function createDiscovery(spec: DiscoverySpec, deps: DiscoveryDeps): Discovery {
  return createBoundedDiscovery(createSearch(spec, deps), deps.limitMs);
}

function createSearch(spec: DiscoverySpec, deps: DiscoveryDeps): PeerSearch {
  const { addresses, defaultPort, fingerprint, group = ownGroup, resolver, swarm } = deps;
  const list = (hosts: readonly ListedHost[]): PeerSearch => ({
    name: spec.kind,
    remedy: 'try again',
    find: () => Promise.resolve(hosts.map(({ host, port }) => ({ host, port: port ?? defaultPort }))),
  });
  switch (spec.kind) {
    case 'token':
      return list(addresses.flatMap((text) => readAddress(text) ?? []));
    case 'static':
      return list(spec.hosts);
    case 'dns':
      return createDnsSearch(spec.name, resolver);
    case 'multicast':
      return createMulticastSearch({ ...group, fingerprint });
    case 'swarm':
      return createSwarmSearch(swarm, defaultPort);
    case 'unix':
      return createExternalSearch({
        fingerprint: deps.fingerprint,
        defaultPort: deps.defaultPort,
        path: spec.path,
        socketPath: deps.view(spec.path),
      });
  }
}
