/** What only a Ceph pool has to do: locks, the blocklist, other clusters, and rollbacks in place. */
import { setImmediate } from 'node:timers/promises';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { IDENTIFYING_BYTES } from '../../../../../src/dataplane/file-systems/identify.js';
import { CEPH_ERRNO, cephConfig, CephError } from '../../../../../src/dataplane/pools/ceph/client/ceph.js';
import { ForeignImage } from '../../../../../src/dataplane/pools/ceph/foreign-image.js';
import { LostDataError, type Pool, type Replica } from '../../../../../src/dataplane/pools/pool.js';
import type { Pass } from '../../../../../src/dataplane/pools/transfers.js';
import { AppError } from '../../../../../src/errors.js';
import { type FailPoint, hookFailPoints } from '../../../../../src/lib/fail-points.js';
import * as sleeping from '../../../../../src/lib/sleep.js';
import { ignore, labelOf } from '../../../../contract/snapshots-contract.js';
import { CEPH_POOL, ctx, type ModelImage, ModelRbd } from '../../../../fakes/rbd.js';
import { eventually } from '../../../../support/eventually.js';

const MIB = 2 ** 20;
const DAY_MS = 86_400_000;
const NINE_YEARS_SECONDS = 9 * 365 * 86_400;

const one: Replica = {
  pool: 'ceph',
  volumeId: 'v111111111',
  sizeBytes: 8 * MIB,
  generation: 1,
  isThick: false,
};
const other: Replica = { ...one, volumeId: 'v222222222' };
const clone: Replica = { ...one, volumeId: 'v333333333' };
/** `one` after its move to the pool `other`. */
const moved: Replica = { ...one, pool: 'other' };
const successor = { node: 'two', pool: 'default', generation: 2 };

let rbd: ModelRbd;
let pool: Pool;
/** That of `one`, whatever its name is. It has the snapshot `a`. */
let image: ModelImage;

async function take(replica: Replica, name: string): Promise<void> {
  rbd.imageOf(replica).text = name;
  await pool.snapshots.capture(ctx, replica, name, ignore);
  await pool.snapshots.commit(ctx, replica, labelOf(name));
}

beforeEach(async () => {
  rbd = new ModelRbd();
  pool = rbd.start();
  for (const replica of [one, other]) {
    await pool.create(ctx, replica, () => Promise.resolve(false));
    await take(replica, 'a');
    rbd.imageOf(replica).text = 'newest';
  }
  image = rbd.imageOf(one);
});

afterEach(() => {
  hookFailPoints(null);
  vi.restoreAllMocks();
});

function rollBack(kept = 'kept', on = pool, confirm?: () => Promise<void>): Promise<number> {
  return on.snapshots.rollBack(ctx, one, { name: 'a', kept: labelOf(kept), progress: ignore, confirm });
}

async function transfer(isLast: boolean, more: Partial<Pass> = {}) {
  return rbd.start('other').transfers.receive(ctx, moved, {
    offer: more.offer ?? (await pool.transfers.offer(ctx, one)),
    connect: (caller, part) => pool.transfers.send(caller, one, part),
    isLast,
    progress: ignore,
    ...more,
  });
}

const makeClone = (replica = clone) =>
  pool.snapshots.clone(ctx, replica, { origin: one, name: 'a', progress: ignore });
const namesOfSnapshots = async (replica = one) =>
  (await pool.snapshots.list(replica)).map(({ name }) => name);
const imageWith = (part: string) => [...rbd.images].find(([spec]) => spec.includes(part))?.[1];

async function expectRefusal(code: string, act: () => Promise<unknown>): Promise<void> {
  const before = structuredClone(rbd.images);
  await expect(act()).rejects.toMatchObject({ code });
  expect(rbd.images).toEqual(before);
  expect(rbd.blocklist).toEqual([]);
}

