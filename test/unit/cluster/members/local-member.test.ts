/**
 * Tests how a host applies the member list, and that it completes a join or leave after a crash at any fail
 * point.
 */
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import {
  archiveMemberData,
  readMemberIdentity,
  writeMemberIdentity,
} from '../../../../src/cluster/members/member-identity.js';
import {
  applyTransition,
  decideTransition,
  type ClusterSwitch,
  readTransition,
} from '../../../../src/cluster/transition.js';
import { LocalMember } from '../../../../src/cluster/members/local-member.js';
import type { MemberFailure } from '../../../../src/cluster/members/member-failure.js';
import { readMembership } from '../../../../src/cluster/members/membership.js';
import type { Ctx } from '../../../../src/context.js';
import { createHostPaths, type HostPaths } from '../../../../src/dataplane/host-paths.js';
import { hookFailPoints } from '../../../../src/lib/fail-points.js';
import { createLog } from '../../../../src/log.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import type { Member, MemberList, Members, MemberStatus } from '../../../../src/cluster/state/members.js';
import { createMemoryState } from '../../../fakes/memory-state.js';
import { records } from '../../../../src/cluster/state/records.js';
import type { State } from '../../../../src/cluster/state/state.js';
import { stub } from '../../../support/stub.js';
import { MEMORY_DIRECTORY } from '../../../support/memory-directory.js';

const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
const mine = 'https://10.0.0.2:23791';
const here = 'https://10.0.0.2:23790';
let root: string;
let paths: HostPaths;
let state: State;
let runs: string[];
let stops: number;
let moved: string[];
let leaving: boolean;
let failure: MemberFailure | null;

beforeEach(() => {
  root = mkdtempSync(join(MEMORY_DIRECTORY, 'local-member-'));
  mkdirSync(join(root, 'var/lib/openebs/etcd'), { recursive: true });
  paths = createHostPaths(root, '/mnt');
  state = createMemoryState();
  runs = [];
  stops = 0;
  moved = [];
  leaving = false;
  failure = null;
});

afterEach(async () => {
  hookFailPoints(null);
  await state.close();
  rmSync(root, { recursive: true });
});

function member(id: string, more: Partial<Member> = {}): Member {
  return {
    id,
    name: `m-${id}`,
    peerUrls: [`https://10.0.0.${id}:23791`],
    clientUrls: ['x'],
    learner: false,
    ...more,
  };
}

const listOf = (...members: Member[]): MemberList => ({ clusterId: '77', members });

function host(): LocalMember {
  return new LocalMember({
    node: 'n2',
    advertise: '10.0.0.2',
    port: 23_790,
    paths,
    state,
    members: stub<Members>({
      setPeerUrl: (_ctx: Ctx, id: string, url: string) => {
        moved.push(`${id} ${url}`);
        return Promise.resolve();
      },
      status: (_ctx: Ctx, url: string) =>
        Promise.resolve(stub<MemberStatus>({ id: url === 'x' ? '1' : '2', clusterId: '77' })),
    }),
    sharesEngine: false,
    hostname: () => Promise.resolve('two'),
    member: stub({
      run: (_ctx, { member: id = '', initialCluster = 'alone' }) => {
        runs.push(`${id} ${initialCluster}`);
        createData();
        return Promise.resolve(true);
      },
      findFailure: () => Promise.resolve(failure),
      retire: async () => {
        stops += 1;
        await archiveMemberData(paths);
      },
    }),
    isLeaving: () => leaving,
  });
}

function createData(): void {
  const wal = join(root, 'var/lib/openebs/etcd/member/wal');
  mkdirSync(wal, { recursive: true });
  writeFileSync(join(wal, '0.wal'), 'log');
}

async function assign(id: string): Promise<void> {
  const value = records.duty.encode({
    schema: 1,
    node: 'n2',
    member: id,
    name: `openebs-${id}`,
    initialCluster: `m-1=https://10.0.0.1:23791,openebs-${id}=${mine}`,
    clusterId: '77',
  });
  await state.transact(ctx, { if: [], then: [{ put: keys.duty('n2'), value }] });
}

async function peerRecord() {
  const entry = await state.get(ctx, keys.peer('n2'));
  return entry && records.peer.decode(entry.key, entry.value);
}

