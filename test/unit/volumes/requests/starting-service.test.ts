import { describe, expect, it } from 'vitest';
import type { Ctx } from '../../../../src/context.js';
import { AppError } from '../../../../src/errors.js';
import { createLog } from '../../../../src/log.js';
import { StartingService } from '../../../../src/volumes/requests/starting-service.js';
import type { VolumeService, VolumeView } from '../../../../src/volumes/requests/volume-service.js';

const caller = (signal = new AbortController().signal): Ctx => ({
  log: createLog('silent'),
  signal,
  requestId: 'test',
});
const view: VolumeView = { name: 'db', mountpoint: '', createdAt: '2026-01-01T00:00:00Z', status: {} };

function realService(): { service: VolumeService; calls: string[] } {
  const calls: string[] = [];
  const note = <T>(call: string, answer: T): Promise<T> => {
    calls.push(call);
    return Promise.resolve(answer);
  };
  const service: VolumeService = {
    create: (_ctx, name) => note(`create ${name}`, undefined),
    remove: (_ctx, name) => note(`remove ${name}`, undefined),
    mount: (_ctx, name, id) => note(`mount ${name} ${id}`, '/mnt/data'),
    unmount: (_ctx, name, id) => note(`unmount ${name} ${id}`, undefined),
    get: (_ctx, name) => note(`get ${name}`, view),
    list: () => [view],
  };
  return { service, calls };
}

describe('the service during the start', () => {
  it('delays calls until the real service is ready, and forwards them unchanged in order', async () => {
    const starting = new StartingService();
    const { service, calls } = realService();
    const waiting = Promise.all([
      starting.create(caller(), 'db', {}),
      starting.mount(caller(), 'db', 'a'),
      starting.get(caller(), 'db'),
      starting.unmount(caller(), 'db', 'a'),
      starting.remove(caller(), 'db'),
    ]);
    expect(calls).toEqual([]);
    starting.ready({ service });
    expect(await waiting).toEqual([undefined, '/mnt/data', view, undefined, undefined]);
    expect(calls).toEqual(['create db', 'mount db a', 'get db', 'unmount db a', 'remove db']);
    expect(starting.list()).toEqual([view]);
    expect(starting.waitingFor).toBeNull();
  });

  it('delays only creates until etcd has started, and says what they wait for', async () => {
    const starting = new StartingService();
    const { service, calls } = realService();
    const etcd = Promise.withResolvers<undefined>();
    starting.ready({ service, etcdStart: etcd.promise });
    const waiting = starting.create(caller(), 'db', {});
    await expect(starting.create(caller(AbortSignal.timeout(5)), 'web', {})).rejects.toThrow(
      'the driver is still starting: it waits for its image to be imported and its etcd to start; try again',
    );
    await starting.mount(caller(), 'old', 'a');
    etcd.resolve(undefined);
    await waiting;
    expect(calls).toEqual(['mount old a', 'create db']);
  });

  it('asks for an unknown volume again when etcd has started', async () => {
    const starting = new StartingService();
    const etcd = Promise.withResolvers<undefined>();
    let answer = new AppError('unavailable', 'etcd does not answer');
    const get = () => {
      setImmediate(() => {
        answer = new AppError('not_found', 'no such volume');
        etcd.resolve(undefined);
      });
      return Promise.reject(answer);
    };
    starting.ready({ service: { ...realService().service, get }, etcdStart: etcd.promise });
    await expect(starting.get(caller(), 'db')).rejects.toThrow('no such volume');
  });

  it('only lists volumes if the node ID was changed, with the reason in each volume', async () => {
    const starting = new StartingService();
    const { service, calls } = realService();
    starting.ready({ service, refusal: new AppError('conflict', 'set it back') });
    const expected = { ...view, status: { error: 'set it back' } };
    expect(await starting.get(caller(), 'db')).toEqual(expected);
    expect(starting.list()).toEqual([view]);
    await expect(starting.create(caller(), 'db', {})).rejects.toThrow('set it back');
    await expect(starting.mount(caller(), 'db', 'a')).rejects.toThrow('set it back');
    await expect(starting.unmount(caller(), 'db', 'a')).rejects.toThrow('set it back');
    await expect(starting.remove(caller(), 'db')).rejects.toThrow('set it back');
    expect(calls).toEqual(['get db']);
  });

  it('rejects a list call at once, and the error names what the start waits for', () => {
    const starting = new StartingService();
    starting.waitsFor('the Docker engine to answer');
    expect(() => starting.list()).toThrow('it waits for the Docker engine to answer');
    expect(starting.waitingFor).toBe('the Docker engine to answer');
  });

  it.each([
    ['aborts while waiting', () => AbortSignal.timeout(20)],
    ['has already aborted', () => AbortSignal.abort()],
  ])('rejects a call whose caller %s, and never forwards it', async (_what, signal) => {
    const starting = new StartingService();
    const { service, calls } = realService();
    starting.waitsFor('its certificates');
    await expect(starting.mount(caller(signal()), 'db', 'a')).rejects.toMatchObject({
      code: 'unavailable',
      message: 'the driver is still starting: it waits for its certificates',
    });
    starting.ready({ service });
    await new Promise((resolve) => setImmediate(resolve));
    expect(calls).toEqual([]);
  });
});