async function crashAt(point: FailPoint, act: () => Promise<unknown>): Promise<void> {
  hookFailPoints((reached) => (reached === point ? Promise.reject(new Error('crash')) : undefined));
  await expect(act()).rejects.toThrow('crash');
  hookFailPoints(null);
}

type Action = readonly [name: string, act: () => Promise<unknown>];

/** These take the data away from a writer. */
const REMOVALS: Action[] = [
  ['a deletion', () => pool.delete(one)],
  ['the trash', () => pool.trash(one, '')],
  ['a rollback', () => rollBack()],
  ['the mark of a move', () => pool.moveMarks.mark(one, successor)],
  [
    'the last pass of a move',
    () => pool.transfers.send(ctx, one, { sizeBytes: one.sizeBytes, finalGeneration: 1 }),
  ],
];
/** A writer can go on during these. */
const CHANGES: Action[] = [
  ['a growth', () => pool.grow(ctx, one, 16 * MIB)],
  ['the start of a snapshot', () => pool.snapshots.estimate(ctx, one)],
  ['the deletion of a snapshot', () => pool.snapshots.delete(ctx, one, 'a')],
  ['the note of a cutover', () => pool.moveMarks.noteCutover(one, successor)],
];

describe('the lock of a writer', () => {
  it.each(REMOVALS)('prevents %s', async (_name, act) => {
    Object.assign(image, { writer: 'alive', hasReader: true });
    await expectRefusal('in_use', act);
  });

  it.each(CHANGES)('stays during %s', async (_name, act) => {
    image.writer = 'alive';
    await act();
    expect(image.writer).toBe('alive');
  });

  it.each([...REMOVALS, ...CHANGES])(
    'survives %s if the writer is silent, but attached',
    async (_name, act) => {
      image.writer = 'dead';
      rbd.attached.add(one.volumeId);
      await expectRefusal('unavailable', act);
    },
  );

  it.each([...REMOVALS, ...CHANGES])(
    'is broken for years by %s if the writer is dead',
    async (_name, act) => {
      Object.assign(image, { writer: 'dead', hasReader: true });
      rbd.imageOf(other).writer = 'dead';
      rbd.attached.add(other.volumeId);
      await act();
      expect(rbd.blocklist.map((seconds) => seconds > NINE_YEARS_SECONDS)).toEqual([true]);
      expect(rbd.imageOf(other).writer).toBe('dead');
    },
  );

  it('is broken on a marked image, although a host has attached its successor', async () => {
    await pool.moveMarks.mark(one, successor);
    image.writer = 'dead';
    rbd.attached.add(one.volumeId);
    await pool.moveMarks.unmark(one);
    expect(rbd.imageOf(one).writer).toBeNull();
  });

  it('is broken for years by any client that the plugin configures', () => {
    const [, seconds] = /^rbd_blocklist_expire_seconds = (\d+)$/m.exec(cephConfig(CEPH_POOL)) ?? [];
    expect(Number(seconds)).toBeGreaterThan(NINE_YEARS_SECONDS);
  });
});

describe('a pool that another cluster has taken', () => {
  it.each<Action>([
    ...REMOVALS.slice(0, 3),
    ...CHANGES.slice(1, 3),
    ['the preparation of a rollback', () => pool.snapshots.prepareRollBack(ctx, one, 'a', ignore)],
    ['a purge', () => pool.purge(other)],
    ['a restore', () => pool.restore(other)],
    ['the offer of a move', () => pool.transfers.offer(ctx, one)],
    ['a move into it', () => transfer(false, { offer: { ...one, dataBytes: 0, snapshots: [] } })],
  ])('refuses %s', async (_name, act) => {
    await pool.trash(other, '');
    rbd.owner = 'theirs';
    await expectRefusal('conflict', act);
  });

  it('keeps the lock of a dead writer', async () => {
    image.writer = 'dead';
    rbd.owner = 'theirs';
    await expectRefusal('conflict', () => pool.grow(ctx, one, 16 * MIB));
  });
});

