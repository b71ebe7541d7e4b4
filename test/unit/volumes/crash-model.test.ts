import fc from 'fast-check';
import { afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { type AccessMode, accessModes } from '../../../src/config/values.js';
import type { FailPoint } from '../../../src/lib/fail-points.js';
import { createVolumeHost, ctx, type VolumeHost, type VolumeProcess } from '../../fakes/volume-host.js';
import { eventually } from '../../support/eventually.js';
import { runsOf, sampleOf } from '../../support/exhaustive.js';

let host: VolumeHost;
let accessMode: AccessMode;

beforeEach(() => {
  host = createVolumeHost(accessMode);
});

afterEach(async () => {
  await host.close();
});

/** The life of a volume, in this order. */
const operations = ['create', 'mount', 'second mount', 'unmount', 'last unmount', 'remove'] as const;
type Operation = (typeof operations)[number];

const run: Record<Operation, (process: VolumeProcess) => Promise<unknown>> = {
  create: ({ service }) => service.create(ctx, 'db', { size: '1G' }),
  mount: ({ service }) => service.mount(ctx, 'db', 'm1'),
  'second mount': ({ service }) => service.mount(ctx, 'db', 'm2'),
  unmount: ({ service }) => service.unmount(ctx, 'db', 'm1'),
  'last unmount': ({ service }) => service.unmount(ctx, 'db', 'm2'),
  remove: ({ service }) => service.remove(ctx, 'db'),
};

/** Fail points that each operation must pass. */
const expected: Record<Operation, readonly FailPoint[]> = {
  create: ['before createReplica', 'before updateTarget', 'before markReady'],
  mount: [
    'before acquireAttachment',
    'before attachDevice',
    'before formatIfBlank',
    'before mountFileSystem',
  ],
  'second mount': ['before count add'],
  unmount: ['before count drop'],
  'last unmount': ['before unmountFileSystem', 'before detachDevice', 'before releaseAttachment'],
  remove: ['before removeTarget', 'before deleteReplica', 'before deleteRecords'],
};

async function pointsOf(operation: Operation): Promise<FailPoint[]> {
  const other = createVolumeHost(accessMode);
  try {
    const process = await other.start();
    const points: FailPoint[] = [];
    for (const step of operations) {
      other.atPoint = (point) => {
        if (step === operation) points.push(point);
        return false;
      };
      await process.call(() => run[step](process));
      if (step === operation) break;
    }
    return points;
  } finally {
    await other.close();
  }
}

/**
 * Kills the process at its n-th fail point from now. Resolves when it has died, or when the operation ended
 * before that.
 */
async function runUntilDeath(
  process: VolumeProcess,
  operation: Operation,
  at: number,
): Promise<'died' | 'ended'> {
  let left = at;
  host.atPoint = () => left-- === 0;
  const ended = process.call(() => run[operation](process)).then(() => 'ended' as const);
  const result = await Promise.race([ended, process.died.then(() => 'died' as const)]);
  host.atPoint = null;
  return result;
}

function expectNothing(keys: readonly string[]): void {
  const { backing, targets, devices, mounts } = host.plane.world;
  expect(backing.size).toBe(0);
  expect(targets.size).toBe(0);
  expect(devices.size).toBe(0);
  expect(mounts.size).toBe(0);
  expect(keys).toEqual([]);
}

/** The engine does not repeat an unmount whose answer it missed. */
const isSentOnce = (operation: Operation) => operation === 'unmount' || operation === 'last unmount';

const idOf = async (process: VolumeProcess) => (await process.service.get(ctx, 'db')).status.id;

/**
 * Runs all operations while the process dies at the given points. Retries each operation until it succeeds,
 * except unmounts.
 */
async function live(deaths: ReadonlyMap<Operation, readonly number[]>): Promise<void> {
  let process = await host.start();
  let id: unknown;
  const held = new Set<string>();
  host.users = () => [...held];
  const doIt = async (operation: Operation): Promise<void> => {
    let done = false;
    for (const at of deaths.get(operation) ?? []) {
      done = (await runUntilDeath(process, operation, at)) === 'ended';
      if (done) break;
      process = await host.start();
      const { upkeep } = process;
      await process.call(() => upkeep.reconcile(ctx));
      done = isSentOnce(operation);
      if (done) break;
    }
    if (!done) await process.call(() => run[operation](process));
    if (operation === 'create') id = await idOf(process);
    if (operation !== 'remove') {
      expect(await idOf(process), `after ${operation}`).toBe(id);
      expect(host.plane.world.backing.size).toBe(1);
      if (operation !== 'create') expect(host.plane.world.formatted.get(String(id))).toBe('ext4');
    }
    if (held.size > 0) expect(host.plane.world.mounts.size, `mounted after ${operation}`).toBe(1);
  };
  await doIt('create');
  await doIt('mount');
  held.add('m1');
  await doIt('second mount');
  held.add('m2');
  held.delete('m1');
  await doIt('unmount');
  expect(host.plane.world.mounts.size).toBe(1);
  held.delete('m2');
  await doIt('last unmount');
  // The timer removes stale counts of interrupted mounts and unmounts.
  const { upkeep } = process;
  await process.call(() => upkeep.reconcile(ctx));
  const { mounts, devices, targets } = host.plane.world;
  expect(mounts.size).toBe(0);
  expect(devices.size).toBe(0);
  expect(targets.get(String(id))?.admit).toBeNull();
  expect((await process.service.get(ctx, 'db')).status.attachedTo).toBe('');
  await doIt('remove');
  const last = process;
  await last.call(() => last.upkeep.reconcile(ctx));
  expectNothing(await host.storedKeys());
}

describe.each(accessModes)('a process that dies (access: %s)', (mode) => {
  beforeAll(() => {
    accessMode = mode;
  });

  it.each(operations)(
    'at any point of %s is followed by one that completes the operation and leaves nothing behind',
    async (operation) => {
      const points = await pointsOf(operation);
      expect(points).toEqual(expect.arrayContaining([...expected[operation]]));
      for (const [at, point] of sampleOf([...points.entries()])) {
        await live(new Map([[operation, [at]]])).catch((reason: unknown) => {
          throw new Error(`killed ${point} (the ${String(at)}th of ${operation})`, { cause: reason });
        });
        // A file operation of the dead process may finish after the next process has cleaned up. A later
        // process then removes the file. The running process may also be replacing its cache at this moment.
        await host.start();
        await eventually(async () => {
          if (host.leftFiles().length > 0) await host.start();
          expect(host.leftFiles(), `killed ${point} of ${operation}`).toEqual([]);
        });
        await host.close();
        host = createVolumeHost(accessMode);
      }
    },
  );

  it.each([
    ['create', 'after record cache', 'ready'],
    ['remove', 'before removeTarget', null],
  ] as const)(
    'in a %s (%s) is followed by a start that completes the operation without another call',
    async (operation, point, state) => {
      const first = await host.start();
      if (operation === 'remove') await first.call(() => run.create(first));
      host.atPoint = (reached) => reached === point;
      void first.call(() => run[operation](first));
      await first.died;
      host.atPoint = null;
      const next = await host.start();
      await next.call(() => next.upkeep.reconcile(ctx, 'urgent'));
      const found = next.service.inspectAll().map(({ status }) => status.state);
      expect(found).toEqual(state === null ? [] : [state]);
      if (state === null) expectNothing(await host.storedKeys());
    },
  );

  it('repeatedly at any point does not prevent the operations from succeeding', async () => {
    const deaths = fc.array(
      fc.tuple(fc.constantFrom(...operations), fc.array(fc.nat(40), { maxLength: 3 })),
      {
        maxLength: 5,
      },
    );
    await fc.assert(
      fc.asyncProperty(deaths, async (where) => {
        await live(new Map(where));
        await host.close();
        host = createVolumeHost(accessMode);
      }),
      { numRuns: runsOf(40) },
    );
  });
});
