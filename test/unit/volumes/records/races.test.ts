/**
 * Each write to the records of a volume, when another host writes between its decision and its transaction.
 */
import { describe, expect, it } from 'vitest';
import { cephPoolRecord } from '../../../../src/cluster/state/ceph-pool-record.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import type { Reservation, VolumeRecord } from '../../../../src/cluster/state/records.js';
import type { VolumeRecords } from '../../../../src/volumes/records/volume-records.js';
import {
  attachmentIs,
  attachmentOf,
  BareHost,
  DB,
  ID,
  nodeExists,
  SHARED_POOL,
  volumeIs,
  type Writes,
} from '../../../fakes/bare-host.js';
import { ctx } from '../../../fakes/volume-host.js';
import { readyVolumeWith } from '../../../fakes/volume.js';

const reservation = (operation: string, hold: Reservation['hold']): Reservation => ({
  operation,
  kind: 'move',
  node: 'two',
  hold,
});
const ofTwo = attachmentOf('two');
const { replicas: onLostHost } = readyVolumeWith({ node: 'lost' });

const inCeph: VolumeRecord = {
  ...DB,
  replicas: [{ ...DB.replicas[0], node: null, controller: 'one', pool: SHARED_POOL }],
};

function cephPoolIs(rbdPool: string): Writes {
  const access = { fsid: '', monitors: ['10.0.0.1'], user: 'docker', secret: 'A'.repeat(40) };
  const record = cephPoolRecord.encode({ schema: 1, name: SHARED_POOL, rbdPool, namespace: '', ...access });
  return { [keys.cephPool(SHARED_POOL)]: record };
}

/** What other hosts can write. Each changes one key, so that each comparison is tested alone. */
const RIVALS = {
  'an attachment': attachmentIs(attachmentOf('three', 2)),
  'another volume with its name': volumeIs({ id: 'v222222222' }),
  'an exclusive hold': volumeIs({ reservation: reservation('other', 'exclusive') }),
  'a removal': volumeIs({ status: 'removing' }),
  'the end of its creation': volumeIs({ status: 'ready' }),
  'a volume with its new name': { [keys.volume('renamed')]: '{}' },
  'another Ceph pool with the name of its pool': cephPoolIs('other'),
  'a teardown': { [keys.teardown]: '{}' },
  'the heartbeat of its user': { [keys.alive('two')]: '{}' },
  'the heartbeat of its host': { [keys.alive('lost')]: '{}' },
  'the record of its host': nodeExists('lost'),
  'the address of its host': { [keys.peer('lost')]: '{}' },
} satisfies Record<string, Writes>;

interface Write {
  readonly title: string;
  readonly before?: readonly Writes[];
  readonly write: (records: VolumeRecords) => Promise<unknown>;
  readonly losesTo: readonly (keyof typeof RIVALS)[];
}

