import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { ContainerPins, removeAllPins } from '../../../src/operations/suspension/pins.js';
import { ctx } from '../../fakes/volume-host.js';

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
