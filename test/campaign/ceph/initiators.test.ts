/**
 * A takeover on a real Ceph, with the real initiators, and the key that hosts get. They run without Docker.
 */
import { mkdtempSync, rmSync } from 'node:fs';
import { open } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { beforeAll, expect, it, onTestFinished, vi } from 'vitest';
import { z } from 'zod';
import { type DeviceSpec } from '../../../src/dataplane/access/access.js';
import { createRbdAccess } from '../../../src/dataplane/access/rbd-access.js';
import type { Link } from '../../../src/cluster/link/link.js';
import { keys } from '../../../src/cluster/state/keys.js';
import { type CephPool, imageSpec, poolArguments } from '../../../src/dataplane/pools/ceph/client/ceph.js';
import { createHostPaths } from '../../../src/dataplane/host-paths.js';
import type { Mounter } from '../../../src/dataplane/mounts/mounter.js';
import { createRoleContainers } from '../../../src/dataplane/roles/role-container.js';
import { imageOf } from '../../../src/dataplane/pools/ceph/names.js';
import type { Engine } from '../../../src/docker/engine.js';
import { cephPoolOf } from '../../../src/volumes/records/ceph-pool-records.js';
import { CephPools } from '../../../src/volumes/pools/ceph-pools.js';
import { VolumeCluster } from '../../fakes/volume-cluster.js';
import { ctx } from '../../fakes/volume-host.js';
import { filesOf } from '../../formats/samples.js';
import { startLocalRole } from '../../support/ceph-client.js';
import { execOk } from '../../support/exec.js';
import { type SmallCeph, startSmallCeph } from '../../support/small-ceph.js';
import { stub } from '../../support/stub.js';

const VOLUME = 'v123456789';
const NINE_YEARS_MS = 9 * 365 * 86_400_000;

let ceph: SmallCeph;

beforeAll(async () => {
  ceph = await startSmallCeph(ctx);
  return () => ceph.close();
}, 1_200_000);

/** Attaches the volume as a new host does, and returns its device. */
function attach(epoch: number, volumeId = VOLUME): Promise<string> {
  const root = mkdtempSync(join(tmpdir(), 'host-'));
  const paths = createHostPaths(root, root);
  const engine = stub<Engine>({
    answers: () => Promise.resolve(true),
    async ensureContainer(_ctx, { name }) {
      await startLocalRole(ceph.network, paths.view(paths.container(name)), 'rbd-initiator');
    },
    // The plugin then ends the role over its control socket.
    removeContainer: () => Promise.resolve(),
  });
  const access = createRbdAccess({
    roles: createRoleContainers(engine, paths),
    mounter: stub<Mounter>({}),
    ceph: { find: () => ceph.pool },
    cluster: 'test',
    drainSeconds: 1,
  });
  onTestFinished(async () => {
    await access.detach(ctx, volumeId);
    rmSync(root, { recursive: true });
  });
  const volume = {
    volume: 'db',
    volumeId,
    pool: 'ceph',
    sizeBytes: 2 ** 22,
    sectorBytes: 512,
  } as const;
  return access.attach(ctx, stub<DeviceSpec>({ ...volume, account: stub<DeviceSpec['account']>({ epoch }) }));
}

async function write(device: string, text: string): Promise<void> {
  await execOk('dd', [`of=${device}`, 'bs=4k', 'conv=sync,fsync', 'oflag=direct'], { input: `${text}\n` });
}

function read(device: string): Promise<string> {
  return execOk('sh', ['-c', `dd if=${device} bs=4k count=1 iflag=direct | head -n 1`]);
}

async function blocklist(): Promise<Record<string, string>> {
  const answer = await ceph.client.ask(ctx, ceph.admin, { prefix: 'osd dump' });
  return z.object({ blocklist: z.record(z.string(), z.string()) }).parse(answer).blocklist;
}

it('a takeover keeps the data, blocklists the former user for ten years, and never lets it back in', async () => {
  const image = imageSpec(ceph.pool, imageOf(VOLUME));
  const rbd = (...args: string[]) => ceph.client.rbd(ctx, ceph.pool, [...args, image]);
  await rbd('create', '--size=4M');
  const former = await attach(1);
  await write(former, 'first');
  const [lock] = JSON.parse(await rbd('lock', 'ls', '--format=json')) as [{ address: string }];
  expect(await blocklist()).toEqual({});
  // Otherwise its device could get another user, once the role has detached it.
  await using _kept = await open(former);

  const device = await attach(2);
  expect(await read(device)).toBe('first');
  await write(device, 'second');
  expect(Date.parse((await blocklist())[lock.address] ?? '')).toBeGreaterThan(Date.now() + NINE_YEARS_MS);
  await expect(write(former, 'stale')).rejects.toThrow('Input/output error');
  await expect(attach(1)).rejects.toThrow('is using the volume');
  expect(await read(device)).toBe('second');
});

