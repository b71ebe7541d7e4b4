import { afterEach, expect, it } from 'vitest';
import { DatabaseUpkeep, isUpkeepHost } from '../../src/cluster/database-upkeep.js';
import { createManagerLock } from '../../src/cluster/members/manager-lock.js';
import { Observation } from '../../src/cluster/members/observation.js';
import { createLog } from '../../src/log.js';
import { createEtcdState, type EtcdState } from '../../src/cluster/state/etcd/etcd-state.js';
import { leaderOf, startMembers, type TestEtcd } from '../support/etcd.js';
import { waitFor } from '../support/exec.js';
import { context } from './state-contract.js';
import { stub } from '../support/stub.js';

const QUOTA = 16 * 2 ** 20;
const ctx = context();
const filler = 'x'.repeat(100_000);
let members: TestEtcd[];
let state: EtcdState;

async function start(count: number): Promise<void> {
  members = await startMembers(count, { flags: ['--quota-backend-bytes', String(QUOTA)] });
  state = createEtcdState({
    endpoints: members.map(({ endpoint }) => endpoint),
    log: createLog('silent'),
  });
}

const put = (key: string, more = '') =>
  state.transact(ctx, { if: [], then: [{ put: key, value: filler + more }] });
const alarms = async () => (await state.members.alarms(ctx)).map(({ kind }) => kind);

async function fill(key: (index: number) => string): Promise<void> {
  await expect(
    (async () => {
      for (let index = 0; index < 1000; index += 1) await put(key(index), String(index));
    })(),
  ).rejects.toMatchObject({ code: 'no_space' });
  await waitFor('etcd raises the alarm NOSPACE', async () => (await alarms()).includes('NOSPACE'));
}

/**
 * Fills a single member so that no defragmentation helps. `fill` alone is not enough: the quota also counts
 * free pages, and their number depends on how many writes etcd has committed together.
 */
async function fillWithData(prefix: string): Promise<void> {
  const { endpoint } = members[0]!;
  for (let round = 0; ; round += 1) {
    await fill((index) => `${prefix}${String(round)}-${String(index)}`);
    await state.members.defragment(ctx, endpoint);
    if ((await state.members.status(ctx, endpoint)).dbBytes > 0.95 * QUOTA) return;
    await state.members.disarmNoSpace(ctx);
  }
}

function createUpkeep() {
  const observation = new Observation({ state, members: state.members, unavailableMs: () => 0 });
  const defragmented: string[] = [];
  const upkeep = new DatabaseUpkeep({
    members: stub({
      status: (caller, url) => state.members.status(caller, url),
      compact: (caller, revision) => state.members.compact(caller, revision),
      count: (caller, prefix) => state.members.count(caller, prefix),
      disarmNoSpace: (caller) => state.members.disarmNoSpace(caller),
      defragment: async (caller, url) => {
        defragmented.push(url);
        await state.members.defragment(caller, url);
      },
    }),
    quotaBytes: QUOTA,
    graceMs: 60_000,
    isMine: () => Promise.resolve(true),
  });
  const look = async () => {
    const list = await state.members.list(ctx);
    return upkeep.repair(ctx, await observation.observe(ctx, list));
  };
  return { upkeep, defragmented, look };
}

/** Repeats the upkeep until it has nothing to do. */
async function finishUpkeep({ look }: { readonly look: () => Promise<boolean> }): Promise<void> {
  await waitFor('the upkeep has nothing to do', async () => !(await look()));
}

afterEach(async () => {
  await state.close();
  await Promise.all(members.map((member) => member[Symbol.asyncDispose]()));
});

for (const count of [1, 3]) {
  it(`the upkeep frees the space of old revisions in a full etcd, on the leader last (members: ${String(count)})`, async () => {
    await start(count);
    await fill(() => '/openebs/again');
    await expect(put('/openebs/more')).rejects.toMatchObject({ code: 'no_space' });
    // A full etcd also rejects new leases, so the upkeep must work without them.
    await expect(state.lease(ctx, 10_000)).rejects.toMatchObject({ code: 'no_space' });
    const leader = await leaderOf(members);
    const run = createUpkeep();
    await finishUpkeep(run);
    expect(await alarms()).toEqual([]);
    expect(run.upkeep.doing).toBeNull();
    expect(run.defragmented).toHaveLength(count);
    expect(run.defragmented.at(-1)).toBe(leader?.endpoint);
    await put('/openebs/more');
    expect((await state.get(ctx, '/openebs/again'))?.value).toContain(filler);
    for (const { endpoint } of members)
      expect((await state.members.status(ctx, endpoint)).dbBytes).toBeLessThan(QUOTA / 4);
  });
}

it('the upkeep reports which keys fill etcd, and frees the space after they are deleted', async () => {
  await start(1);
  await fillWithData('/openebs/events/node/');
  const run = createUpkeep();
  await finishUpkeep(run);
  expect(await alarms()).toEqual(['NOSPACE']);
  expect(run.upkeep.doing).toMatch(
    /^etcd is out of space: \d\d MiB of 16 MiB contain data that is in use\. Largest groups of keys: \/openebs\/events\/ \(\d+\)\. Delete/,
  );
  const { entries } = await state.range(ctx, '/openebs/events/');
  for (const { key } of entries.slice(0, 100)) await state.transact(ctx, { if: [], then: [{ delete: key }] });
  expect(run.defragmented).toHaveLength(1);
  // A new process compacts at once. The first one would wait, because it compacts at most once a minute.
  const next = createUpkeep();
  await finishUpkeep(next);
  expect(await alarms()).toEqual([]);
  await put('/openebs/more');
});

it('the upkeep of etcd runs on one host: the host with the lock of the manager, or the leader if no host can take that lock', async () => {
  await start(3);
  const list = await state.members.list(ctx);
  const hosts = list.members.map(({ id }) => ({ has: id, lock: createManagerLock(`of-${id}`, state) }));
  const observation = new Observation({ state, members: state.members, unavailableMs: () => 0 });
  const upkeepHosts = async () => {
    const leaderNow = (await observation.observe(ctx, list)).members.find((member) => member.leader)?.id;
    const each = hosts.map(async ({ has, lock }) =>
      (await isUpkeepHost(ctx, lock, has === leaderNow)) ? [has] : [],
    );
    return (await Promise.all(each)).flat();
  };
  const leader = (await observation.observe(ctx, list)).members.find((member) => member.leader)!.id;
  const holder = hosts.find(({ has }) => has !== leader)!;
  await holder.lock.hold(ctx);
  await fill(() => '/openebs/again');
  expect(await upkeepHosts()).toEqual([holder.has]);
  await holder.lock.release(ctx);
  expect(await upkeepHosts()).toEqual([leader]);
});
