import { expect, it, onTestFinished, vi } from 'vitest';
import { Remounts } from '../../../src/operations/remount.js';
import { UndoCluster } from '../../fakes/services/snapshots/undo-cluster.js';
import { ctx } from '../../fakes/volume-host.js';
import { stub } from '../../support/stub.js';

/** Runs a container whose volume the kernel has made read-only. */
async function startFailedContainer(fullAtMs = -Infinity) {
  const cluster = await UndoCluster.start();
  await cluster.create('one', 'db', 'data');
  await cluster.run('one', 'app', 'db');
  const one = cluster.plugin('one');
  const pool = { sizeBytes: 2 ** 34, freeBytes: 2 ** 33 };
  let isReadOnly = true;
  let isStuck = false;
  const remounts = new Remounts({
    ...one.deps,
    ...one,
    pathMounts: { all: () => [], isStuck: () => isStuck },
    balloons: stub({ wasFullWithin: (_pool, ms) => performance.now() - fullAtMs < ms }),
    use: stub({ pools: () => ({ default: pool }) }),
    fileSystems: stub({
      observe: () => Promise.resolve({ device: '', prepared: true, readOnly: isReadOnly }),
    }),
  });
  const check = async () => {
    await cluster.on('one', () => remounts.check(ctx));
    const begun = await one.operations.list(ctx);
    return Promise.all(begun.map(({ id }) => one.operations.awaitEnd(ctx, id)));
  };
  return { check, cluster, pool, setStuck: () => (isStuck = true), setWritable: () => (isReadOnly = false) };
}

it('restarts the containers of a read-only volume once, when its full pool has space again', async () => {
  const { check, cluster, pool } = await startFailedContainer();
  pool.freeBytes = 0;
  expect(await check()).toEqual([]);
  pool.freeBytes = 2 ** 33;
  expect(await check()).toMatchObject([{ kind: 'remount', subject: 'db', state: 'succeeded' }]);
  expect([...cluster.hosts.one.engine.containers.values()]).toMatchObject([{ isRunning: true }]);
  expect(await check()).toHaveLength(1);
});

it('restarts them if the pool was full only at the start of the plugin, long before the first check', async () => {
  const { check } = await startFailedContainer(0);
  const now = performance.now.bind(performance);
  const clock = vi.spyOn(performance, 'now').mockImplementation(() => now() + 60_000);
  onTestFinished(() => {
    clock.mockRestore();
  });
  expect(await check()).toEqual([]);
  expect(await check()).toMatchObject([{ kind: 'remount', state: 'succeeded' }]);
});

it('leaves a volume alone that has failed while its pool had space', async () => {
  const { check } = await startFailedContainer();
  expect(await check()).toEqual([]);
});

it('restarts nothing after a full disk that the volume has survived', async () => {
  const { check, pool, setWritable } = await startFailedContainer();
  setWritable();
  pool.freeBytes = 0;
  await check();
  pool.freeBytes = 2 ** 33;
  expect(await check()).toEqual([]);
});

it('restarts them if a path keeps a file system open that has failed while the plugin was disabled', async () => {
  const { check, pool, setStuck, setWritable } = await startFailedContainer();
  setWritable();
  setStuck();
  pool.freeBytes = 0;
  await check();
  pool.freeBytes = 2 ** 33;
  expect(await check()).toMatchObject([{ kind: 'remount', subject: 'db', state: 'succeeded' }]);
});
