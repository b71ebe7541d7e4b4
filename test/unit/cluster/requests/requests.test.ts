/** A host joins or leaves a cluster: volumes that are created or mounted at the same time are not lost. */
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { createClusterRequests } from '../../../../src/cluster/requests/requests.js';
import type { RequestDeps } from '../../../../src/cluster/requests/deps.js';
import { type Certificates, ensureCertificates } from '../../../../src/cluster/certificates/certificates.js';
import * as membership from '../../../../src/cluster/members/membership.js';
import { readTransition } from '../../../../src/cluster/transition.js';
import { formatToken } from '../../../../src/cluster/join/token-text.js';
import type { Ctx } from '../../../../src/context.js';
import { createHostPaths, type HostPaths } from '../../../../src/dataplane/host-paths.js';
import { AppError } from '../../../../src/errors.js';
import { createLog } from '../../../../src/log.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import { createMemoryState } from '../../../fakes/memory-state.js';
import { records } from '../../../../src/cluster/state/records.js';
import type { State } from '../../../../src/cluster/state/state.js';
import { StartingService } from '../../../../src/volumes/requests/starting-service.js';
import type { VolumeService } from '../../../../src/volumes/requests/volume-service.js';
import { stub } from '../../../support/stub.js';
import type { ClusterExtension } from '../../../../src/cluster/extension.js';

const ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
const id = 'v111111111';
let root: string;
let paths: HostPaths;
let state: State;
let cached: { key: string; value: string }[];
let service: StartingService;
let certificates: Certificates;

beforeEach(async () => {
  root = mkdtempSync(join(tmpdir(), 'requests-'));
  paths = createHostPaths(root, join(root, 'mnt'));
  mkdirSync(paths.view(paths.state), { recursive: true });
  state = createMemoryState();
  cached = [];
  service = new StartingService();
  service.ready({ service: volumesOf(recordTarget) });
  certificates = await ensureCertificates(join(root, 'certificates'), { addresses: [] });
  for (const node of ['a', 'b']) await put(keys.peer(node), '{}');
});

afterEach(async () => {
  await state.close();
  rmSync(root, { recursive: true });
});

function volumesOf(record: (name: string) => Promise<void>): VolumeService {
  return stub<VolumeService>({ create: (_ctx: Ctx, name: string) => record(name) });
}

async function put(key: string, value: string): Promise<void> {
  await state.transact(ctx, { if: [], then: [{ put: key, value }] });
  cached.push({ key, value });
}

async function recordTarget(volume: string): Promise<void> {
  const target = {
    schema: 1,
    volume,
    volumeId: id,
    node: 'a',
    iqn: 'iqn.x',
    address: '10.0.0.1',
    port: 1,
  };
  await put(keys.volume(volume), '{}');
  await put(keys.target(id), JSON.stringify(target));
}

function actions(advertise: string | null, others: Partial<RequestDeps> = {}) {
  let restarts = 0;
  const local = { memberId: 'm1' as string | null };
  const own = {
    certificates: () => certificates,
    membership: () => ({ advertise, endpoints: [], schema: 1, incarnation: 0 }),
    port: 23_790,
    isLeaving: false,
  };
  const formation = {
    local,
    view: () =>
      Promise.resolve({
        doing: null,
        problem: null,
        members: [{ node: 'b', role: 'voter', healthy: false }],
      }),
    stop: () => Promise.resolve(),
  };
  const deps = {
    own,
    paths,
    state,
    node: 'a',
    clusterId: () => 'c1',
    cache: { list: (prefix: string) => cached.filter(({ key }) => key.startsWith(prefix)) },
    formation: advertise === null ? null : formation,
    hostname: () => Promise.resolve('host-a'),
    pause: service.gate.pause.bind(service.gate),
    discover: () => Promise.resolve([]),
    restart: () => (restarts += 1),
    extensions: [],
    ...others,
    // The cast: join and leave call nothing else; any other call would throw.
  } as unknown as RequestDeps;
  return { of: createClusterRequests(ctx, deps), local, seen: () => ({ leaving: own.isLeaving, restarts }) };
}

it('init takes a public address only if the user trusts the network', async () => {
  const isOwnAddress = vi.spyOn(membership, 'checkAdvertised').mockReturnValue();
  onTestFinished(() => {
    isOwnAddress.mockRestore();
  });
  const { of, seen } = actions('10.0.0.1');
  const advertise = '203.0.113.7';
  await expect(of.init({ advertise })).rejects.toThrow('WireGuard or Tailscale');
  expect(seen().restarts).toBe(0);
  await of.init({ advertise, isNetworkTrusted: true });
  expect(await membership.readMembership(paths)).toMatchObject({ advertise });
});