describe('a Ceph that holds back writes', () => {
  it.each<Action>([
    ['the trash', () => pool.trash(one, '')],
    ['a snapshot', () => pool.snapshots.estimate(ctx, one)],
    ['a rollback', () => pool.snapshots.exchangeClaim(ctx, one, 'a')],
    ['the preparation of a rollback', () => pool.snapshots.prepareRollBack(ctx, one, 'a', ignore)],
    ['the check for a file system', () => pool.readHead(one)],
    [
      'the deletion of a snapshot that a writer would carry out',
      () => pool.snapshots.delete(ctx, other, 'a'),
    ],
  ])('refuses %s', async (_name, act) => {
    rbd.imageOf(other).writer = 'alive';
    rbd.isFull = true;
    await expectRefusal('no_space', act);
  });

  it('still deletes what has no writer', async () => {
    rbd.isFull = true;
    await pool.snapshots.delete(ctx, one, 'a');
    await pool.delete(other);
    expect([...rbd.images.values()]).toMatchObject([{ snapshots: [] }]);
  });
});

describe('a Ceph that fails', () => {
  it.each<[string, string, () => Promise<unknown>]>([
    ['info', 'is no reason to create an image', () => pool.create(ctx, clone, () => Promise.resolve(true))],
    ['info', 'does not mean lost data', () => pool.verify(one)],
    ['ls', 'does not mean an empty trash', () => pool.findInTrash(one)],
    ['lock ls', 'does not mean that nobody writes', () => pool.delete(one)],
    ['snap ls', 'does not mean that there are no snapshots', () => pool.snapshots.list(one)],
    ['image-meta list', 'does not mean that there is no mark', () => pool.moveMarks.find(one)],
  ])('in "rbd %s" %s', async (failing, _name, act) => {
    rbd.before = (command) => (command === failing ? Promise.reject(new AppError('canceled', 'no')) : null);
    await expectRefusal('canceled', act);
  });

  it('does not let a volume look blank', async () => {
    const zeros = Buffer.from(`00000000:  ${'00 '.repeat(16)}\n`.repeat(256));
    for (const result of [
      { code: 1, stdout: zeros },
      { code: 0, stdout: zeros.subarray(0, 600) },
    ]) {
      vi.spyOn(rbd.ceph, 'run').mockResolvedValue({ ...result, stderr: '' });
      await expectRefusal('unavailable', () => pool.readHead(one));
    }
  });
});

describe('the creation of an image', () => {
  it.each([
    ['removes a name without a header', CEPH_ERRNO.EEXIST, ['create', 'rm', 'create']],
    ['removes nothing after another error', CEPH_ERRNO.EACCES, ['create']],
  ])('%s', async (_name, code, expected) => {
    const commands: string[] = [];
    rbd.before = (command) => {
      if (command !== 'info' && commands.push(command) === 1)
        throw new CephError(CEPH_POOL, { code, stderr: '' });
    };
    await Promise.allSettled([pool.create(ctx, clone, () => Promise.resolve(true))]);
    expect(commands).toEqual(expected);
  });

  it('keeps the data and the size of one that exists', async () => {
    await pool.create(ctx, { ...one, sizeBytes: 4 * MIB }, () => Promise.resolve(true));
    expect(rbd.imageOf(one)).toMatchObject({ text: 'newest', size: 8 * MIB });
  });

  it('keeps one that another host has created at the same time', async () => {
    const theirs = { ...image, snapshots: [] };
    rbd.before = (command, spec) =>
      command === 'create' && !rbd.images.has(spec) && rbd.images.set(spec, theirs);
    const commands = vi.spyOn(rbd.ceph, 'rbd');
    await pool.create(ctx, clone, () => Promise.resolve(true));
    expect(rbd.imageOf(clone)).toBe(theirs);
    expect(commands.mock.calls.map(([, , [command]]) => command)).not.toContain('rm');
  });
});

