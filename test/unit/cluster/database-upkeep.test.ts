import { describe, expect, it } from 'vitest';
import { DatabaseUpkeep } from '../../../src/cluster/database-upkeep.js';
import { AppError } from '../../../src/errors.js';
import { createLog } from '../../../src/log.js';
import { viewCluster, viewMember, viewStatus } from '../../fakes/member-view.js';
import { stub } from '../../support/stub.js';

const MIB = 2 ** 20;
const ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };

interface Database {
  bytes: number;
  inUse: number;
  garbage: number;
}

/** Members a (the leader), b and c in memory, and the clock of the test. */
function world({ quotaMib = 100 } = {}) {
  const databases = new Map<string, Database>();
  for (const id of ['a', 'b', 'c'])
    databases.set(id, { bytes: 100 * MIB, inUse: 100 * MIB, garbage: 90 * MIB });
  const calls: string[] = [];
  const state = {
    now: 0,
    mine: true,
    away: {} as Readonly<Record<string, number>>,
    leader: 'a',
    noSpace: true,
    corrupt: false,
    fails: false,
    inFlight: 0,
    atOnce: 0,
  };
  const of = (url: string) => databases.get(new URL(url).hostname)!;
  const upkeep = new DatabaseUpkeep({
    quotaBytes: quotaMib * MIB,
    graceMs: 60_000,
    now: () => state.now,
    isMine: () => Promise.resolve(state.mine),
    members: stub({
      status: (_ctx, url) => {
        const { bytes, inUse } = of(url);
        return Promise.resolve(viewStatus(new URL(url).hostname, bytes, inUse));
      },
      async compact() {
        calls.push('compact');
        for (const database of databases.values()) {
          database.inUse -= database.garbage;
          database.garbage = 0;
        }
        await Promise.resolve();
      },
      async defragment(_ctx, url) {
        calls.push(`defragment ${new URL(url).hostname}`);
        state.inFlight += 1;
        state.atOnce = Math.max(state.atOnce, state.inFlight);
        await Promise.resolve();
        state.inFlight -= 1;
        if (state.fails) throw new AppError('deadline_exceeded', 'too slow');
        of(url).bytes = of(url).inUse;
      },
      async disarmNoSpace() {
        calls.push('disarm');
        state.noSpace = [...databases.values()].some(({ bytes }) => bytes >= quotaMib * MIB);
        await Promise.resolve();
      },
      count: (_ctx, prefix) =>
        Promise.resolve(prefix === '' || prefix === '/openebs/' ? 7 : prefix.includes('events') ? 5 : 0),
    }),
  });
  const observe = () =>
    viewCluster(
      [...databases].map(([id, { bytes, inUse }]) =>
        viewMember(id, {
          status: viewStatus(id, bytes, inUse),
          leader: id === state.leader,
          unreachableMs: state.away[id] ?? 0,
        }),
      ),
      { alarms: [...(state.noSpace ? ['NOSPACE'] : []), ...(state.corrupt ? ['CORRUPT'] : [])] },
    );
  const look = () => upkeep.repair(ctx, observe());
  const untilDone = async () => {
    while (await look()) state.now += 100;
  };
  return { upkeep, calls, databases, look, state, untilDone };
}

describe('DatabaseUpkeep', () => {
  it('compacts, defragments one member after the other with the leader last, and clears the alarm', async () => {
    const { upkeep, calls, state, untilDone } = world();
    await untilDone();
    expect(calls).toEqual(['compact', 'defragment b', 'defragment c', 'defragment a', 'disarm']);
    expect(state.atOnce).toBe(1);
    expect(upkeep.doing).toBeNull();
  });

  it('does nothing if another host is responsible, and says so', async () => {
    const { upkeep, calls, state, untilDone } = world();
    state.mine = false;
    await untilDone();
    expect(calls).toEqual([]);
    expect(upkeep.doing).toBe('etcd is out of space: another host is freeing space');
    state.noSpace = false;
    await untilDone();
    expect(upkeep.doing).toBeNull();
  });

  it('never touches an etcd with corrupt data', async () => {
    const { calls, state, untilDone } = world();
    state.corrupt = true;
    await untilDone();
    expect(calls).toEqual([]);
  });

  it.each([
    [
      'a voter that may come back',
      { away: { c: 10_000 } },
      'waiting for host c to answer before freeing space',
    ],
    ['a leader', { leader: 'none' }, 'waiting for a leader before freeing space'],
  ])('waits for %s', async (_what, now, reason) => {
    const { upkeep, calls, state, untilDone } = world();
    Object.assign(state, now);
    await untilDone();
    expect(calls).toEqual([]);
    expect(upkeep.doing).toBe(`etcd is out of space: ${reason}`);
    Object.assign(state, { away: {}, leader: 'a' });
    await untilDone();
    expect(calls.at(-1)).toBe('disarm');
  });

  it('does not wait for a dead voter, because nobody could remove that one now', async () => {
    const { calls, look, state } = world();
    state.away = { c: 60_000 };
    await look();
    expect(calls).toEqual(['compact', 'defragment b', 'defragment a', 'disarm']);
  });

  it('starts no second defragmentation right after a timeout, because the first one could still be running', async () => {
    const { calls, look, state } = world();
    state.fails = true;
    await expect(look()).rejects.toThrow('too slow');
    state.fails = false;
    state.now += 299_000;
    await look();
    expect(calls).toEqual(['compact', 'defragment b']);
    state.now += 2000;
    await look();
    expect(calls.at(-1)).toBe('disarm');
  });

  it('keeps the alarm if data fills etcd, names the largest groups of keys, and notices deleted data', async () => {
    const { upkeep, calls, databases, state, untilDone } = world();
    for (const database of databases.values()) database.garbage = 1 * MIB;
    await untilDone();
    expect(calls).toEqual(['compact', 'defragment b', 'defragment c', 'defragment a']);
    expect(upkeep.doing).toBe(
      'etcd is out of space: 99 MiB of 100 MiB contain data that is in use. Largest groups of keys: /openebs/events/ (5). ' +
        'Delete what you do not need: events (set a lower EVENTS_MAX_COUNT), registrations ' +
        '(let policies register fewer keys), volumes, or keys of other programs. The plugin then frees the space automatically',
    );
    for (const database of databases.values()) database.garbage = 50 * MIB;
    calls.length = 0;
    state.now += 300_000;
    await untilDone();
    expect(calls).toEqual(['compact', 'defragment b', 'defragment c', 'defragment a', 'disarm']);
    expect(upkeep.doing).toBeNull();
  });
});
