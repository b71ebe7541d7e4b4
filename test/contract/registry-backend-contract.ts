import { setTimeout as delay } from 'node:timers/promises';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { createLog } from '../../src/log.js';
import type { CloseMode, RegistryBackend } from '../../src/registrator/backends/backend.js';
import type { WantedValue } from '../../src/registrator/backends/common.js';
import type { StoreBackendOptions } from '../../src/registrator/backends/store-backend.js';

/** A store that the test can also change directly. Keys and values have the format of the store. */
export interface BackendWorld {
  /** The key for a name. Each test uses its own names. */
  key(name: string): string;
  value(text: string): string;
  /** Returns the text in the value of each key, or undefined if the key is missing. */
  read(keys: readonly string[]): Promise<(string | undefined)[]>;
  /** Starts a process of the owner. */
  start: (owner: string, options: StoreBackendOptions) => BackendProcess;
  /** Writes a key as another program, which has no proposals. */
  putByOtherProgram(key: string, text: string): Promise<void>;
  removeByOtherProgram(key: string): Promise<void>;
  /** Kills the store. */
  stopStore(): Promise<void>;
  startStore(): Promise<void>;
  end(): Promise<void>;
}

export interface BackendProcess {
  readonly backend: RegistryBackend;
  /** Ends the process like kill -9: it removes nothing from the store. */
  kill(): Promise<void>;
  /** Ends the process after its backend was closed. */
  end(): Promise<void>;
}

export const silent = createLog('silent');

