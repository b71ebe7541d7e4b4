import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { parseInspection, parseList } from '../../../src/docker/shapes.js';
import { AppError } from '../../../src/errors.js';
import {
  ContainerPins,
  type ContainerPinsDeps,
  removeAllPins,
} from '../../../src/operations/suspension/pins.js';
import { ctx } from '../../fakes/volume-host.js';
import { stub } from '../../support/stub.js';

function setUp() {
  const directory = mkdtempSync(join(tmpdir(), 'pins-'));
  onTestFinished(() => {
    rmSync(directory, { recursive: true });
  });
  const engine = {
    list: () => Promise.resolve([]),
    inspect: vi.fn(() => Promise.resolve(null)),
    startPin: () => Promise.resolve(),
    removeContainer: vi.fn(() => Promise.resolve()),
  };
  const deps = { engine, paths: { pins: directory, view: (path: string) => path }, cluster: 'c' };
  return { deps, directory, engine, pins: new ContainerPins(deps) };
}

it('inspects no volume of the plugin, because the engine would refuse its labels afterwards', async () => {
  const { engine, pins } = setUp();
  await pins.add(ctx, 'one', { images: [], volumes: ['imported'] });
  expect(engine.inspect).not.toHaveBeenCalled();
});

it('finds the pins that an earlier process has left, and removes them', async () => {
  const { deps, directory, engine, pins } = setUp();
  for (const name of ['one-0123abcd', 'one-4567abcd', 'two-0123abcd'])
    mkdirSync(join(directory, `openebs-pin-${name}`));
  expect(await pins.operations()).toEqual(['one', 'two']);
  await pins.removeAll(ctx, 'one');
  expect(await pins.operations()).toEqual(['two']);
  await removeAllPins(ctx, deps);
  expect(await pins.operations()).toEqual([]);
  expect(engine.removeContainer).toHaveBeenCalledTimes(3);
});

/** An engine with the local volumes `a`, `b` and `c`. It cannot mount those in `damaged`. */
function withVolumes(damaged: readonly string[] = []) {
  const { deps } = setUp();
  const running = new Map<string, string>();
  const volumes = ['a', 'b', 'c'].map((Name) => ({ Name, Driver: 'local', Options: {} }));
  const engine = stub<ContainerPinsDeps['engine']>({
    list: (_ctx, kind) => Promise.resolve(parseList(kind, kind === 'volumes' ? { Volumes: volumes } : [])),
    inspect(_ctx, kind, key) {
      const found = running.has(key)
        ? { State: { Running: true } }
        : volumes.find(({ Name }) => Name === key);
      return Promise.resolve(found ? parseInspection(kind, found) : null);
    },
    startPin(_ctx, { name, pinned }) {
      const names = 'volumes' in pinned ? pinned.volumes : [];
      if (names.some((one) => damaged.includes(one)))
        return Promise.reject(new AppError('conflict', 'no such directory'));
      return Promise.resolve(void running.set(name, names.join(' ')));
    },
    removeContainer: (_ctx, name) => Promise.resolve(void running.delete(name)),
  });
  // This machine lacks the program of a pin, so each pin finds its copy in place.
  const view = (path: string) => (path.endsWith('/openebs-mounter') ? process.execPath : path);
  const pins = new ContainerPins({ ...deps, engine, paths: { ...deps.paths, view } });
  const add = (...names: string[]) => pins.add(ctx, 'one', { images: [], volumes: names });
  return { add, pins, running, pinned: () => [...running.values()] };
}

it('starts one pin for all volumes that no running pin has', async () => {
  const { add, pinned, running } = withVolumes();
  await add('a', 'b', 'missing');
  await add('b', 'c');
  expect(pinned()).toEqual(['a b', 'c']);
  running.clear();
  await add('b');
  expect(pinned()).toEqual(['b']);
});

it('keeps the other volumes of a pin pinned when it releases one', async () => {
  const { add, pinned, pins } = withVolumes();
  await add('a', 'b', 'c');
  await pins.removeOfVolumes(ctx, 'one', ['b']);
  expect(pinned()).toEqual(['a c']);
  await pins.removeOfVolumes(ctx, 'one', ['a', 'c']);
  expect([...pinned(), ...(await pins.operations())]).toEqual([]);
});

it('pins the other volumes if the engine cannot mount one', async () => {
  const { add, pinned } = withVolumes(['b']);
  await add('a', 'b', 'c');
  expect(pinned()).toEqual(['a', 'c']);
});
