import { describe, expect, it } from 'vitest';
import type { FormationMessage, HealthMessage, NodeMessage } from '../../../../src/admin/messages.js';
import { textOf } from '../../../../src/cli/status/cluster-status.js';
import { findingsOf } from '../../../../src/admin/status/cluster-findings.js';
import type { Documents } from '../../../../src/admin/status/finding.js';
import type { MemberReport } from '../../../../src/cluster/members/formation-view.js';
import { aliveNode } from '../../../support/messages.js';

const health: HealthMessage = {
  version: '0.1.0',
  node: 'ID-a',
  cluster: 'born',
  healthy: true,
  problems: {},
};

function node(name: string, more: Partial<NodeMessage> = {}): NodeMessage {
  return aliveNode(`ID-${name}`, name, { self: name === 'a', ...more });
}

function member(name: string, more: Partial<MemberReport> = {}): MemberReport {
  return {
    id: `m${name}`,
    node: `ID-${name}`,
    peerUrl: `https://10.0.0.${name}:23791`,
    role: 'voter',
    healthy: true,
    leader: name === 'a',
    coming: null,
    failure: null,
    unreachableSeconds: null,
    lag: 0,
    dbBytes: 2 ** 20,
    version: '3.5.16',
    ...more,
  };
}

const silent = { healthy: false, unreachableSeconds: 200, lag: null, dbBytes: null } as const;
const checking = { ...silent, unreachableSeconds: 0, coming: 'unseen' } as const;
const starting = { ...silent, role: 'learner', unreachableSeconds: 0, coming: 'not started' } as const;
const three = [member('a'), member('b'), member('c')];
const oneDown = [member('a'), member('b', silent), member('c')];
const twoDown = [member('a'), member('b', silent), member('c', silent)];

const formation: FormationMessage = {
  advertise: '10.0.0.1',
  joinAt: '10.0.0.1:23792',
  role: 'voter',
  voters: 3,
  members: three,
  doing: null,
  manager: 'ID-a',
  problem: null,
  alarms: [],
  memberRestart: null,
  change: null,
  authorityDays: 3650,
  stateBackup: {
    file: '/var/lib/openebs/state-backups/1.json',
    createdAt: '2026-01-02T00:00:00Z',
    cluster: 'c1',
    keys: 7,
    bytes: 900,
    revision: 12,
  },
};

interface Situation {
  readonly formation?: Partial<FormationMessage>;
  /** Why etcd is not usable. */
  readonly problem?: string;
  readonly nodes?: readonly NodeMessage[];
  readonly problems?: Readonly<Record<string, string>>;
}

function documentsOf({ formation: more, problem, nodes, problems = {} }: Situation): Documents {
  const etcd = {
    own: true,
    endpoints: ['https://10.0.0.1:23790'],
    usable: problem === undefined,
    problem: problem ?? null,
    answerMs: problem === undefined ? 3 : null,
  };
  return {
    health: { ...health, problems },
    cluster: {
      id: 'c1',
      createdAt: '2026-01-01T00:00:00Z',
      node: 'ID-a',
      etcd,
      formation: { ...formation, ...more },
    },
    nodes: { nodes: nodes ?? [node('a'), node('b'), node('c')], problem: null },
    volumes: { volumes: [] },
  };
}

interface Case extends Situation {
  readonly name: string;
  /** For each expected finding, parts of `object: what | meanwhile | todo` in order. */
  readonly wrong?: readonly (readonly string[])[];
  readonly notes?: readonly (readonly string[])[];
}

const damaged = { cause: 'its data is damaged', isDamaged: true };
const blocked = { cause: 'the port is taken', isDamaged: false };
const withSpare = [node('a'), node('b'), node('c'), node('d')];
const alone = {
  role: 'alone',
  advertise: null,
  joinAt: null,
  members: [member('a')],
  manager: null,
} as const;

