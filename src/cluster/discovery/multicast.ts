/**
 * Discovery without configuration: sends a query on all networks of this host. Replies of other hosts are
 * unsigned hints.
 */
import { randomBytes } from 'node:crypto';
import { createSocket, type RemoteInfo, type Socket } from 'node:dgram';
import { addAbortListener, once } from 'node:events';
import { BlockList } from 'node:net';
import { networkInterfaces } from 'node:os';
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { sleep } from '../../lib/sleep.js';
import { retryUntilDone } from '../../lib/retry.js';
import { findLimits, formatAddress, isPort, type PeerSearch } from './discovery.js';
import type { Address } from '../link/link.js';
import { NONCE_BYTES, clusterDigest, encode, decodeDatagram } from './datagram.js';

/**
 * The multicast group of the plugin. All hosts answer here. The address is in the range for private use
 * within a site (RFC 2365).
 */
export const ownGroup = { group: '239.255.79.69', port: 23_793 };
export type MulticastGroup = Readonly<typeof ownGroup>;

export interface MulticastOptions extends MulticastGroup {
  /** Fingerprint of the cluster's authority. Hosts of other clusters do not reply. */
  readonly fingerprint: string;
}

/** Datagrams can get lost, so each search sends its query three times, with these pauses after it. */
const PAUSES_MS = [200, 400, 900];
const REMEDY = 'name the hosts with --discovery static:HOST,...';

/** Creates a search that asks all networks of this host. */
export function createMulticastSearch(options: MulticastOptions): PeerSearch {
  const name = `multicast:${options.group}:${String(options.port)}`;
  return { name, remedy: REMEDY, find: (ctx) => search(ctx, options) };
}

async function search(ctx: Ctx, { group, port, fingerprint }: MulticastOptions): Promise<Address[]> {
  const found = new Map<string, Address>();
  const nonce = randomBytes(NONCE_BYTES);
  const query = encode({ nonce, cluster: clusterDigest(fingerprint) });
  const receive = (datagram: Buffer) => {
    const { peer, nonce: answered } = decodeDatagram(datagram) ?? {};
    // The limit protects memory: a malicious host could send replies during the whole search.
    if (peer && answered?.equals(nonce) && found.size < findLimits.peers)
      found.set(formatAddress(peer), peer);
  };
  const senders = await Promise.all(ownNetworks().map(({ address }) => openSender(address, receive)));
  const send = (sender: Socket | Error) =>
    sender instanceof Error
      ? Promise.resolve(sender)
      : new Promise<Error | null>((resolve) => {
          sender.send(query, port, group, resolve);
        });
  let failures: (Error | null)[] = [];
  try {
    for (const pauseMs of PAUSES_MS) {
      failures = await Promise.all(senders.map(send));
      if (!failures.includes(null)) throw cannotSend(failures);
      await sleep(pauseMs, ctx.signal);
    }
    // An empty result is reliable only if the query was sent on all networks. One success is not enough,
    // because sending on loopback nearly always succeeds.
    if (found.size === 0 && failures.some((failure) => failure !== null)) throw cannotSend(failures);
    return [...found.values()];
  } finally {
    for (const sender of senders) if (!(sender instanceof Error)) sender.close();
  }
}

function cannotSend(failures: readonly (Error | null)[]): AppError {
  const cause = failures.find((failure) => failure !== null);
  const why = cause === undefined ? 'no network interface has an IPv4 address' : cause.message;
  return new AppError('unavailable', `this host cannot send to the multicast group (${why}): ${REMEDY}`, {
    cause,
  });
}

/**
 * Returns a socket that sends on one network. Otherwise the kernel would use only the network of the default
 * route.
 */
async function openSender(address: string, receive: (datagram: Buffer) => void): Promise<Socket | Error> {
  const socket = createSocket('udp4');
  try {
    const listening = once(socket, 'listening');
    socket.bind(0, address);
    await listening;
    socket.setMulticastInterface(address);
    socket.setMulticastTTL(1);
    // Other cluster hosts may run on this machine: two engines, or network namespaces in tests.
    socket.setMulticastLoopback(true);
    // A failure to send is passed to the callback of `send`.
    return socket.on('message', receive).on('error', () => undefined);
  } catch (reason) {
    socket.close();
    return AppError.from(reason, 'unavailable');
  }
}

export interface AnnounceOptions extends MulticastGroup {
  /** IP address and port at which this host accepts join requests. */
  readonly self: Address;
  /** Current fingerprint of the cluster's certificate authority. A rotation changes it. */
  readonly fingerprint: () => string;
  readonly pollMs?: number;
}

/** How often to check for new networks. */
const POLL_MS = 30_000;
/** The number of datagrams that this host reads per second. A host whose query is dropped repeats it. */
const MAX_PER_SECOND = 64;