describe('the space of a pool', () => {
  const usageOf = (name: string, stored: number, more = {}) => ({
    name,
    stats: { stored, max_avail: 900, ...more },
  });

  it.each([
    ['is that of its own RBD pool', 1, [usageOf('another', 1), usageOf('docker', 100)], 900],
    ['ends at its quota', 1, [usageOf('docker', 100, { quota_bytes: 300 })], 200],
    [
      'is no reason to purge while Ceph does not know it',
      0,
      [usageOf('docker', 0, { max_avail: 0 })],
      2 ** 50,
    ],
  ])('%s', async (_name, totalBytes, pools, freeBytes) => {
    vi.spyOn(rbd.ceph, 'ask').mockResolvedValue({ stats: { total_bytes: totalBytes }, pools });
    expect(await pool.disk()).toMatchObject({ freeBytes });
  });

  it('is awaited after a purge, so that outdated figures cause no second one', async () => {
    rbd.sizeBytes = 100 * MIB;
    const before = await pool.disk();
    vi.spyOn(sleeping, 'sleep').mockImplementation(() => Promise.resolve(void (rbd.sizeBytes += MIB)));
    await pool.awaitRelease(ctx, { before, purgedBytes: 3 * MIB });
    expect(rbd.sizeBytes).toBe(103 * MIB);
  });
});

describe('the trash', () => {
  it('restores the newest data of a volume, and purges only that volume', async () => {
    await pool.trash(other, 'other');
    await pool.trash(one, 'older');
    await pool.create(ctx, one, () => Promise.resolve(false));
    await take(one, 'b');
    await pool.trash(one, 'newer');
    expect(await pool.findInTrash(one)).toMatchObject({ label: 'newer' });
    expect(await namesOfSnapshots()).toEqual(['b']);
    await pool.restore(one);
    await pool.purge(one);
    expect(rbd.imageOf(one).text).toBe('b');
    expect(await pool.listTrash()).toMatchObject([{ label: 'other' }]);
  });

  it('reports data that another host purges during a restore', async () => {
    await pool.trash(one, '');
    rbd.before = (command, spec) => command === 'rename' && rbd.images.delete(spec);
    await expect(pool.restore(one)).rejects.toBeInstanceOf(LostDataError);
  });

  it('lists data whose metadata is damaged, which nothing else accepts', async () => {
    await pool.trash(other, 'label');
    for (const damaged of rbd.images.values()) damaged.metadata['openebs.state'] = '{"generation":"x"}';
    expect(await pool.listTrash()).toMatchObject([{ label: null, hasData: true }]);
    await expectRefusal('conflict', () => pool.verify(one));
  });
});

describe('the deletion of a volume', () => {
  it('leaves the images of other programs, and of the same volume in another namespace', async () => {
    await transfer(true);
    for (const name of [`${rbd.specOf(one)}.mine`, `${rbd.specOf(one)}0`, 'docker/old-openebs-v111111111'])
      rbd.images.set(name, structuredClone(image));
    const kept = [...rbd.images.keys()].filter((spec) => spec !== rbd.specOf(one));
    await pool.delete(one);
    expect([...rbd.images.keys()]).toEqual(kept);
  });

  it('leaves a private copy to its backup', async () => {
    await pool.snapshots.capture(ctx, one, 'backup', ignore);
    const copy = await pool.snapshots.keepPrivate(ctx, one, 'backup');
    expect(image.snapshots).toHaveLength(1);
    await pool.delete(one);
    expect(imageWith('.private-')?.text).toBe('newest');
    await copy[Symbol.asyncDispose]();
    expect([...rbd.images.keys()]).toEqual([rbd.specOf(other)]);
  });
});

