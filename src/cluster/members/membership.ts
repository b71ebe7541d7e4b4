/** How this host reaches its cluster: what it must know before etcd answers (one file on disk), and its connection to etcd. */
import { isIP, isIPv6 } from 'node:net';
import { networkInterfaces } from 'node:os';
import { z } from 'zod';
import { type Ctx, withDeadline } from '../../context.js';
import type { HostPaths } from '../../dataplane/host-paths.js';
import { AppError } from '../../errors.js';
import { readJsonFile, writeFileAtomic } from '../../lib/files.js';
import { hostPort, type Interfaces, isLoopback, reachableAddresses } from '../../lib/addresses.js';
import type { EtcdState } from '../../state/etcd/etcd-state.js';
import { keys } from '../../state/keys.js';
import type { MemberList } from '../../state/members.js';
import { records } from '../../state/records.js';
import type { State } from '../../state/state.js';

const shape = z.object({
  schema: z.literal(1),
  /** Address at which other hosts reach this one; null if the host runs alone, on loopback. */
  advertise: z.string().min(1).nullable(),
  /** Last known client URLs of the etcd members. */
  endpoints: z.array(z.string()).readonly(),
  /** Grows with each recovery. If two etcds claim to be this cluster, the one with the higher number is right. */
  incarnation: z.int().nonnegative(),
  /** ID of the last recovery that this host carried out. */
  change: z.string().optional(),
});
export type Membership = z.infer<typeof shape>;

/** @throws AppError `internal` for a damaged file: a guess could start a second cluster beside the real one */
export function readMembership(paths: HostPaths): Promise<Membership | null> {
  const damaged =
    `${paths.membership}, which stores how this host reaches its cluster, is damaged: restore it in this form: ` +
    `{"schema":1,"advertise":"ADDRESS OF THIS HOST","endpoints":["https://ADDRESS OF A MEMBER:23790"],"incarnation":0}`;
  return readJsonFile(paths.view(paths.membership), shape, damaged);
}

/** On a host that has joined no cluster, there is no file. */
export async function openMembership(paths: HostPaths, port: number): Promise<SavedMembership> {
  const alone = {
    schema: 1,
    advertise: null,
    endpoints: [urlOf('127.0.0.1', port)],
    incarnation: 0,
  } as const;
  return new SavedMembership(paths, (await readMembership(paths)) ?? alone);
}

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
  await writeFileAtomic(paths.view(paths.membership), JSON.stringify(membership));
}

export function urlOf(address: string, port: number): string {
  return `https://${hostPort(address, port)}`;
}

/** The URLs of one host. `port` is etcd's client port. */
export function urlsOf(address: string, port: number): { clientUrl: string; peerUrl: string } {
  return { clientUrl: urlOf(address, port), peerUrl: urlOf(address, port + 1) };
}

export function isLoopbackUrl(url: string): boolean {
  return /^https:\/\/(127\.|\[::1\])/.test(url);
}

/** Returns the port of the link, on which a host accepts other hosts and join requests. `port` is etcd's client port. */
export function linkPortOf(port: number): number {
  return port + 2;
}

export interface ConnectionDeps {
  readonly etcd: Pick<EtcdState, 'moveTo'>;
  readonly state: Pick<State, 'get'>;
  readonly membership: SavedMembership;
  readonly connectTo: (clientUrl: string) => State;
  /** Client URLs of all hosts that this host has ever known. */
  readonly knownUrls: () => readonly string[];
}

/** After this number of attempts without a majority, this host also tries all hosts that it has ever known. */
const SEARCH_AFTER = 3;
const RECORD_MS = 5000;

/**
 * Chooses the etcd members to which this host sends its requests. After a recovery, members of the old etcd may still form a
 * majority and answer. This host recognizes them by the incarnation that etcd stores, and never goes back to a lower one.
 */
export class EtcdConnection {
  readonly #deps: ConnectionDeps;
  #failures = 0;

  constructor(deps: ConnectionDeps) {
    this.#deps = deps;
  }

  get incarnation(): number {
    return this.#deps.membership.current.incarnation;
  }

  async readIncarnation(ctx: Ctx, state = this.#deps.state): Promise<number> {
    const entry = await state.get(withDeadline(ctx, RECORD_MS), keys.cluster);
    return entry === null ? 0 : (records.cluster.decode(entry.key, entry.value).incarnation ?? 0);
  }

  /** Switches to these members and saves them. From then on this host rejects an etcd with a lower incarnation. */
  async follow(endpoints: readonly string[], incarnation: number): Promise<void> {
    this.#failures = 0;
    const { etcd, membership } = this.#deps;
    const now = membership.current;
    etcd.moveTo(endpoints);
    if (endpoints.join() === now.endpoints.join() && incarnation === now.incarnation) return;
    await membership.save({ ...now, endpoints, incarnation });
  }

  /** Tries more endpoints, because no majority answers. */
  search(): void {
    this.#failures += 1;
    const { endpoints } = this.#deps.membership.current;
    const known = this.#failures < SEARCH_AFTER ? endpoints : [...endpoints, ...this.#deps.knownUrls()];
    this.#deps.etcd.moveTo([...new Set(known)].toSorted());
  }

  /** Sends requests only to members with at least this incarnation. @throws `unavailable` if none of them answers */
  async requireIncarnation(ctx: Ctx, incarnation: number): Promise<void> {
    const { connectTo, etcd, knownUrls, membership } = this.#deps;
    const urls = [...new Set([...membership.current.endpoints, ...knownUrls()])];
    const answers = await Promise.all(
      urls.map(async (url) => {
        const state = connectTo(url);
        const found = await this.readIncarnation(ctx, state).catch(() => -1);
        await state.close();
        return found >= incarnation ? [url] : [];
      }),
    );
    const endpoints = answers.flat().toSorted();
    if (endpoints.length === 0)
      throw new AppError(
        'unavailable',
        `the last recovery (number ${String(incarnation)}) gave the cluster a new etcd, but no host that runs the new etcd answers: start these hosts, first the one on which you ran "docker openebs cluster recover" or "restore"`,
      );
    etcd.moveTo(endpoints);
  }
}

/** Client URLs of all voters that have started. Null if there are none, for example right after `cluster init`. */
export function endpointsOf({ members }: MemberList): readonly string[] | null {
  const urls = members
    .filter(({ learner, name }) => !learner && name !== '')
    .flatMap(({ clientUrls }) => clientUrls)
    .filter((url) => !isLoopbackUrl(url));
  return urls.length === 0 ? null : urls.toSorted();
}

/** @throws `invalid_argument` for an address at which etcd could not listen: undoing the change would be impossible */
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
