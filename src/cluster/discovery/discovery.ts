/**
 * Finds hosts of a cluster. A wrong answer only costs time: both sides of a join check each other
 * (join/client.ts).
 */
import { BlockList, isIP, SocketAddress } from 'node:net';
import { type Ctx, withDeadline } from '../../context.js';
import { AppError } from '../../errors.js';
import { hostPort } from '../../lib/addresses.js';
import { unlessAborted } from '../../lib/sleep.js';
import type { Address } from '../link/link.js';

/** Finds hosts through which this one can join a cluster. */
export interface Discovery {
  /**
   * Returns possible hosts of the cluster without duplicates, in the order in which to try them. Returns at
   * most `findLimits.peers` within `findLimits.ms`. An empty result is not an error.
   *
   * @throws AppError that names the discovery, the cause and the remedy: `unavailable` if the source does not
   * answer or its answer is invalid, `invalid_argument` if the search can never succeed, `canceled` if
   * ctx.signal aborts.
   */
  find(ctx: Ctx): Promise<readonly Address[]>;
}

/** A host as a user or a token names it. */
export interface ListedHost {
  readonly host: string;
  /** The port; null stands for the default port of the link. */
  readonly port: number | null;
}

/** One way to find hosts. `createBoundedDiscovery` turns it into a `Discovery`. */
export interface PeerSearch {
  /** The name in messages, such as `dns:example.org`. */
  readonly name: string;
  /** What the user can do if the search does not answer in time. */
  readonly remedy: string;
  /** May return duplicates or too many addresses, throw anything, and ignore the signal. */
  readonly find: (ctx: Ctx) => Promise<readonly Address[]>;
}

/** The maximum number of hosts that a search returns, and its time limit. */
export const findLimits = { peers: 64, ms: 5_000 } as const;

/**
 * Turns any `PeerSearch` into a `Discovery`: limits its time and its number of hosts, removes duplicates,
 * translates errors.
 */
export function createBoundedDiscovery(
  { name, remedy, find }: PeerSearch,
  limitMs: number = findLimits.ms,
): Discovery {
  return {
    async find(ctx: Ctx): Promise<readonly Address[]> {
      const within = withDeadline(ctx, limitMs);
      try {
        within.signal.throwIfAborted();
        const found = await unlessAborted(find(within), within.signal);
        const distinct = new Map(found.map((address) => [formatAddress(address), address]));
        return [...distinct.values()].slice(0, findLimits.peers);
      } catch (cause) {
        if (ctx.signal.aborted)
          throw new AppError('canceled', `discovery ${name}: the search was canceled`, { cause });
        if (within.signal.aborted) {
          const text = `discovery ${name}: no answer within ${String(limitMs / 1000)} s: ${remedy}`;
          throw new AppError('unavailable', text, { cause });
        }
        const { code, message } = AppError.from(cause, 'unavailable');
        throw new AppError(code, `discovery ${name}: ${message}`, { cause });
      }
    },
  };
}

/** Addresses that cannot belong to a host: unspecified, multicast, broadcast. */
const notHosts = new BlockList();
notHosts.addSubnet('0.0.0.0', 8, 'ipv4');
notHosts.addSubnet('224.0.0.0', 3, 'ipv4');
notHosts.addAddress('::', 'ipv6');
notHosts.addSubnet('ff00::', 8, 'ipv6');

const LABEL = /^[a-z0-9_]([a-z0-9_-]{0,61}[a-z0-9_])?$/;
/** Resolvers treat `10.1` and `0x7f000001` as addresses, not as names. */
const NUMERIC = /^(\d+|0x[0-9a-f]*)$/;

/**
 * Returns the domain name in lower case and without a final dot, or null if the text is not a domain name.
 */
export function readName(text: string): string | null {
  const name = text.toLowerCase().replace(/\.$/, '');
  const labels = name.split('.');
  const isName = name.length <= 253 && labels.every((label) => LABEL.test(label));
  return isName && !NUMERIC.test(labels.at(-1) ?? '') ? name : null;
}

/**
 * Returns the IP address as the kernel writes it, or null if it has a zone, is invalid, or cannot belong to a
 * host.
 */
export function readIp(text: string): string | null {
  const version = text.includes('%') ? 0 : isIP(text);
  if (version === 0) return null;
  const family = version === 4 ? 'ipv4' : 'ipv6';
  return notHosts.check(text, family) ? null : new SocketAddress({ address: text, family }).address;
}

/** Returns an IP address or a domain name in its usual form, or null for any other text. */
export function readHost(text: string): string | null {
  return readIp(text) ?? readName(text);
}

export function isPort(port: number): boolean {
  return Number.isInteger(port) && port >= 1 && port <= 65_535;
}

/**
 * Parses `HOST`, `HOST:PORT` or `[IPv6]:PORT`; the port is null if it is missing. Returns null for anything
 * else.
 */
export function readAddress(text: string): ListedHost | null {
  const [, bracketed, plain = '', digits] =
    /^(?:\[([0-9a-fA-F:.]{2,45})\]|([^:[\]]{1,254}))(?::(\d{1,5}))?$/.exec(text) ?? [];
  const host = bracketed === undefined ? readHost(plain) : readIp(bracketed);
  const port = digits === undefined ? null : Number(digits);
  return host === null || (port !== null && !isPort(port)) ? null : { host, port };
}

/** Formats an address as `HOST:PORT`. */
export function formatAddress({ host, port }: Address): string {
  return hostPort(host, port);
}
