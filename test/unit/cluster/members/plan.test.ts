import { describe, expect, it } from 'vitest';
import {
  findHost,
  type ObservedHost,
  type MemberView,
  type ObservedCluster,
} from '../../../../src/cluster/members/observation.js';
import { type MemberStep, planMembers } from '../../../../src/cluster/members/plan.js';
import { peerUrlOf as urlOf, viewCluster, viewHost as host, viewMember } from '../../../fakes/member-view.js';

const limits = { graceMs: 60_000, stallMs: 300_000 };
const member = (node: string, more: Partial<MemberView> = {}) =>
  viewMember(node, { id: `m-${node}`, ...more });

/** A host and its member. */
const both = (node: string, ofMember: Partial<MemberView> = {}, ofHost: Partial<ObservedHost> = {}) => ({
  host: host(node, { member: `m-${node}`, ...ofHost }),
  member: member(node, ofMember),
});

function decide(
  pairs: readonly { host: ObservedHost; member: MemberView }[],
  spares: readonly ObservedHost[] = [],
  more: Partial<ObservedCluster> = {},
): MemberStep {
  const {
    hosts = [...pairs.map((pair) => pair.host), ...spares],
    members = pairs.map((pair) => pair.member),
  } = more;
  const known = members.map((one) => ({ ...one, host: findHost(hosts, one) }));
  return planMembers(viewCluster(known, { ...more, hosts, members: known }), limits);
}

const textOf = (step: MemberStep): string => {
  switch (step.kind) {
    case 'none':
      return step.why === '' ? 'settled' : `waits: ${step.why}`;
    case 'add':
      return `add ${step.host.node}`;
    case 'assign':
    case 'promote':
    case 'remove':
      return `${step.kind} ${step.member.id}`;
    case 'hand over':
      return `hand over ${step.from.id} to ${step.to.id}`;
  }
};

const away = { alive: false, unavailableMs: 10_000 };
const dead = { unreachableMs: 60_000, lag: null };
const leader = { leader: true };