/** The contract of every registry backend. */
export function describeRegistryBackend(name: string, factory: () => Promise<BackendWorld>): void {
  describe(`the registry backend for ${name}`, () => {
    let world: BackendWorld;
    let processes: BackendProcess[];
    let next = 0;
    beforeAll(async () => {
      world = await factory();
    }, 60_000);
    afterAll(async () => {
      await world.end();
    });
    beforeEach(() => {
      processes = [];
      next += 1;
    });
    afterEach(async () => {
      for (const process of processes) {
        await process.backend.close('withdraw');
        await process.end();
      }
    });

    const start = (owner: string, options: Partial<StoreBackendOptions> = {}): BackendProcess => {
      const process = world.start(`${owner}-${String(next)}`, {
        log: silent,
        withdrawMs: 60_000,
        ...options,
      });
      processes.push(process);
      return process;
    };
    const kill = async (process: BackendProcess): Promise<void> => {
      processes = processes.filter((one) => one !== process);
      await process.kill();
    };
    const close = async (process: BackendProcess, how: CloseMode): Promise<void> => {
      processes = processes.filter((one) => one !== process);
      await process.backend.close(how);
      await process.end();
    };
    const key = (text: string) => world.key(`t${String(next)}-${text}`);
    const wanted = (text: string, more: Partial<WantedValue> = {}): WantedValue => ({
      value: world.value(text),
      merge: 'min',
      overwrite: false,
      source: 'policy container one',
      ...more,
    });
    const read = (...names: string[]) => world.read(names.map(key));

    it('writes, changes and removes keys as wanted', async () => {
      const { backend } = start('one');
      backend.want(key('a'), wanted('1'));
      backend.want(key('b'), wanted('2'));
      await backend.settled();
      expect(await read('a', 'b')).toEqual(['1', '2']);
      backend.want(key('a'), wanted('3'));
      backend.want(key('b'), null);
      await backend.settled();
      // Before any other wait, because the regular check of a backend counts as pending too.
      expect(backend.stats()).toMatchObject({ pending: 0, failures: 0, conflicts: [], foreign: [] });
      expect(await read('a', 'b')).toEqual(['3', undefined]);
    });

    it('finishes without a write if no key is wanted', async () => {
      const { backend } = start('one');
      await backend.settled();
      backend.complete();
      await backend.settled();
      expect(backend.stats()).toMatchObject({ wanted: 0, writes: 0 });
    });

    it('applies the last of many quick changes', async () => {
      const { backend } = start('one');
      for (let round = 0; round < 200; round += 1) {
        backend.want(key('a'), round % 3 === 0 ? null : wanted(String(round)));
        backend.want(key('b'), round % 2 === 0 ? null : wanted(String(round)));
        backend.want(key('c'), round % 2 === 1 ? null : wanted(String(round)));
        if (round % 20 === 0) await delay(3);
      }
      await backend.settled();
      expect(await read('a', 'b', 'c')).toEqual(['199', '199', undefined]);
    });

    it('writes nothing if a key is wanted again with the same value', async () => {
      const { backend } = start('one');
      backend.want(key('a'), wanted('1'));
      await backend.settled();
      const { writes } = backend.stats();
      expect(writes).toBeGreaterThan(0);
      backend.want(key('a'), wanted('1'));
      backend.complete();
      await backend.settled();
      expect(backend.stats().writes).toBe(writes);
    });

    it('takes over the keys of an earlier process without a write, and then removes the unwanted ones', async () => {
      const first = start('one');
      for (const one of ['a', 'b', 'c']) first.backend.want(key(one), wanted(one));
      await first.backend.settled();
      await kill(first);
      const { backend } = start('one');
      backend.want(key('a'), wanted('a'));
      backend.want(key('b'), wanted('b'));
      await backend.settled();
      expect(backend.stats().writes).toBe(0);
      expect(await read('a', 'b', 'c')).toEqual(['a', 'b', 'c']);
      backend.complete();
      await backend.settled();
      expect(await read('a', 'b', 'c')).toEqual(['a', 'b', undefined]);
    });

    it('removes an unwanted key of an earlier process before all wanted keys are known', async () => {
      const first = start('one');
      first.backend.want(key('a'), wanted('a'));
      await first.backend.settled();
      await kill(first);
      const { backend } = start('one');
      backend.want(key('a'), null);
      await backend.settled();
      expect(await read('a')).toEqual([undefined]);
    });

    it('does not change the keys of other owners and programs', async () => {
      const [one, two] = [start('one'), start('two')];
      one.backend.want(key('a'), wanted('a'));
      two.backend.want(key('b'), wanted('b'));
      await world.putByOtherProgram(key('c'), 'c');
      await Promise.all([one.backend.settled(), two.backend.settled()]);
      one.backend.want(key('c'), null);
      one.backend.complete();
      await one.backend.settled();
      await close(one, 'withdraw');
      expect(await read('a', 'b', 'c')).toEqual([undefined, 'b', 'c']);
      await world.removeByOtherProgram(key('c'));
    });

    it('leaves a key to another program, warns once, and writes the key when it is free', async () => {
      const warnings: string[] = [];
      const log = createLog('warn', { write: (line: string) => void warnings.push(line) });
      const { backend } = start('one', { log });
      await world.putByOtherProgram(key('a'), 'theirs');
      backend.want(key('a'), wanted('ours'));
      backend.want(key('b'), wanted('b'));
      await backend.settled();
      backend.want(key('a'), wanted('ours again'));
      await backend.settled();
      expect(await read('a', 'b')).toEqual(['theirs', 'b']);
      expect(backend.stats().foreign).toEqual([key('a')]);
      expect(warnings.filter((line) => line.includes(key('a')))).toHaveLength(1);
      await world.removeByOtherProgram(key('a'));
      await expect.poll(() => read('a'), { timeout: 10_000 }).toEqual(['ours again']);
      await backend.settled();
      expect(backend.stats().foreign).toEqual([]);
    });

    it('does not remove a key of another program when the registrator no longer wants that key', async () => {
      const { backend } = start('one');
      await world.putByOtherProgram(key('a'), 'theirs');
      backend.want(key('a'), wanted('ours'));
      await backend.settled();
      backend.want(key('a'), null);
      await backend.settled();
      expect(await read('a')).toEqual(['theirs']);
      expect(backend.stats().foreign).toEqual([]);
      await world.removeByOtherProgram(key('a'));
    });

    it('overwrites the key of another program if the option overwrite is set', async () => {
      const { backend } = start('one');
      await world.putByOtherProgram(key('a'), 'theirs');
      backend.want(key('a'), wanted('ours', { overwrite: true }));
      await backend.settled();
      expect(await read('a')).toEqual(['ours']);
      expect(backend.stats().foreign).toEqual([]);
      backend.want(key('a'), null);
      await backend.settled();
      expect(await read('a')).toEqual([undefined]);
    });

    it('removes all keys, also those of an earlier process, when it is closed in the mode withdraw', async () => {
      const first = start('one');
      first.backend.want(key('a'), wanted('a'));
      await first.backend.settled();
      await kill(first);
      const second = start('one');
      second.backend.want(key('b'), wanted('b'));
      await second.backend.settled();
      await close(second, 'withdraw');
      expect(await read('a', 'b')).toEqual([undefined, undefined]);
      second.backend.want(key('c'), wanted('c'));
      await delay(100);
      expect(await read('c')).toEqual([undefined]);
    });

    it('keeps all keys for the next process when it is closed in the mode hand-over', async () => {
      const first = start('one');
      first.backend.want(key('a'), wanted('a'));
      await first.backend.settled();
      await close(first, 'hand-over');
      expect(await read('a')).toEqual(['a']);
      const { backend } = start('one');
      backend.want(key('a'), wanted('a'));
      await backend.settled();
      expect(backend.stats().writes).toBe(0);
    });

    it('writes, takes over and removes hundreds of keys', async () => {
      const names = Array.from({ length: 300 }, (_, index) => `n${String(index)}`);
      const first = start('one');
      for (const one of names) first.backend.want(key(one), wanted(one));
      expect(first.backend.stats()).toMatchObject({ wanted: 300 });
      await first.backend.settled();
      expect(await read(...names)).toEqual(names);
      await kill(first);
      const second = start('one');
      for (const one of names.slice(1)) second.backend.want(key(one), wanted(one));
      second.backend.complete();
      await second.backend.settled();
      expect(second.backend.stats().writes).toBe(1);
      await close(second, 'withdraw');
      expect(await read(...names)).toEqual(names.map(() => undefined));
    });

    it('waits until the store has started, and then writes the wanted keys', async () => {
      await world.stopStore();
      const { backend } = start('one');
      backend.want(key('a'), wanted('a'));
      let isSettled = false;
      const settled = backend.settled().then(() => (isSettled = true));
      await delay(600);
      expect(isSettled).toBe(false);
      await world.startStore();
      await settled;
      expect(await read('a')).toEqual(['a']);
    });

    it('applies all changes after an outage of the store', async () => {
      const { backend } = start('one');
      for (const one of ['a', 'b', 'c']) backend.want(key(one), wanted(one));
      await backend.settled();
      await world.stopStore();
      backend.want(key('b'), wanted('changed'));
      backend.want(key('c'), null);
      backend.want(key('d'), wanted('d'));
      await delay(600);
      await world.startStore();
      await backend.settled();
      await expect
        .poll(() => read('a', 'b', 'c', 'd'), { timeout: 10_000 })
        .toEqual(['a', 'changed', undefined, 'd']);
    });

    it('can be closed during an outage of the store', async () => {
      const first = start('one', { withdrawMs: 500 });
      first.backend.want(key('a'), wanted('a'));
      await first.backend.settled();
      await world.stopStore();
      await close(first, 'withdraw');
      await world.startStore();
      const { backend: again } = start('one');
      again.complete();
      await expect.poll(() => read('a'), { timeout: 10_000 }).toEqual([undefined]);
    });
  });
}
