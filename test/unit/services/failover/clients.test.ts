/** What a host does for the clients of a project that has new addresses. */
import { setTimeout as delay } from 'node:timers/promises';
import { expect, it, onTestFinished } from 'vitest';
import { containerShape, containerSummaryShape } from '../../../../src/docker/shapes.js';
import { Clients, type ClientsDeps } from '../../../../src/services/failover/clients/clients.js';
import type { Sockets } from '../../../../src/services/failover/clients/sockets.js';
import type { FailoverRecord } from '../../../../src/services/failover/failover-record.js';
import { ctx } from '../../../fakes/volume-host.js';
import { untilTrue } from '../../../support/eventually.js';
import { stub } from '../../../support/stub.js';

const PACE = {
  fastMs: 2,
  fastForMs: 60_000,
  slowMs: 2,
  reloadMs: 60_000,
  reportAfterMs: 30,
  quietMs: 60_000,
};
const [OLD, NEW] = ['10.210.0.5', '10.210.0.9'];
const at = (address: string) => [{ container: 'db', network: 'proxy', address }];
const FAILING_OVER: Partial<FailoverRecord> = {
  formerAddresses: at(OLD),
  takeover: { from: 'one', state: 'starting', lostAddresses: at(OLD) },
};
const BACK = { addresses: at(NEW), formerAddresses: at(OLD) };
/** Time enough for what must not happen. */
const quiet = () => delay(50);

/** `web` is in the project's network, and `other` in one with the same addresses. */
function startHost(clusterApi = true) {
  const [calls, records] = [[] as string[], [] as FailoverRecord[]];
  const kernel = { peers: [OLD], unanswered: [] as string[], silent: [] as string[] };
  let onChange: (name: string) => void = () => undefined;
  const listed = Object.entries({ web: 'proxy', other: 'lan' }).map(([Id, network]) =>
    containerSummaryShape.parse({
      Id,
      Names: [`/${Id}`],
      NetworkSettings: { Networks: { [network]: { IPAddress: '10.210.0.2', IPPrefixLen: 22 } } },
    }),
  );
  const engine = {
    list: () => Promise.resolve(listed),
    inspect: () => Promise.resolve(containerShape.parse({ State: { Pid: 7 } })),
  };
  const deps = stub<ClientsDeps>({
    config: stub({ clusterApi }),
    engine: Object.assign(stub<ClientsDeps['engine']>({}), engine),
    failovers: stub({
      all: () => records,
      get: () => records[0] ?? null,
      onChange: (listener) => void (onChange = listener),
    }),
  });
  const sockets: Sockets = {
    peersOf: () => Promise.resolve(kernel.peers),
    unansweredOf: () => Promise.resolve(kernel.unanswered),
    forget: (_ctx, { name }, address) => Promise.resolve(void calls.push(`${name} forgets ${address}`)),
    silentOf: () => Promise.resolve(kernel.silent.map((peer) => ({ peer, localPort: 40_000 }))),
    end: (_ctx, { name }, { peer }) => Promise.resolve(void calls.push(`${name} ends one to ${peer}`)),
    reload: (_ctx, { name }) => Promise.resolve(void calls.push(`${name} reloads`)),
  };
  const life = new AbortController();
  onTestFinished(() => {
    life.abort();
  });
  const clients = new Clients({ ...ctx, signal: life.signal }, deps, sockets, PACE);
  const write = (fields: Partial<FailoverRecord>) => {
    const required = { node: 'two', standby: null, version: null, number: 1, nameConflicts: [] };
    records[0] = {
      schema: 1,
      name: 'orders',
      running: [],
      volumes: [],
      problems: [],
      ...required,
      ...fields,
    };
    onChange('orders');
  };
  return { calls, clients, kernel, write };
}

it('ends the connections to a lost address once, and only in its network', async () => {
  const { calls, write } = startHost();
  write(FAILING_OVER);
  await untilTrue(() => calls.length > 0);
  write(BACK);
  await quiet();
  expect(calls).toEqual([`web forgets ${OLD}`]);
});

it('leaves a connection to a former address at which another container answers', async () => {
  const { calls, write } = startHost();
  write(BACK);
  await quiet();
  expect(calls).toEqual([]);
});

it('reloads a client that asks for the former address, but only when there is a new one', async () => {
  const { calls, clients, kernel, write } = startHost();
  kernel.unanswered = [OLD];
  write(FAILING_OVER);
  await quiet();
  write({ ...BACK, addresses: [{ container: 'cache', network: 'proxy', address: NEW }] });
  await quiet();
  expect(calls).not.toContain('web reloads');
  write(BACK);
  await untilTrue(() => 'clients' in clients.problems());
  expect(calls.filter((call) => call.endsWith('reloads'))).toEqual(['web reloads']);
  expect(clients.problems()['clients']).toBe(
    'web still uses a former address of project orders: run "docker restart web"',
  );
});

it('ends connections to an address that the lost host has not recorded, but only after a failover', async () => {
  const { calls, kernel, write } = startHost();
  const unrecorded = '10.210.3.7';
  kernel.unanswered = ['10.210.3.8'];
  kernel.silent = [unrecorded, NEW, '10.210.4.7'];
  write(BACK);
  await quiet();
  expect(calls).toEqual([]);
  write({ ...BACK, number: 2 });
  await untilTrue(() => calls.length > 1);
  expect(new Set(calls)).toEqual(new Set([`web ends one to ${unrecorded}`]));
});

it('does nothing without CLUSTER_API', async () => {
  const { calls, write } = startHost(false);
  write(FAILING_OVER);
  await quiet();
  expect(calls).toEqual([]);
});