async function putPeer(node: string, address: string, member: string): Promise<void> {
  const urls = { peerUrl: `https://${address}:23791`, clientUrl: `https://${address}:23790` };
  const peer = {
    schema: 1,
    node,
    hostname: node,
    ...urls,
    member,
    lost: false,
    leaving: false,
    sharesEngine: false,
  } as const;
  const then = [
    { put: keys.peer(node), value: records.peer.encode(peer) },
    { put: keys.alive(node), value: '{}' },
  ];
  await state.transact(ctx, { if: [], then });
}

const fresh = (id: string) => member(id, { name: '', clientUrls: [], peerUrls: [mine], learner: true });

describe('a host that reads the member list', () => {
  it('is a spare without an assigned member, and reports that once', async () => {
    const here = host();
    await here.follow(ctx, listOf(member('1')));
    await here.follow(ctx, listOf(member('1')));
    expect(here).toMatchObject({ memberId: null, lost: false });
    expect(await peerRecord()).toMatchObject({
      member: null,
      lost: false,
      leaving: false,
      sharesEngine: false,
      peerUrl: mine,
      hostname: 'two',
    });
    expect((await state.range(ctx, '/')).revision).toBe(2);
  });

  it('starts its assigned member, and writes the ID to disk first', async () => {
    await assign('2');
    const here = host();
    await here.follow(ctx, listOf(member('1'), fresh('2')));
    expect(runs).toEqual([`2 m-1=https://10.0.0.1:23791,openebs-2=${mine}`]);
    expect(await readMemberIdentity(paths)).toMatchObject({ member: '2', clusterId: '77', formed: false });
    expect(await peerRecord()).toMatchObject({ member: '2', lost: false });
  });

  it('ignores an assigned member that is not in the list, or that belongs to another etcd cluster', async () => {
    await assign('2');
    await host().follow(ctx, listOf(member('1')));
    await host().follow(ctx, { clusterId: '78', members: [member('1'), fresh('2')] });
    expect(runs).toEqual([]);
    expect(await readMemberIdentity(paths)).toBeNull();
  });

  it('reports a member that has started before as lost if its data is missing, and does not start it again', async () => {
    await assign('2');
    const here = host();
    await here.follow(ctx, listOf(member('1'), member('2')));
    expect(runs).toEqual([]);
    expect(await peerRecord()).toMatchObject({ member: '2', lost: true });
    await here.follow(ctx, listOf(member('1')));
    expect(await peerRecord()).toMatchObject({ member: null, lost: false });
  });

  it('reports its former member as lost after it has left the cluster and joined again', async () => {
    await writeMemberIdentity(paths, { token: 't', formed: true, name: 'x', member: '2', clusterId: '77' });
    createData();
    await host().follow(ctx, listOf(member('1'), member('2')));
    expect(await peerRecord()).toMatchObject({ member: '2', lost: false });
    await archiveMemberData(paths);
    await host().follow(ctx, listOf(member('1'), member('2')));
    expect(runs).toEqual([]);
    expect(await peerRecord()).toMatchObject({ member: '2', lost: true });
  });

  it('reports a member without a log as lost', async () => {
    await writeMemberIdentity(paths, { token: 't', formed: true, name: 'x', member: '2', clusterId: '77' });
    const here = host();
    await here.follow(ctx, listOf(member('1'), member('2')));
    expect(await peerRecord()).toMatchObject({ member: '2', lost: true });
    expect(stops).toBe(0);
  });

  it('reports a member with an empty log as lost', async () => {
    await writeMemberIdentity(paths, { token: 't', formed: true, name: 'x', member: '2', clusterId: '77' });
    createData();
    writeFileSync(join(root, 'var/lib/openebs/etcd/member/wal/0.wal'), '');
    await host().follow(ctx, listOf(member('1'), member('2')));
    expect(await peerRecord()).toMatchObject({ member: '2', lost: true });
  });

  it.each([true, false])(
    'reports why its member fails, and keeps the data while it is listed; damaged: %s',
    async (isDamaged) => {
      await writeMemberIdentity(paths, { token: 't', formed: true, name: 'x', member: '2', clusterId: '77' });
      createData();
      failure = { cause: 'it crashes', isDamaged };
      await host().follow(ctx, listOf(member('1'), member('2')));
      expect(await peerRecord()).toMatchObject({ member: '2', lost: isDamaged, failure });
      expect(stops).toBe(0);
      failure = null;
      await host().follow(ctx, listOf(member('1'), member('2')));
      expect(await peerRecord()).toMatchObject({ lost: false, failure: null });
    },
  );

  it('does not take the member of another host for its own, even if that member does not answer in time', async () => {
    await putPeer('n3', '10.0.0.3', '3');
    await writeMemberIdentity(paths, { token: 't', formed: true, name: 'x', member: '3', clusterId: '77' });
    createData();
    await expect(host().follow(ctx, listOf(member('1'), member('3')))).rejects.toThrow(
      'is a copy of the data of host n3',
    );
    expect(moved).toEqual([]);
  });

  it('is a spare if the member that it has reported before runs on another host', async () => {
    await putPeer('n3', '10.0.0.3', '3');
    await putPeer('n2', '10.0.0.2', '3');
    await host().follow(ctx, listOf(member('1'), member('3')));
    expect(await peerRecord()).toMatchObject({ member: null, lost: false });
  });

  it('moves the data of a removed member aside, and becomes a spare', async () => {
    createData();
    await writeMemberIdentity(paths, { token: 't', formed: true, name: 'x', member: '2', clusterId: '77' });
    const here = host();
    await here.follow(ctx, listOf(member('1'), member('3')));
    expect(stops).toBe(1);
    expect(existsSync(join(root, 'var/lib/openebs/etcd/member'))).toBe(false);
    expect(readdirSync(join(root, 'var/lib/openebs/etcd/former'))).toHaveLength(1);
    expect(await peerRecord()).toMatchObject({ member: null });
  });

  it('keeps its data if the list is from another etcd cluster, unless that cluster has replaced the old one', async () => {
    createData();
    await writeMemberIdentity(paths, { token: 't', formed: true, name: 'x', member: '2', clusterId: '66' });
    const here = host();
    await here.follow(ctx, listOf(member('1')));
    expect(stops).toBe(0);
    await here.retireIfReplaced(ctx, listOf(member('1')));
    expect(stops).toBe(1);
    expect(await readMemberIdentity(paths)).toBeNull();
  });

  it('starts no member if there is data of an unknown one', async () => {
    createData();
    await assign('2');
    await expect(host().follow(ctx, listOf(member('1'), fresh('2')))).rejects.toMatchObject({
      code: 'conflict',
    });
    expect(runs).toEqual([]);
  });

  it('updates its address in etcd, but only if it has changed', async () => {
    createData();
    await writeMemberIdentity(paths, { token: 't', formed: true, name: 'x', member: '2', clusterId: '77' });
    // The member already reports its new address, and still its earlier one, loopback.
    const clientUrls = ['https://127.0.0.1:23790', here];
    const there = member('2', { peerUrls: ['https://10.0.0.9:23791'], clientUrls });
    await host().follow(ctx, listOf(member('1'), there));
    await host().follow(ctx, listOf(member('1'), member('2', { peerUrls: [mine] })));
    expect(moved).toEqual([`2 ${mine}`]);
  });

  it('does not change the address of its member in etcd if the member still answers there, because the data of this host is then a copy', async () => {
    await writeMemberIdentity(paths, { token: 't', formed: true, name: 'm-2', member: '2', clusterId: '77' });
    createData();
    const there = member('2', {
      peerUrls: ['https://10.0.0.9:23791'],
      clientUrls: ['https://10.0.0.9:23790'],
    });
    await expect(host().follow(ctx, listOf(member('1'), there))).rejects.toThrow(/is a copy/);
    expect(moved).toEqual([]);
    expect(await peerRecord()).toBeNull();
  });

  it('reads the ID of its member from disk before it reads the list', async () => {
    await writeMemberIdentity(paths, { token: 't', formed: true, name: 'x', member: '2', clusterId: '77' });
    createData();
    const again = host();
    await again.recall();
    expect(again.memberId).toBe('2');
  });

  it('reports that it is leaving', async () => {
    leaving = true;
    await host().follow(ctx, listOf(member('1')));
    expect(await peerRecord()).toMatchObject({ leaving: true });
  });

  it('keeps the last three data directories of former members', async () => {
    for (let day = 1; day <= 5; day++) {
      createData();
      await archiveMemberData(paths, new Date(Date.UTC(2026, 0, day)).toISOString());
    }
    expect(readdirSync(join(root, 'var/lib/openebs/etcd/former')).map((name) => name.slice(0, 10))).toEqual([
      '2026-01-03',
      '2026-01-04',
      '2026-01-05',
    ]);
  });
});

