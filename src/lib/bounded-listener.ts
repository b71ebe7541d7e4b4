/**
 * Bounds the number of connections that a TCP server accepts per second. Even one that sends nothing costs an
 * accept and a close. The others wait in the kernel's backlog, and cost this process nothing.
 * src/GUARDS.md has these numbers.
 *
 * Node has no public way to pause a listener, so this uses its handle: `readStop` takes the socket out of the
 * event loop, and `readStart` puts it back. The plugin brings its own Node, and
 * test/unit/lib/bounded-listener.test.ts fails if a new one differs.
 */
import { once } from 'node:events';
import net from 'node:net';
import { getSystemErrorName } from 'node:util';

/** The burst size: after a quiet period, this many connections are accepted without waiting. */
export const ACCEPTS_AT_ONCE = 512;
/** Keeps a flood of connections well below one core. */
export const ACCEPTS_PER_SECOND = 1000;
const PAUSE_MS = 50;
/**
 * The most that Linux allows by default. While the backlog is full, the kernel drops new connections, also
 * those of hosts.
 */
const BACKLOG = 4096;
/** How long a caller should wait for such a server. A full backlog takes 4 s, and longer on a busy host. */
export const BACKLOG_WAIT_MS = 10_000;

/** Node's own object for a TCP socket. Its functions return 0, or a negative error number. */
interface TcpHandle {
  readonly fd: number;
  open(fd: number): number;
  readStart(): number;
  readStop(): number;
}

interface NetInternals {
  /** Returns a bound socket, or a negative error number. */
  _createServerHandle(address: string, port: number, family: number): TcpHandle | number;
}

/**
 * Lets the server listen at an IP address. Call it after a `WaitingRoom` has taken over the server.
 * @throws the error of the system if the address is not available
 */
export async function listenBounded(
  server: net.Server,
  { host, port }: { readonly host: string; readonly port: number },
): Promise<void> {
  // The types of Node leave out its internal functions.
  const handle = (net as unknown as NetInternals)._createServerHandle(host, port, net.isIP(host));
  if (typeof handle === 'number') throw listenError(handle, `${host}:${String(port)}`);
  // libuv pauses only sockets that count as readable. One that it has opened from a descriptor does.
  handle.open(handle.fd);
  await once(server.listen(handle, BACKLOG), 'listening');
  handle.readStart();
  server.on('connection', createLimit(server, handle));
}

function listenError(errno: number, address: string): Error {
  const code = getSystemErrorName(errno);
  return Object.assign(new Error(`listen ${code}: cannot listen at ${address}`), { code });
}

/** Returns the function that counts a connection. */
function createLimit(server: net.Server, handle: TcpHandle): () => void {
  let accepts = ACCEPTS_AT_ONCE;
  let refilledAt = performance.now();
  return () => {
    const now = performance.now();
    accepts = Math.min(ACCEPTS_AT_ONCE, accepts + ((now - refilledAt) / 1000) * ACCEPTS_PER_SECOND) - 1;
    refilledAt = now;
    if (accepts >= 1) return;
    handle.readStop();
    setTimeout(() => server.listening && handle.readStart(), PAUSE_MS).unref();
  };
}
