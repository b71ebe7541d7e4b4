import { afterEach, expect, test } from 'vitest';
import { AppError } from '../../../../src/errors.js';
import type { DuplicateNode } from '../../../../src/app/background/duplicate-node.js';
import {
  hasRelevantChange,
  Heartbeat,
  type NodeDescription,
} from '../../../../src/app/background/heartbeat.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import { records } from '../../../../src/cluster/state/records.js';
import { createFaultyState, type FaultyState } from '../../../fakes/faulty-state.js';
import { waitFor } from '../../../support/exec.js';
import { createLogLines } from '../../../support/log-lines.js';

const GiB = 1024 ** 3;
const described: NodeDescription = {
  id: 'n1',
  hostname: 'host1',
  address: '10.99.0.1',
  engineVersion: '20.10.24',
  pluginVersion: '0.1.0',
  pools: { default: { sizeBytes: 100 * GiB, freeBytes: 50 * GiB } },
  labels: { rack: 'a' },
};
const open: Heartbeat[] = [];

afterEach(async () => {
  await Promise.all(open.splice(0).map((heartbeat) => heartbeat.close()));
});

function start(
  state: FaultyState = createFaultyState(),
  intervalMs = 20,
  isInUse = () => false,
  now: NodeDescription & { boot?: string; broken?: boolean; slow?: boolean } = described,
) {
  const { log, lines } = createLogLines();
  const duplicate: DuplicateNode = { host: null, isChecked: false };
  const host = { now, asked: 0, broken: now.broken === true, leaving: false, disk: null as string | null };
  const heartbeat = new Heartbeat({
    state,
    node: now.id,
    address: now.address,
    log,
    intervalMs,
    isInUse,
    duplicate,
    boot: now.boot ?? now.hostname,
    isAlone: now.address === '127.0.0.1',
    problems: () => ({}),
    lostVolumes: () => [],
    spaces: { forRecord: () => ({}) },
    diskProblem: () => host.disk,
    containerProblems: () => [],
    isLeaving: () => host.leaving,
    describe: () => {
      host.asked += 1;
      if (now.slow === true) return new Promise(() => undefined);
      return host.broken ? Promise.reject(new Error('no engine')) : Promise.resolve(host.now);
    },
  });
  open.push(heartbeat);
  const get = (key: string) => state.get({ log, signal: AbortSignal.timeout(5000), requestId: 'test' }, key);
  const node = async () => {
    const entry = await get(keys.node('n1'));
    return entry === null ? null : records.node.decode(entry.key, entry.value);
  };
  const settled = async () => {
    const before = host.asked;
    await waitFor('it has read the description again', () => host.asked >= before + 2, { everyMs: 5 });
  };
  return { state, heartbeat, duplicate, host, lines, get, node, settled };
}

const saysDuplicate = (line: object) => JSON.stringify(line).includes('the same node ID');

function poolsFree(freeBytes: number): NodeDescription {
  return { ...described, pools: { default: { sizeBytes: 100 * GiB, freeBytes } } };
}

test.each<[string, NodeDescription, boolean]>([
  ['nothing changed', described, false],
  ['free space changed a little', poolsFree(50 * GiB - 10_000_000), false],
  ['free space shrank by 1 GiB', poolsFree(49 * GiB), true],
  ['free space grew by 1 GiB', poolsFree(51 * GiB), true],
  [
    'the pool grew',
    { ...described, pools: { default: { sizeBytes: 101 * GiB, freeBytes: 50 * GiB } } },
    true,
  ],
  [
    'a pool was added',
    { ...described, pools: { ...described.pools, ssd: { sizeBytes: 1, freeBytes: 1 } } },
    true,
  ],
  ['the pools were removed', { ...described, pools: {} }, true],
  ['the host was renamed', { ...described, hostname: 'other' }, true],
  ['the engine was upgraded', { ...described, engineVersion: '28.5.2' }, true],
  ['a label changed', { ...described, labels: { rack: 'b' } }, true],
])('the node record is written again only after a relevant change: %s', (_what, now, expected) => {
  expect(hasRelevantChange({ ...described }, now)).toBe(expected);
});