const WRITES: readonly Write[] = [
  {
    title: 'a creation',
    before: [{ [keys.volume('db')]: null }],
    write: (records) => records.insert(ctx, DB, null),
    losesTo: ['another volume with its name', 'a teardown'],
  },
  {
    title: 'a creation in Ceph',
    before: [{ [keys.volume('db')]: null }, cephPoolIs('rbd')],
    write: (records) => records.insert(ctx, inCeph, null),
    losesTo: ['another Ceph pool with the name of its pool'],
  },
  {
    title: 'giving up a creation',
    before: [volumeIs({ status: 'creating' })],
    write: (records) => records.abandon(ctx, DB),
    losesTo: ['the end of its creation', 'an attachment'],
  },
  {
    title: 'a change',
    write: (records) => records.change(ctx, DB, (now) => ({ ...now, formatted: false })),
    losesTo: ['another volume with its name'],
  },
  {
    title: 'the switch of a move',
    write: (records) => records.relocate(ctx, DB, null, (now) => ({ ...now, replicas: onLostHost })),
    losesTo: ['another volume with its name'],
  },
  {
    title: 'a rename',
    write: (records) => records.rename(ctx, DB, 'renamed'),
    losesTo: ['an attachment', 'an exclusive hold', 'a removal', 'a volume with its new name'],
  },
  {
    title: 'an exclusive hold',
    write: (records) => records.reservations.reserve(ctx, [DB], reservation('own', 'exclusive')),
    losesTo: ['an attachment', 'an exclusive hold', 'a removal', 'another volume with its name'],
  },
  {
    title: 'the end of a reservation',
    before: [volumeIs({ reservation: reservation('own', 'none') })],
    write: (records) => records.reservations.release(ctx, ['db'], 'own'),
    losesTo: ['an exclusive hold'],
  },
  {
    title: 'a removal',
    write: (records) => records.markRemoving(ctx, DB),
    losesTo: ['an attachment', 'an exclusive hold', 'another volume with its name'],
  },
  {
    title: 'an attachment',
    write: (records) => records.attach(ctx, 'db', 'one'),
    losesTo: ['an attachment', 'an exclusive hold', 'a removal', 'a teardown'],
  },
  {
    title: 'a takeover',
    before: [attachmentIs(ofTwo)],
    write: (records) => records.takeOver(ctx, 'db', 'one', ofTwo),
    losesTo: ['the heartbeat of its user', 'an attachment', 'a removal', 'a teardown'],
  },
  {
    title: 'a restored attachment',
    write: (records) => records.reattach(ctx, DB, attachmentOf('one', 2)),
    losesTo: ['an attachment', 'a removal', 'a teardown'],
  },
  {
    title: 'a release',
    before: [attachmentIs(attachmentOf('one'))],
    write: (records) => records.release(ctx, ID, 'one'),
    losesTo: ['an attachment'],
  },
  {
    title: 'a deletion',
    write: (records) => records.delete(ctx, DB),
    losesTo: ['another volume with its name'],
  },
  {
    title: 'a removal without the host of the data',
    before: [volumeIs({ replicas: onLostHost }), attachmentIs(ofTwo)],
    write: (records) => records.removeWithoutHost(ctx, DB, 'one'),
    losesTo: [
      'the heartbeat of its host',
      'the record of its host',
      'the address of its host',
      'the heartbeat of its user',
      'an attachment',
      'another volume with its name',
    ],
  },
];

async function readAll({ memory }: BareHost): Promise<Writes> {
  const { entries } = await memory.range(ctx, keys.root);
  return Object.fromEntries(entries.map(({ key, value }) => [key, value]));
}

describe.each(WRITES)('$title', ({ before = [], write, losesTo }) => {
  async function prepare() {
    const host = await BareHost.start();
    await host.write(...before);
    return { host, former: await readAll(host) };
  }

  it('is written without a rival', async () => {
    const { host, former } = await prepare();
    await write(host.records);
    expect(await readAll(host)).not.toEqual(former);
  });

  it.each(losesTo)('writes nothing after %s', async (rival) => {
    const { host, former } = await prepare();
    host.race(RIVALS[rival]);
    await Promise.allSettled([write(host.records)]);
    expect(await readAll(host)).toEqual({ ...former, ...RIVALS[rival] });
  });
});

it('creates no volume in a Ceph pool that another host has just removed, and says so', async () => {
  const host = await BareHost.start();
  await host.write({ [keys.volume('db')]: null }, cephPoolIs('rbd'));
  host.race({ [keys.cephPool(SHARED_POOL)]: null });
  await expect(host.records.insert(ctx, inCeph, null)).rejects.toMatchObject({ code: 'not_found' });
  expect(await host.volume()).toBeNull();
});

describe('a decision from records that this host knows to be outdated', () => {
  it.each<[string, Writes]>([
    ['a later attachment', attachmentIs(attachmentOf('three', 2))],
    ['a removal', volumeIs({ status: 'removing' })],
  ])('takes nothing over after %s', async (_what, later) => {
    const host = await BareHost.start();
    await host.write(attachmentIs(ofTwo), later);
    expect(await host.records.takeOver(ctx, 'db', 'one', ofTwo)).toBe(false);
  });

  it.each([{ id: 'v222222222' }, { status: 'removing' }, { epoch: 5 }] as const)(
    'restores no attachment after the change %j',
    async (change) => {
      const host = await BareHost.start();
      await host.write(volumeIs(change));
      expect(await host.records.reattach(ctx, DB, attachmentOf('one', 2))).toBe(false);
    },
  );

  it.each([{ id: 'v222222222', status: 'creating' }, { status: 'ready' }] as const)(
    'gives up no creation after the change %j',
    async (change) => {
      const host = await BareHost.start();
      await host.write(volumeIs({ status: 'creating' }));
      await host.writeUnseen(volumeIs(change));
      expect(await host.records.abandon(ctx, DB)).toBe(false);
    },
  );
});