describe('a rollback', () => {
  it.each<FailPoint>(['before image rollback', 'after image rollback'])(
    'that is interrupted %s keeps writers out until it is repeated',
    async (point) => {
      await pool.grow(ctx, one, 16 * MIB);
      await crashAt(point, rollBack);
      // plugin/roles/lock.c reads this key.
      expect(image.metadata).toHaveProperty(['openebs.rollback']);
      await expectRefusal('conflict', () => pool.verify(one));
      expect(await rollBack('kept', rbd.start())).toBe(3);
      await pool.verify({ ...one, generation: 3 });
      expect(image).toMatchObject({
        text: 'a',
        size: 16 * MIB,
        snapshots: [{ text: 'a' }, { text: 'newest' }],
      });
      expect(rbd.imageOf(other).text).toBe('newest');
    },
  );

  it('is finished if only the opening of the image was missed', async () => {
    rbd.before = (command) => (command === 'image-meta remove' ? Promise.reject(new Error('crash')) : null);
    await expect(rollBack()).rejects.toThrow('crash');
    rbd.before = ignore;
    await pool.verify({ ...one, generation: await rollBack() });
  });

  it('takes its source away from a host that may still wake', async () => {
    const before = image.snapshots[0]!.name;
    await crashAt('before image rollback', rollBack);
    expect(image.snapshots[0]!.name).not.toBe(before);
    await rollBack();
    expect(image.snapshots[0]!.name).toBe(before);
  });

  it('does not open the image after its operation has gone to another host', async () => {
    const confirm = () => (image.text === 'a' ? Promise.reject(new Error('removed')) : Promise.resolve());
    await expect(rollBack('kept', pool, confirm)).rejects.toThrow('removed');
    await expectRefusal('conflict', () => pool.verify(one));
  });

  it('gives outdated data a generation after that of the records', async () => {
    const rollback = { name: 'a', kept: labelOf('kept'), progress: ignore };
    expect(await pool.snapshots.rollBack(ctx, { ...one, generation: 5 }, rollback)).toBe(6);
  });

  it.each<FailPoint>([
    'before image is closed for rollback',
    'before image rollback',
    'after image rollback',
  ])('whose host is suspended %s changes nothing after another host has repeated it', async (point) => {
    let isRemoved = false;
    hookFailPoints(async (reached) => {
      if (reached !== point) return;
      hookFailPoints(null);
      isRemoved = true;
      await rollBack('kept', rbd.start('ceph', 'two'));
      image.text = 'a week of orders';
      await pool.grow(ctx, { ...one, generation: 2 }, 16 * MIB);
    });
    const confirm = () => (isRemoved ? Promise.reject(new Error('removed')) : Promise.resolve());
    await expect(rollBack('late', pool, confirm)).rejects.toThrow();
    expect(image.text).toBe('a week of orders');
    await pool.verify({ ...one, generation: 3, sizeBytes: 16 * MIB });
  });

  it('that is refused does not open an image that an earlier one has left half done', async () => {
    await crashAt('after image rollback', rollBack);
    await expect(rollBack('second', pool, () => Promise.reject(new Error('removed')))).rejects.toThrow(
      'removed',
    );
    await expectRefusal('conflict', () => pool.verify(one));
  });

  it('of two volumes needs room for both', async () => {
    const prepare = (replica: Replica) => pool.snapshots.prepareRollBack(ctx, replica, 'a', ignore);
    // Each volume stores 4 MiB, and the pool wants 192 MiB to stay free.
    rbd.sizeBytes = (8 + 192 + 6) * MIB;
    await prepare(one);
    await prepare(one);
    await expectRefusal('no_space', () => prepare(other));
    await pool.snapshots.discardRollBack(one);
    await prepare(other);
    rbd.sizeBytes += 2 * MIB;
    await prepare(one);
  });
});

