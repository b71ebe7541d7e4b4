/**
 * Takes a whole cluster down: the decision, the part of each host with crashes at any point, and the restart
 * of the cluster.
 */
import { existsSync, mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { createPools } from '../../../src/dataplane/pools/pools.js';
import { HostTeardown } from '../../../src/cluster/teardown.js';
import { decideTeardown } from '../../../src/cluster/teardown-decision.js';
import { applyTransition, readTransition } from '../../../src/cluster/transition.js';
import type { Ctx } from '../../../src/context.js';
import { createHostPaths, type HostPaths } from '../../../src/dataplane/host-paths.js';
import { AppError } from '../../../src/errors.js';
import { hookFailPoints } from '../../../src/lib/fail-points.js';
import { createLog } from '../../../src/log.js';
import { keys } from '../../../src/cluster/state/keys.js';
import { records } from '../../../src/cluster/state/records.js';
import type { State } from '../../../src/cluster/state/state.js';
import { newAttachmentRecord } from '../../../src/volumes/records/volume.js';
import { createFakeDataPlane, type FakeDataPlane } from '../../fakes/data-plane.js';
import { createMemoryState } from '../../fakes/memory-state.js';
import { readyVolumeWith } from '../../fakes/volume.js';
import { stub } from '../../support/stub.js';
import { MEMORY_DIRECTORY } from '../../support/memory-directory.js';

const stopping = new AbortController();
const ctx: Ctx = { log: createLog('silent'), signal: stopping.signal, requestId: 'test' };
const keep = { purge: false, force: false } as const;
const purge = { purge: true, force: false, confirm: 'c1' } as const;
const [idA, idB, idC] = ['v111111111', 'v222222222', 'v333333333'] as const;

let root: string;
let state: State;
/** Its pool stands for a shared pool. */
let sharedPlane: FakeDataPlane;

beforeEach(async () => {
  root = mkdtempSync(join(MEMORY_DIRECTORY, 'teardown-'));
  state = createMemoryState();
  sharedPlane = createFakeDataPlane();
  await put(keys.cluster, records.cluster.encode({ schema: 1, id: 'c1', createdAt: 'now' }));
  for (const node of ['a', 'b']) await addNode(node);
});

afterEach(async () => {
  hookFailPoints(null);
  await state.close();
  rmSync(root, { recursive: true });
});

async function put(key: string, value: string): Promise<void> {
  await state.transact(ctx, { if: [], then: [{ put: key, value }] });
}

async function addNode(id: string, isAlive = true): Promise<void> {
  const versions = { engineVersion: '', pluginVersion: '' };
  const node = {
    schema: 1,
    id,
    hostname: `host-${id}`,
    address: '',
    ...versions,
    pools: {},
    labels: {},
  } as const;
  await put(keys.node(id), records.node.encode(node));
  if (isAlive)
    await put(
      keys.alive(id),
      records.alive.encode({ schema: 1, node: id, since: '', boot: '', addresses: [] }),
    );
}

async function addVolume(name: string, id: string, node: string): Promise<void> {
  await put(keys.volume(name), records.volume.encode({ ...readyVolumeWith({ node }), name, id }));
  const place = { node, iqn: 'iqn.x', address: '10.0.0.1', port: 1 };
  const target = { schema: 1, volume: name, volumeId: id, ...place } as const;
  await put(keys.target(id), records.target.encode(target));
}

async function addAttachment(volume: string, volumeId: string, node: string): Promise<void> {
  const secrets = { initiatorIqn: 'iqn.x', chapUser: 'u', chapSecret: 's' };
  const attachment = { schema: 1, volume, volumeId, node, epoch: 1, ...secrets, attachedAt: '' } as const;
  await put(keys.attachment(volumeId), records.attachment.encode(attachment));
}

const stored = async (prefix: string) =>
  (await state.range(ctx, prefix)).entries.map(({ key }) => key).toSorted();

describe('the decision to take down the cluster', () => {
  it('is saved once, and a repeated request returns the progress', async () => {
    expect(await decideTeardown(ctx, state, keep)).toEqual({
      cluster: 'c1',
      purge: false,
      waitingFor: ['a', 'b'],
    });
    const entry = await state.get(ctx, keys.teardown);
    // The record must not depend on the lease of the request.
    expect(entry).not.toHaveProperty('leaseId');
    const { id } = records.teardown.decode(keys.teardown, entry!.value);
    await put(
      keys.finishedTeardown('a'),
      records.finishedTeardown.encode({ schema: 1, node: 'a', teardown: id }),
    );
    await put(
      keys.finishedTeardown('b'),
      records.finishedTeardown.encode({ schema: 1, node: 'b', teardown: 'an earlier one' }),
    );
    expect((await decideTeardown(ctx, state, keep)).waitingFor).toEqual(['b']);
    await expect(decideTeardown(ctx, state, purge)).rejects.toMatchObject({ code: 'conflict' });
    expect((await state.get(ctx, keys.teardown))?.modRevision).toBe(entry!.modRevision);
  });

  it.each([
    ['nothing confirmed', { ...purge, confirm: undefined }, /to confirm, add --confirm c1/],
    ['another ID', { ...purge, confirm: 'c2' }, /c1/],
    ['another ID, although none is needed', { ...keep, confirm: 'c2' }, /is not the ID of this cluster/],
  ])('is rejected if the cluster ID is missing or wrong: %s', async (_, options, words) => {
    await expect(decideTeardown(ctx, state, options)).rejects.toThrow(words);
    expect(await state.get(ctx, keys.teardown)).toBeNull();
  });

  it('is rejected while containers use volumes, even with force', async () => {
    await addVolume('db', idA, 'a');
    await addAttachment('db', idA, 'b');
    for (const force of [false, true])
      await expect(decideTeardown(ctx, state, { ...keep, force })).rejects.toThrow('db (on host host-b)');
    expect(await state.get(ctx, keys.teardown)).toBeNull();
  });

  it('is only checked in a preview', async () => {
    await decideTeardown(ctx, state, { ...purge, isPreview: true });
    expect(await state.get(ctx, keys.teardown)).toBeNull();
    await addVolume('db', idA, 'a');
    await addAttachment('db', idA, 'b');
    await expect(decideTeardown(ctx, state, { ...keep, isPreview: true })).rejects.toThrow(
      'db (on host host-b)',
    );
  });

  it('is canceled if a container attaches a volume at the same time', async () => {
    await addVolume('db', idA, 'a');
    const lease = state.lease.bind(state);
    vi.spyOn(state, 'lease').mockImplementationOnce(async (caller, ttlMs) => {
      await addAttachment('db', idA, 'b');
      return lease(caller, ttlMs);
    });
    await expect(decideTeardown(ctx, state, keep)).rejects.toMatchObject({ code: 'in_use' });
    expect(await state.get(ctx, keys.teardown)).toBeNull();
  });

  it('is rejected while a host is unavailable, and ignores that host with force', async () => {
    await addNode('c', false);
    await expect(decideTeardown(ctx, state, keep)).rejects.toThrow('host host-c is unavailable');
    expect((await decideTeardown(ctx, state, { ...keep, force: true })).waitingFor).toEqual(['a', 'b']);
  });

  it('needs force to ignore volumes that unavailable or removed hosts use', async () => {
    await addNode('c', false);
    await addVolume('db', idA, 'c');
    await addAttachment('db', idA, 'c');
    await addAttachment('web', idB, 'removed');
    await expect(decideTeardown(ctx, state, keep)).rejects.toMatchObject({ code: 'unavailable' });
    expect((await decideTeardown(ctx, state, { ...keep, force: true })).waitingFor).toEqual(['a', 'b']);
  });

  it('does not wait for a removed host', async () => {
    await decideTeardown(ctx, state, keep);
    await state.transact(ctx, { if: [], then: [{ delete: keys.node('b') }] });
    expect((await decideTeardown(ctx, state, keep)).waitingFor).toEqual(['a']);
  });
});

interface Host {
  readonly teardown: HostTeardown;
  readonly paths: HostPaths;
  readonly roles: string[];
  readonly done: Promise<void>;
  restarts: number;
}

const own = (node: string) => join(root, node, 'var/lib/openebs');

function makeHost(node: string): void {
  const folders = ['pools/default', 'etcd', 'certificates', 'cache', 'state-backups', 'containers', 'local'];
  for (const folder of folders) mkdirSync(join(own(node), folder), { recursive: true });
  for (const file of [
    'node.json',
    'kept-in.json',
    'membership.json',
    'etcd-incarnation.json',
    'cache/records.json',
  ])
    writeFileSync(join(own(node), file), '{}');
}

function makeData(node: string, id: string): string {
  const folder = join(own(node), 'pools/default', id);
  mkdirSync(folder);
  writeFileSync(join(folder, 'disk.img'), 'data');
  return folder;
}

const rolesOf = (node: string, names: string[]) => ({
  list: () => Promise.resolve([...names]),
  remove: (_ctx: Ctx, name: string) => {
    removed.push(`${node} ${name}`);
    names.splice(names.indexOf(name), 1);
    return Promise.resolve();
  },
});
let removed: string[] = [];

/** Starts a process of the plugin. */
function begin(node: string, names: string[]): Host {
  const paths = createHostPaths(join(root, node), '/mnt');
  const host = { paths, roles: names, restarts: 0 };
  const quick = { paceMs: 5, graceMs: 10, silenceMs: 200 };
  const restart = () => {
    host.restarts++;
  };

  const teardown = new HostTeardown({
    node,
    state,
    paths,
    pools: createPools(sharedPlane.pools),
    roles: stub(rolesOf(node, names)),
    restart,
    ...quick,
  });
  return Object.assign(host, { teardown, done: teardown.run(ctx) });
}

const dataPlane = () => ['openebs-target-1', 'openebs-etcd', 'openebs-initiator-2'];

describe("a host's part of the teardown", () => {
  beforeEach(() => {
    removed = [];
    makeHost('a');
    makeHost('b');
  });

  it('stops serving volumes, keeps etcd, and finishes when all hosts have reported', async () => {
    const one = begin('a', dataPlane());
    const { cluster } = await decideTeardown(ctx, state, keep);
    await expect.poll(() => stored(keys.finishedTeardowns)).toEqual([keys.finishedTeardown('a')]);
    expect(removed).toEqual(['a openebs-initiator-2', 'a openebs-target-1']);
    expect(one.teardown.hasBegun).toBe(true);
    expect(await readTransition(one.paths)).toBeNull();
    const two = begin('b', dataPlane());
    await Promise.all([one.done, two.done]);
    for (const { paths, restarts } of [one, two]) {
      expect(restarts).toBe(1);
      expect(await readTransition(paths)).toMatchObject({ kind: 'teardown', cluster, purge: false });
    }
  });

  it('finishes after its report, even if the other hosts have already stopped etcd', async () => {
    const one = begin('a', dataPlane());
    await decideTeardown(ctx, state, keep);
    await expect.poll(() => stored(keys.finishedTeardowns)).toEqual([keys.finishedTeardown('a')]);
    await state.close();
    await one.done;
    expect(one.restarts).toBe(1);
  });

  it('does not start before the decision is confirmed', async () => {
    const asked = {
      schema: 1,
      id: 'e1',
      cluster: 'c1',
      purge: true,
      nodes: ['a'] as string[],
      decided: false,
    } as const;
    const one = begin('a', dataPlane());
    await put(keys.teardown, records.teardown.encode(asked));
    await new Promise((resolve) => setTimeout(resolve, 100));
    expect(removed).toEqual([]);
    expect(one.teardown.hasBegun).toBe(false);
    await put(keys.teardown, records.teardown.encode({ ...asked, decided: true }));
    await one.done;
  });

  it('deletes the recorded data in a shared pool, also that of deleted volumes', async () => {
    const { backing, trash } = sharedPlane.world;
    for (const id of [idA, 'unknown']) backing.set(id, 1);
    trash.set(idB, { sizeBytes: 1, deletedAtMs: 1, label: '' });
    const volume = readyVolumeWith({ node: null, controller: 'b' });
    await put(keys.volume('db'), records.volume.encode({ ...volume, id: idA }));
    await put(keys.deletedVolume(idB), records.volume.encode({ ...volume, id: idB }));
    const hosts = ['a', 'b'].map((node) => begin(node, dataPlane()));
    await decideTeardown(ctx, state, purge);
    await Promise.all(hosts.map(({ done }) => done));
    expect([...backing.keys()]).toEqual(['unknown']);
    expect(trash.size).toBe(0);
  });

  it('ends although a shared pool is away, and spares what an unavailable host uses there', async () => {
    await addNode('c', false);
    const volume = readyVolumeWith({ node: null, controller: 'b' });
    await put(keys.volume('db'), records.volume.encode({ ...volume, id: idA }));
    await put(
      keys.attachment(idA),
      records.attachment.encode(newAttachmentRecord({ ...volume, id: idA }, 'c')),
    );
    await put(keys.volume('web'), records.volume.encode({ ...volume, id: idB }));
    const deletions = vi
      .spyOn(sharedPlane.pool, 'delete')
      .mockRejectedValue(new AppError('unavailable', 'away'));
    const hosts = ['a', 'b'].map((node) => begin(node, dataPlane()));
    await decideTeardown(ctx, state, { ...purge, force: true });
    await Promise.all(hosts.map(({ done }) => done));
    expect(deletions.mock.calls.map(([{ volumeId }]) => volumeId)).toEqual([idB, idB]);
  });

  it('deletes only the data of volumes that it stores', async () => {
    await addVolume('db', idA, 'a');
    await addVolume('web', idB, 'b');
    const [mine, theirs, strange] = [idA, idB, idC].map((id) => makeData('a', id)) as [
      string,
      string,
      string,
    ];
    const hosts = [begin('a', dataPlane()), begin('b', dataPlane())];
    await decideTeardown(ctx, state, purge);
    await Promise.all(hosts.map(({ done }) => done));
    expect([mine, theirs, strange].map((folder) => existsSync(folder))).toEqual([false, true, true]);
    const [{ paths }] = hosts as [Host];
    await finish(paths, 'a', ['openebs-etcd']);
    expect(readdirSync(own('a'))).toEqual(['pools']);
    expect(readdirSync(join(own('a'), 'pools/default'))).toEqual([idB, idC]);
  });

  it('ends, and keeps the directory that a forged record names as its ID', async () => {
    await addVolume('forged', 'photos', 'a');
    const photos = makeData('a', 'photos');
    const hosts = [begin('a', dataPlane()), begin('b', dataPlane())];
    await decideTeardown(ctx, state, purge);
    await Promise.all(hosts.map(({ done }) => done));
    expect(existsSync(photos)).toBe(true);
  });

  it.each([
    ['keeps the data', purge],
    ['does not stop the volumes', keep],
  ])('%s of a host that was unavailable at the decision', async (_what, options) => {
    makeHost('c');
    await addNode('c', false);
    await addVolume('db', idA, 'c');
    const mine = makeData('c', idA);
    await decideTeardown(ctx, state, { ...options, force: true });
    const late = begin('c', dataPlane());
    const hosts = [begin('a', dataPlane()), begin('b', dataPlane())];
    await Promise.all(hosts.map(({ done }) => done));
    expect(existsSync(mine)).toBe(true);
    expect(removed.filter((what) => what.startsWith('c'))).toEqual([]);
    expect(late.teardown.hasBegun).toBe(false);
    expect(late.restarts).toBe(0);
  });

  it('is canceled if the cluster is started again before the host could finish it', async () => {
    const one = begin('a', dataPlane());
    hookFailPoints(() => Promise.reject(new Error('the engine is unavailable')));
    await decideTeardown(ctx, state, keep);
    await expect.poll(() => one.teardown.hasBegun).toBe(true);
    await state.transact(ctx, { if: [], then: [{ delete: keys.teardown }] });
    await expect.poll(() => one.teardown.hasBegun).toBe(false);
  });

  it('is still pending after the plugin was enabled again on another host', async () => {
    const hosts = [begin('a', dataPlane()), begin('b', dataPlane())];
    await decideTeardown(ctx, state, keep);
    await Promise.all(hosts.map(({ done }) => done));
    const [one, two] = hosts as [Host, Host];
    await finish(one.paths, 'a', ['openebs-etcd']);
    expect(await readTransition(one.paths)).toBeNull();
    expect(readdirSync(own('a'))).toEqual(
      expect.arrayContaining(['etcd', 'finished-teardown.json', 'node.json']),
    );
    // Host a is enabled again before host b has finished.
    const back = begin('a', ['openebs-etcd']);
    await expect.poll(() => state.get(ctx, keys.teardown)).toBeNull();
    await expect.poll(() => existsSync(join(own('a'), 'finished-teardown.json'))).toBe(false);
    expect(await stored(keys.finishedTeardowns)).toEqual([]);
    expect(back.teardown.hasBegun).toBe(false);
    expect(await readTransition(two.paths)).toMatchObject({ kind: 'teardown' });
  });
});

/**
 * Simulates the next start of the plugin: it finishes the teardown and disables itself, and the engine ends
 * the process.
 */
async function finish(paths: HostPaths, node: string, names: string[]): Promise<void> {
  const ends = new AbortController();
  let refusals = 1;
  const disable = () => {
    if (refusals-- > 0) return Promise.reject(new Error('the engine does not answer'));
    ends.abort(new Error('SIGTERM'));
    return Promise.resolve();
  };
  const mortal: Ctx = { ...ctx, signal: ends.signal };
  const keepCluster = () => Promise.reject(new Error('a teardown does not change the cluster'));
  const pins = ['pin'];
  const removePins = () => Promise.resolve(void pins.pop());
  const end = applyTransition(mortal, {
    paths,
    roles: stub(rolesOf(node, names)),
    services: [],
    removePins,
    keepCluster,
    disable,
  });
  await expect(end).rejects.toThrow('SIGTERM');
  expect([...names, ...pins]).toEqual([]);
}

it.each([[true], [false]])(
  'the teardown finishes after a crash at any point, with purge: %s',
  async (isPurge) => {
    class Death extends Error {}
    makeHost('a');
    await addVolume('db', idA, 'a');
    await state.transact(ctx, { if: [], then: [{ delete: keys.node('b') }] });
    for (let at = 0; ; at++) {
      rmSync(join(root, 'a'), { recursive: true });
      makeHost('a');
      const data = makeData('a', idA);
      const names = dataPlane();
      await state.transact(ctx, {
        if: [],
        then: [{ delete: keys.teardown }, { delete: keys.finishedTeardown('a') }],
      });
      await decideTeardown(ctx, state, isPurge ? purge : keep);
      let left = at;
      hookFailPoints(() => {
        if (left-- !== 0) return undefined;
        return Promise.reject(new Death());
      });
      const { paths, done } = begin('a', names);
      await done;
      await finish(paths, 'a', names).catch(async () => {
        await finish(paths, 'a', names);
      });
      expect(existsSync(data)).toBe(!isPurge);
      expect(existsSync(join(own('a'), 'finished-teardown.json'))).toBe(!isPurge);
      if (left >= 0) return;
    }
  },
);