describe('archiveMemberData with a name', () => {
  it('keeps only the data of the first call if it is called again with the same name', async () => {
    const former = join(root, 'var/lib/openebs/etcd/former');
    for (let attempt = 1; attempt <= 6; attempt++) {
      createData();
      writeFileSync(join(root, 'var/lib/openebs/etcd/member/attempt'), String(attempt));
      await archiveMemberData(paths, '2026-01-01-rescue');
      expect(existsSync(join(root, 'var/lib/openebs/etcd/member'))).toBe(false);
    }
    expect(readdirSync(former)).toEqual(['2026-01-01-rescue']);
    expect(readFileSync(join(former, '2026-01-01-rescue/attempt'), 'utf8')).toBe('1');
  });
});

describe('a change to another cluster, with a process that dies at each fail point', () => {
  const join2: ClusterSwitch = {
    kind: 'join',
    cluster: 'c-other',
    incarnation: 4,
    authority: 'AUTHORITY',
    authorityKey: 'KEY',
    advertise: '10.0.0.2',
    endpoints: ['https://10.0.0.1:23790'],
  };

  async function carryOut(log: string[]): Promise<void> {
    await applyTransition(ctx, {
      paths,
      roles: stub({
        list: () => Promise.resolve([]),
        remove: (_ctx, name) => Promise.resolve(void log.push(`remove ${name}`)),
      }),
      services: [],
      removePins: () => Promise.reject(new Error('only a teardown removes the pins')),
      keepCluster: (cluster) => Promise.resolve(void log.push(`cluster ${cluster}`)),
      disable: () => Promise.reject(new Error('only a teardown disables the plugin')),
    });
  }

  it.each([['join'], ['leave']] as const)('%s is completed by the next start', async (kind) => {
    const transition: ClusterSwitch = kind === 'join' ? join2 : { kind: 'leave', cluster: 'c-new' };
    for (let at = 0; ; at++) {
      rmSync(join(root, 'var/lib/openebs'), { recursive: true });
      mkdirSync(join(root, 'var/lib/openebs/cache'), { recursive: true });
      mkdirSync(join(root, 'var/lib/openebs/certificates'), { recursive: true });
      for (const file of ['ca.crt', 'ca.key', 'server.crt', 'server.key'])
        writeFileSync(join(root, 'var/lib/openebs/certificates', file), 'of the old cluster');
      writeFileSync(join(root, 'var/lib/openebs/cache/records.json'), 'old');
      createData();
      await writeMemberIdentity(paths, { token: 't', formed: true, name: 'openebs' });
      await decideTransition(paths, transition);
      let left = at;
      const death = { came: false };
      hookFailPoints(() => {
        if (left-- > 0) return undefined;
        death.came = true;
        return Promise.reject(new Error('died'));
      });
      await carryOut([]).catch(() => undefined);
      hookFailPoints(null);
      const log: string[] = [];
      await carryOut(log);
      expect(await readTransition(paths)).toBeNull();
      expect(existsSync(join(root, 'var/lib/openebs/etcd/member'))).toBe(false);
      expect(await readMemberIdentity(paths)).toBeNull();
      expect(existsSync(join(root, 'var/lib/openebs/cache/records.json'))).toBe(false);
      const certificates = join(root, 'var/lib/openebs/certificates');
      if (kind === 'join') {
        expect(
          readdirSync(certificates)
            .filter((name) => !name.endsWith('.tmp'))
            .sort(),
        ).toEqual(['ca.crt', 'ca.key']);
        expect(readFileSync(join(certificates, 'ca.crt'), 'utf8')).toBe('AUTHORITY');
        expect(await readMembership(paths)).toMatchObject({ advertise: '10.0.0.2', incarnation: 4 });
      } else {
        expect(existsSync(certificates)).toBe(false);
        expect(await readMembership(paths)).toBeNull();
      }
      if (!death.came) {
        // Without fail points this test would check nothing.
        expect(at).toBeGreaterThanOrEqual(3);
        return;
      }
    }
  });
});