describe('snapshots', () => {
  it('are taken of no data that is outdated', async () => {
    const newer = { ...one, generation: 2 };
    await pool.snapshots.capture(ctx, one, 'b', ignore);
    await expectRefusal('conflict', () => pool.snapshots.estimate(ctx, newer));
    await expectRefusal('conflict', () => pool.snapshots.commit(ctx, newer, labelOf('b')));
    await expectRefusal('conflict', () => pool.snapshots.keepPrivate(ctx, newer, 'b'));
  });

  it('of two volumes can have the same name at the same time', async () => {
    for (const replica of [one, other]) await pool.snapshots.capture(ctx, replica, 'b', ignore);
    await pool.snapshots.discard(one, 'b');
    await pool.snapshots.commit(ctx, other, labelOf('b'));
    await pool.snapshots.delete(ctx, other, 'a');
    expect([await namesOfSnapshots(one), await namesOfSnapshots(other)]).toEqual([['a'], ['b']]);
    expect(image.snapshots).toHaveLength(1);
  });

  it('keep all their periods, which decide when they expire', async () => {
    for (const periods of [[], ['daily', 'weekly']]) {
      const label = labelOf(`with-${String(periods.length)}`, { periods });
      await pool.snapshots.capture(ctx, one, label.name, ignore);
      expect(await pool.snapshots.commit(ctx, one, label)).toMatchObject({ periods });
    }
  });

  it('let rbd finish a capture that was given up, and then delete only that one', async () => {
    const [caller, slowCeph] = [new AbortController(), Promise.withResolvers<undefined>()];
    const calls = vi.spyOn(rbd.ceph, 'rbd');
    const commands: string[] = [];
    rbd.before = (command) => {
      commands.push(command);
      if (caller.signal.aborted) return undefined;
      caller.abort();
      return slowCeph.promise;
    };
    const capturing = pool.snapshots.capture({ ...ctx, signal: caller.signal }, one, 'b', ignore);
    await expect(capturing).rejects.toMatchObject({ code: 'canceled' });
    expect(calls.mock.calls.map(([{ signal }]) => signal.aborted)).toEqual([false]);
    await pool.snapshots.capture(ctx, one, 'b', ignore);
    slowCeph.resolve(undefined);
    await eventually(() => {
      expect(commands).toContain('snap rm');
    });
    await pool.snapshots.commit(ctx, one, labelOf('b'));
    expect(image.snapshots).toHaveLength(2);
    expect(await namesOfSnapshots()).toEqual(['a', 'b']);
  });

  it('fail if their image or their capture is gone', async () => {
    await pool.snapshots.capture(ctx, one, 'b', ignore);
    image.snapshots.pop();
    await expectRefusal('not_found', () => pool.snapshots.commit(ctx, one, labelOf('b')));
    await expect(pool.snapshots.capture(ctx, clone, 'b', ignore)).rejects.toBeInstanceOf(LostDataError);
  });

  it('leave no image behind if a clone or a private copy fails', async () => {
    await crashAt('before clone rename', makeClone);
    await pool.snapshots.capture(ctx, one, 'b', ignore);
    vi.spyOn(rbd.jobs, 'run').mockResolvedValue({ code: 1, errors: ['no FUSE'] });
    await expect(pool.snapshots.keepPrivate(ctx, one, 'b')).rejects.toMatchObject({ code: 'unavailable' });
    expect(rbd.images.size).toBe(2);
  });

  it('are deleted by name, not by age', async () => {
    await take(one, 'b');
    await take(one, 'c');
    await pool.snapshots.delete(ctx, one, 'b');
    expect(await namesOfSnapshots()).toEqual(['a', 'c']);
  });

  it('give a clone neither the generation nor the rollback of its origin', async () => {
    image.metadata['owner'] = 'shop';
    await pool.grow(ctx, one, 16 * MIB);
    await crashAt('before image rollback', rollBack);
    await makeClone();
    expect(rbd.imageOf(clone).metadata).toEqual({ owner: 'shop' });
  });

  it('are cloned again after an interruption, and only within their pool', async () => {
    rbd.images.set(`${rbd.specOf(clone)}.draft`, { ...structuredClone(image), text: 'half' });
    await expectRefusal('invalid_argument', () => makeClone({ ...clone, pool: 'other' }));
    await makeClone();
    expect(rbd.imageOf(clone).text).toBe('a');
  });
});

