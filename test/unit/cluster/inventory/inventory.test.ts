import { afterEach, beforeEach, expect, it } from 'vitest';
import type { Ctx } from '../../../../src/context.js';
import type { ListedContainer } from '../../../../src/docker/containers.js';
import type { EventListener } from '../../../../src/docker/docker-event.js';
import { AppError } from '../../../../src/errors.js';
import { createInventory } from '../../../../src/cluster/inventory/inventory.js';
import { InventoryReporter } from '../../../../src/cluster/inventory/reporter.js';
import { createLog } from '../../../../src/log.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import { records } from '../../../../src/cluster/state/records.js';
import type { State } from '../../../../src/cluster/state/state.js';
import { createMemoryState } from '../../../fakes/memory-state.js';
import { eventually } from '../../../support/eventually.js';
import { stub } from '../../../support/stub.js';

const log = createLog('silent');
const ctx: Ctx = { log, signal: new AbortController().signal, requestId: 'test' };
const web: ListedContainer = { id: 'c1', name: 'web', image: 'nginx', volumes: ['db'] };
const job: ListedContainer = { id: 'c2', name: 'job', image: 'busybox', volumes: [] };

let state: State;
/** What the engine of host `a` lists; null: it does not answer. */
let containers: ListedContainer[] | null;
/** How often the engine was asked. */
let calls: number;
let listeners: EventListener[];
let reporters: InventoryReporter[];

beforeEach(async () => {
  state = createMemoryState();
  [containers, calls, listeners, reporters] = [[web], 0, [], []];
  await state.transact(ctx, { if: [], then: [{ put: keys.node('a'), value: '{}' }] });
});

afterEach(async () => {
  await Promise.all(reporters.map((reporter) => reporter.close()));
  await state.close();
});

function start(duplicate: { host: string | null } = { host: null }): InventoryReporter {
  const reporter = new InventoryReporter({
    node: 'a',
    state,
    duplicate,
    log,
    pauseMs: 1,
    engine: stub({
      userContainers: () => {
        calls += 1;
        return containers
          ? Promise.resolve(containers)
          : Promise.reject(new AppError('unavailable', 'no engine'));
      },
      localVolumes: () =>
        Promise.resolve(
          new Map([
            ['shop_data', { directory: '/1', project: 'shop' }],
            ['a'.repeat(64), { directory: '/2' }],
          ]),
        ),
    }),
    stream: stub({
      subscribe(listener) {
        listeners.push(listener);
        return { close: () => undefined };
      },
    }),
  });
  reporters.push(reporter);
  return reporter;
}

function hear(action: string): void {
  const event = { type: 'container', action, actorId: 'c2', attributes: {}, scope: 'local', timeNano: '1' };
  for (const listener of listeners) listener({ kind: 'event', event });
}

const reported = () => createInventory(state).read(ctx, 'a');
const untilReported = (...expected: ListedContainer[]) =>
  eventually(async () => {
    expect((await reported())?.containers).toEqual(expected);
  });

it('reports all containers at the start and after a change, but writes nothing if nothing has changed', async () => {
  start();
  await untilReported(web);
  const written = await state.get(ctx, keys.inventory('a'));
  hear('destroy');
  hear('start');
  containers = [web, job];
  hear('create');
  await untilReported(web, job);
  const { modRevision } = (await state.get(ctx, keys.inventory('a')))!;
  expect(modRevision).toBe(written!.modRevision + 1);
});

it('lists the containers again for each request, even if no event has reported the change', async () => {
  start();
  await untilReported(web);
  containers = [job];
  const request = await createInventory(state).ask(ctx);
  await eventually(async () => {
    const found = await reported();
    expect(found?.isCurrent(request)).toBe(true);
    expect(found?.containers).toEqual([job]);
  });
});

it('reports the end of a container, and still has a final list if the engine stops right after it', async () => {
  containers = [{ ...web, isRunning: true }];
  const reporter = start();
  await untilReported({ ...web, isRunning: true });
  containers = [web];
  hear('die');
  await untilReported(web);
  containers = null;
  hear('die');
  await reporter.close();
  expect((await reported())?.isCurrent(await createInventory(state).ask(ctx))).toBe(true);
});