describe('leave', () => {
  it('changes nothing in a preview', async () => {
    const { of, seen } = actions('10.0.0.1');
    for (const force of [false, true]) await of.leave({ force, isPreview: true });
    expect([seen(), await readTransition(paths)]).toEqual([{ leaving: false, restarts: 0 }, null]);
  });

  it('rejects new volumes while the etcd member of this host is being removed', async () => {
    const { of, local, seen } = actions('10.0.0.1');
    const left = of.leave({ force: false });
    await expect.poll(() => seen().leaving).toBe(true);
    await expect(service.create(ctx, 'late', {})).rejects.toThrow(
      'volume late is unavailable: this host leaves its cluster',
    );
    local.memberId = null;
    await left;
    expect(await readTransition(paths)).toMatchObject({ kind: 'leave' });
    await expect(service.create(ctx, 'late', {})).rejects.toMatchObject({ code: 'unavailable' });
    expect(seen().restarts).toBe(1);
  });

  it('is rejected if a volume is being created at the same time, and the host stays in the cluster', async () => {
    const created = Promise.withResolvers<undefined>();
    service = new StartingService();
    service.ready({ service: volumesOf((name) => created.promise.then(() => recordTarget(name))) });
    const { of, seen } = actions('10.0.0.1');
    const creating = service.create(ctx, 'db', {});
    await new Promise((resolve) => setImmediate(resolve));
    const left = of.leave({ force: false });
    created.resolve(undefined);
    await expect(left).rejects.toThrow('host a is still needed: it stores the data of 1 volume(s): db');
    await creating;
    await service.create(ctx, 'web', {});
    expect(await readTransition(paths)).toBeNull();
    expect(seen()).toEqual({ leaving: false, restarts: 0 });
  });
});

describe('leave while the member of another host is down', () => {
  it('names that host and what to do, when its time is over', async () => {
    const urls = { peerUrl: 'https://10.0.0.2:23791', clientUrl: 'https://10.0.0.2:23790' };
    const peer = {
      schema: 1,
      node: 'b',
      hostname: 'web2',
      member: '2',
      lost: false,
      leaving: false,
      sharesEngine: false,
    } as const;
    await put(keys.peer('b'), records.peer.encode({ ...peer, ...urls }));
    const deadline = new AbortController();
    const timeout = vi.spyOn(AbortSignal, 'timeout').mockReturnValue(deadline.signal);
    const { of, seen } = actions('10.0.0.1');
    const left = of.leave({ force: false });
    await expect.poll(() => seen().leaving).toBe(true);
    deadline.abort();
    await expect(left).rejects.toThrow(/host web2 does not answer.*"docker openebs host rm web2"/);
    timeout.mockRestore();
  });
});

describe('leave that fails in the last step', () => {
  it('restarts the plugin, so that the host takes part in the cluster again', async () => {
    vi.spyOn(state, 'transact').mockRejectedValue(new AppError('unavailable', 'etcd does not answer'));
    const { of, local, seen } = actions('10.0.0.1');
    const left = of.leave({ force: false });
    await expect.poll(() => seen().leaving).toBe(true);
    local.memberId = null;
    await expect(left).rejects.toThrow('etcd does not answer');
    expect(await readTransition(paths)).toBeNull();
    expect(seen()).toEqual({ leaving: false, restarts: 1 });
  });
});

describe('leave by force', () => {
  it('does the work of each service, even if its etcd member cannot be removed and another service fails', async () => {
    const nodes: string[] = [];
    const extensions: ClusterExtension[] = [
      { beforeLeave: { run: () => Promise.reject(new Error('failed')), ifFailed: '' } },
      { beforeLeave: { run: (_ctx, _state, node) => Promise.resolve(void nodes.push(node)), ifFailed: '' } },
    ];
    await state.transact(ctx, { if: [], then: [{ delete: keys.peer('b') }] });
    await actions('10.0.0.1', { extensions }).of.leave({ force: true });
    expect(nodes).toEqual(['a']);
  });
});

describe('join', () => {
  it('is rejected if a volume that cannot go along has appeared during the discovery of hosts', async () => {
    const { of, seen } = actions(null, {
      discover: async () => {
        await service.create(ctx, 'db', {});
        return [];
      },
    });
    const token = formatToken({
      addresses: [],
      authority: 'f'.repeat(64),
      id: 'a'.repeat(8),
      secret: 's'.repeat(20),
    });
    await expect(of.join({ token })).rejects.toThrow('this host cannot take 1 volume(s) along (db)');
    await service.create(ctx, 'web', {});
    expect(await readTransition(paths)).toBeNull();
    expect(seen().restarts).toBe(0);
  });
});