describe('the sweep', () => {
  /** The model answers without timers, so the sweep has ended by the next turn of the event loop. */
  async function sweep(on: Pool): Promise<void> {
    await on.maintain(ctx, one);
    await setImmediate();
  }

  /** Leaves a capture and a private copy, both with this text. */
  async function leaveTemporaries(on: Pool, text: string): Promise<void> {
    image.text = text;
    for (const name of ['capture', 'copy']) await on.snapshots.capture(ctx, one, name, ignore);
    await on.snapshots.keepPrivate(ctx, one, 'copy');
    for (const found of rbd.images.values()) found.writer = null;
  }

  const textsOf = (all: Iterable<{ text: string }>) => Array.from(all, ({ text }) => text);

  it('deletes what an earlier process has left, and what another host has had for a week', async () => {
    const nowMs = Date.now();
    const clock = vi.spyOn(Date, 'now').mockReturnValue(nowMs - 8 * DAY_MS);
    await leaveTemporaries(rbd.start('ceph', 'two'), 'abandoned');
    await leaveTemporaries(pool, 'in use');
    clock.mockReturnValue(nowMs - 6 * DAY_MS);
    await leaveTemporaries(rbd.start('ceph', 'two'), 'of another host');
    clock.mockReturnValue(nowMs);
    await leaveTemporaries(rbd.start(), 'before a crash');
    image.text = 'live';
    image.snapshots.push({ name: 'the-administrator-1', size: MIB, text: 'foreign' });
    rbd.images.set(`${rbd.specOf(clone)}.deleted-1`, { ...image, snapshots: [], text: 'in the trash' });
    await sweep(pool);
    expect(textsOf(image.snapshots)).toEqual(['a', 'in use', 'of another host', 'foreign']);
    expect(textsOf(rbd.images.values())).toEqual([
      'live',
      'newest',
      'in use',
      'of another host',
      'in the trash',
    ]);
  });
});