test('the node record is written again when the free space of a small pool changes by more than 5 %', () => {
  const small = (freeBytes: number) => ({ ...described, pools: { default: { sizeBytes: 2000, freeBytes } } });
  expect(hasRelevantChange(small(1000), small(951))).toBe(false);
  expect(hasRelevantChange(small(1000), small(949))).toBe(true);
  expect(hasRelevantChange(small(0), small(1))).toBe(true);
});

test('the node record is written again when a pool becomes full, and when it has space again', () => {
  const withFree = (mib: number) => ({
    ...described,
    pools: { default: { sizeBytes: 2 ** 40, freeBytes: mib * 2 ** 20 } },
  });
  expect(hasRelevantChange(withFree(1040), withFree(1030))).toBe(true);
  expect(hasRelevantChange(withFree(1030), withFree(1040))).toBe(true);
});

test('writes the record and the heartbeat of the node', async () => {
  const { heartbeat, node, get } = start();
  await heartbeat.refresh();
  expect(await node()).toMatchObject({ schema: 1, ...described });
  const alive = await get(keys.alive('n1'));
  expect(records.alive.decode(alive!.key, alive!.value)).toMatchObject({ node: 'n1' });
});

test('a host that leaves its cluster does not write its deleted record again', async () => {
  const { state, host, heartbeat, node, settled } = start();
  await heartbeat.refresh();
  host.leaving = true;
  const ctx = { log: createLogLines().log, signal: AbortSignal.timeout(5000), requestId: 'test' };
  await state.transact(ctx, { if: [], then: [{ delete: keys.node('n1') }] });
  await settled();
  expect(await node()).toBeNull();
  host.leaving = false;
  await settled();
  expect(await node()).toMatchObject(described);
});

test.each([
  ['is damaged', '{"schema":1}', true],
  ['was written by a newer version', '{"schema":2}', false],
])('a host is alive even if its own record %s', async (_what, value, isReplaced) => {
  const state = createFaultyState();
  const ctx = { log: createLogLines().log, signal: AbortSignal.timeout(5000), requestId: 'test' };
  await state.transact(ctx, { if: [], then: [{ put: keys.node('n1'), value }] });
  const { heartbeat, get } = start(state);
  await heartbeat.refresh();
  expect(await get(keys.alive('n1'))).not.toBeNull();
  expect((await get(keys.node('n1')))?.value !== value).toBe(isReplaced);
});

test('the node record is not written without a change, and small changes add up', async () => {
  const { state, heartbeat, host, settled, node } = start();
  await heartbeat.refresh();
  expect(state.transactions).toHaveLength(2);
  await settled();
  host.now = poolsFree(49.5 * GiB);
  await settled();
  expect(state.transactions).toHaveLength(2);
  host.now = poolsFree(49 * GiB);
  await waitFor('it is written', async () => (await node())?.pools['default']?.freeBytes === 49 * GiB);
  expect(state.transactions).toHaveLength(3);
});

test('an update of the node record keeps the fields of a newer plugin version', async () => {
  const { state, heartbeat, host, node, get } = start(createFaultyState(), 100_000);
  await heartbeat.refresh();
  const entry = await get(keys.node('n1'));
  await state.transact(
    { log: createLogLines().log, signal: AbortSignal.timeout(5000), requestId: 'test' },
    {
      if: [],
      then: [{ put: entry!.key, value: records.node.encode({ ...(await node())!, zone: 'eu-1' }) }],
    },
  );
  host.now = { ...described, hostname: 'renamed' };
  await heartbeat.refresh();
  expect(await node()).toMatchObject({ hostname: 'renamed', zone: 'eu-1' });
});

test('replaces a lost lease, and writes the heartbeat again', async () => {
  const { state, heartbeat, get } = start(createFaultyState(), 100_000);
  await heartbeat.refresh();
  const ctx = { log: createLogLines().log, signal: AbortSignal.timeout(5000), requestId: 'test' };
  await state.leases[0]!.revoke(ctx);
  await waitFor('it is alive again', async () => (await get(keys.alive('n1'))) !== null, { everyMs: 10 });
  expect(state.leases).toHaveLength(2);
});

