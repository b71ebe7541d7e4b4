/** `pool resize` and `pool upgrade` restart a daemon only while writers do not need it. */
import { describe, expect, it, vi } from 'vitest';
import type { CephVersion } from '../../../../src/services/replication/ceph/admin.js';
import { GIB } from '../../../fakes/services/replication/ceph.js';
import { ModelPool, THREE } from '../../../fakes/services/replication/model-pool.js';
import { ctx } from '../../../fakes/volume-host.js';

const NEWER: CephVersion = { number: '20.2.10', release: 'tentacle' };

const upgrade = ({ requests }: ModelPool) => requests.upgrade(ctx, 'safe');
const resize = ({ requests }: ModelPool, size = '8G') => requests.resize(ctx, 'safe', size);

/** Returns a pool whose hosts have a plugin with this Ceph. */
async function start(version = NEWER): Promise<ModelPool> {
  const model = await ModelPool.on(THREE);
  for (const node of THREE) {
    model.ceph.host(node).version = version;
    for (const daemon of Object.values(model.copyOf(node).daemons)) daemon.isCurrent = false;
  }
  return model;
}

/** Makes Ceph report this daemon of a host as down. */
function showAsDown(model: ModelPool, isDown: (node: string, daemon: string) => boolean): void {
  const copiesWithout = (daemon: string) =>
    THREE.filter((node) => isDown(node, daemon)).map((node) => model.copyOf(node));
  model.distort = ({ monitors, osds }) => {
    const [withoutMonitor, withoutDisk] = [copiesWithout('mon'), copiesWithout('osd')];
    return {
      monitors: monitors.map((one) => ({
        ...one,
        isInQuorum: !withoutMonitor.some(({ name }) => name === one.name),
      })),
      osds: osds.map((one) => ({ ...one, isUp: !withoutDisk.some(({ osdUuid }) => osdUuid === one.uuid) })),
    };
  };
}

describe.each([
  { command: upgrade, daemon: 'mon', restartOf: (node: string) => `upgrade ${node} mon` },
  { command: upgrade, daemon: 'osd', restartOf: (node: string) => `upgrade ${node} osd` },
  { command: resize, daemon: 'osd', restartOf: (node: string) => `grow ${node}` },
])('the $command.name of each $daemon', ({ command, daemon, restartOf }) => {
  const restarted = ({ changes }: ModelPool) => THREE.filter((node) => changes.includes(restartOf(node)));

  it('stops after a daemon that does not come back', async () => {
    const model = await start();
    showAsDown(model, (node, one) => one === daemon && restarted(model).includes(node));
    await expect(command(model)).rejects.toMatchObject({ code: 'unavailable' });
    expect(restarted(model)).toEqual(['one']);
  });

  it('skips a daemon for as long as Ceph needs it', async () => {
    const model = await start();
    const { name, osdUuid } = model.copyOf('one');
    const needed = daemon === 'mon' ? name : String(model.ceph.osds.find(({ uuid }) => uuid === osdUuid)!.id);
    vi.spyOn(model.admin, 'mayStop').mockImplementation((_ctx, kind, id) =>
      Promise.resolve(kind !== daemon || id !== needed),
    );
    await expect(command(model)).rejects.toMatchObject({ code: 'unavailable' });
    expect(restarted(model)).toEqual(['two', 'three']);
  });

  it('asks Ceph again before each restart', async () => {
    const model = await start();
    vi.spyOn(model.admin, 'mayStop').mockImplementation(() => Promise.resolve(restarted(model).length === 0));
    await expect(command(model)).rejects.toMatchObject({ code: 'unavailable' });
    expect(restarted(model)).toEqual(['one']);
  });
});