describe('a pause of the service', () => {
  it('waits for creates and mounts in progress, rejects new ones, and allows other calls', async () => {
    const starting = new StartingService();
    const { service, calls } = realService();
    const held = Promise.withResolvers<string>();
    starting.ready({ service: { ...service, mount: () => held.promise } });
    const mounting = starting.mount(caller(), 'db', 'a');
    await new Promise((resolve) => setImmediate(resolve));
    let isPaused = false;
    const pausing = starting.gate.pause(caller(), 'this host leaves').then((resume) => {
      isPaused = true;
      return resume;
    });
    await expect(starting.create(caller(), 'web', {})).rejects.toThrow(
      'volume web is unavailable: this host leaves; try again in a moment',
    );
    await expect(starting.gate.pause(caller(), 'another')).rejects.toMatchObject({ code: 'conflict' });
    await new Promise((resolve) => setTimeout(resolve, 60));
    expect(isPaused).toBe(false);
    held.resolve('/mnt/data');
    expect(await mounting).toBe('/mnt/data');
    const resume = await pausing;
    await expect(starting.mount(caller(), 'db', 'b')).rejects.toMatchObject({ code: 'unavailable' });
    await starting.unmount(caller(), 'db', 'a');
    await starting.get(caller(), 'db');
    await expect(starting.remove(caller(), 'db')).rejects.toMatchObject({ code: 'unavailable' });
    resume();
    await starting.create(caller(), 'web', {});
    expect(calls).toEqual(['unmount db a', 'get db', 'create web']);
  });

  it('fails after its deadline with the names of the volumes in progress, and then allows all calls', async () => {
    const starting = new StartingService();
    const { service } = realService();
    starting.ready({ service: { ...service, create: () => new Promise(() => undefined) } });
    void starting.create(caller(), 'big', {});
    await new Promise((resolve) => setImmediate(resolve));
    await expect(starting.gate.pause(caller(AbortSignal.timeout(50)), 'this host leaves')).rejects.toThrow(
      'volumes are being created or mounted on this host: big; try again',
    );
    expect(await starting.mount(caller(), 'db', 'a')).toBe('/mnt/data');
  });
});

it('denies a volume once, and only during the call that has asked for that', async () => {
  const starting = new StartingService();
  starting.ready({ service: realService().service });
  await starting.denyOnce('db', async () => {
    expect(await starting.get(caller(), 'other')).toEqual(view);
    await expect(starting.get(caller(), 'db')).rejects.toMatchObject({ code: 'not_found' });
    expect(await starting.get(caller(), 'db')).toEqual(view);
  });
  await expect(starting.denyOnce('db', () => Promise.reject(new Error('no engine')))).rejects.toThrow();
  expect(await starting.get(caller(), 'db')).toEqual(view);
});
