import { beforeEach, expect, it, vi } from 'vitest';
import type { Ctx } from '../../../../src/context.js';
import type { HostInventory } from '../../../../src/cluster/inventory/inventory.js';
import { createLog } from '../../../../src/log.js';
import type { VolumeRecord } from '../../../../src/cluster/state/records.js';
import type { ConnectedDeps } from '../../../../src/volumes/connected-deps.js';
import { rejectIfOwned } from '../../../../src/volumes/requests/ownership.js';

const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
/** The request of the test has revision 10. The volume was created at revision 5. */
const REQUEST = 10;

interface Other {
  /** Volumes of its container `web`; null: the host has never reported. */
  readonly has: readonly string[] | null;
  /** The host answers the request: at once, never, or after some questions. */
  readonly answersAfter?: number;
  /** Revision since which the host is unavailable. */
  readonly goneAt?: number;
}

let here: string[];
let holder: string | undefined;
let reads: number;

beforeEach(() => {
  [here, holder, reads] = [[], undefined, 0];
});

function remove(others: Readonly<Record<string, Other>>, status = 'ready'): Promise<number> {
  const reportOf = ({ has, answersAfter = Infinity }: Other): HostInventory | null =>
    has === null
      ? null
      : {
          containers: [{ id: 'c1', name: 'web', image: 'nginx', volumes: has }],
          localVolumes: [],
          isCurrent: (request) => request === REQUEST && reads > answersAfter,
        };
  const deps = {
    node: 'self',
    engine: { volumeUsers: () => Promise.resolve(here) },
    records: {
      nodes: () => ['self', ...Object.keys(others)],
      nodeName: (node: string) => `host-${node}`,
      usedBy: () => holder,
      createdAt: () => 5,
    },
    liveness: {
      unavailableMs: (node: string) => (others[node]?.goneAt === undefined ? 0 : 1000),
      isStopped: () => false,
      isGoneSince: (node: string, revision: number) => (others[node]?.goneAt ?? Infinity) < revision,
    },
    inventory: {
      ask: () => Promise.resolve(REQUEST),
      read: (_ctx: Ctx, node: string) => {
        reads += 1;
        return Promise.resolve(reportOf(others[node]!));
      },
    },
  };
  // The casts: only these methods and fields are used.
  return rejectIfOwned(
    ctx,
    deps as unknown as ConnectedDeps,
    { id: 'v1', name: 'db', status } as VolumeRecord,
  );
}

it('a volume is free if every host has listed its containers after the request, and none has the volume', async () => {
  await expect(
    remove({ b: { has: ['other'], answersAfter: 0 }, c: { has: [], answersAfter: 3 } }),
  ).resolves.toBe(REQUEST);
  // Host b is read again, because it may have got a container meanwhile.
  expect(reads).toBe(6);
});

it('a container that was removed after the last report does not count', async () => {
  const b = { has: ['db'], answersAfter: 1 };
  const removed = remove({ b });
  b.has = [];
  await expect(removed).resolves.toBe(REQUEST);
});

it.each<[string, Readonly<Record<string, Other>>, RegExp]>([
  [
    'on a running host',
    { b: { has: ['db'], answersAfter: 1 } },
    /belongs to web on host host-b: remove the container first, even if it is stopped$/,
  ],
  [
    'on a host that is switched off',
    { b: { has: ['db'], goneAt: 7 } },
    /belongs to web on host host-b: .* Host host-b is unavailable: .* "docker openebs host rm host-b"/,
  ],
])('a volume of a container %s cannot be removed', async (_where, others, expected) => {
  await expect(remove(others)).rejects.toMatchObject({
    code: 'in_use',
    message: expect.stringMatching(expected) as string,
  });
});

it('the error names the host that uses the volume', async () => {
  holder = 'b';
  await expect(remove({ b: { has: ['db'], answersAfter: 0 } })).rejects.toThrow(
    'volume db is in use on host host-b',
  );
});

it('a volume of a container on this host cannot be removed', async () => {
  here = ['web', 'web'];
  await expect(remove({})).rejects.toThrow('volume db belongs to web: remove');
});

it.each<[string, Other]>([
  ['has lost its connection', { has: [], goneAt: 7 }],
  ['has never reported', { has: null, goneAt: 7 }],
])('an unavailable host that %s may have a container with the volume', async (_why, b) => {
  await expect(remove({ b })).rejects.toMatchObject({
    code: 'unavailable',
    message: expect.stringMatching(
      /a container on host host-b may have it.*"docker openebs host rm host-b"/,
    ) as string,
  });
  expect(reads).toBe(1);
});

it('an unavailable host has no container with a volume that was created later, or if it has stopped in good order', async () => {
  await remove({ b: { has: [], goneAt: 4 } });
  await remove({ b: { has: null, goneAt: 4 } });
  await remove({ b: { has: [], goneAt: 7, answersAfter: 0 } });
});

it('a running host that does not report prevents the removal', async () => {
  const clock = vi.spyOn(performance, 'now');
  let now = 0;
  clock.mockImplementation(() => (now += 4000));
  await expect(remove({ b: { has: [] } })).rejects.toThrow(
    /host host-b did not report its containers in time/,
  );
  clock.mockRestore();
});

it('a volume that was never ready has no containers', async () => {
  await remove({ b: { has: null } }, 'creating');
  expect(reads).toBe(0);
});
