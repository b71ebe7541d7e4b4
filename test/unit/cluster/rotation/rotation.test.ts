/**
 * Several hosts rotate their authority with one shared state. Each has its own files, and an etcd member that
 * applies a new authority only when it restarts. At any time each host must accept the certificates of all
 * others.
 */
import { X509Certificate } from 'node:crypto';
import { mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import {
  fingerprintOf,
  installAuthority,
  readRotationProgress,
  saveRotationStep,
} from '../../../../src/cluster/certificates/authority.js';
import { takeNextStep } from '../../../../src/cluster/rotation/rotation.js';
import { recordPendingJoin } from '../../../../src/cluster/rotation/pending-joins.js';
import { beginRotation, rotateAuthority } from '../../../../src/cluster/requests/authority.js';
import { type Certificates, ensureCertificates } from '../../../../src/cluster/certificates/certificates.js';
import type { Ctx } from '../../../../src/context.js';
import { hookFailPoints } from '../../../../src/lib/fail-points.js';
import { createLog } from '../../../../src/log.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import { createMemoryState } from '../../../fakes/memory-state.js';
import { records } from '../../../../src/cluster/state/records.js';
import type { Operation, State } from '../../../../src/cluster/state/state.js';
import { stub } from '../../../support/stub.js';
import { furtherTest, isInSample, sampleOf } from '../../../support/exhaustive.js';
import { MEMORY_DIRECTORY } from '../../../support/memory-directory.js';

const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
let root: string;
let state: State;
let hosts: Host[];
/** The host that runs now. */
let busy: Host | null = null;

interface Host {
  readonly node: string;
  readonly directory: string;
  /** The certificates that its plugin uses. */
  plugin: Certificates;
  /**
   * The authorities that its etcd member trusts. The member reads them only when it starts, unlike its own
   * certificates.
   */
  trusts: Buffer;
}

beforeEach(async () => {
  root = mkdtempSync(join(MEMORY_DIRECTORY, 'rotation-'));
  state = createMemoryState();
  hosts = [];
  for (const node of ['a', 'b', 'c']) await addHost(node);
  for (const host of hosts) await tick(host);
});

afterEach(async () => {
  hookFailPoints(null);
  await state.close();
  rmSync(root, { recursive: true });
});

/** Adds a host with the authority of the first one, like a host that joins. */
async function addHost(node: string): Promise<Host> {
  const directory = join(root, node);
  const [first] = hosts;
  if (first) {
    const { authority, caKey } = first.plugin;
    await installAuthority(directory, { authority: authority.toString(), authorityKey: caKey.toString() });
  }
  const plugin = await ensureCertificates(directory, { addresses: [] });
  const host = { node, directory, plugin, trusts: plugin.ca };
  hosts.push(host);
  await put(keys.alive(node), '{}');
  await put(
    keys.peer(node),
    records.peer.encode({
      schema: 1,
      node,
      hostname: `host-${node}`,
      member: null,
      lost: false,
      leaving: false,
      sharesEngine: false,
      peerUrl: 'https://10.0.0.1:2',
      clientUrl: 'https://10.0.0.1:1',
    }),
  );
  return host;
}

function put(key: string, value: string): Promise<unknown> {
  return state.transact(ctx, { if: [], then: [{ put: key, value }] });
}

/** Runs the plugin of a host once. `member` tells whether its member may restart now. */
function tick(host: Host, member: 'restarts' | 'waits' = 'restarts'): Promise<boolean> {
  busy = host;
  return takeNextStep(ctx, {
    node: host.node,
    state,
    recall: () => readRotationProgress(host.directory),
    async take(_ctx, rotation) {
      await saveRotationStep(host.directory, rotation);
      host.plugin = await ensureCertificates(host.directory, { addresses: [] });
      if (member === 'restarts') host.trusts = host.plugin.ca;
      return host.trusts.equals(host.plugin.ca);
    },
  });
}

const certificatesIn = (pem: Buffer) =>
  (pem.toString().match(/-----BEGIN[^-]+-----[^-]+-----END[^-]+-----/g) ?? []).map(
    (one) => new X509Certificate(one),
  );

/** The same pairs are checked after each step, and a check takes a millisecond. */
const verdicts = new Map<string, boolean>();

function accepts(trusted: Buffer, certificate: Buffer): boolean {
  const verify = () => {
    const leaf = new X509Certificate(certificate);
    return certificatesIn(trusted).some(({ publicKey }) => leaf.verify(publicKey));
  };
  const pair = `${trusted.toString()} ${certificate.toString()}`;
  const verdict = verdicts.get(pair) ?? verify();
  verdicts.set(pair, verdict);
  return verdict;
}

function checkThatAllAccept(): void {
  for (const one of hosts)
    for (const other of hosts) {
      const what = `${one.node} accepts ${other.node}`;
      for (const trusted of [one.trusts, one.plugin.ca])
        for (const { certificate } of [other.plugin.server, other.plugin.peer, other.plugin.client])
          expect(accepts(trusted, certificate), what).toBe(true);
    }
}

/** Runs all hosts until none of them sees a rotation. */
async function runToEnd(): Promise<void> {
  for (let round = 0; ; round += 1) {
    expect(round).toBeLessThan(30);
    const inProgress: boolean[] = [];
    for (const host of hosts) {
      inProgress.push(await tick(host));
      checkThatAllAccept();
    }
    if (!inProgress.includes(true)) return;
  }
}

const signing = () => [...new Set(hosts.map(({ plugin }) => fingerprintOf(plugin.authority)))];
const trusted = () => hosts.map(({ trusts }) => certificatesIn(trusts).length);
const begin = () => beginRotation(ctx, state, 'a');
const stepNow = async () => {
  const entry = await state.get(ctx, keys.rotation);
  return entry && records.rotation.decode(entry.key, entry.value).step;
};

async function untilStep(step: string): Promise<void> {
  for (let round = 0; (await stepNow()) !== step; round += 1) {
    expect(round).toBeLessThan(10);
    for (const host of hosts) if ((await stepNow()) !== step) await tick(host);
  }
}

describe('the rotation of the authority', () => {
  it('replaces the old authority on all hosts, which accept the certificates of each other at any time', async () => {
    const before = signing();
    await put(keys.joinToken('old'), '{}');
    const { authority } = await begin();
    await runToEnd();
    expect(signing()).toEqual([fingerprintOf(authority)]);
    expect(signing()).not.toEqual(before);
    expect(trusted()).toEqual([1, 1, 1]);
    expect(readdirSync(hosts[0]!.directory)).not.toContain('successor.json');
    expect(await state.get(ctx, keys.rotation)).toBeNull();
    expect(await state.get(ctx, keys.joinToken('old'))).toBeNull();
  });

  it('restricts the account of each attachment to the address of its host, because removed hosts may know the account', async () => {
    const key = keys.attachment('vabcdefghi');
    const attachment = {
      schema: 1 as const,
      volume: 'db',
      volumeId: 'vabcdefghi',
      node: 'b',
      epoch: 1,
      initiatorIqn: 'iqn.2016-09.com.openebs:node-1',
      chapUser: 'vabcdefghi-1',
      chapSecret: 'secret',
      attachedAt: '2026-01-01T00:00:00Z',
    };
    const node = {
      schema: 1 as const,
      id: 'b',
      hostname: 'host-b',
      address: '10.0.0.2',
      pools: {},
      labels: {},
    };
    await put(key, records.attachment.encode(attachment));
    await put(keys.node('b'), records.node.encode({ ...node, engineVersion: '28', pluginVersion: '1' }));
    await begin();
    await runToEnd();
    const left = await state.get(ctx, key);
    expect(records.attachment.decode(key, left!.value)).toMatchObject({
      ...attachment,
      onlyFrom: '10.0.0.2',
    });
  });

  it('deletes attachments of hosts that have left the cluster, and skips damaged records', async () => {
    const [gone, damaged] = [keys.attachment('vgone00000'), keys.attachment('vdamaged00')];
    const attachment = {
      schema: 1 as const,
      volume: 'db',
      volumeId: 'vgone00000',
      node: 'removed',
      epoch: 1,
      initiatorIqn: 'iqn.2016-09.com.openebs:node-1',
      chapUser: 'vgone00000-1',
      chapSecret: 'secret',
      attachedAt: '2026-01-01T00:00:00Z',
    };
    await put(gone, records.attachment.encode(attachment));
    await put(damaged, 'no JSON');
    await begin();
    await runToEnd();
    expect(await state.get(ctx, gone)).toBeNull();
    expect((await state.get(ctx, damaged))?.value).toBe('no JSON');
  });

  furtherTest('can be repeated', async () => {
    await begin();
    await runToEnd();
    const first = signing();
    await begin();
    await runToEnd();
    expect(signing()).not.toEqual(first);
    expect(trusted()).toEqual([1, 1, 1]);
  });

  it('waits for a member that has not restarted yet', async () => {
    await begin();
    for (let round = 0; round < 4; round += 1)
      for (const host of hosts) await tick(host, host.node === 'b' ? 'waits' : 'restarts');
    expect(await stepNow()).toBe('trust');
    checkThatAllAccept();
    await runToEnd();
  });

  it('continues after a host has died, whichever file it wrote last', async () => {
    const dying = hosts[1]!;
    hosts = [hosts[0]!, dying];
    await state.transact(ctx, { if: [], then: [{ delete: keys.peer('c') }] });
    // A rotation writes three steps, three versions of ca.crt, one key, and four certificates with their
    // keys. The last run does not die.
    const files = 3 + 3 + 1 + 2 * 4;
    for (let points = 0; points <= files; points += 1) {
      if (!isInSample(points)) continue;
      await begin();
      expect(await diesAt(points, dying, runToEnd)).toBe(points < files);
      dying.plugin = await ensureCertificates(dying.directory, { addresses: [] });
      checkThatAllAccept();
      await runToEnd();
      expect(trusted(), `point ${String(points)}`).toEqual([1, 1]);
      expect(signing().length).toBe(1);
    }
  });

  it('starts only once if two hosts start it at the same time', async () => {
    const both = await Promise.all([beginRotation(ctx, state, 'a'), beginRotation(ctx, state, 'b')]);
    expect(new Set(both.map(({ id }) => id)).size).toBe(1);
    expect((await begin()).id).toBe(both[0].id);
  });

  it('does not start while hosts are unavailable or still joining, and names them', async () => {
    await state.transact(ctx, {
      if: [],
      then: [{ delete: keys.alive('b') }, { delete: keys.rotationProgress('c') }],
    });
    await expect(begin()).rejects.toMatchObject({ code: 'unavailable' });
    await expect(begin()).rejects.toThrow('host host-b is unavailable, host host-c is still joining');
    expect(await stepNow()).toBeNull();
  });

  it('is only checked by a dry run', async () => {
    const preview = () =>
      rotateAuthority(
        ctx,
        stub({ state, own: stub({ certificates: () => hosts[0]!.plugin }), clusterId: () => 'c1' }),
        { confirm: 'c1', isPreview: true },
      );
    await preview();
    expect(await stepNow()).toBeNull();
    await state.transact(ctx, { if: [], then: [{ delete: keys.alive('b') }] });
    await expect(preview()).rejects.toThrow('host host-b is unavailable');
  });

  it('neither starts nor continues while the cluster is being taken down', async () => {
    await put(keys.teardown, '{}');
    await expect(begin()).rejects.toMatchObject({ code: 'conflict' });
    await state.transact(ctx, { if: [], then: [{ delete: keys.teardown }] });
    await begin();
    await put(keys.teardown, '{}');
    for (let round = 0; round < 4; round += 1) for (const host of hosts) await tick(host);
    expect(await stepNow()).toBe('trust');
  });

  it.each(sampleOf(['trust', 'issue', 'forget']))(
    'continues in step %s after its records in shared state were lost',
    async (step) => {
      await begin();
      await untilStep(step);
      // One host is ahead of the others.
      await tick(hosts[1]!);
      const { entries } = await state.range(ctx, keys.authority);
      await state.transact(ctx, { if: [], then: entries.map(({ key }): Operation => ({ delete: key })) });
      await runToEnd();
      expect(trusted()).toEqual([1, 1, 1]);
      expect(signing().length).toBe(1);
    },
  );
});

describe('a host that joins during a rotation', () => {
  const beginJoin = (node = 'd') => recordPendingJoin(ctx, state, { node, hostname: `host-${node}` });

  it.each(sampleOf(['before the rotation', 'during its first step']))(
    'takes part if it has received the authority %s',
    async (when) => {
      if (when === 'before the rotation') await beginJoin();
      await put(keys.rotation, records.rotation.encode(await recordOfNew()));
      if (when !== 'before the rotation') await beginJoin();
      for (let round = 0; round < 4; round += 1) for (const host of hosts) await tick(host);
      expect(await stepNow()).toBe('trust');
      await addHost('d');
      await runToEnd();
      expect(trusted()).toEqual([1, 1, 1, 1]);
      expect(signing().length).toBe(1);
    },
  );

  async function recordOfNew() {
    const other = await ensureCertificates(join(root, 'other'), { addresses: [] });
    const pem = { authority: other.authority.toString(), privateKey: other.caKey.toString() };
    return { schema: 1, id: 'x', step: 'trust', ...pem, node: 'a', startedAt: '' } as const;
  }

  it('is rejected while hosts use certificates of both authorities, and accepted in the last step', async () => {
    await begin();
    await untilStep('issue');
    await expect(beginJoin()).rejects.toMatchObject({ code: 'conflict' });
    await expect(beginJoin()).rejects.toThrow('Try again');
    await untilStep('forget');
    await beginJoin();
    await addHost('d');
    await runToEnd();
    expect(trusted()).toEqual([1, 1, 1, 1]);
  });

  it('no longer delays the rotation after ten minutes', async () => {
    vi.useFakeTimers({ toFake: ['setTimeout'] });
    await beginJoin().finally(() => {
      vi.advanceTimersByTime(10 * 60_000);
      vi.useRealTimers();
    });
    await expect.poll(() => state.get(ctx, keys.pendingJoin('d'))).toBeNull();
  });

  furtherTest('does not keep the progress that it reported before it left the cluster', async () => {
    await begin();
    await untilStep('issue');
    await untilStep('forget');
    await beginJoin('c');
    expect(await state.get(ctx, keys.rotationProgress('c'))).toBeNull();
  });
});

/**
 * Stops for ever after the n-th file that this host writes, like a process that dies. @returns whether it got
 * that far
 */
async function diesAt(at: number, dying: Host, operation: () => Promise<unknown>): Promise<boolean> {
  const { promise: died, resolve } = Promise.withResolvers<boolean>();
  let left = at;
  hookFailPoints((point) => {
    if (busy !== dying || point !== 'after file rename' || left-- !== 0) return undefined;
    resolve(true);
    return new Promise<never>(() => undefined);
  });
  const result = await Promise.race([died, operation().then(() => false)]);
  hookFailPoints(null);
  return result;
}
