/** A hold must not get a former container killed that saves its data when it stops. */
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { setImmediate } from 'node:timers/promises';
import { expect, it, vi } from 'vitest';
import { db, type Service, UpdatedShop, web } from '../../../../fakes/services/projects/updated-shop.js';
import { ctx } from '../../../../fakes/volume-host.js';

/** Opens a project whose holds never end by themselves. */
async function open(changes: Partial<Service> = {}) {
  const shop = await UpdatedShop.open({ db: { ...db, ...changes }, web });
  shop.beforeHold = () => new Promise(() => undefined);
  const nowMs = Date.now();
  vi.useRealTimers();
  vi.useFakeTimers({ now: nowMs, toFake: ['Date', 'setTimeout', 'clearTimeout'] });
  const { id: actorId, name, spec } = shop.engine.containers.get('shop-db-1')!;
  const report = (action: string, signal = '') => {
    shop.report({ type: 'container', action, actorId, attributes: { ...spec.Labels, name, signal } });
  };
  const hold = async () => {
    await shop.engine.createAsUser(ctx, 'containers', 'next', spec);
    return vi.spyOn([...shop.urgent].at(-1)!, 'giveUp');
  };
  return { actorId, hold, report, shop };
}

it.for<[string, Service['stop'], string, number]>([
  ['the default grace period', {}, '15', 5000],
  ['its own grace period', { StopTimeout: 4 }, '15', 2000],
  ['its own stop signal', { StopSignal: 'SIGUSR1' }, '10', 5000],
])('lets a container write halfway through its stop, with %s', async ([, stop, signal, limitMs]) => {
  const { hold, report } = await open({ stop });
  const giveUp = await hold();
  report('kill', signal);
  await vi.advanceTimersByTimeAsync(limitMs - 100);
  expect(giveUp).not.toHaveBeenCalled();
  await vi.advanceTimersByTimeAsync(200);
  expect(giveUp.mock.calls).toEqual([[expect.stringContaining('shop-db-1'), ['data']]]);
});

it('takes half of the time that is left if the stop has begun before the hold', async () => {
  const { hold, report } = await open();
  report('kill', '15');
  await vi.advanceTimersByTimeAsync(6000);
  const giveUp = await hold();
  await vi.advanceTimersByTimeAsync(1900);
  expect(giveUp).not.toHaveBeenCalled();
  await vi.advanceTimersByTimeAsync(200);
  expect(giveUp).toHaveBeenCalledOnce();
});

it.for<[string, Partial<Service>, string, boolean]>([
  ['has ended', {}, '15', true],
  ['only reloads', {}, '1', false],
  ['has no volume', { volumes: [] }, '15', false],
  ['may take any time', { stop: { StopTimeout: -1 } }, '15', false],
])('goes on holding for a container that %s', async ([, changes, signal, hasEnded]) => {
  const { hold, report } = await open(changes);
  const giveUp = await hold();
  report('kill', signal);
  if (hasEnded) report('die');
  await vi.advanceTimersByTimeAsync(19_000);
  expect(giveUp).not.toHaveBeenCalled();
});

it.for([true, false])('asks the runtime, because Docker reports an end late: ended %s', async (hasEnded) => {
  const { actorId, hold, report, shop } = await open();
  shop.beginProcess(actorId);
  const giveUp = await hold();
  await setImmediate();
  report('kill', '15');
  if (hasEnded) rmSync(join(shop.host.directory, 'run/containerd'), { recursive: true });
  await vi.advanceTimersByTimeAsync(9000);
  expect(giveUp).toHaveBeenCalledTimes(hasEnded ? 0 : 1);
});