test('continues the heartbeat while the engine does not answer', async () => {
  const { state, heartbeat, host, get, lines } = start();
  await heartbeat.refresh();
  host.broken = true;
  const ctx = { log: createLogLines().log, signal: AbortSignal.timeout(5000), requestId: 'test' };
  await state.leases[0]!.revoke(ctx);
  await waitFor('it is alive again', async () => (await get(keys.alive('n1'))) !== null, { everyMs: 10 });
  expect(lines.filter(({ level }) => level === 'warn')).toHaveLength(1);
});

test('a host has a heartbeat before its engine answers for the first time only if containers use volumes', async () => {
  let isInUse = false;
  const { get, settled } = start(createFaultyState(), 20, () => isInUse, { ...described, broken: true });
  await settled();
  expect(await get(keys.alive('n1'))).toBeNull();
  isInUse = true;
  await waitFor('the heartbeat', async () => (await get(keys.alive('n1'))) !== null, { everyMs: 5 });
  isInUse = false;
  await waitFor('its end', async () => (await get(keys.alive('n1'))) === null, { everyMs: 5 });
});

test('a host has a heartbeat soon after its first mount, however long its engine takes to answer', async () => {
  let isInUse = false;
  const state = createFaultyState();
  const { get, host } = start(state, 20, () => isInUse, { ...described, slow: true });
  await waitFor('it asks the engine', () => host.asked > 0);
  isInUse = true;
  await waitFor('the heartbeat', async () => (await get(keys.alive('n1'))) !== null, { everyMs: 5 });
});

test('takes over the heartbeat of an earlier process, and keeps it when the old lease ends', async () => {
  const state = createFaultyState();
  const ctx = { log: createLogLines().log, signal: AbortSignal.timeout(5000), requestId: 'test' };
  const lease = await state.lease(ctx, 15_000);
  const value = records.alive.encode({ schema: 1, node: 'n1', since: 'before', boot: '', addresses: [] });
  await state.transact(ctx, { if: [], then: [{ put: keys.alive('n1'), value, lease }] });
  const { heartbeat, get } = start(state, 100_000);
  await heartbeat.refresh();
  await lease.revoke(ctx);
  expect((await get(keys.alive('n1')))?.value).not.toContain('before');
});

test('two plugins with the same node ID do not overwrite each other: the second one wins, and the first one logs the duplicate ID once', async () => {
  const state = createFaultyState();
  const first = start(state);
  await first.heartbeat.refresh();
  const second = start(state);
  await second.heartbeat.refresh();
  await first.settled();
  await second.settled();
  const writes = state.transactions.length;
  await first.settled();
  await second.settled();
  expect(state.transactions).toHaveLength(writes);
  expect(first.lines.filter(saysDuplicate)).toHaveLength(1);
});

test('a cloned host with the same node ID writes nothing, also after the other host has stopped', async () => {
  const state = createFaultyState();
  const first = start(state);
  await first.heartbeat.refresh();
  const clone = start(state, 20, undefined, { ...described, hostname: 'host2' });
  await clone.heartbeat.refresh();
  await clone.settled();
  expect(clone.duplicate.host).toBe('host1');
  expect(first.duplicate.host).toBeNull();
  expect((await first.node())?.hostname).toBe('host1');
  expect((await clone.get(keys.duplicateNode('n1')))?.value).toContain('"host2"');
  expect(clone.lines.filter(({ level }) => level === 'warn')).toHaveLength(1);
  await first.heartbeat.close();
  await clone.settled();
  expect(clone.duplicate.host).toBe('host1');
  expect(await clone.get(keys.alive('n1'))).toBeNull();
  expect((await first.node())?.hostname).toBe('host1');
});

test('a host without a cluster ignores its earlier heartbeat, even after a change of its name', async () => {
  const state = createFaultyState();
  const alone = { ...described, address: '127.0.0.1' };
  await start(state, 20, undefined, alone).heartbeat.refresh();
  const renamed = start(state, 20, undefined, { ...alone, hostname: 'host2' });
  await renamed.heartbeat.refresh();
  expect(renamed.duplicate.host).toBeNull();
  expect((await renamed.node())?.hostname).toBe('host2');
});