it('reports the local volumes that have a name', async () => {
  start();
  await untilReported(web);
  expect((await reported())?.localVolumes).toEqual([{ name: 'shop_data', project: 'shop' }]);
});

it('does not answer a request while the engine does not answer', async () => {
  start();
  await untilReported(web);
  containers = null;
  const request = await createInventory(state).ask(ctx);
  await new Promise((resolve) => setTimeout(resolve, 50));
  expect((await reported())?.isCurrent(request)).toBe(false);
  containers = [web];
  await eventually(async () => {
    expect((await reported())?.isCurrent(request)).toBe(true);
  });
});

it('a list stays current after the plugin has stopped, and until it starts again', async () => {
  await start().close();
  const request = await createInventory(state).ask(ctx);
  expect((await reported())?.isCurrent(request)).toBe(true);
  containers = null;
  start();
  // The engine stops before the plugin when the host shuts down: then the last list counts.
  containers = [web];
  await eventually(async () => {
    const { value } = (await state.get(ctx, keys.inventory('a')))!;
    expect(records.inventory.decode('', value).isFinal).toBe(false);
  });
  containers = null;
  await reporters.at(-1)!.close();
  expect(await reported()).toMatchObject({ containers: [web] });
  expect((await reported())?.isCurrent(await createInventory(state).ask(ctx))).toBe(true);
});

it('a final list proves nothing as soon as a plugin runs on the host again, even before its first report', async () => {
  await start().close();
  const request = await createInventory(state).ask(ctx);
  const isCurrent = async () => (await reported())?.isCurrent(request);
  const beat = (isPluginStopped: boolean) => {
    const value = records.alive.encode({
      schema: 1,
      node: 'a',
      since: '',
      boot: '',
      addresses: [],
      isPluginStopped,
    });
    return state.transact(ctx, { if: [], then: [{ put: keys.alive('a'), value }] });
  };
  await beat(true);
  expect(await isCurrent()).toBe(true);
  await beat(false);
  expect(await isCurrent()).toBe(false);
  await state.transact(ctx, { if: [], then: [{ delete: keys.alive('a') }] });
  expect(await isCurrent()).toBe(true);
  await state.transact(ctx, { if: [], then: [{ put: keys.node('a'), value: '{"pluginVersion":"next"}' }] });
  expect(await isCurrent()).toBe(false);
});

it.each([true, false])(
  'a list that an event has made outdated does not become final without the engine',
  async (attempted) => {
    const reporter = start();
    await untilReported(web);
    const before = calls;
    containers = null;
    hear('create');
    // With or without an attempt to report the event.
    if (attempted)
      await eventually(() => {
        expect(calls).toBeGreaterThan(before);
      });
    await reporter.close();
    expect((await reported())?.isCurrent(await createInventory(state).ask(ctx))).toBe(false);
  },
);

it('reports nothing for a host that is not in the cluster, or that has the node ID of another host', async () => {
  await state.transact(ctx, { if: [], then: [{ delete: keys.node('a') }] });
  start();
  await new Promise((resolve) => setTimeout(resolve, 50));
  expect(await reported()).toBeNull();
  await reporters.pop()!.close();
  await state.transact(ctx, { if: [], then: [{ put: keys.node('a'), value: '{}' }] });
  start({ host: 'original' });
  await new Promise((resolve) => setTimeout(resolve, 50));
  expect(await reported()).toBeNull();
});

it('a record from an etcd that was replaced since proves nothing', async () => {
  const value = records.inventory.encode({
    schema: 1,
    listedAt: 900_000,
    containers: [],
    localVolumes: [],
    isFinal: false,
  });
  await state.transact(ctx, { if: [], then: [{ put: keys.inventory('a'), value }] });
  expect((await reported())?.isCurrent(await createInventory(state).ask(ctx))).toBe(false);
});
