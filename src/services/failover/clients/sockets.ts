/** Reads and changes what the kernel knows about the connections of a container. */
import { readFile } from 'node:fs/promises';
import type { Ctx } from '../../../context.js';
import { mustRun, runCommand } from '../../../dataplane/command.js';
import { inNetworkOf } from '../../../dataplane/network-namespace.js';
import { ROLE_LABEL } from '../../../docker/container-labels.js';
import type { Core } from '../../core.js';

/** A running container of this host. */
export interface Client {
  readonly id: string;
  readonly name: string;
  /** Of its first process, on the host. */
  readonly pid: number;
}

/** A TCP connection of a client. */
export interface Connection {
  readonly peer: string;
  readonly localPort: number;
}

/** All addresses are IPv4. A container that has ended has none. */
export interface Sockets {
  /** Returns the addresses to which it has a TCP connection, or is opening one. */
  peersOf(client: Client): Promise<string[]>;
  /**
   * Returns the addresses in its networks to which it has tried to send, but at which nobody has answered.
   */
  unansweredOf(client: Client): Promise<string[]>;
  /** Ends its TCP connections to the address with an error, and takes the address from `unansweredOf`. */
  forget(ctx: Ctx, client: Client, address: string): Promise<void>;
  /** Returns its TCP connections that have got no answer for several seconds. */
  silentOf(client: Client): Promise<Connection[]>;
  /** Ends one connection with an error. */
  end(ctx: Ctx, client: Client, connection: Connection): Promise<void>;
  /** Lets its nginx or HAProxy resolve all names again. Does nothing to any other program. */
  reload(ctx: Ctx, client: Client): Promise<void>;
}

/**
 * These resolve names only when they read their configuration. At SIGHUP they read it again, finish their
 * requests, and keep the old one if the new one fails. A restart could leave them down.
 */
const RELOADING = ['nginx', 'haproxy', 'openresty'];
/** How often a packet has been repeated without an answer: for about 1 s, and for about 6 s. */
const STUCK = { connecting: 1, connected: 5 };
/** The same for several seconds: a busy server may drop the first packets of a connection. */
const SILENT = { connecting: 3, connected: 5 };
const TCP_SYN_SENT = '02';
const TCP_TIME_WAIT = '06';
const ARP_INCOMPLETE = '0x0';

export class HostSockets implements Sockets {
  readonly #core: Pick<Core, 'clusterId' | 'engine' | 'paths'>;

  constructor(core: Pick<Core, 'clusterId' | 'engine' | 'paths'>) {
    this.#core = core;
  }

  async peersOf({ pid }: Client): Promise<string[]> {
    return (await this.#connectionsOf(pid)).map(({ peer }) => peer);
  }

  async unansweredOf({ pid }: Client): Promise<string[]> {
    const rows = await this.#table(pid, 'net/arp');
    const unresolved = rows.flatMap(([address = '', , flags]) => (flags === ARP_INCOMPLETE ? address : []));
    // The overlay can go on answering ARP for a container of a dead host.
    const stuck = await this.#repeatingOf(pid, STUCK);
    return [...unresolved, ...stuck.map(({ peer }) => peer)];
  }

  async forget(ctx: Ctx, { pid }: Client, address: string): Promise<void> {
    const inside = inNetworkOf(this.#core.paths, pid);
    await mustRun(ctx, ...inside('ss', '--kill', '--tcp', '--numeric', 'dst', address));
    for (const [known, , , , , device = ''] of await this.#table(pid, 'net/arp'))
      if (known === address)
        await runCommand(ctx, ...inside('ip', 'neighbour', 'delete', address, 'dev', device));
  }

  silentOf({ pid }: Client): Promise<Connection[]> {
    return this.#repeatingOf(pid, SILENT);
  }

  async end(ctx: Ctx, { pid }: Client, { localPort, peer }: Connection): Promise<void> {
    const filter = ['dst', peer, 'sport', '=', `:${String(localPort)}`];
    await mustRun(
      ctx,
      ...inNetworkOf(this.#core.paths, pid)('ss', '--kill', '--tcp', '--numeric', ...filter),
    );
  }

  async reload(ctx: Ctx, { id, pid }: Client): Promise<void> {
    const { clusterId, engine } = this.#core;
    const masters = await this.#findMasters(String(pid));
    if (masters.length === 0) return;
    // `docker kill` would mark the container as stopped by hand, and only reaches its first process.
    await engine.runJob(ctx, {
      name: `openebs-reload-${id.slice(0, 12)}`,
      command: ['/bin/sh', '-c', `kill -HUP ${masters.join(' ')}`],
      labels: { [ROLE_LABEL]: 'reload', 'openebs.cluster': clusterId },
      processesOf: id,
      binds: [],
      capabilities: ['KILL'],
      devices: [],
      deviceRules: [],
      securityOptions: ['label=disable', 'no-new-privileges'],
      stopTimeoutSeconds: 1,
    });
  }

  /**
   * Returns the PIDs that the topmost such programs have in the container.
   * @param depth of the container's PID namespace. In a nested one, the numbers mean other processes
   */
  async #findMasters(pid: string, depth?: number): Promise<number[]> {
    const status = await this.#read(pid, 'status');
    const children = (await this.#read(pid, `task/${pid}/children`)).split(' ').filter(Boolean);
    const pids = /^NSpid:\t([\d\t]+)$/m.exec(status)?.[1]?.split('\t') ?? [];
    // Without workers it is no master, and the signal means something else to it.
    if (pids.length !== (depth ?? pids.length) || children.length === 0) return [];
    if (RELOADING.includes(/^Name:\t(.*)$/m.exec(status)?.[1] ?? '')) return pids.slice(-1).map(Number);
    return (await Promise.all(children.map((child) => this.#findMasters(child, pids.length)))).flat();
  }

  async #repeatingOf(pid: number, least: typeof STUCK): Promise<Connection[]> {
    return (await this.#connectionsOf(pid)).filter(
      ({ retransmits, state }) =>
        retransmits >= (state === TCP_SYN_SENT ? least.connecting : least.connected),
    );
  }

  async #connectionsOf(pid: number) {
    const rows = [...(await this.#table(pid, 'net/tcp')), ...(await this.#table(pid, 'net/tcp6'))];
    return rows.flatMap(([, local = '', remote = '', state, , , retransmits = '0']) => {
      // The bytes are in the order of the processor. IPv6 sockets show IPv4 behind a prefix.
      const [, hex] = /^(?:0{16}FFFF0000)?([0-9A-F]{8}):/.exec(remote) ?? [];
      if (hex === undefined || state === TCP_TIME_WAIT) return [];
      const peer = Buffer.from(hex, 'hex').reverse().join('.');
      const localPort = parseInt(local.slice(-4), 16);
      return { peer, localPort, state, retransmits: parseInt(retransmits, 16) };
    });
  }

  async #table(pid: number, file: string): Promise<string[][]> {
    const [, ...lines] = (await this.#read(String(pid), file)).split('\n');
    return lines.map((line) => line.trim().split(/\s+/));
  }

  #read(pid: string, file: string): Promise<string> {
    return readFile(this.#core.paths.view(`/proc/${pid}/${file}`), 'utf8').catch(() => '');
  }
}
