import { once } from 'node:events';
import { createServer, type IncomingMessage } from 'node:http';
import { type AddressInfo, connect, type Socket } from 'node:net';
import { expect, it } from 'vitest';
import { ApiProxy } from '../../../../src/cluster/docker-api/api-proxy.js';
import type { EngineHost, EngineHosts } from '../../../../src/cluster/engines/engines.js';
import type { Ctx } from '../../../../src/context.js';
import type { PeerRecord } from '../../../../src/cluster/state/records.js';
import { stub } from '../../../support/stub.js';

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
  const proxy = new ApiProxy({ engines: { hosts: () => [host], open }, unavailableMs: () => 0 });
  const ctx = stub<Ctx>({ signal: new AbortController().signal });
  const ask = () => proxy.ask(ctx, host, { path: '/info', version: '' });
  for (let round = 0; round < 3; round += 1) expect(await ask()).toMatchObject({ text: '"answer"' });
  expect(connections).toHaveLength(1);
  for (const socket of connections) ended.add(socket);
  expect(await ask()).toMatchObject({ text: '"answer"' });
  expect(connections).toHaveLength(2);
  engine.close().closeAllConnections();
});

it('a list does not wait for a connection that takes long to open', async () => {
  const other = stub<EngineHost>({ node: 'n2', name: 'two', peer: stub<PeerRecord>({ clientUrl: '' }) });
  const open = () => Promise.withResolvers<Socket>().promise;
  const engines = { hosts: (): EngineHosts => [{ node: 'n1', name: 'one', peer: null }, other], open };
  const proxy = new ApiProxy({ engines, unavailableMs: () => 0 });
  const ctx = stub<Ctx>({ signal: new AbortController().signal });
  const { missing } = await proxy.askAll(ctx, { path: '/info', version: '' }, { hosts: [other] });
  expect(missing.map(({ reason }) => reason)).toEqual(['host two did not answer within 1.8 s']);
});
