/**
 * When a host deletes, keeps or takes back what a move has left. Host one had the volume, and host two is its
 * successor.
 */
import { beforeEach, describe, expect, it, vi } from 'vitest';
import { AppError } from '../../../../src/errors.js';
import type { Link } from '../../../../src/cluster/link/link.js';
import { MoveLeftovers } from '../../../../src/services/moves/leftovers.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import type { ReplicaRecord, Reservation } from '../../../../src/cluster/state/records.js';
import {
  BareHost,
  DB,
  ID,
  SHARED_POOL,
  volumeIs,
  volumeIsInTrash,
  type Writes,
} from '../../../fakes/bare-host.js';
import type { FakeIncoming } from '../../../fakes/transfers.js';
import { ctx } from '../../../fakes/volume-host.js';
import { stub } from '../../../support/stub.js';
import type { Core } from '../../../../src/services/core.js';

const OTHER_ID = 'v222222222';
const replica = (node: string, more: Partial<ReplicaRecord> = {}) => ({ ...DB.replicas[0], node, ...more });
const former = replica('one', { state: 'deleting' });
const accepted = replica('two', { generation: 2 });
const inCutover = replica('two', { generation: 2, state: 'cutover' });
const reservation: Reservation = { operation: 'move', kind: 'move', node: 'one', hold: 'exclusive' };
const noVolume: Writes = { [keys.volume('db')]: null };

let host: BareHost;
let leftovers: MoveLeftovers;
/** Awaited when this host asks another one to settle. */
let whenAsked: (node: string, request: unknown) => Promise<unknown>;
let isBeingTakenDown: boolean;

beforeEach(async () => {
  isBeingTakenDown = false;
  whenAsked = () => Promise.resolve();
  host = await BareHost.start({ isBeingTakenDown: () => isBeingTakenDown });
  const link = stub<Link>({
    request: (_ctx, node, route, request) => whenAsked(node, request).then(() => route.output.parse(null)),
  });
  leftovers = new MoveLeftovers(stub<Core>({ ...host.deps, duplicate: stub(host.duplicate), link }));
});

function mark(successor = { node: 'two', pool: 'default', generation: 2 }, volumeId = ID): void {
  host.world.moved.set(volumeId, { mark: { pool: 'default', volumeId, successor }, sizeBytes: 2 ** 30 });
}

async function settle(): Promise<'marked' | 'in use' | 'deleted'> {
  await leftovers.settle(ctx, DB);
  if (host.world.moved.has(ID)) return 'marked';
  return host.world.backing.has(ID) ? 'in use' : 'deleted';
}

describe('marked data', () => {
  beforeEach(() => {
    mark();
  });

  it('is deleted with its record once the successor is accepted, and no other marked data', async () => {
    mark(undefined, OTHER_ID);
    const receiving = replica('one', { pool: 'fast', state: 'creating' });
    const elsewhere = replica('three', { state: 'deleting' });
    await host.write(volumeIs({ replicas: [accepted, former, receiving, elsewhere] }));
    expect(await settle()).toBe('deleted');
    expect((await host.volume())?.replicas).toEqual([accepted, receiving, elsewhere]);
    expect(host.world.moved.has(OTHER_ID)).toBe(true);
  });

  it.each<[string, Writes]>([
    ['the successor is not accepted', volumeIs({ reservation, replicas: [inCutover, former] })],
    ['the records name an earlier generation', volumeIs({ replicas: [replica('three'), former] })],
    ['the volume arrives on a third host', volumeIs({ replicas: [{ ...inCutover, node: 'three' }, former] })],
    ['its move has not switched yet', volumeIs({ reservation })],
    ['another volume has its name', volumeIs({ id: OTHER_ID, replicas: [accepted] })],
  ])('stays with its record while %s', async (_why, records) => {
    mark(undefined, OTHER_ID);
    await host.write(volumeIs({ replicas: [accepted, former] }));
    await host.writeUnseen(records);
    const before = await host.volume();
    expect(await settle()).toBe('marked');
    expect(await host.volume()).toEqual(before);
    expect(host.world.moved.size).toBe(2);
  });

  it('stays while the host of the successor is unavailable, or removed', async () => {
    await host.write(volumeIs({ replicas: [accepted, former] }));
    host.unavailableMs.set('two', 1);
    expect(await settle()).toBe('marked');
    host.unavailableMs.clear();
    await host.write({ [keys.node('two')]: null });
    expect(await settle()).toBe('marked');
  });

  it('stays while another host has the ID of this one', async () => {
    await host.write(volumeIs({ replicas: [accepted, former] }));
    host.duplicate.host = 'clone';
    await expect(settle()).rejects.toMatchObject({ code: 'conflict' });
    expect(host.world.moved.has(ID)).toBe(true);
  });

  it('stays if its volume has no record', async () => {
    await host.write(noVolume);
    await leftovers.tidy(ctx);
    expect(host.world.moved.has(ID)).toBe(true);
  });

  it.each([
    ['goes once the trash has its successor', accepted, 0, false],
    ['stays if the trash has an earlier generation', replica('two'), 0, true],
    ['stays while the host with the trash is unavailable', accepted, 1, true],
  ])('of a removed volume %s', async (_what, trashed, unavailableMs, isKept) => {
    await host.write(volumeIsInTrash({ replicas: [trashed] }));
    host.unavailableMs.set('two', unavailableMs);
    await leftovers.tidy(ctx);
    expect(host.world.moved.has(ID)).toBe(isKept);
  });

  it('is taken back with a higher generation if the move has given up', async () => {
    await host.write(volumeIs({ replicas: [inCutover, former] }));
    await settle();
    expect((await host.volume())?.replicas).toMatchObject([{ node: 'one', state: 'cutover', generation: 3 }]);
  });

  it('is not taken back if the successor is accepted first', async () => {
    await host.write(volumeIs({ replicas: [inCutover, former] }));
    host.race(volumeIs({ replicas: [accepted, former] }));
    await settle();
    expect((await host.volume())?.replicas[0]).toEqual(accepted);
  });
});