const cases: readonly Case[] = [
  { name: 'three healthy voters of three' },
  { name: 'a host that is alone needs no other members', formation: alone },
  {
    name: 'a host that is alone cannot join',
    formation: { ...alone, problem: 'the token has expired' },
    wrong: [['etcd member: the token has expired']],
  },
  {
    name: 'etcd is down on a host that is alone',
    formation: { ...alone, members: [] },
    problem: 'it does not answer',
    wrong: [['etcd: it does not answer', 'restarts etcd', 'docker logs openebs-etcd']],
  },
  {
    name: 'a voter is down, without a spare host',
    formation: { members: oneDown },
    wrong: [
      [
        'host b: its etcd member (voter) has not answered for 3 min',
        'etcd continues with 2 of 3 voters and stops if one more fails; there is no spare host to replace this member',
        'let another host join',
      ],
    ],
  },
  {
    name: 'a voter is down, because the disk of its host fails',
    formation: { members: oneDown },
    nodes: [node('a'), node('b', { diskProblem: 'the disk of /var/lib/openebs does not answer' }), node('c')],
    wrong: [
      ['host b: the disk of /var/lib/openebs does not answer', 'fail over', 'dmesg'],
      ['host b: its etcd member', '| repair the disk of that host'],
    ],
  },
  {
    name: 'the disk of this host fails',
    problems: { disk: 'the disk of /var/lib/openebs has become read-only' },
    wrong: [['host a: the disk of /var/lib/openebs has become read-only']],
  },
  {
    name: 'a voter is down, with a spare host',
    formation: { members: oneDown },
    nodes: withSpare,
    wrong: [
      [
        'host b: ',
        'a spare host replaces this member when it has been down for MEMBER_GRACE',
        'If the host is permanently lost, do nothing',
      ],
    ],
  },
  {
    name: 'hosts that are drained, away or have a member are no spares',
    formation: { members: oneDown },
    nodes: [node('a'), node('b'), node('d', { drained: true }), node('e', { state: 'unknown' })],
    wrong: [['host b: ', 'there is no spare host']],
    notes: [['host d: is drained']],
  },
  {
    name: 'a voter is being replaced',
    formation: { members: oneDown, doing: 'removing the member of b' },
    wrong: [['host b: ', '2 of 3 voters and stops if one more fails; removing the member of b (by a)']],
  },
  {
    name: 'the member on this host waits to be recreated',
    formation: { memberRestart: { why: 'b has to catch up first', failed: false } },
    notes: [['etcd member: needs a restart for a new', 'b has to catch up first', 'nothing']],
  },
  {
    name: 'the member on this host does not start with the new image',
    formation: { memberRestart: { why: 'it has not come up: exit 1', failed: true } },
    wrong: [['etcd member: it has not come up: exit 1', 'the other hosts do not restart', 'Do not go back']],
  },
  {
    name: 'the certificate authority expires within a year',
    formation: { authorityDays: 364 },
    notes: [
      ['certificates: the certificate authority of the cluster expires in 364 days', 'cluster ca --rotate'],
    ],
  },
  {
    name: 'the certificate authority expires within a month',
    formation: { authorityDays: 29 },
    wrong: [
      ['certificates: the certificate authority of the cluster expires in 29 days', 'cluster ca --rotate'],
    ],
  },
  {
    name: 'no host manages the members',
    formation: { members: oneDown, manager: null },
    wrong: [['host b: ', 'no host can add or replace etcd members now']],
  },
  {
    name: 'one of five is down',
    formation: { voters: 5, members: [...oneDown, member('d'), member('e')] },
    wrong: [['host b: ', 'continues with 4 of 5 voters and tolerates the failure of 1 more']],
  },
  {
    name: 'the majority is lost',
    formation: { members: twoDown },
    problem: 'no leader',
    wrong: [
      [
        'etcd: the majority is lost: 1 of 3 voters available; down: b, c; error on this host: no leader',
        'it cannot distinguish a lost host from a disconnected one',
        'start b, c again: .*docker openebs cluster recover',
      ],
    ],
  },
  {
    name: 'one of two voters is no majority',
    formation: { members: [member('a'), member('b', silent)] },
    problem: 'no leader',
    wrong: [['etcd: the majority is lost: 1 of 2 voters available']],
  },
  {
    name: 'the members are unknown because the plugin cannot run its own',
    formation: { members: [] },
    problem: 'no leader',
    problems: { etcd: 'the port is taken' },
    wrong: [
      [
        'etcd: most of its hosts are down or unreachable: no leader; the plugin cannot run etcd: the port is taken',
        'does not change the members',
        'cluster recover',
      ],
    ],
  },
  {
    name: 'only this host cannot reach etcd',
    formation: { members: oneDown },
    problem: 'connection refused',
    wrong: [['etcd: connection refused', 'retries automatically', 'docker logs openebs-etcd']],
  },
  {
    name: 'a new learner does not answer yet',
    formation: { members: [...three, member('d', { ...silent, role: 'learner' })], doing: 'd catches up' },
    nodes: withSpare,
    notes: [['host d: its etcd member (learner) has not answered for 3 min; d catches up']],
  },
  {
    name: 'a learner that is starting is not down',
    formation: { members: [...three, member('d', starting)], doing: 'the new member on d starts' },
    nodes: withSpare,
    notes: [['host d: its etcd member (learner) has not started yet; the new member on d starts']],
  },
  {
    name: 'a voter that has not answered yet is not down',
    formation: { members: [member('a'), member('b'), member('c', checking)] },
  },
  {
    name: 'a voter that has not answered yet does not count for the majority',
    formation: { members: [member('a'), member('b', silent), member('c', checking)] },
    problem: 'no leader',
    wrong: [['etcd: the majority is lost: 1 of 3 voters available; down: b, c; error on this host']],
  },
  {
    name: 'a learner is down, and the plugin does nothing about it',
    formation: { members: [...three, member('d', { ...silent, role: 'learner' })] },
    nodes: withSpare,
    wrong: [
      [
        'host d: its etcd member (learner)',
        'continues with 3 of 3 voters and tolerates the failure of 1 more',
      ],
    ],
  },
  {
    name: 'a member belongs to no known host',
    formation: { members: [...three.slice(0, 2), member('x', { ...silent, node: null })] },
    notes: [
      ['etcd: its member at https://10.0.0.x:23791 belongs to no host of the cluster: the plugin removes it'],
    ],
  },
  {
    name: 'a member is down on a host that runs',
    formation: { members: oneDown },
    wrong: [['host b: ', 'still has a heartbeat', 'docker logs openebs-etcd']],
  },
  {
    name: 'the member of another host has damaged data',
    formation: { members: [member('a'), member('b', { ...silent, failure: damaged }), member('c')] },
    wrong: [
      ['host b: its data is damaged', 'the same host gets a new member', 'nothing: the plugin replaces'],
    ],
  },
  {
    name: 'the member of another host cannot run there',
    formation: { members: [member('a'), member('b', { ...silent, failure: blocked }), member('c')] },
    wrong: [['host b: the port is taken', 'no spare host', 'fix this on host b']],
  },
  {
    name: 'the member on this host has damaged data',
    formation: { role: 'lost', failure: damaged, members: [member('a', silent), member('b'), member('c')] },
    problems: { etcd: 'etcd has stopped' },
    wrong: [['this host: its data is damaged', 'nothing: the plugin replaces']],
  },
  {
    name: 'the only member has damaged data',
    formation: { failure: damaged, members: [], problem: 'cannot list the members' },
    problem: 'connection refused',
    problems: { etcd: 'etcd has stopped' },
    wrong: [
      [
        'this host: its data is damaged',
        'No other member has the records',
        'cluster state-backup restore FILE',
      ],
    ],
  },
  {
    name: 'the member on this host has damaged data, and the others have no majority',
    formation: { advertise: '10.0.0.2', failure: damaged, members: [] },
    problem: 'no leader',
    wrong: [
      ['etcd: most of its hosts are down or unreachable'],
      ['this host: its data is damaged', 'start the other hosts', 'on a host whose member works'],
    ],
  },
  {
    name: 'one voter, while other hosts are ready',
    formation: { members: [member('a')] },
    notes: [['etcd: it has 1 voter, 3 requested; another host gets a member soon']],
  },
  {
    name: 'one voter, before other hosts join',
    formation: { members: [member('a')] },
    nodes: [node('a')],
    notes: [['etcd: it has 1 voter, 3 requested; it stops if host a fails', 'cluster token create']],
  },
  {
    name: 'three voters of five',
    formation: { voters: 5 },
    notes: [['etcd: it has 3 voters, 5 requested; it tolerates the failure of 1']],
  },
  {
    name: 'two voters, while the plugin adds a third one',
    formation: { members: three.slice(0, 2), doing: 'making c a voter' },
    notes: [['etcd: it has 2 voters, 3 requested; in progress: making c a voter (by a)']],
  },
  {
    name: 'two voters, without another host',
    formation: { members: three.slice(0, 2) },
    nodes: [node('a'), node('b')],
    wrong: [['etcd: it has 2 voters, 3 requested; it stops if one fails', 'cluster token create']],
  },
  {
    name: 'more voters than requested',
    formation: { voters: 1 },
    notes: [['etcd: it has 3 voters, 1 requested']],
  },
  {
    name: 'four voters, before the plugin removes one',
    formation: { members: [...three, member('d')] },
    wrong: [
      [
        'etcd: it has 4 voters, 3 requested; it tolerates the failure of 1',
        'nothing: the plugin removes one',
      ],
    ],
  },
  {
    name: 'the member on this host has lost its data',
    formation: { role: 'lost', doing: 'replacing the member of a' },
    wrong: [
      [
        'this host: its etcd member has lost its data',
        'replacing the member of a',
        'nothing: the plugin copies',
      ],
    ],
  },
  {
    name: 'the only member has lost its data',
    formation: { role: 'lost', members: [] },
    problem: 'no member runs',
    wrong: [
      ['etcd: most of its hosts are down or unreachable'],
      ['this host: ', 'does not start the member without its data', 'cluster state-backup restore'],
    ],
  },
  {
    name: 'a problem is reported only once',
    formation: { problem: 'the port is taken' },
    problems: { etcd: 'the port is taken' },
    wrong: [['etcd: the port is taken']],
  },
  {
    name: 'alarms',
    formation: { alarms: ['NOSPACE', 'CORRUPT', 'toString'] },
    wrong: [
      ['etcd: its storage quota is used up (NOSPACE)', 'the plugin frees space', 'If the alarm stays'],
      [
        'etcd: its members have different data (CORRUPT)',
        'does not change the members',
        'cluster state-backup restore FILE',
      ],
      ['etcd: it reports the alarm toString'],
    ],
  },
];

