import { describe, expect, it } from 'vitest';
import { planRestart } from '../../../../src/cluster/members/member-restart.js';
import type { MemberView } from '../../../../src/cluster/members/observation.js';
import { viewCluster, viewMember as member } from '../../../fakes/member-view.js';

const leader = { leader: true };
const silent = { unreachableMs: 1, lag: null };

interface Situation {
  readonly ownId?: string | null;
  readonly busy?: string;
  readonly alarms?: readonly string[];
}

function decide(members: readonly MemberView[], { ownId = 'a', busy, alarms = [] }: Situation = {}): string {
  const gate = planRestart(viewCluster(members, { alarms }), ownId, busy ?? null);
  switch (gate.kind) {
    case 'wait':
      return `waits: ${gate.why}`;
    case 'hand over':
      return `hand over ${gate.from.id} to ${gate.to.id}`;
    case 'restart':
      return 'renew';
  }
}

describe('the decision whether an etcd member can restart now', () => {
  it.each([
    ['the only member', decide([member('a', leader)]), 'renew'],
    ['a follower of three', decide([member('a'), member('b', leader), member('c')]), 'renew'],
    [
      'a follower of five',
      decide([member('a'), member('b', leader), member('c'), member('d'), member('e')]),
      'renew',
    ],
    [
      'a member that does not answer itself',
      decide([member('a', silent), member('b', leader), member('c')]),
      'renew',
    ],
    [
      'the leader: the member that is least behind becomes leader',
      decide([member('a', leader), member('b', { lag: 9 }), member('c', { lag: 2 })]),
      'hand over a to c',
    ],
    ['the leader of two', decide([member('a', leader), member('b')]), 'hand over a to b'],
    [
      'another member does not answer',
      decide([member('a'), member('b', leader), member('c', silent)]),
      'waits: no answer from host c (all other members must answer first)',
    ],
    [
      'one of five does not answer: with a second one down, the next fault would cost the majority',
      decide([member('a'), member('b', leader), member('c'), member('d'), member('e', silent)]),
      'waits: no answer from host e (all other members must answer first)',
    ],
    [
      'another member has just come back and is behind',
      decide([member('a'), member('b', leader), member('c', { lag: 501 })]),
      'waits: host c must catch up first',
    ],
    [
      'the lag of another member is unknown, because there is no leader',
      decide([member('a'), member('b', { lag: null }), member('c')]),
      'waits: host b must catch up first',
    ],
    [
      'another member is a learner',
      decide([member('a', leader), member('b', { learner: true })]),
      'waits: the new member on host b is not a voter yet',
    ],
    [
      'the member itself is a learner',
      decide([member('a', { learner: true }), member('b', leader)]),
      'waits: the new member on host a is not a voter yet',
    ],
    [
      'the member is not in the list',
      decide([member('b', leader)]),
      'waits: the ID of the etcd member on this host is not known yet',
    ],
    [
      'the ID of the member is unknown',
      decide([member('a', leader)], { ownId: null }),
      'waits: the ID of the etcd member on this host is not known yet',
    ],
    ['another host is busy', decide([member('a', leader)], { busy: 'b is busy' }), 'waits: b is busy'],
    [
      'an alarm',
      decide([member('a', leader)], { alarms: ['CORRUPT', 'NOSPACE'] }),
      'waits: etcd reports the alarm CORRUPT, NOSPACE',
    ],
  ])('%s', (_name, decided, expected) => {
    expect(decided).toBe(expected);
  });
});