it('keeps the record of the old replica until the successor is accepted, even without its data', async () => {
  await host.write(volumeIs({ reservation, replicas: [inCutover, former] }));
  await settle();
  expect((await host.volume())?.replicas).toHaveLength(2);
});

describe('a mark of which the records know nothing', () => {
  it('is removed after all other hosts have answered', async () => {
    mark();
    const asked = new Map<string, unknown>();
    whenAsked = (node, request) => Promise.resolve(asked.set(node, request));
    expect(await settle()).toBe('in use');
    // Without its pool, the successor cannot know whether it has accepted the volume.
    expect(Object.fromEntries(asked)).toEqual({
      two: { id: ID, name: 'db', pool: 'default' },
      three: { id: ID, name: 'db' },
    });
  });

  it('stays while any host does not answer', async () => {
    mark();
    whenAsked = (node) =>
      node === 'three' ? Promise.reject(new AppError('unavailable', 'silent')) : Promise.resolve();
    await expect(settle()).rejects.toThrow('silent');
    expect(host.world.moved.has(ID)).toBe(true);
  });

  it.each([
    ['claims the volume', volumeIs({ replicas: [accepted] })],
    ['creates another volume with its name', volumeIs({ id: OTHER_ID })],
  ])('stays if a host %s meanwhile', async (_what, records) => {
    mark();
    const unmark = vi.spyOn(host.plane.pool.moveMarks, 'unmark');
    whenAsked = () => host.writeUnseen(records);
    await settle();
    expect(unmark).not.toHaveBeenCalled();
  });

  it('stays while the disk of its successor on this host is missing', async () => {
    mark({ node: 'one', pool: 'fast', generation: 2 });
    Object.assign(host.world, { emptyPool: true, hasOwnDisk: true });
    await expect(settle()).rejects.toThrow('the disk of pool fast is not mounted');
    expect(host.world.moved.has(ID)).toBe(true);
  });

  it.each([
    [1, 'in use'],
    [2, 'marked'],
  ])('with generation %i in the shared pool of its successor, is %s', async (generation, outcome) => {
    mark({ node: 'two', pool: SHARED_POOL, generation: 2 });
    host.plane.pool.moveMarks.readCutover = () => Promise.resolve({ node: 'two', generation });
    expect(await settle()).toBe(outcome);
  });
});

describe('received data', () => {
  const awaited = replica('one', { state: 'creating' });

  beforeEach(() => {
    host.world.incoming.set(ID, stub<FakeIncoming>({ pool: 'default' }));
  });

  it.each<[string, boolean, Writes]>([
    ['its move runs', true, volumeIs({ reservation, replicas: [accepted, awaited] })],
    ['the records have switched to it', true, volumeIs({ replicas: [{ ...inCutover, node: 'one' }] })],
    ['its move has ended', false, volumeIs({ replicas: [accepted, awaited] })],
    ['its volume is removed', false, noVolume],
  ])('when %s, is kept: %s', async (_when, isKept, records) => {
    await host.write(records);
    await leftovers.tidy(ctx);
    expect(host.world.incoming.has(ID)).toBe(isKept);
  });

  it('stays if only the cache lacks its volume', async () => {
    await host.write(noVolume);
    await host.writeUnseen({ [keys.target(ID)]: '{}' });
    await leftovers.tidy(ctx);
    expect(host.world.incoming.has(ID)).toBe(true);
  });

  it.each<[string, () => unknown]>([
    [
      'the cache is from before the start',
      () => vi.spyOn(host.records, 'current', 'get').mockReturnValue(false),
    ],
    ['another host has the ID of this one', () => (host.duplicate.host = 'clone')],
    ['the cluster is being taken down', () => (isBeingTakenDown = true)],
  ])('stays while %s', async (_when, cause) => {
    await host.write(noVolume);
    cause();
    await leftovers.tidy(ctx);
    expect(host.world.incoming.has(ID)).toBe(true);
  });
});