test('the original keeps its heartbeat when a copy with the same name and address replaces it', async () => {
  const state = createFaultyState();
  const original = start(state);
  await original.heartbeat.refresh();
  const copy = start(state, 20, undefined, { ...described, boot: 'another start' });
  await waitFor('the copy knows that it is one', () => copy.duplicate.host === 'host1', { everyMs: 5 });
  await original.settled();
  expect(original.duplicate.host).toBeNull();
  const alive = await original.get(keys.alive('n1'));
  expect(records.alive.decode(alive!.key, alive!.value).boot).toBe('host1');
  await original.heartbeat.close();
  await copy.settled();
  expect(await copy.get(keys.alive('n1'))).toBeNull();
});

test('the original gets its node back from a copy that replaced it while it was unavailable', async () => {
  const state = createFaultyState();
  const original = start(state, 100_000);
  await original.heartbeat.refresh();
  const copy = start(state, 20, undefined, { ...described, hostname: 'host2' });
  await copy.heartbeat.refresh();
  expect(copy.duplicate.host).toBe('host1');
  const ctx = { log: createLogLines().log, signal: AbortSignal.timeout(5000), requestId: 'test' };
  await state.transact(ctx, { if: [], then: [{ delete: keys.alive('n1') }] });
  await waitFor('the copy is the node', async () => (await copy.node())?.hostname === 'host2', {
    everyMs: 5,
  });
  await original.heartbeat.refresh();
  await waitFor('the copy knows that it is one', () => copy.duplicate.host !== null, { everyMs: 5 });
  await original.heartbeat.refresh();
  expect(original.duplicate.host).toBeNull();
  expect((await original.node())?.hostname).toBe('host1');
});

test.each([
  ['the same name', 'host1'],
  ['another name', 'host2'],
])('a copy with %s that started while the original was cut off yields at once', async (_what, hostname) => {
  const state = createFaultyState();
  const ctx = { log: createLogLines().log, signal: AbortSignal.timeout(5000), requestId: 'test' };
  const original = start(state, 100_000);
  await original.heartbeat.refresh();
  // Its lease has expired.
  await state.transact(ctx, { if: [], then: [{ delete: keys.alive('n1') }] });
  const copy = start(state, 100_000, undefined, { ...described, hostname, boot: 'copy' });
  await copy.heartbeat.refresh();
  expect(copy.duplicate.host).toBeNull();
  // From now on, each write of one host triggers a check of the other one.
  const watch = state.watch(keys.alive('n1'), () => {
    for (const { heartbeat } of [original, copy]) void heartbeat.refresh();
  });
  await waitFor('the copy knows that it is one', () => copy.duplicate.host !== null, { everyMs: 5 });
  const alive = await waitFor('the original has answered the report of the copy', async () => {
    const report = await original.get(keys.duplicateNode('n1'));
    const last = await original.get(keys.alive('n1'));
    return report !== null && last !== null && last.modRevision > report.modRevision && last;
  });
  for (const { heartbeat } of [copy, original, copy]) await heartbeat.refresh();
  expect(await original.get(keys.alive('n1'))).toEqual(alive);
  expect(alive.value).toContain('"boot":"host1"');
  expect(original.duplicate.host).toBeNull();
  watch.close();
});

test('a restarted plugin knows since when its host has been there', async () => {
  const state = createFaultyState();
  const ctx = { log: createLogLines().log, signal: AbortSignal.timeout(5000), requestId: 'test' };
  const former = start(state, 100_000, () => true);
  await former.heartbeat.refresh();
  const first = (await former.get(keys.alive('n1')))?.modRevision;
  await former.heartbeat.close();
  const original = start(state, 100_000);
  await original.heartbeat.refresh();
  await state.transact(ctx, { if: [], then: [{ delete: keys.alive('n1') }] });
  await original.heartbeat.refresh();
  expect((await original.get(keys.alive('n1')))?.value).toContain(`"first":${String(first)},`);
});

test('a host is no copy of itself if etcd is restored from a state backup that has the heartbeat of its earlier start', async () => {
  const state = createFaultyState();
  const former = start(state, 100_000, () => true, { ...described, boot: 'former' });
  await former.heartbeat.refresh();
  await former.heartbeat.close();
  const backup = await former.get(keys.alive('n1'));
  const { heartbeat, duplicate, get } = start(state, 100_000);
  await heartbeat.refresh();
  const read = state.get.bind(state);
  state.get = (ctx, key) => (key === keys.alive('n1') ? Promise.resolve(backup) : read(ctx, key));
  await heartbeat.refresh();
  expect(duplicate).toEqual({ host: null, isChecked: true });
  state.get = read;
  await heartbeat.refresh();
  expect((await get(keys.alive('n1')))?.value).toContain('"boot":"host1"');
});

