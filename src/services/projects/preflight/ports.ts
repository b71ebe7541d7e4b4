/** Finds out whether the ports that containers publish are free on this host. */
import { createSocket } from 'node:dgram';
import type { EventEmitter } from 'node:events';
import { createServer, isIPv6 } from 'node:net';
import type { Ctx } from '../../../context.js';
import type { PublishedPort } from '../../../docker/container-spec.js';
import { Slots } from '../../../lib/slots.js';
import { type Blocker, blocker } from './result.js';

/** Two checks that bind the same port at once would find it in use. */
const binds = new Slots(1);

export async function checkPorts(ctx: Ctx, ports: readonly PublishedPort[]): Promise<Blocker[]> {
  const blockers: Blocker[] = [];
  for (const port of ports) {
    const problem = await binds.run(ctx.signal, () => problemOfPort(port));
    if (problem !== null) blockers.push(blocker('port', `cannot publish its ports: ${problem}`));
  }
  return blockers;
}

/**
 * Returns why a container could not publish the port here, or null. Binding it also finds programs outside of
 * Docker.
 */
async function problemOfPort({ address, port, protocol }: PublishedPort): Promise<string | null> {
  const code = await tryToBind({ address: address || '0.0.0.0', port, protocol });
  if (code === 'EADDRINUSE') return `port ${String(port)}/${protocol} is in use`;
  if (code === 'EADDRNOTAVAIL')
    return `port ${String(port)} needs the address ${address}, which does not exist`;
  return null;
}

/** Resolves with the code of the system's error, when the port is closed again. */
function tryToBind({ address, port, protocol }: PublishedPort): Promise<string | undefined> {
  const { promise, resolve } = Promise.withResolvers<string | undefined>();
  const follow = (socket: EventEmitter, close: () => void) => {
    let code: string | undefined;
    socket.once('listening', close);
    socket.once('error', (error: NodeJS.ErrnoException) => {
      code = error.code;
      close();
    });
    socket.once('close', () => {
      resolve(code);
    });
  };
  if (protocol === 'udp') {
    const socket = createSocket(isIPv6(address) ? 'udp6' : 'udp4');
    follow(socket, () => socket.close());
    socket.bind(port, address);
  } else {
    const server = createServer((connection) => connection.destroy());
    follow(server, () => server.close());
    server.listen({ host: address, port, ipv6Only: true });
  }
  return promise;
}
