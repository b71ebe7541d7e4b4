/**
 * How this host reaches its cluster: what it must know before etcd answers (one file on disk), and the URLs
 * of a host.
 */
import { isIP, isIPv6 } from 'node:net';
import { networkInterfaces } from 'node:os';
import { z } from 'zod';
import type { HostPaths } from '../../dataplane/host-paths.js';
import { AppError } from '../../errors.js';
import { Format } from '../../lib/formats/format.js';
import { readJsonFile, writeJsonFile } from '../../lib/formats/json-file.js';
import { hostPort, type Interfaces, isLoopback, reachableAddresses } from '../../lib/addresses.js';

const shape = z.object({
  schema: z.literal(1),
  /** Address at which other hosts reach this one; null if the host runs alone, on loopback. */
  advertise: z.string().min(1).nullable(),
  /** Last known client URLs of the etcd members. */
  endpoints: z.array(z.string()).readonly(),
  /**
   * Grows with each recovery. If two etcds claim to be this cluster, the one with the higher number is right.
   */
  incarnation: z.int().nonnegative(),
  /** As in the record of the cluster, once this host has read it there. */
  recovery: z.string().optional(),
  /** ID of the last recovery that this host carried out. */
  change: z.string().optional(),
});
/** What a host knows about its cluster before etcd answers. */
export type Membership = z.infer<typeof shape>;
export const membershipFormat = new Format('membership', shape);

/**
 * Reads the membership from disk; null if there is none.
 * @throws AppError `internal` for a damaged file: a guess could start a second cluster beside the real one
 */
export function readMembership(paths: HostPaths): Promise<Membership | null> {
  const damaged =
    `${paths.membership}, which stores how this host reaches its cluster, is damaged: restore it in this form: ` +
    `{"schema":1,"advertise":"ADDRESS OF THIS HOST","endpoints":["https://ADDRESS OF A MEMBER:23790"],"incarnation":0}`;
  return readJsonFile(paths.view(paths.membership), membershipFormat, damaged);
}

/** Loads the membership. A host that has joined no cluster has no file, and runs alone on loopback. */
export async function openMembership(paths: HostPaths, port: number): Promise<SavedMembership> {
  const alone = {
    schema: 1,
    advertise: null,
    endpoints: [urlOf('127.0.0.1', port)],
    incarnation: 0,
  } as const;
  return new SavedMembership(paths, (await readMembership(paths)) ?? alone);
}

/** Holds the current membership, and stores each change. */
export class SavedMembership {
  readonly #paths: HostPaths;
  current: Membership;

  constructor(paths: HostPaths, current: Membership) {
    this.#paths = paths;
    this.current = current;
  }

  async save(to: Membership): Promise<void> {
    this.current = to;
    await writeMembership(this.#paths, to);
  }
}

export async function writeMembership(paths: HostPaths, membership: Membership): Promise<void> {
  await writeJsonFile(paths.view(paths.membership), membershipFormat, membership);
}

/** Returns the URL of an etcd port. */
export function urlOf(address: string, port: number): string {
  return `https://${hostPort(address, port)}`;
}

/** Returns the etcd URLs of one host. `port` is etcd's client port. */
export function urlsOf(address: string, port: number): { clientUrl: string; peerUrl: string } {
  return { clientUrl: urlOf(address, port), peerUrl: urlOf(address, port + 1) };
}

/** Checks whether only this host can reach an etcd URL. */
export function isLoopbackUrl(url: string): boolean {
  return /^https:\/\/(127\.|\[::1\])/.test(url);
}

/**
 * Returns the port of the link, on which a host accepts other hosts and join requests. `port` is etcd's
 * client port.
 */
export function linkPortOf(port: number): number {
  return port + 2;
}

/**
 * Checks that other hosts can reach this host at an address.
 * @throws `invalid_argument` for an address at which etcd could not listen: undoing the change would be
 * impossible
 */
export function checkAdvertised(advertise: string, interfaces: Interfaces = networkInterfaces()): void {
  const shown = JSON.stringify(advertise.slice(0, 64));
  if (isIP(advertise) === 0 || isLoopback(advertise) || ['0.0.0.0', '::'].includes(advertise))
    throw new AppError(
      'invalid_argument',
      `${shown} cannot be advertised: give an IP address of this host that other hosts can reach`,
    );
  const own = Object.values(interfaces).flatMap((addresses = []) => addresses);
  if (own.some(({ address }) => normalized(address) === normalized(advertise))) return;
  const others = reachableAddresses(interfaces)
    .map(({ address }) => address)
    .join(', ');
  throw new AppError(
    'invalid_argument',
    `${shown} is not an address of this host, so etcd cannot listen there: ` +
      (others === '' ? 'this host has no address that other hosts can reach' : `give one of ${others}`),
  );
}

/** An IPv6 address can be written in several ways: returns the shortest one. */
function normalized(address: string): string {
  return isIPv6(address) ? new URL(`http://[${address.replace(/%.*$/, '')}]`).hostname : address;
}
