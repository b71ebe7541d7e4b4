import type { Pins } from '../../src/operations/suspension/pins.js';
import type { MemoryEngine } from './memory-engine.js';

/** Pins that need no containers. test/support/prunes.ts serves the tests of the real ones. */
export function createMemoryPins(engine: MemoryEngine): Pins {
  return {
    add(_ctx, operation, { images, volumes }) {
      const local = volumes.filter((name) => engine.volumes.get(name)?.['Driver'] === 'local');
      engine.pins.set(operation, new Set([...(engine.pins.get(operation) ?? []), ...images, ...local]));
      return Promise.resolve();
    },
    removeOfVolumes(_ctx, operation, volumes) {
      for (const name of volumes) engine.pins.get(operation)?.delete(name);
      return Promise.resolve();
    },
    removeAll(_ctx, operation) {
      engine.pins.delete(operation);
      return Promise.resolve();
    },
    operations: () => Promise.resolve([...engine.pins.keys()]),
  };
}
