import { once } from 'node:events';
import { createServer, type IncomingMessage } from 'node:http';
import { type AddressInfo, connect, type Socket } from 'node:net';
import { expect, it } from 'vitest';
import { EngineClient } from '../../../src/cluster-api/engine-client.js';
import type { Ctx } from '../../../src/context.js';
import { stub } from '../../support/stub.js';

it('requests share a connection, also after the engine has ended it without notice', async () => {
  const connections: Socket[] = [];
  const ended = new Set<Socket>();
  const engine = createServer(({ socket }: IncomingMessage, response) => {
    if (ended.has(socket)) socket.destroy();
    else response.end('"answer"');
  }).on('connection', (socket: Socket) => connections.push(socket));
  await once(engine.listen(0, '127.0.0.1'), 'listening');
  const host = { node: 'n1', name: 'one', peer: null };
  const open = async () => {
    const socket = connect((engine.address() as AddressInfo).port, '127.0.0.1');
    await once(socket, 'connect');
    return socket;
  };
  const client = new EngineClient({ engines: { hosts: () => [host], open }, unavailableMs: () => 0 });
  const ctx = stub<Ctx>({ signal: new AbortController().signal });
  const ask = () => client.ask(ctx, host, { path: '/info', version: '' });
  for (let round = 0; round < 3; round += 1) expect(await ask()).toMatchObject({ text: '"answer"' });
  expect(connections).toHaveLength(1);
  for (const socket of connections) ended.add(socket);
  expect(await ask()).toMatchObject({ text: '"answer"' });
  expect(connections).toHaveLength(2);
  engine.close().closeAllConnections();
});