describe('plan', () => {
  it.each([
    ['one host', decide([both('a')]), 'settled'],
    ['two hosts: no second voter', decide([both('a')], [host('b')]), 'settled'],
    ['three hosts: a second voter', decide([both('a')], [host('b'), host('c')]), 'add b'],
    [
      'a new host with the address of a drained one that was reinstalled',
      decide([both('a'), both('b')], [], {
        hosts: [
          ...[host('a', { member: 'm-a' }), host('b', { member: 'm-b' })],
          host('c', { ...away, unwanted: true }),
          host('new', { peerUrl: urlOf('c') }),
        ],
        members: [member('a'), member('b'), member('c', { learner: true, started: false })],
      }),
      'assign m-c',
    ],
    ['two voters and a third host', decide([both('a'), both('b')], [host('c')]), 'add c'],
    ['three voters', decide([both('a'), both('b'), both('c')], [host('d')]), 'settled'],
    [
      'two voters, and the third host is unavailable for a moment',
      decide([both('a', leader), both('b')], [host('c', away)]),
      'waits: waiting for host c before changing the number of voters (now 2)',
    ],
    [
      'two voters, and the third host is unavailable for longer',
      decide([both('a', leader), both('b')], [host('c', { alive: false, unavailableMs: 70_000 })]),
      'remove m-b',
    ],
    [
      'two voters, and the third host still removes the data of its former member',
      decide([both('a', leader), both('b')], [host('c', { member: 'm-former', lost: true })]),
      'waits: waiting for host c before changing the number of voters (now 2)',
    ],
    [
      'two voters, and one does not answer: no change is possible',
      decide([both('a', leader), both('b', { unreachableMs: 5000, lag: null })], [host('c')]),
      'waits: no answer from host b: replacing the member after MEMBER_GRACE (a setting, default 5 min), if there is a spare host',
    ],
    [
      'two voters, and one is dead: removing it needs its own vote',
      decide([both('a', leader), both('b', dead)], [host('c')]),
      'waits: the member on host b is down, and too few other members answer to remove it',
    ],
    [
      'three voters, one with a new address that its host has not reported yet',
      decide([both('a'), both('b'), both('c', { peerUrl: urlOf('new') })]),
      'settled',
    ],
    [
      'three hosts, while one restarts its member',
      decide([both('a')], [host('b'), host('c')], { restarting: 'a' }),
      'waits: host a is restarting its etcd member for a new plugin version or certificate authority',
    ],
    [
      'four hosts, five voters wanted',
      decide([both('a'), both('b'), both('c')], [host('d')], { voters: 5 }),
      'settled',
    ],
    [
      'five hosts, five voters wanted',
      decide([both('a'), both('b'), both('c')], [host('d'), host('e')], { voters: 5 }),
      'add d',
    ],
  ])('%s', (_name, step, expected) => {
    expect(textOf(step)).toBe(expected);
  });

  it.each([
    [
      'not started',
      { started: false, lag: null, unreachableMs: 1 },
      'waits: the new member on host c is starting',
    ],
    ['behind', { lag: 501 }, 'waits: the new member on host c is catching up'],
    ['does not answer', { unreachableMs: 4000, lag: null }, 'waits: the new member on host c is catching up'],
    ['caught up', { lag: 3 }, 'promote m-c'],
    [
      'behind by 20 % of a short log',
      { lag: 200, log: 1000 },
      'waits: the new member on host c is catching up',
    ],
    ['too slow', { lag: 10_000, learnerMs: 300_000 }, 'remove m-c'],
    [
      'too slow, with less than etcd needs to promote it',
      { lag: 200, log: 1000, learnerMs: 300_000 },
      'remove m-c',
    ],
    ['slow, but has caught up', { lag: 0, learnerMs: 400_000 }, 'promote m-c'],
  ])(
    'promotes a learner only if it has caught up, and removes it if it is too slow: %s',
    (_name, of, expected) => {
      const step = decide([both('a'), both('b'), both('c', { learner: true, ...of }, { duty: 'm-c' })]);
      expect(textOf(step)).toBe(expected);
    },
  );

  it.each([
    ['was added by a manager that died before it assigned it', { duty: null }, 'assign m-c'],
    ['whose host still has an older assignment', { duty: 'm-old' }, 'assign m-c'],
    ['whose host is leaving', { duty: 'm-c', unwanted: true }, 'remove m-c'],
    ['whose data is lost', { duty: 'm-c', lost: true }, 'remove m-c'],
  ])(
    'assigns a learner to its host, or removes it if the host is leaving or has lost its data: %s',
    (_name, of, expected) => {
      const learner = { learner: true, started: false, lag: null };
      expect(textOf(decide([both('a'), both('b'), both('c', learner, of)]))).toBe(expected);
    },
  );

  it('removes a learner whose host is unknown', () => {
    const pair = both('x', { learner: true });
    const step = decide([], [], { hosts: [host('a')], members: [member('a'), pair.member] });
    expect(textOf(step)).toBe('remove m-x');
  });

  it.each([
    ['with a spare host', [host('d')], 'remove m-c'],
    ['without a spare host', [], 'waits: the member on host c is down, and no spare host can replace it'],
    [
      'with a spare host that is unavailable',
      [host('d', away)],
      'waits: the member on host c is down, and no spare host can replace it',
    ],
    [
      'with a spare host on which a new member has just failed',
      [host('d', { hasFailedRecently: true })],
      'waits: the member on host c is down, and no spare host can replace it',
    ],
    [
      'with a spare host that still has data of a former member',
      [host('d', { member: 'm-former' })],
      'waits: the member on host c is down, and no spare host can replace it',
    ],
    [
      'with a drained host',
      [host('d', { unwanted: true })],
      'waits: the member on host c is down, and no spare host can replace it',
    ],
  ])('removes a dead voter only if a spare host can replace it: %s', (_name, spares, expected) => {
    expect(textOf(decide([both('a', leader), both('b'), both('c', dead, away)], spares))).toBe(expected);
  });

  it('removes dead voters without a replacement if the remaining voters then need a smaller majority', () => {
    const alive = [both('a', leader), both('b'), both('c')];
    const five = { voters: 5 };
    expect(textOf(decide([...alive, both('d', dead, away), both('e', dead, away)], [], five))).toBe(
      'remove m-d',
    );
    expect(textOf(decide([...alive, both('d', dead, away)], [], five))).toBe('remove m-d');
    expect(textOf(decide([...alive, both('d'), both('e', dead, away)], [], five))).toBe(
      'waits: the member on host e is down, and no spare host can replace it',
    );
  });

  it('changes nothing while a voter is unreachable for less than the grace time', () => {
    const step = decide([both('a'), both('b'), both('c', { unreachableMs: 59_999, lag: null })], [host('d')]);
    expect(textOf(step)).toBe(
      'waits: no answer from host c: replacing the member after MEMBER_GRACE (a setting, default 5 min), if there is a spare host',
    );
  });

  it('immediately removes a voter that has lost its data, even if there is no spare host', () => {
    const lost = both('c', { unreachableMs: 1, lag: null }, { lost: true });
    expect(textOf(decide([both('a'), both('b'), lost]))).toBe('remove m-c');
  });

  it('removes a dead voter if another host has joined with the same address', () => {
    const replaced = both('c', dead, { node: 'new', member: null });
    expect(textOf(decide([both('a'), both('b'), replaced]))).toBe('remove m-c');
  });

  it('does not remove a voter with unusable data if too few others answer', () => {
    const lost = both('c', { unreachableMs: 1, lag: null }, { lost: true });
    expect(textOf(decide([both('a'), both('b', { unreachableMs: 1 }), lost]))).toMatch(/^waits: .*too few/);
    expect(textOf(decide([lost]))).toMatch(/^waits: .*too few/);
  });

  it('immediately removes a silent voter whose host has left the cluster, even if no spare host can replace it', () => {
    const step = decide([], [], {
      hosts: [both('a').host, both('b').host],
      members: [member('a', leader), member('b'), member('c', { unreachableMs: 1, lag: null })],
    });
    expect(textOf(step)).toBe('remove m-c');
  });

  it('removes nothing without a majority', () => {
    const step = decide([both('a'), both('b', dead), both('c', dead)], [host('d')]);
    expect(textOf(step)).toBe(
      'waits: the member on host b is down, and too few other members answer to remove it',
    );
  });

  it.each([
    ['a spare host gets a member first', [host('d')], 'add d'],
    ['without a spare host the number of voters goes down to one', [], 'remove m-c'],
  ])('replaces or removes a voter on a drained host: %s', (_name, spares, expected) => {
    expect(textOf(decide([both('a', leader), both('b'), both('c', {}, { unwanted: true })], spares))).toBe(
      expected,
    );
  });

  it('makes another member the leader before it removes the leader', () => {
    const pairs = [both('a', leader, { unwanted: true }), both('b'), both('c'), both('d')];
    expect(textOf(decide(pairs))).toBe('hand over m-a to m-b');
  });

  it('removes a voter, but not the leader, if there are more than wanted', () => {
    const pairs = [both('a', leader), both('b'), both('c'), both('d'), both('e')];
    expect(textOf(decide(pairs))).toBe('remove m-b');
  });

  it('changes nothing while etcd reports corrupt data', () => {
    expect(textOf(decide([both('a')], [host('b'), host('c')], { alarms: ['CORRUPT'] }))).toMatch(
      /^waits: .*CORRUPT/,
    );
  });
});
