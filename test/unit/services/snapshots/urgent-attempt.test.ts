/** Urgent snapshots, on two hosts in memory. Host one takes them. */
import { beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { AppError } from '../../../../src/errors.js';
import type { FailPoint } from '../../../../src/lib/fail-points.js';
import type { UrgentSnapshot } from '../../../../src/services/snapshots/snapshot-service.js';
import { ShortageError } from '../../../../src/volumes/space/snapshot-space.js';
import { type Node, NODES } from '../../../fakes/services/snapshots/snapshot-cluster.js';
import { UndoCluster } from '../../../fakes/services/snapshots/undo-cluster.js';
import { ctx } from '../../../fakes/volume-host.js';
import { eventually } from '../../../support/eventually.js';

let cluster: UndoCluster;

beforeEach(async () => {
  cluster = await UndoCluster.start();
  for (const name of ['db', 'files']) {
    await cluster.create('one', name, `old ${name}`);
    await cluster.run('one', `${name}-app`, name);
  }
  await cluster.create('one', 'unused', 'old unused');
  onTestFinished(() => void vi.restoreAllMocks());
});

const worldOf = (node: Node) => cluster.hosts[node].plane.world;
const depsOf = (node: Node = 'one') => cluster.plugin(node).deps;
const idOf = (name: string) => depsOf().records.volume(name)!.id;
const savedIn = (name: string) =>
  (cluster.world.snapshots.get(idOf(name)) ?? []).map(({ data }) => data.content);

async function take(names = ['db', 'files'], onHeld: () => void = () => undefined): Promise<UrgentSnapshot> {
  const volumes = names.map((name) => ({ name, id: idOf(name) }));
  const request = { volumes, project: 'shop', name: 'update', onHeld };
  const urgent = await cluster.on('one', ({ snapshots }) =>
    Promise.resolve(snapshots.service.takeUrgent(ctx, request)),
  );
  onTestFinished(() => void urgent[Symbol.asyncDispose]());
  return urgent;
}

/** Holds the first work that reaches the point, until `open`. */
function holdAt(point: FailPoint) {
  const [reached, opened] = [Promise.withResolvers<undefined>(), Promise.withResolvers<undefined>()];
  cluster.hosts.one.duringPoint = (now) => {
    if (now !== point) return undefined;
    delete cluster.hosts.one.duringPoint;
    reached.resolve(undefined);
    return opened.promise;
  };
  const open = () => {
    opened.resolve(undefined);
  };
  return { reached: reached.promise, open };
}

function setMountTimeout(mountTimeoutMs: number): void {
  Object.assign(cluster.plugin('one').core, { mountTimeoutMs });
}

function expectNothingLeft(): void {
  for (const node of NODES) {
    expect([...worldOf(node).frozen.keys(), ...worldOf(node).captures.keys()]).toEqual([]);
    expect(['db', 'files', 'unused'].filter((name) => depsOf(node).pauses.isPaused(name))).toEqual([]);
  }
}

async function expectFailure(urgent: UrgentSnapshot, text: string): Promise<void> {
  await urgent.released;
  for (const node of NODES) expect(worldOf(node).frozen.size).toBe(0);
  await expect(urgent.commit()).rejects.toThrow(text);
  await urgent[Symbol.asyncDispose]();
  expectNothingLeft();
}

describe('an urgent snapshot', () => {
  it('does not wait for the lock of a volume that is in use', async () => {
    const done = Promise.withResolvers<undefined>();
    const locked = cluster.plugin('one').work.locks.run(ctx, 'db', () => done.promise);
    const urgent = await take();
    await urgent.commit();
    done.resolve(undefined);
    await locked;
    expect(savedIn('db')).toEqual(['old db']);
  });

  it('holds all writers before its first capture, and keeps the data of that moment', async () => {
    const whenHeld: number[] = [];
    const { captures, frozen } = worldOf('one');
    const urgent = await take(['db', 'files', 'unused'], () => whenHeld.push(frozen.size, captures.size));
    await urgent.released;
    expect(whenHeld).toEqual([2, 0]);
    expect([frozen.size, savedIn('db')]).toEqual([0, []]);
    await cluster.write('db', 'new');
    await urgent.commit();
    await urgent[Symbol.asyncDispose]();
    expect(['db', 'files', 'unused'].flatMap(savedIn)).toEqual(['old db', 'old files', 'old unused']);
    expect(await cluster.on('two', ({ snapshots }) => snapshots.service.list(ctx, 'db'))).toMatchObject([
      { name: 'update', kind: 'project', project: 'shop' },
    ]);
    expectNothingLeft();
  });

  it('freezes before any other work of the process has its turn', async () => {
    const order: string[] = [];
    const urgent = await cluster.on('one', ({ snapshots }) => {
      setImmediate(() => order.push('other work'));
      const volumes = ['db', 'files'].map((name) => ({ name, id: idOf(name) }));
      const request = { volumes, project: 'shop', name: 'update', onHeld: () => void order.push('held') };
      return Promise.resolve(snapshots.service.takeUrgent(ctx, request));
    });
    await urgent.released;
    await urgent[Symbol.asyncDispose]();
    expect(order[0]).toBe('held');
  });

  it('renews its pauses while a container waits for it, and stays valid after a late giveUp', async () => {
    const renew = vi.spyOn(depsOf().pauses, 'renew');
    const point = holdAt('before snapshot capture');
    const urgent = await take(['db']);
    await point.reached;
    const starting = cluster.run('one', 'new', 'db').then(() => cluster.write('db', 'new'));
    await eventually(() => {
      expect(renew.mock.calls.length).toBeGreaterThan(5);
    });
    point.open();
    await starting;
    await urgent.released;
    urgent.giveUp('it is too late for that');
    await urgent.commit();
    expect(savedIn('db')).toEqual(['old db']);
  });

  it('freezes a volume on the host that uses it', async () => {
    await cluster.run('two', 'far', 'unused');
    const whenHeld: string[] = [];
    const urgent = await take(['unused'], () => whenHeld.push(...worldOf('two').frozen.keys()));
    await urgent.commit();
    expect([whenHeld, savedIn('unused')]).toEqual([[idOf('unused')], ['old unused']]);
  });

  it.for(['while it holds the writers', 'after its captures'])(
    'that is discarded %s leaves nothing',
    async (when) => {
      const point = holdAt('after urgent freeze');
      const urgent = await take();
      await point.reached;
      if (when === 'after its captures') {
        point.open();
        await urgent.released;
        expect(worldOf('one').captures.size).toBe(2);
      }
      await urgent[Symbol.asyncDispose]();
      point.open();
      await expectFailure(urgent, 'discarded');
      expect(savedIn('db')).toEqual([]);
    },
  );

  it('can be committed twice', async () => {
    const urgent = await take();
    await urgent.commit();
    await urgent.commit();
    expect(savedIn('db')).toEqual(['old db']);
  });
});

describe('an urgent snapshot fails, and lets the writers go on,', () => {
  it('if one volume cannot be frozen', async () => {
    const onHeld = vi.fn();
    cluster.beforeCall = () => {
      cluster.beforeCall = null;
      worldOf('one').frozen.set(idOf('files'), Symbol('another program'));
    };
    const urgent = await take(['db', 'files'], onHeld);
    await urgent.released;
    worldOf('one').frozen.delete(idOf('files'));
    await expectFailure(urgent, 'another program has frozen it');
    expect(onHeld).not.toHaveBeenCalled();
  });

  it('if another program has thawed a volume', async () => {
    await expectFailure(
      await take(['db', 'files'], () => worldOf('one').frozen.delete(idOf('db'))),
      'thawed',
    );
  });

  it('if shared state is unavailable', async () => {
    cluster.hosts.one.stateAway = true;
    await expectFailure(await take(), 'unavailable');
  });

  it('if a container starts on another host', async () => {
    const point = holdAt('before snapshot capture');
    const urgent = await take(['unused']);
    await point.reached;
    await cluster.run('two', 'far', 'unused');
    point.open();
    await expectFailure(urgent, 'a container has started on another host');
  });

  it('if its copy would take too long', async () => {
    setMountTimeout(5000);
    worldOf('one').sharesBlocks = false;
    await expectFailure(await take(), 'would delay the update for more than 2s');
  });

  it('if a mount would fail otherwise', async () => {
    setMountTimeout(2500);
    const point = holdAt('before snapshot capture');
    const urgent = await take(['db']);
    await point.reached;
    // The mount has arrived long ago.
    await depsOf().pauses.awaitUrgent('db', performance.now() - 2000);
    point.open();
    await expectFailure(urgent, 'the snapshot of db, because a container had waited 2s');
  });

  it('if it makes no progress', async () => {
    setMountTimeout(2500);
    const point = holdAt('before snapshot capture');
    const urgent = await take(['db']);
    await point.reached;
    await urgent.released;
    point.open();
    await expectFailure(urgent, 'it had made no progress for 2s');
  });

  it('and a container start, whichever limit comes first', async () => {
    setMountTimeout(2500);
    const point = holdAt('before snapshot capture');
    const urgent = await take(['db']);
    await point.reached;
    await cluster.run('one', 'new', 'db');
    point.open();
    await expectFailure(urgent, 'gave up the snapshot of db');
  });

  it('if its owner gives up', async () => {
    const point = holdAt('before snapshot capture');
    const urgent = await take(['db']);
    await point.reached;
    urgent.giveUp('a container with another volume could not stop', ['files']);
    urgent.giveUp('a container could not stop', ['db', 'files']);
    await urgent.released;
    point.open();
    await expectFailure(urgent, 'because a container could not stop');
  });

  it('if the pool has no room at its commit', async () => {
    vi.spyOn(depsOf().snapshotSpace, 'reserve').mockRejectedValue(new ShortageError('no room', 'default', 1));
    await expectFailure(await take(), 'no room');
    expect(savedIn('db')).toEqual([]);
  });

  it('if the host that stores a volume has lost its capture', async () => {
    await cluster.create('two', 'far', 'old');
    const urgent = await take(['far']);
    await urgent.released;
    cluster.plugin('two').die();
    await cluster.restart('two');
    await expectFailure(urgent, 'the plugin has restarted');
  });

  it('if the host that stores a volume does not answer', async () => {
    await cluster.create('two', 'far', 'old');
    cluster.beforeCall = (_route, node) => {
      if (node === 'two') throw new AppError('unavailable', 'cannot reach host two');
    };
    await expectFailure(await take(['db', 'far']), 'cannot reach host two');
  });
});

describe('an urgent snapshot comes before', () => {
  it.for(['db', 'unused'])('a container that mounts volume %s at the same moment', async (name) => {
    const urgent = await take(['files', name]);
    await cluster.run('one', 'new', name);
    await cluster.write(name, 'new');
    await urgent.commit();
    expect(savedIn(name)).toEqual([`old ${name}`]);
  });

  it('a container whose mount has begun earlier', async () => {
    const { access } = cluster.hosts.one.plane;
    const attach = access.attach.bind(access);
    const taken = Promise.withResolvers<UrgentSnapshot>();
    access.attach = async (caller, spec) => {
      taken.resolve(await take(['unused']));
      return attach(caller, spec);
    };
    await cluster.run('one', 'new', 'unused');
    await cluster.write('unused', 'new');
    await (await taken.promise).commit();
    expect(savedIn('unused')).toEqual(['old unused']);
  });

  it('a container that stops', async () => {
    vi.spyOn(depsOf().stopping, 'anyUses').mockResolvedValue(true);
    const point = holdAt('after urgent freeze');
    const urgent = await take();
    await point.reached;
    const stopping = cluster.stop('db-app');
    point.open();
    await Promise.all([stopping, urgent.commit()]);
    expect(savedIn('db')).toEqual(['old db']);
  });

  it('a snapshot that holds the writers already, which then tries again', async () => {
    const point = holdAt('before snapshot capture');
    const manual = cluster.snapshot('manual', 'db', 'files');
    await point.reached;
    const urgent = await take();
    await urgent.released;
    await cluster.write('db', 'new');
    point.open();
    await Promise.all([manual, urgent.commit()]);
    await urgent[Symbol.asyncDispose]();
    expect(await cluster.snapshotsOf('db')).toEqual(['manual', 'update']);
    expect(savedIn('db')).toEqual(['new', 'old db']);
    expectNothingLeft();
  });

  it('a snapshot that begins meanwhile, which does not discard its captures', async () => {
    const point = holdAt('after urgent freeze');
    const urgent = await take();
    await point.reached;
    const routes: string[] = [];
    cluster.beforeCall = (route) => void routes.push(route);
    const manual = cluster.snapshot('manual', 'db');
    await eventually(() => {
      expect(routes).toContain('snapshot-pause');
    });
    point.open();
    await manual;
    await urgent.commit();
    expect(await cluster.snapshotsOf('db')).toEqual(['manual', 'update']);
  });

  it('the snapshot of a backup of another volume', async () => {
    const point = holdAt('after urgent freeze');
    const urgent = await take(['db']);
    await point.reached;
    const begin = vi.spyOn(depsOf().pauses, 'begin');
    const renew = vi.spyOn(depsOf().pauses, 'renew');
    const request = {
      operation: 'backup',
      volumes: [{ name: 'files', id: idOf('files') }],
      isRoutine: false,
      maxHoldMs: undefined,
      consent: '',
      progress: () => undefined,
    };
    const taking = cluster.on('one', ({ snapshots }) => snapshots.privateSnapshots.take(ctx, request));
    await eventually(() => {
      expect(renew.mock.calls.length).toBeGreaterThan(5);
    });
    expect(begin).not.toHaveBeenCalled();
    point.open();
    await urgent.commit();
    await (await taking)[Symbol.asyncDispose]();
    expect(begin).toHaveBeenCalledOnce();
  });
});
