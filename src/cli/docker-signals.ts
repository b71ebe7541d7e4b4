/**
 * `docker` does not forward signals to its plugins. It closes a socket instead, and waits until they exit.
 */
import { readFile } from 'node:fs/promises';
import { connect } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';

const POLL_MS = 1000;

/**
 * Sends SIGTERM to this process when `docker` closes its socket. Does not keep the process alive.
 * @param address of an abstract socket, with `@` in front; empty before Docker 25
 */
export function endWithDocker(address: string): void {
  if (address === '') return;
  const socket = connect({ path: address.replace('@', '\0') }).unref();
  socket.once('connect', () => socket.resume().once('close', end));
  // Node 20 fills an abstract address with zeros, so it cannot connect to the socket of another program.
  socket.on('error', () => void endWhenUnlisted(address).catch(() => undefined));
}

async function endWhenUnlisted(address: string): Promise<void> {
  const isListed = async () => (await readFile('/proc/net/unix', 'utf8')).includes(` ${address}\n`);
  if (!(await isListed())) return;
  // The list is read in pieces, and can skip a line while other sockets close.
  do await sleep(POLL_MS, undefined, { ref: false });
  while ((await isListed()) || (await isListed()));
  end();
}

function end(): void {
  process.kill(process.pid, 'SIGTERM');
}
