import { expect, test } from 'vitest';
import { createEngine } from '../../src/docker/engine.js';
import { EventStream } from '../../src/docker/event-stream.js';
import { createInventory } from '../../src/cluster/inventory/inventory.js';
import { InventoryReporter } from '../../src/cluster/inventory/reporter.js';
import { createLog } from '../../src/log.js';
import { createEtcdState } from '../../src/cluster/state/etcd/etcd-state.js';
import { keys } from '../../src/cluster/state/keys.js';
import { containerEvent, packedImage, startFakeEngine } from '../fakes/engine-server.js';
import { startEtcd } from '../support/etcd.js';
import { waitFor } from '../support/exec.js';
import { createTcpProxy } from '../support/tcp-proxy.js';

const log = createLog('silent');
const context = () => ({ log, signal: AbortSignal.timeout(10_000), requestId: 'test' });

/** As the engine lists a container that was created but never started. */
const listed = (name: string, volume: string) => ({
  Id: name.padEnd(64, '0'),
  Names: [`/${name}`],
  Image: 'nginx',
  Labels: {},
  State: 'created',
  Mounts: [{ Type: 'volume', Name: volume, Driver: 'openebs:latest', Source: '', Destination: '/data' }],
});

test('another host sees a container that was created during an outage of etcd as soon as its host answers again', async () => {
  await using etcd = await startEtcd();
  await using proxy = await createTcpProxy(etcd.port);
  const engine = await startFakeEngine();
  let containers = Array.from({ length: 1000 }, (_, index) =>
    listed(`c${String(index)}`, `v${String(index)}`),
  );
  engine.handle('GET', '/volumes', (_request, response) => response.end('{"Volumes":[]}'));
  engine.handle('GET', '/containers/json', (_request, response) => response.end(JSON.stringify(containers)));
  const here = createEtcdState({ endpoints: [etcd.endpoint], log });
  const there = createEtcdState({ endpoints: [`http://127.0.0.1:${String(proxy.port)}`], log });
  const stream = new EventStream({ socketPath: engine.socketPath, log });
  await here.transact(context(), { if: [], then: [{ put: keys.node('b'), value: '{}' }] });
  const reporter = new InventoryReporter({
    node: 'b',
    state: there,
    stream,
    log,
    duplicate: { host: null },
    engine: createEngine(engine.socketPath, packedImage),
  });
  const inventory = createInventory(here);
  const answer = async (request: number) => {
    const found = await inventory.read(context(), 'b');
    return found?.isCurrent(request) === true && found;
  };
  try {
    const first = await inventory.ask(context());
    const before = await waitFor('the host has answered', () => answer(first));
    expect(before.containers).toHaveLength(1000);
    proxy.cut();
    containers = [...containers, listed('late', 'db')];
    engine.emit(containerEvent('create', 'late'));
    const second = await inventory.ask(context());
    expect(await answer(second)).toBe(false);
    proxy.restore();
    const after = await waitFor('the host has answered again', () => answer(second));
    expect(after.containers.find(({ name }) => name === 'late')?.volumes).toEqual(['db']);
  } finally {
    await reporter.close();
    stream.close();
    await Promise.all([here.close(), there.close()]);
    await engine.close();
  }
});