describe('the findings about etcd members', () => {
  it.each(cases)('$name', ({ wrong = [], notes = [], ...situation }) => {
    const findings = findingsOf(documentsOf(situation));
    const shown = (level: string) => findings.filter((found) => found.level === level);
    for (const [level, expected] of [
      ['wrong', wrong],
      ['note', notes],
    ] as const) {
      const texts = shown(level).map(
        ({ object, what, meanwhile, todo }) => `${object}: ${what} | ${meanwhile} | ${todo}`,
      );
      expect(texts).toEqual(expected.map((parts) => expect.stringMatching(patternOf(parts)) as unknown));
    }
  });

  it('have a remedy for each problem', () => {
    for (const situation of cases)
      for (const { level, todo } of findingsOf(documentsOf(situation)))
        if (level === 'wrong') expect(todo).not.toBe('');
  });
});

/** Matches the parts in this order. `.*` in a part keeps its meaning. */
function patternOf(parts: readonly string[]): RegExp {
  const quoted = parts.map((part) =>
    part
      .split('.*')
      .map((text) => text.replaceAll(/[.*+?^${}()|[\]\\]/g, String.raw`\$&`))
      .join('.*'),
  );
  return new RegExp(`^${quoted.join('.*')}`);
}

const now = Date.parse('2026-01-02T03:00:00Z');