test('a host recognizes its own heartbeat even if the answer to the write was lost', async () => {
  const state = createFaultyState();
  const ctx = { log: createLogLines().log, signal: AbortSignal.timeout(5000), requestId: 'test' };
  const { heartbeat, get, settled, lines } = start(state, 20, () => true);
  await heartbeat.refresh();
  state.loseAnswer = true;
  await state.leases[0]!.revoke(ctx);
  await waitFor('it is alive again', async () => (await get(keys.alive('n1'))) !== null, { everyMs: 10 });
  await settled();
  expect(lines.filter(saysDuplicate)).toEqual([]);
  await heartbeat.close();
  expect(await get(keys.alive('n1'))).not.toBeNull();
});

test('a host writes its heartbeat again if the lease seems lost, even if etcd has kept the key', async () => {
  const state = createFaultyState();
  const lease = state.lease.bind(state);
  const transact = state.transact.bind(state);
  const lost = new AbortController();
  state.lease = async (...call) => {
    const granted = await lease(...call);
    return state.leases.length > 1 ? granted : { ...granted, lost: lost.signal };
  };
  const { heartbeat, get, lines } = start(state, 100_000);
  await heartbeat.refresh();
  state.transact = () => {
    state.transact = transact;
    return Promise.reject(new AppError('unavailable', 'simulated failure of the write'));
  };
  lost.abort();
  await waitFor(
    'the key has the new lease',
    async () => (await get(keys.alive('n1')))?.leaseId === state.leases[1]?.id,
    { everyMs: 10 },
  );
  expect(lines.filter(saysDuplicate)).toEqual([]);
});

test('a host retries its heartbeat while etcd does not answer, and logs one warning', async () => {
  const state = createFaultyState();
  state.failing = 'unavailable';
  const { host, node, lines } = start(state);
  await waitFor('it has tried', () => host.asked > 4, { everyMs: 10 });
  state.failing = null;
  await waitFor('it is written', async () => (await node()) !== null, { everyMs: 10 });
  expect(lines.filter(({ level }) => level === 'warn')).toHaveLength(1);
});

test('close removes the heartbeat and keeps the record of the node', async () => {
  const { heartbeat, get, node } = start();
  await heartbeat.refresh();
  await heartbeat.close();
  expect(await get(keys.alive('n1'))).toBeNull();
  expect(await node()).not.toBeNull();
});

test.each([
  ['ends with the process if no container uses volumes', false],
  ['stays for a while after the process if containers use volumes', true],
])('the heartbeat %s', async (_what, inUse) => {
  const { heartbeat, get, settled } = start(undefined, 20, () => inUse);
  await settled();
  const before = await get(keys.alive('n1'));
  expect(before).not.toBeNull();
  await heartbeat.close();
  const after = await get(keys.alive('n1'));
  expect(after !== null).toBe(inUse);
  // If containers use volumes, the key gets a new lease, because the old one ends with the process.
  expect(after?.modRevision === before?.modRevision).toBe(false);
});

test('refresh reads the description again, even if an update is already running', async () => {
  const { heartbeat, host, node } = start(createFaultyState(), 60_000);
  await waitFor('the first record', async () => (await node()) !== null, { everyMs: 5 });
  await heartbeat.refresh();
  const first = heartbeat.refresh();
  const { asked } = host;
  host.now = { ...described, labels: { rack: 'b' } };
  await Promise.all([first, heartbeat.refresh()]);
  expect((await node())?.labels).toEqual({ rack: 'b' });
  expect(host.asked).toBeGreaterThan(asked);
});

test('reports a dead disk although the engine no longer answers', async () => {
  const { host, node, settled } = start();
  await settled();
  [host.disk, host.broken] = ['the disk fails', true];
  await expect.poll(async () => (await node())?.problems?.disk).toBe('the disk fails');
  [host.disk, host.broken] = [null, false];
  await expect.poll(async () => (await node())?.problems).toBeUndefined();
});
