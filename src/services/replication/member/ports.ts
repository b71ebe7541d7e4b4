/** Tests the network before Ceph needs it: a firewall would otherwise show only as a pool that hangs. */
import { once } from 'node:events';
import net from 'node:net';
import { PORT_COUNT } from '../record.js';

const LISTEN_MS = 60_000;
const CONNECT_MS = 4000;

export function portsFrom(first: number): number[] {
  return Array.from({ length: PORT_COUNT }, (_, index) => first + index);
}

/** Accepts connections on the ports of a pool, and closes them. */
export class PortListener {
  #servers: net.Server[] = [];
  #timer: NodeJS.Timeout | undefined;

  /** Returns the ports that another program has. */
  async open(address: string, first: number): Promise<number[]> {
    this.close();
    this.#timer = setTimeout(() => {
      this.close();
    }, LISTEN_MS).unref();
    const taken: number[] = [];
    for (const port of portsFrom(first)) {
      const server = net.createServer((socket) => socket.destroy()).unref();
      this.#servers.push(server);
      await once(server.listen(port, address), 'listening').catch(() => taken.push(port));
    }
    return taken;
  }

  close(): void {
    clearTimeout(this.#timer);
    for (const server of this.#servers.splice(0)) server.close();
  }
}

/** Returns the addresses at which one of the ports accepts no connection. */
export async function findUnreachable(
  addresses: readonly string[],
  ports: readonly number[],
): Promise<string[]> {
  const results = await Promise.all(
    addresses.map((host) => Promise.all(ports.map((port) => connects(host, port)))),
  );
  return addresses.filter((_address, index) => results[index]?.includes(false));
}

async function connects(host: string, port: number): Promise<boolean> {
  const socket = net.connect({ host, port }).on('error', () => undefined);
  try {
    await once(socket, 'connect', { signal: AbortSignal.timeout(CONNECT_MS) });
    return true;
  } catch {
    return false;
  } finally {
    socket.destroy();
  }
}