describe('the status of a cluster', () => {
  it('shows the members and who manages them while one is down', () => {
    const documents = documentsOf({
      formation: {
        members: [...oneDown, member('d', { role: 'learner', lag: 40, node: null })],
        doing: 'd catches up',
      },
    });
    const text = textOf(documents, [], now, true);
    expect(text).toContain('etcd          answers; voters: 2 of 3; 1 down\n');
    expect(text).toContain(
      [
        'cluster        c1, since 2026-01-01T00:00:00Z',
        'etcd at        https://10.0.0.1:23790 (run by the plugin); answers in 3 ms',
        'etcd here      voter, at 10.0.0.1',
        'voters         2 of 3; 1 down',
        'managed by     a',
        'in progress    d catches up',
        'join at        10.0.0.1:23792',
        'records        not loaded',
        'state backup   /var/lib/openebs/state-backups/1.json',
        '',
        'MEMBER ON                ROLE            STATE        BEHIND   SIZE    ETCD',
        'a                        voter, leader   healthy      0        1 MiB   3.5.16',
        'b                        voter           down 3 min                    3.5.16',
        'c                        voter           healthy      0        1 MiB   3.5.16',
        'https://10.0.0.d:23791   learner         healthy      40       1 MiB   3.5.16',
        '',
      ].join('\n'),
    );
  });

  it('shows the members of a healthy etcd only on request, and never suggests that data is backed up', () => {
    expect(textOf(documentsOf({}), [], now)).not.toMatch(/etcd|voter|backup|records|ID-/i);
    const text = textOf(documentsOf({}), [], now, true);
    expect(text).toContain(
      'healthy, runs on 3 hosts\nrecords       saved 3 h ago, without the data in volumes',
    );
    expect(text).toMatch(/^cluster +c1[^]*^a +voter, leader +healthy/m);
  });

  it('does not call etcd healthy while it has an alarm', () => {
    const text = textOf(documentsOf({ formation: { alarms: ['NOSPACE'] } }), [], now, true);
    expect(text).toContain('etcd          ALARM: NOSPACE\n');
  });

  it('does not show a member as down while it is starting or has not answered yet', () => {
    const members = [member('a'), member('b', silent), member('c', checking), member('d', starting)];
    const text = textOf(documentsOf({ formation: { members } }), [], now, true);
    expect(text).toMatch(/^voters +1 of 3; 1 down; no answer from 1 yet$/m);
    expect(text).toMatch(/^c +voter +no answer yet/m);
    expect(text).toMatch(/^\S+ +learner +starting/m);
  });

  it.each([
    ['alive', 3600, false],
    ['unavailable', 20, false],
    ['unavailable', 3600, true],
  ] as const)('advises to remove a host that is %s and silent for %i s: %s', (state, seconds, isAdvised) => {
    const members = [member('a'), member('b', { ...silent, unreachableSeconds: seconds }), member('c')];
    const nodes = [node('a'), node('b', { state, unavailableSeconds: seconds }), node('c')];
    const advice = findingsOf(documentsOf({ formation: { members }, nodes })).map(({ todo }) => todo);
    expect(advice.map((todo) => todo.includes('host rm b'))).toEqual(advice.map(() => isAdvised));
    expect(advice).not.toEqual([]);
  });

  it('shows what is unknown', () => {
    const text = textOf(
      documentsOf({
        formation: { members: [], manager: null, stateBackup: null, joinAt: null },
        problem: 'x',
      }),
      [],
      now,
      true,
    );
    expect(text).toContain(
      'voters       3 requested; the current ones are unknown\nmanaged by   no host now\n',
    );
    expect(text).toContain('join at      no address: other hosts cannot join\n');
    expect(text).not.toContain('MEMBER');
  });

  it('omits the members while the host is alone', () => {
    const text = textOf(documentsOf({ formation: alone }), [], now, true);
    expect(text).toContain('etcd          healthy, runs on this host\n');
    expect(text).not.toMatch(/MEMBER|voter/);
  });
});
