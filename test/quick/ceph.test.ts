/**
 * A takeover on a real Ceph, with the real initiators. They run without Docker: test/campaign/ceph/ has the
 * cases with hosts.
 */
import { mkdtempSync, rmSync } from 'node:fs';
import { open } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { beforeAll, expect, it, onTestFinished } from 'vitest';
import { z } from 'zod';
import { type DeviceSpec } from '../../src/dataplane/access/access.js';
import { createRbdAccess } from '../../src/dataplane/access/rbd-access.js';
import { imageSpec, poolArguments } from '../../src/dataplane/pools/ceph/client/ceph.js';
import { createHostPaths } from '../../src/dataplane/host-paths.js';
import type { Mounter } from '../../src/dataplane/mounts/mounter.js';
import { createRoleContainers } from '../../src/dataplane/roles/role-container.js';
import { imageOf } from '../../src/dataplane/pools/ceph/names.js';
import type { Engine } from '../../src/docker/engine.js';
import { ctx } from '../fakes/volume-host.js';
import { filesOf } from '../formats/samples.js';
import { startLocalRole } from '../support/ceph-client.js';
import { execOk } from '../support/exec.js';
import { type SmallCeph, startSmallCeph } from '../support/small-ceph.js';
import { stub } from '../support/stub.js';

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
