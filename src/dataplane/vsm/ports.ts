import { once } from 'node:events';
import net from 'node:net';
import { AppError } from '../../errors.js';

/** TCP ports from `first` to `last`, both included. */
export interface PortRange {
  readonly first: number;
  readonly last: number;
}

/**
 * Finds a port of the range that no program listens on, and that no volume of this host has in its record
 * (`taken`). Another program may still take the port before tgtd binds it: then the target reports a
 * conflict, and the caller tries another port.
 * @throws `no_space` if no port is free, `unavailable` if this host does not have the address
 */
export async function findFreePort(
  address: string,
  range: PortRange,
  taken: ReadonlySet<number>,
): Promise<number> {
  for (let port = range.first; port <= range.last; port++) {
    if (!taken.has(port) && (await canListen(address, port))) return port;
  }
  const text = `all ports from ${String(range.first)} to ${String(range.last)} on ${address} are in use: widen TARGET_PORTS`;
  throw new AppError('no_space', text);
}

async function canListen(address: string, port: number): Promise<boolean> {
  const server = net.createServer().listen(port, address);
  try {
    await once(server, 'listening');
  } catch (cause) {
    if ((cause as NodeJS.ErrnoException).code !== 'EADDRNOTAVAIL') return false;
    const text = `TARGET_ADDRESS ${address} is not an address of this host: bring up its network interface, or change the setting`;
    throw new AppError('unavailable', text, { cause });
  }
  server.close();
  await once(server, 'close');
  return true;
}
