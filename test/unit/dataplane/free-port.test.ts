import { once } from 'node:events';
import net from 'node:net';
import { afterEach, describe, expect, it } from 'vitest';
import { findFreePort } from '../../../src/dataplane/vsm/ports.js';

const servers: net.Server[] = [];
const ADDRESS = '127.0.0.1';

afterEach(() => {
  for (const server of servers.splice(0)) server.close();
});

/** Listens on a random port, and returns it. */
async function listen(): Promise<number> {
  const server = net.createServer().listen(0, ADDRESS);
  servers.push(server);
  await once(server, 'listening');
  return (server.address() as net.AddressInfo).port;
}

describe('the search for a free port', () => {
  it('returns the first port of the range that no record uses', async () => {
    const first = await listen();
    servers.pop()?.close();
    expect(await findFreePort(ADDRESS, { first, last: first + 3 }, new Set())).toBe(first);
    expect(
      await findFreePort(ADDRESS, { first, last: first + 9 }, new Set([first, first + 1])),
    ).toBeGreaterThan(first + 1);
  });

  it('skips ports on which a program listens', async () => {
    const first = await listen();
    expect(await findFreePort(ADDRESS, { first, last: first + 9 }, new Set())).toBeGreaterThan(first);
  });

  it('fails with a remedy if no port is free', async () => {
    const first = await listen();
    const range = { first, last: first + 1 };
    await expect(findFreePort(ADDRESS, range, new Set([first + 1]))).rejects.toMatchObject({
      code: 'no_space',
      message: expect.stringContaining('widen TARGET_PORTS') as string,
    });
  });

  it('fails if this host does not have the requested address', async () => {
    const range = { first: 20_000, last: 20_002 };
    await expect(findFreePort('192.0.2.1', range, new Set())).rejects.toMatchObject({
      code: 'unavailable',
      message: expect.stringContaining('TARGET_ADDRESS 192.0.2.1 is not an address of this host') as string,
    });
  });
});