it.each(['87e67408', '6464414f'])(
  'the mark of a writer of commit %s keeps its epoch, and gets it blocklisted',
  async (commit) => {
    const [sample] = filesOf(commit, 'ceph/writer-mark.txt').values();
    const [attribute = '', mark = ''] = String(sample).split('\n');
    const [volumeId = '', epoch, , address = ''] = mark.split(' ');
    const image = imageSpec(ceph.pool, imageOf(volumeId));
    await ceph.client.rbd(ctx, ceph.pool, ['create', '--size=4M', image]);
    const { id } = JSON.parse(await ceph.client.rbd(ctx, ceph.pool, ['info', '--format=json', image])) as {
      id: string;
    };
    const write = ['rados', ...poolArguments(ceph.pool), 'setxattr', `rbd_header.${id}`, attribute, mark];
    expect(await ceph.client.run(ctx, ceph.pool, write)).toMatchObject({ code: 0 });

    await expect(attach(Number(epoch) - 1, volumeId)).rejects.toThrow('another host has taken over');
    expect(await blocklist()).not.toHaveProperty([address]);
    await attach(Number(epoch) + 1, volumeId);
    expect(await blocklist()).toHaveProperty([address]);
  },
);

/** The Ceph pools of a cluster in memory, with the real Ceph. */
async function startPools() {
  const cluster = await VolumeCluster.start();
  const { deps } = cluster.plugin('one');
  vi.spyOn(deps.records, 'clusterId').mockReturnValue('ours');
  const link = stub<Link>({
    serveRequest: () => undefined,
    request: () => Promise.reject(new Error('away')),
  });
  const pools = new CephPools(ctx, { ...deps, ceph: ceph.client, link, use: stub({ all: () => [] }) });
  const allRecords = async () => JSON.stringify(await cluster.memory.range(ctx, keys.root));
  return { allRecords, pools, records: deps.records.cephPools };
}

const recordOf = ({ key, ...pool }: CephPool) => ({ ...pool, secret: key });
const askAdmin = (command: Record<string, unknown>) => ceph.client.ask(ctx, ceph.admin, command);

async function expectLimited(pool: CephPool): Promise<void> {
  expect(await askAdmin({ prefix: 'auth get', entity: `client.${pool.user}` })).toEqual([
    expect.objectContaining({ key: pool.key, caps: { mon: 'profile rbd', osd: 'profile rbd pool=docker' } }),
  ]);
  await expect(ceph.client.ask(ctx, pool, { prefix: 'auth ls' })).rejects.toThrow(/denied/i);
}

it('the hosts get a limited key in place of that of an administrator, whatever its name', async () => {
  const { allRecords, pools, records } = await startPools();
  const caps = ['mon', 'allow *', 'osd', 'allow *'];
  const answer = await askAdmin({ prefix: 'auth get-or-create', entity: 'client.boss', caps });
  const [{ key }] = z.tuple([z.object({ key: z.string() })]).parse(answer);
  const users = new Set<string>();
  for (const given of [ceph.admin, { ...ceph.admin, user: 'boss', key }]) {
    const remarks = await pools.create(ctx, recordOf(given));
    const stored = cephPoolOf(records.all()[0]!);
    expect(remarks[0]).toContain(`limited user client.${stored.user}`);
    expect(await allRecords()).not.toContain(given.key);
    await expectLimited(stored);
    users.add(stored.user);
  }
  expect(users.size).toBe(1);

  await pools.create(ctx, recordOf(ceph.pool));
  expect(records.pools()).toMatchObject([{ user: 'openebs', key: ceph.pool.key }]);
});

it('a stored key of client.admin is replaced', async () => {
  const { allRecords, pools, records } = await startPools();
  await records.write(ctx, [{ schema: 1, ...recordOf(ceph.admin), isDefault: true }]);
  await pools.replaceAdminKeys(ctx);
  expect(await allRecords()).not.toContain(ceph.admin.key);
  expect(records.defaultPool()).toBe('ceph');
  await expectLimited(records.pools()[0]!);
});

it('the limited user can still use imported images whose data or parent is in another RBD pool', async () => {
  const rbd = (...args: string[]) => ceph.client.rbd(ctx, ceph.admin, args, { timeoutMs: 120_000 });
  for (const pool of ['bulk', 'golden']) await askAdmin({ prefix: 'osd pool create', pool, pg_num: 1 });
  const [spread = '', clone = ''] = ['vspread000', 'vclone0000'].map((id) =>
    imageSpec(ceph.pool, imageOf(id)),
  );
  await rbd('create', '--size=4M', '--data-pool=bulk', spread);
  await rbd('create', '--size=4M', 'golden/base');
  await rbd('snap', 'create', 'golden/base@first');
  await rbd('clone', '--rbd-default-clone-format=2', 'golden/base@first', clone);
  const { pools, records } = await startPools();
  await records.write(ctx, [{ schema: 1, ...recordOf(ceph.admin), isDefault: true }]);
  await pools.replaceAdminKeys(ctx);
  const limited = records.pools()[0]!;
  expect(limited.user).not.toBe('admin');
  for (const image of [spread, clone]) {
    const write = ['bench', '--io-type=write', '--io-total=4K', '--io-threads=1', image];
    await ceph.client.rbd(ctx, limited, write);
    await ceph.client.rbd(ctx, limited, ['export', '--no-progress', image, '-']);
  }
  await expect(ceph.client.rbd(ctx, limited, ['create', '--size=4M', 'golden/more'])).rejects.toThrow();
});
