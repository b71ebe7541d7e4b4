/**
 * Which scheduled snapshots of a project go, and when. The project `shop` has the volumes `db` and `mail`.
 * Each snapshot is named by the day on which it was taken.
 */
import { beforeEach, describe, expect, it } from 'vitest';
import type { VolumeRecord } from '../../../../src/cluster/state/records.js';
import type { Snapshot } from '../../../../src/dataplane/pools/snapshots.js';
import { OwnEvents } from '../../../../src/docker/own-events.js';
import { AppError } from '../../../../src/errors.js';
import { parseSchedule } from '../../../../src/lib/time-schedule.js';
import type { ProjectDeps } from '../../../../src/services/projects/deps.js';
import type { Manifest, SavedVolume } from '../../../../src/services/projects/manifest.js';
import { removeExpired } from '../../../../src/services/projects/retention.js';
import { MemoryEngine } from '../../../fakes/memory-engine.js';
import { ctx } from '../../../fakes/volume-host.js';
import { stub } from '../../../support/stub.js';

const MIB = 2 ** 20;

let manifests: Manifest[];
/** The volumes that exist -> their snapshots. */
let parts: Map<string, Snapshot[]>;
let deps: ProjectDeps;

beforeEach(() => {
  manifests = [];
  parts = new Map([
    ['db', []],
    ['mail', []],
  ]);
  deps = stub<ProjectDeps>({
    engine: new MemoryEngine(),
    events: new OwnEvents(),
    records: stub<ProjectDeps['records']>({
      complete: true,
      trash: stub<ProjectDeps['records']['trash']>({ all: () => [] }),
      volumes: () => [...parts.keys()].map((name) => stub<VolumeRecord>({ name, id: name, status: 'ready' })),
      readableVolume: () => null,
      fetch: () => Promise.resolve(null),
    }),
    snapshots: stub<ProjectDeps['snapshots']>({
      list: (_ctx, volume) => Promise.resolve(parts.get(volume)!),
      remove(_ctx, volume, name) {
removePart(volume, name);
return Promise.resolve();
},
    }),
    files: stub<ProjectDeps['files']>({
      findState: () => Promise.resolve(null),
      list: () => Promise.resolve({ manifests, damaged: [] }),
      save: () => Promise.resolve(),
      delete: (_project, name) =>
        Promise.resolve(void (manifests = manifests.filter((one) => one.name !== name))),
    }),
  });
});

function removePart(volume: string, name: string): void {
  parts.set(
    volume,
    parts.get(volume)!.filter((one) => one.name !== name),
  );
}

/** Takes one snapshot a day. Each gives the MiB of each volume that the project has on that day. */
function take(...days: Record<string, number>[]): void {
  for (const sizes of days) {
    const day = manifests.length + 1;
    const name = String(day);
    for (const [volume, mib] of Object.entries(sizes))
      parts.get(volume)!.push(stub<Snapshot>({ name, project: 'shop', allocatedBytes: mib * MIB }));
    manifests.push(
      stub<Manifest>({
        project: 'shop',
        name,
        createdAt: new Date(Date.UTC(2026, 2, day)).toISOString(),
        kind: 'schedule',
        periods: ['daily'],
        state: 'complete',
        volumes: Object.keys(sizes).map((id) => stub<SavedVolume>({ id, name: id, isMounted: true })),
        networks: [],
        containers: [],
        deployment: stub<Manifest['deployment']>({ images: [] }),
      }),
    );
  }
}

const BOTH = { db: 10, mail: 10 };
const namesOf = (all: readonly { name: string }[] = []) => all.map(({ name }) => name).join(' ');

async function staying(schedule: string): Promise<string> {
  await removeExpired(ctx, deps, 'shop', parseSchedule(schedule)!);
  return namesOf(manifests);
}

it('removes those beyond the number from each volume', async () => {
  take(BOTH, BOTH, BOTH, BOTH);
  expect(await staying('daily:2')).toBe('3 4');
  expect([namesOf(parts.get('db')), namesOf(parts.get('mail'))]).toEqual(['3 4', '3 4']);
});

it.each<Partial<Manifest>>([
  { kind: 'manual' },
  { kind: 'update' },
  { kind: 'rollback' },
  { state: 'draft' },
])('neither removes nor counts one with %j', async (fields) => {
  take(BOTH, BOTH, BOTH, BOTH, BOTH);
  manifests = manifests.map((one) => (['1', '5'].includes(one.name) ? { ...one, ...fields } : one));
  expect(await staying('daily:2')).toBe('1 3 4 5');
});

it('leaves the snapshot of another project that has the same name', async () => {
  take(BOTH, BOTH);
  parts.set(
    'mail',
    parts.get('mail')!.map((one) => (one.name === '1' ? { ...one, project: 'blog' } : one)),
  );
  expect(await staying('daily:1')).toBe('2');
  expect(namesOf(parts.get('mail'))).toBe('1 2');
});

describe.each([
  ['db', 'mail'],
  ['mail', 'db'],
])('for volume %s', (volume, other) => {
  it('keeps the newest snapshot that has its part', async () => {
    take(BOTH, BOTH, BOTH, BOTH);
    for (const name of ['3', '4']) removePart(volume, name);
    expect(await staying('daily:1')).toBe('2 4');
  });

  it('keeps those around the day on which it was emptied', async () => {
    const emptied = { [volume]: 0, [other]: 10 };
    take(BOTH, BOTH, emptied, emptied, emptied);
    expect(await staying('daily:1')).toBe('2 3 5');
  });

  it('keeps the last one before it has left the project', async () => {
    take(BOTH, BOTH, { [other]: 10 }, { [other]: 10 });
    expect(await staying('daily:1')).toBe('2 4');
  });

  it('keeps none once it is gone for good', async () => {
    take(BOTH, BOTH, { [other]: 10 });
    parts.delete(volume);
    expect(await staying('daily:1')).toBe('3');
  });

  it('keeps all that it may have while the records are incomplete', async () => {
    take(BOTH, BOTH, { [other]: 10 }, { [other]: 10 });
    parts.delete(volume);
    Object.assign(deps.records, { complete: false });
    expect(await staying('daily:1')).toBe('1 2 4');
  });

  it('removes nothing while its host is down', async () => {
    take({ [other]: 10 }, BOTH, BOTH);
    const down = new AppError('unavailable', 'the host is down');
    deps.snapshots.list = (_ctx, name) =>
      name === volume ? Promise.reject(down) : Promise.resolve(parts.get(name)!);
    await expect(staying('daily:1')).rejects.toBe(down);
    expect(namesOf(manifests)).toBe('1 2 3');
  });
});