it.each([
  ['has only two copies', [0, 1]],
  ['has an unknown number of copies', null],
])('restarts no disk that a group needs which %s', async (_name, holders) => {
  const model = await start();
  model.distort = ({ groups }) => ({ groups: [...groups!, { ...groups![0]!, holders }] });
  await expect(resize(model)).rejects.toMatchObject({ code: 'unavailable' });
  const needed = model.ceph.osds.filter(({ id }) => holders?.includes(id) ?? true).map(({ uuid }) => uuid);
  const grown = THREE.map((node) => model.copyOf(node)).filter(({ sizeBytes }) => sizeBytes > 4 * GIB);
  expect(grown.filter(({ osdUuid }) => needed.includes(osdUuid))).toEqual([]);
});

it('grows a full pool although Ceph needs each disk, and gives each its new share', async () => {
  const model = await start();
  model.distort = () => ({ isFull: true });
  vi.spyOn(model.admin, 'mayStop').mockResolvedValue(false);
  const weigh = vi.spyOn(model.admin, 'weigh');
  await resize(model);
  expect(weigh.mock.calls.map(([, { sizeBytes }]) => sizeBytes / GIB)).toEqual([8, 8, 8]);
  expect(model.remarks).toEqual([]);
});

it('does not take a disk for restarted while it reports its old size', async () => {
  const model = await start();
  model.distort = ({ osds }) => ({ osds: osds.map((one) => ({ ...one, sizeBytes: 4 * GIB })) });
  await expect(resize(model)).rejects.toMatchObject({ code: 'unavailable' });
  expect(model.changes.filter((change) => change.startsWith('grow'))).toEqual(['grow one']);
});

it.each([
  [false, 3],
  [true, 0],
])('writes the files before it grows them, unless writers wait in a full pool: %s', async (isFull, count) => {
  const model = await ModelPool.on(THREE);
  model.distort = () => ({ isFull });
  await resize(model);
  expect(model.changes.findIndex((change) => !change.startsWith('fill'))).toBe(count);
});

it.each(['6G', '200G'])('does not resize copies of 8G to %s', async (size) => {
  const model = await start();
  await resize(model);
  model.changes.length = 0;
  await expect(resize(model, size)).rejects.toMatchObject({ code: 'conflict' });
  expect(model.changes).toEqual([]);
});

it('upgrades monitors, managers and disks in this order, and only then allows the new formats', async () => {
  const model = await start();
  vi.spyOn(model.admin, 'requireRelease').mockImplementation((_ctx, release) =>
    Promise.resolve(void model.changes.push(release)),
  );
  await upgrade(model);
  const upgrades = ['mon', 'mgr', 'osd'].flatMap((daemon) =>
    ['one', 'three', 'two'].map((node) => `upgrade ${node} ${daemon}`),
  );
  expect(model.changes).toEqual([...upgrades, 'tentacle']);
});

it('keeps the others on the old version while an upgraded daemon fails, also if it is repeated', async () => {
  const model = await start();
  model.copyOf('two').daemons.mon!.isCurrent = true;
  model.stop('two', 'mon');
  await expect(upgrade(model)).rejects.toMatchObject({ code: 'unavailable' });
  expect(model.changes).toEqual([]);
});

it.each<[string, CephVersion, (model: ModelPool) => unknown]>([
  ['a host is down', NEWER, ({ ceph }) => (ceph.host('two').isUp = false)],
  [
    'one plugin has another Ceph',
    NEWER,
    ({ ceph }) => (ceph.host('two').version = { ...NEWER, number: '20.2.9' }),
  ],
  [
    'one daemon is newer',
    NEWER,
    (model) => (model.copyOf('two').daemons.osd!.version = { ...NEWER, number: '21.1.0' }),
  ],
  ['it would skip two releases', { number: '23.2.0', release: 'later' }, () => undefined],
])('upgrades nothing if %s', async (_name, version, arrange) => {
  const model = await start(version);
  arrange(model);
  await expect(upgrade(model)).rejects.toMatchObject({ code: 'conflict' });
  expect(model.changes).toEqual([]);
});