describe('a move', () => {
  const adopt = () => rbd.start('other').transfers.adopt(ctx, moved);

  it('does not lose a snapshot of the administrator, but ignores a capture', async () => {
    await pool.snapshots.capture(ctx, one, 'b', ignore);
    expect((await pool.transfers.offer(ctx, one)).snapshots).toMatchObject([{ name: 'a' }]);
    image.snapshots.push({ name: 'monday', size: MIB, text: '' });
    await expectRefusal('conflict', () => pool.transfers.offer(ctx, one));
  });

  it.each<Action>([
    ['a rollback', () => rollBack()],
    ['another size', () => Promise.resolve((image.size *= 2))],
  ])('does not end with an offer from before %s', async (_name, change) => {
    const offer = await pool.transfers.offer(ctx, one);
    await change();
    await expect(transfer(true, { offer })).rejects.toMatchObject({ code: 'conflict' });
    await expectRefusal('not_found', adopt);
  });

  it('only reads its source, and tells the sender which pass is the last', async () => {
    const jobs = vi.spyOn(rbd.jobs, 'run');
    await transfer(true);
    const senders = jobs.mock.calls
      .map(([, { command }]) => command.join(' '))
      .filter((one) => one.includes(' send '));
    expect(senders).toEqual([
      expect.stringMatching(/"read-only":true.* off .* send live /),
      expect.stringMatching(/"read-only":true.* off .* send final /),
    ]);
  });

  it('marks its source only after the sender has ended', async () => {
    const run = rbd.jobs.run.bind(rbd.jobs);
    const ended = Promise.withResolvers<undefined>();
    vi.spyOn(rbd.jobs, 'run').mockImplementation((caller, job) =>
      run(caller, job).finally(() => ended.promise),
    );
    await pool.transfers.send(ctx, one, { sizeBytes: one.sizeBytes });
    const marking = pool.moveMarks.mark(one, successor);
    await setImmediate();
    expect(await pool.moveMarks.find(one)).toBeNull();
    ended.resolve(undefined);
    await marking;
  });

  it('fails if its job cannot open the image', async () => {
    vi.spyOn(rbd.jobs, 'run').mockResolvedValue({ code: 1, errors: ['no FUSE'] });
    await expect(transfer(true)).rejects.toMatchObject({ code: 'unavailable' });
    await expectRefusal('not_found', adopt);
  });

  it('gives a snapshot from before a growth its own size', async () => {
    await pool.grow(ctx, one, 16 * MIB);
    await transfer(true);
    expect(imageWith('.incoming')).toMatchObject({
      size: 16 * MIB,
      snapshots: [{ size: 8 * MIB, text: 'a' }],
    });
  });

  it('sends no outdated data', async () => {
    const newer = { ...one, generation: 2 };
    await expectRefusal('conflict', () => pool.transfers.offer(ctx, newer));
    await expectRefusal('conflict', () => pool.transfers.send(ctx, newer, { sizeBytes: one.sizeBytes }));
  });

  it('is not complete if a snapshot has vanished on the way', async () => {
    hookFailPoints((point) => {
      if (point === 'before end of transfer pass') imageWith('.incoming')!.snapshots = [];
      return undefined;
    });
    await expect(transfer(true)).rejects.toMatchObject({ code: 'unavailable' });
    await expectRefusal('not_found', adopt);
  });

  it('waits for the receiver of an earlier pass', async () => {
    await transfer(true);
    imageWith('.incoming')!.writer = 'alive';
    await expectRefusal('unavailable', () => transfer(true));
    await expectRefusal('in_use', adopt);
  });

  it('does not go into a pool that has the volume in its trash', async () => {
    const destination = rbd.start('other');
    await destination.create(ctx, moved, () => Promise.resolve(false));
    await destination.trash(moved, '');
    await expectRefusal('conflict', () => transfer(false));
  });

  it('never lowers the generation when it takes its mark back', async () => {
    await pool.grow(ctx, one, 16 * MIB);
    await pool.moveMarks.mark(one, successor);
    await pool.moveMarks.unmark(one);
    await pool.verify({ ...one, generation: 2 });
  });
});

describe('the import of an image', () => {
  const foreign = () => new ForeignImage(rbd.ceph, CEPH_POOL, 'theirs');

  beforeEach(() => {
    image = { ...image, text: '\0'.repeat(4096), features: ['layering'], metadata: {}, snapshots: [] };
    rbd.images.set('docker/theirs', image);
  });

  it.each<[string, string, Partial<ModelImage>]>([
    ['that a client has open', 'in_use', { hasReader: true }],
    [
      'with a protected snapshot',
      'in_use',
      { snapshots: [{ name: 'a', size: 1, text: '', protected: 'true' }] },
    ],
    ['without a file system, which the first mount would format', 'invalid_argument', {}],
  ])('refuses one %s', async (_name, code, facts) => {
    Object.assign(image, facts);
    await expectRefusal(code, () => foreign().examine(ctx));
  });

  it('finds the file system, the size and the generation of one', async () => {
    image.text = 'XFSB'.padEnd(IDENTIFYING_BYTES, '\0');
    image.metadata['openebs.state'] = '{"generation":3}';
    image.snapshots.push({ name: 'a', size: 1, text: '' });
    expect(await foreign().examine(ctx)).toMatchObject({ fs: 'xfs', sizeBytes: 8 * MIB, generation: 3 });
    image.features = [];
    await expectRefusal('invalid_argument', () => foreign().examine(ctx));
  });

  it('gives it the lock that keeps a second writer out, and replaces no volume', async () => {
    await expect(foreign().adopt(ctx, one.volumeId)).rejects.toMatchObject({ code: 'conflict' });
    await foreign().adopt(ctx, clone.volumeId);
    expect(rbd.imageOf(clone).features).toContain('exclusive-lock');
    expect(await foreign().exists(ctx)).toBe(false);
  });
});