/**
 * Answers queries until the signal aborts. Their sender may be forged: so this host answers only senders on
 * its own networks, limits the rate, and never sends more bytes than it received. Resolves when it listens.
 * Never rejects.
 */
export async function announce(ctx: Ctx, options: AnnounceOptions): Promise<void> {
  /** Addresses of networks whose failure is already logged. */
  const logged = new Set<string>();
  const open = async () => {
    const listening = retryUntilDone(ctx, 'announce this host by multicast', () => listen(options));
    const socket = await listening.catch(() => null);
    if (socket === null) return;
    // In a flood, even reading costs too much. Without a socket, the kernel drops the datagrams.
    answerUntilFlooded(ctx, socket, { ...options, logged }, () => {
      void sleep(1000, ctx.signal).then(open);
    });
  };
  await open();
}

interface Answering extends AnnounceOptions {
  readonly logged: Set<string>;
}

/** Closes the socket when the signal aborts, or before it calls `onFlood`. */
function answerUntilFlooded(ctx: Ctx, socket: Socket, options: Answering, onFlood: () => void): void {
  const join = () => {
    joinNetworks(ctx, socket, options);
  };
  join();
  const timer = setInterval(join, options.pollMs ?? POLL_MS).unref();
  const close = () => {
    clearInterval(timer);
    aborting[Symbol.dispose]();
    socket.close();
  };
  const aborting = addAbortListener(ctx.signal, close);
  let left = MAX_PER_SECOND;
  let renewedAt = performance.now();
  socket.on('message', (datagram, sender) => {
    if (performance.now() - renewedAt >= 1000) [left, renewedAt] = [MAX_PER_SECOND, performance.now()];
    left -= 1;
    if (left >= 0) {
      answer(socket, options, datagram, sender);
    } else if (left === -1) {
      close();
      onFlood();
    }
  });
  socket.on('error', (err) => {
    ctx.log.warn({ err }, 'multicast socket failed: other hosts may be unable to discover this host');
  });
}

/** Listens only on the group address, and so ignores datagrams sent directly to an address of this host. */
async function listen({ group, port }: MulticastGroup): Promise<Socket> {
  const socket = createSocket({ type: 'udp4', reuseAddr: true });
  try {
    const listening = once(socket, 'listening');
    socket.bind(port, group);
    await listening;
    return socket;
  } catch (reason) {
    socket.close();
    throw reason;
  }
}

/**
 * Joins the multicast group on each network. Call it regularly, because interfaces can disappear and come
 * back.
 */
function joinNetworks(
  { log }: Ctx,
  socket: Socket,
  { group, logged }: { group: string; logged: Set<string> },
): void {
  for (const { address } of ownNetworks()) {
    try {
      socket.addMembership(group, address);
      logged.delete(address);
    } catch (err) {
      // EADDRINUSE means that the socket has already joined the group there.
      if ((err as NodeJS.ErrnoException).code === 'EADDRINUSE' || logged.has(address)) continue;
      logged.add(address);
      log.warn(
        { err, address },
        'cannot join the multicast group: hosts on this network cannot discover this host',
      );
    }
  }
}

function answer(
  socket: Socket,
  options: AnnounceOptions,
  datagram: Buffer,
  { address, port }: RemoteInfo,
): void {
  const query = decodeDatagram(datagram);
  if (!query || query.peer || !query.cluster.equals(clusterDigest(options.fingerprint()))) return;
  if (!isPort(port) || !neighboursOn(ownNetworks())(address)) return;
  // A lost answer does no harm: the other host repeats its query.
  socket.send(encode({ ...query, peer: options.self }), port, address, () => undefined);
}

/** One address of this host. `cidr`: `ADDRESS/BITS` */
export type OwnNetwork = Readonly<Record<'address' | 'cidr', string>>;

/**
 * Docker's own networks connect containers, not hosts. The kernel allows a socket at most 20 multicast
 * memberships.
 */
const DOCKER_INTERFACE = /^(docker0|docker_gwbridge|br-[0-9a-f]{12})$/;

/** Lists the IPv4 networks of this host, without those of Docker. */
export function ownNetworks(interfaces = networkInterfaces()): OwnNetwork[] {
  return Object.entries(interfaces)
    .filter(([name]) => !DOCKER_INTERFACE.test(name))
    .flatMap(([, addresses]) => addresses ?? [])
    .flatMap(({ family, address, cidr }) => (family === 'IPv4' && cidr !== null ? [{ address, cidr }] : []));
}

/** Returns a function that checks whether an address is on one of these networks. */
export function neighboursOn(networks: readonly OwnNetwork[]): (address: string) => boolean {
  const subnets = new BlockList();
  for (const { cidr } of networks) {
    const [network = '', bits = ''] = cidr.split('/');
    subnets.addSubnet(network, Number(bits), 'ipv4');
  }
  return (address) => subnets.check(address, 'ipv4');
}
