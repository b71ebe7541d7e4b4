import { describe, expect, it } from 'vitest';
import type { HealthMessage, NodeMessage, ObservedMessage } from '../../../../src/admin/messages.js';
import { textOf } from '../../../../src/cli/status/cluster-status.js';
import { observationOf } from '../../../../src/admin/status/alerts.js';
import { findingsOf } from '../../../../src/admin/status/cluster-findings.js';
import { leadOf, problemsOf, verdictOf } from '../../../../src/admin/status/problems.js';
import { about, wrong } from '../../../../src/lib/finding.js';
import type { Documents, Status } from '../../../../src/admin/status/finding.js';
import { aliveNode } from '../../../support/messages.js';

const policy = { name: 'services', from: 'default', running: true, problem: null };
const backend = { wanted: 7, pending: 0, conflicts: [], foreign: [] };
const registrator = { ready: true, backends: { etcd: backend }, policies: [policy], problems: [] };
const observed: ObservedMessage = {
  stream: { connected: true, connects: 1, events: 5, duplicates: 0, malformed: 0 },
  journal: { lost: 0, failures: 0, queued: 0 },
  registrator,
};
const health: HealthMessage = {
  version: '0.1.0',
  node: 'ID-A',
  cluster: 'born',
  healthy: true,
  problems: {},
  recordsComplete: true,
  cache: { state: 'ok', reason: '' },
  repairs: [],
  orphanedItems: [],
  image: { current: 'image:1', older: [] },
  observed,
};
const etcd = {
  own: true,
  endpoints: ['https://127.0.0.1:23790'],
  usable: true,
  problem: null,
  answerMs: 3,
};

function node(id: string, hostname: string, more: Partial<NodeMessage> = {}): NodeMessage {
  return aliveNode(id, hostname, { self: id === 'ID-A', ...more });
}

function volume(name: string, status: Documents['volumes']['volumes'][number]['status'] = {}) {
  const usual = { id: `v-${name}`, state: 'ready' as const, node: 'ID-A', attachedTo: '', error: '' };
  return { name, mountpoint: '', createdAt: '2026-01-02T03:04:05Z', status: { ...usual, ...status } };
}

const well: Documents = {
  health,
  cluster: { id: 'c1', createdAt: '2026-01-01T00:00:00Z', node: 'ID-A', etcd },
  nodes: { nodes: [node('ID-A', 'a'), node('ID-B', 'b')], problem: null },
  volumes: { volumes: [volume('db', { attachedTo: 'ID-A' }), volume('web', { node: 'ID-B' })] },
};

const down = {
  ...etcd,
  usable: false,
  answerMs: null,
  problem: 'etcd at https://127.0.0.1:23790 cannot be reached',
};

interface Case {
  readonly name: string;
  readonly documents: Documents;
  /** For each expected finding, a part of its text `object: what`. */
  readonly wrong?: readonly string[];
  readonly notes?: readonly string[];
}

const withHealth = (more: Partial<HealthMessage>): Documents => ({ ...well, health: { ...health, ...more } });
const withObserved = (more: Partial<ObservedMessage>): Documents =>
  withHealth({ observed: { ...observed, ...more } });
const withNodes = (...nodes: NodeMessage[]): Documents => ({ ...well, nodes: { nodes, problem: null } });
const withVolumes = (...volumes: Documents['volumes']['volumes'][number][]): Documents => ({
  ...well,
  volumes: { volumes },
});

const cases: readonly Case[] = [
  { name: 'no problems', documents: well },
  {
    name: 'records that cannot be read, except that of a volume, which the list of volumes has',
    documents: {
      ...well,
      unreadable: {
        records: [
          { key: '/openebs/operations/unfinished/1a', kind: 'operation', cause: 'damaged', volumes: ['db'] },
          { key: '/openebs/repositories/far', kind: 'repository', cause: 'newer', volumes: [] },
          { key: '/openebs/volumes/old', kind: 'volume', cause: 'damaged', volumes: [] },
        ],
      },
    },
    wrong: [
      'operation 1a: its record is damaged, and it has reserved db',
      'record /openebs/repositories/far: this repository record was written by a newer version',
    ],
  },
  {
    name: 'a plugin that is starting gets no advice about etcd',
    documents: { ...withHealth({ isStarting: true }), cluster: { ...well.cluster, etcd: down } },
    wrong: ['this host: its plugin is still starting'],
  },
  {
    name: 'a host that has left still stores volumes',
    documents: withNodes(node('ID-A', 'a')),
    wrong: ['host ID-B: is not in the cluster any more, but stores 1 volume: web'],
  },
  {
    name: 'the plugin of a host is stopped: one finding for all of its volumes',
    documents: {
      ...withNodes(node('ID-A', 'a'), node('ID-B', 'b', { isStopped: true })),
      volumes: { volumes: [volume('web', { node: 'ID-B', state: 'unavailable', error: 'stopped' })] },
    },
    wrong: ['host b: its plugin is stopped'],
  },
  {
    name: 'full pools with and without volumes',
    documents: {
      ...withNodes(node('ID-A', 'a'), node('ID-B', 'b', { fullPools: ['fast', 'unused'] })),
      volumes: { volumes: [volume('web', { node: 'ID-B', pool: 'fast' })] },
    },
    wrong: ['host b: pool fast is full'],
    notes: ['host b: pool unused is full'],
  },
  {
    name: 'a running host does not find the data of a volume',
    documents: withVolumes(volume('web', { node: 'ID-B', state: 'lost', error: 'it is missing' })),
    wrong: ['volume web: lost, its data on b: it is missing'],
  },
  {
    name: 'removed hosts may know the password of a volume in use',
    documents: withVolumes(volume('db', { attachedTo: 'ID-A', admittedFrom: '10.0.0.2' })),
    notes: ['volume db: hosts that were removed from the cluster may know its iSCSI password'],
  },
  {
    name: 'etcd is down: one finding, although other tasks fail too',
    documents: {
      ...withHealth({
        problems: { cluster: down.problem, volumes: 'no answer in time' },
        blockedByEtcd: ['volumes'],
      }),
      cluster: { ...well.cluster, etcd: down },
      nodes: { nodes: [node('ID-A', 'a', { state: 'unknown' })], problem: down.problem },
    },
    wrong: ['etcd: etcd at https://127.0.0.1:23790 cannot be reached'],
  },
  {
    name: 'etcd is down because the plugin cannot run it',
    documents: {
      ...withHealth({ problems: { etcd: 'its data is lost', cluster: down.problem } }),
      cluster: { ...well.cluster, etcd: down },
    },
    wrong: ['cannot be reached; the plugin cannot run etcd: its data is lost'],
  },
  {
    name: 'etcd is down, and there is an independent problem',
    documents: {
      ...withHealth({ problems: { mounts: 'the Docker engine does not see the mounts of the plugin' } }),
      cluster: { ...well.cluster, etcd: down },
    },
    wrong: ['etcd: ', 'mounts: the Docker engine does not see'],
  },
  {
    name: 'the plugin has a problem while etcd answers',
    documents: withHealth({ problems: { image: 'no space for the image', etcd: 'slow' } }),
    wrong: ['image for the containers of the plugin: no space', 'etcd: slow'],
  },
  {
    name: 'the plugin rejects a changed NODE_ID',
    documents: {
      ...well,
      health: {
        version: '0.1.0',
        node: 'x',
        cluster: 'born',
        healthy: false,
        problems: { node: 'NODE_ID was changed' },
      },
    },
    wrong: ['setting NODE_ID: NODE_ID was changed'],
  },
  {
    name: 'a node with data is unavailable',
    documents: {
      ...withNodes(node('ID-A', 'a'), node('ID-B', 'b', { state: 'unavailable', unavailableSeconds: 130 })),
      volumes: { volumes: [volume('db', { attachedTo: 'ID-B' }), volume('web', { node: 'ID-B' })] },
    },
    wrong: ['host b: is unavailable: no heartbeat for at least 2 min; it stores 1 volume: web'],
    notes: ['distance: 1 volume is used over the network: db (data on a, containers on b)'],
  },
  {
    name: 'two nodes with one host name are told apart by the start of their IDs',
    documents: withNodes(node('ID-A', 'a'), node('ID-B', 'a', { state: 'unavailable' })),
    wrong: ['host a-ID-B: is unavailable'],
  },
  {
    name: 'this host has no heartbeat',
    documents: withNodes(
      node('ID-A', 'a', { state: 'unavailable', unavailableSeconds: 20 }),
      node('ID-B', 'b'),
    ),
    wrong: ['this host: has written no heartbeat to etcd for at least 20 s'],
  },
  {
    name: 'the record of a node is damaged',
    documents: withNodes(node('ID-A', 'a'), node('ID-B', '', { error: 'the node record is damaged' })),
    wrong: ['host ID-B: the node record is damaged'],
  },
  {
    name: 'nodes run two versions of the plugin',
    documents: withNodes(node('ID-A', 'a'), node('ID-B', 'b', { pluginVersion: '0.2.0' })),
    notes: ['hosts: they run 2 different versions of the plugin: 0.1.0, 0.2.0'],
  },
  {
    name: 'a copy of a node runs',
    documents: withNodes(node('ID-A', 'a'), node('ID-B', 'b', { duplicate: 'b2 (10.0.0.7)' })),
    wrong: ['host b: host b2 (10.0.0.7) has the same node ID ID-B'],
  },
  {
    name: 'a node is drained',
    documents: withNodes(node('ID-A', 'a'), node('ID-B', 'b', { drained: true })),
    notes: ['host b: is drained'],
  },
  {
    name: 'volumes have errors',
    documents: withVolumes(
      volume('db', { error: 'its data is gone' }),
      volume('far', { node: 'ID-B', error: 'x' }),
      volume('odd', { state: 'unreadable', node: '', error: 'its record is damaged' }),
      volume('fine'),
    ),
    wrong: [
      'volume db: ready, its data on a (this host): its data is gone',
      'volume far: ready, its data on b: x',
      'volume odd: unreadable: its record is damaged',
    ],
  },
  {
    name: 'volumes are being created and removed',
    documents: withVolumes(
      volume('new', { state: 'creating' }),
      volume('old', { state: 'removing', node: 'ID-B' }),
    ),
    notes: ['volume new: creating, its data on a (this host)', 'volume old: removing, its data on b'],
  },
  {
    name: 'records are incomplete, and the cache is damaged',
    documents: withHealth({
      recordsComplete: false,
      cache: { state: 'damaged', reason: 'records.json was damaged' },
    }),
    wrong: ['records: this host does not know all volumes', 'cache: records.json was damaged'],
  },
  {
    name: 'the cache was rebuilt',
    documents: withHealth({ cache: { state: 'rebuilt', reason: 'records.json was damaged' } }),
    notes: ['cache: records.json was damaged. The plugin has read all records from etcd again'],
  },
  {
    name: 'data without a volume',
    documents: withHealth({
      orphanedItems: [{ what: '/var/lib/openebs/pools/default/v1', hint: 'restore the record' }],
    }),
    wrong: ['orphaned item: /var/lib/openebs/pools/default/v1 belongs to no volume'],
  },
  {
    name: 'Docker sends no events',
    documents: withObserved({ stream: { ...observed.stream, connected: false } }),
    wrong: ['events: the plugin receives no events from Docker'],
  },
  {
    name: 'events are lost',
    documents: withObserved({ journal: { lost: 2, failures: 1, queued: 0 } }),
    notes: ['events: 2 events lost'],
  },
  { name: 'the registrator is off', documents: withObserved({ registrator: null }) },
  {
    name: 'the registrator is starting',
    documents: withObserved({ registrator: { ...registrator, ready: false } }),
    notes: ['registrator: the initial registration is in progress'],
  },
  {
    name: 'a policy has a problem',
    documents: withObserved({
      registrator: {
        ...registrator,
        policies: [{ name: 'dns', from: '/x/dns.js', running: false, problem: 'it throws' }],
        problems: [
          { policy: 'dns', object: '/x/dns.js', problem: 'it throws', expected: false, inPolicyStatus: true },
        ],
      },
    }),
    wrong: ['policy dns: it throws (/x/dns.js)'],
  },
  {
    name: 'services are not registered',
    documents: withObserved({
      registrator: {
        ...registrator,
        problems: Array.from('abcdefgh', (object) => ({
          policy: null,
          object,
          problem: 'why',
          expected: object === 'b',
        })),
      },
    }),
    notes: [
      ...Array.from('acdef', (object) => `registrator: ${object}: why`),
      'registrator: 2 more problems',
    ],
  },
  {
    name: 'Consul refuses the token',
    documents: withObserved({
      registrator: {
        ...registrator,
        problems: [{ policy: null, object: 'consul', problem: 'HTTP 403', expected: false }],
      },
    }),
    wrong: ['Consul: HTTP 403'],
  },
  {
    name: 'older images and repairs',
    documents: withHealth({
      image: { current: 'image:2', older: [{ container: 'openebs-target-v1', image: 'image:1' }] },
      repairs: [
        { time: '2026-01-02T03:04:05Z', container: 'openebs-target-v1', volume: 'db', what: 'brought back' },
      ],
    }),
    notes: [
      'upgrade: these containers are in use and still run an older image: openebs-target-v1',
      'repairs: 1 repair since',
    ],
  },
];

describe('the findings of "status"', () => {
  it.each(cases)('$name', ({ documents, wrong = [], notes = [] }) => {
    const findings = findingsOf(documents);
    const shown = (level: string) =>
      findings.filter((found) => found.level === level).map(({ object, what }) => `${object}: ${what}`);
    expect(shown('wrong')).toEqual(wrong.map((part) => expect.stringContaining(part) as unknown));
    expect(shown('note')).toEqual(notes.map((part) => expect.stringContaining(part) as unknown));
  });

  it('have a remedy for each problem', () => {
    for (const { documents } of cases)
      for (const { level, todo } of findingsOf(documents)) if (level === 'wrong') expect(todo).not.toBe('');
  });
});

const verboseTextOf = (status: Status) => textOf(status, problemsOf(status), Date.now(), true);

describe('the text of the status', () => {
  it('gets no line from the text of an image, nor does a notification', () => {
    const outputsFor = (path: string) => {
      const problems = problemsOf(well, [
        about({ application: path }, wrong('task-failed', path, path, path, path)),
      ]);
      const [alert] = observationOf(problems, 'a', true).alerts;
      return [textOf(well, problems), alert!.text, alert!.title];
    };
    const countLines = (text: string) => text.split('\n').length;
    expect(outputsFor('/data\n    to do: evil').map(countLines)).toEqual(outputsFor('/data').map(countLines));
  });

  it('begins with the verdict, and shows the parts of the plugin only on request', () => {
    const status: Status = { ...well, parts: [{ findings: [], lines: [['copies', 'none']] }] };
    expect(textOf(status, problemsOf(status))).toBe(
      [
        'All is well.',
        '',
        'hosts     2 alive: a (this host), b',
        'volumes   2: 2 ready; 1 attached',
        'copies    none',
        '',
      ].join('\n'),
    );
    expect(verboseTextOf(status)).toContain(
      [
        'registrator   ready: 1 policy, 7 keys',
        'etcd          answers at https://127.0.0.1:23790 (run by the plugin)',
        'plugin        0.1.0',
      ].join('\n'),
    );
  });

  it('shows each problem with its consequence and remedy', () => {
    const documents = { ...well, cluster: { ...well.cluster, id: null, etcd: { ...down, own: false } } };
    const text = verboseTextOf(documents);
    expect(text).toContain('etcd          NOT USABLE: https://127.0.0.1:23790 (external)\n');
    expect(text).toMatch(
      /^1 problem:\n {2}etcd: .*\n {6}meanwhile: volumes that are attached .* keep working.*\n {6}to do: fix the cause/,
    );
  });

  it('describes a host without a cluster, and a problem of its records', () => {
    const alone = { ...etcd, none: true, own: false, endpoints: [] };
    const documents = { ...well, cluster: { ...well.cluster, etcd: alone } };
    const text = verboseTextOf(documents);
    expect(text).toContain('etcd          none: this host has no cluster and keeps its records in a file\n');
    expect(text).toContain('All is well.');
    const why = 'cannot use /var/lib/openebs/local/state: it is damaged';
    const broken = { ...alone, usable: false, problem: why };
    const damaged = {
      ...withHealth({ problems: { etcd: why, cluster: why } }),
      cluster: { ...well.cluster, etcd: broken },
    };
    const shown = verboseTextOf(damaged);
    expect(shown).toContain('keeps its records in a file; NOT USABLE\n');
    expect(shown).toContain(`1 problem:\n  state of this host: ${why}\n`);
    expect(shown).not.toContain('openebs-etcd');
  });
});

describe('the problems', () => {
  const application = (name: string, host: string, ...volumes: string[]) =>
    ({
      name,
      kind: 'project',
      node: host,
      containers: [`${name}-1`],
      state: 'running',
      stopped: [],
      volumes,
    }) as const;
  const applications = [application('shop', 'ID-A', 'db'), application('wiki', 'ID-B', 'web')];
  const standbyLost = about(
    { application: 'shop', causedBy: ['b'] },
    wrong('task-failed', 'project shop', 'has no standby', 'wait'),
  );
  const statusWith = (b: Partial<NodeMessage>, stoppedSecondsAgo?: number): Status => ({
    ...withNodes(node('ID-A', 'a'), node('ID-B', 'b', b)),
    workloads: {
      applications,
      stops: stoppedSecondsAgo === undefined ? [] : [{ node: 'ID-B', secondsAgo: stoppedSecondsAgo }],
    },
    parts: [{ findings: [standbyLost] }],
  });
  const dead = { state: 'unavailable', unavailableSeconds: 43 } as const;

  it('are one for a dead host, and begin with its applications', () => {
    const status = statusWith(dead);
    const text = textOf(status, problemsOf(status));
    expect(text).toMatch(
      /^1 problem:\n {2}wiki is down, and shop is at risk\n {6}cause: host b: is unavailable/,
    );
    expect(text).toContain('1 consequence: docker openebs status --verbose');
    expect(text).not.toMatch(/standby|etcd|registrator/);
    expect(textOf(status, problemsOf(status), 0, true)).toContain('therefore, project shop: has no standby');
  });

  it('include a URL that fails, or that a restore has not brought back', () => {
    const failure = { at: '2026-01-02T03:04:05Z', reason: 'status 404' };
    const notifications = [
      { kind: 'ntfy', isForFailuresOnly: true },
      { kind: 'webhook', server: 'example.com', isForFailuresOnly: true, failure },
    ] as const;
    expect(problemsOf({ ...well, notifications: { notifications: [...notifications] } })).toMatchObject([
      { object: 'notification ntfy', what: expect.stringContaining('has not brought back') as string },
      { object: 'notification webhook', what: expect.stringContaining('status 404') as string },
    ]);
  });

  it('keep a finding whose host works', () => {
    expect(problemsOf(statusWith({})).map(leadOf)).toEqual(['shop is at risk']);
  });

  it('put an outage before a risk, and that before the rest', () => {
    const findings = [
      wrong('task-failed', 'other', 'fails', ''),
      about({ volumes: ['db'] }, wrong('task-failed', 'risk', 'fails', '')),
      about({ volumes: ['web'], isOutage: true }, wrong('task-failed', 'outage', 'fails', '')),
    ];
    const problems = problemsOf({ ...statusWith({}), parts: [{ findings }] });
    expect(problems.map((one) => `${one.object}: ${leadOf(one)}`)).toEqual([
      'outage: wiki is down',
      'risk: shop is at risk',
      'other: ',
    ]);
  });

  it('count an application as down if another host had its data', () => {
    const status = {
      ...statusWith(dead),
      workloads: { applications: [application('far', 'ID-A', 'web')], stops: [] },
    };
    expect(problemsOf(status)[0]?.down).toEqual(['far']);
  });

  it('do not count an application that has failed over', () => {
    const both = [application('shop', 'ID-B', 'db'), application('shop', 'ID-A', 'db')];
    const status = { ...statusWith(dead), workloads: { applications: both, stops: [] } };
    expect(problemsOf(status)[0]).toMatchObject({ down: [], atRisk: ['shop'] });
  });

  it.each([
    ['an upgrade', { isStopped: true }, 20, 'Waiting for the restart of b'],
    ['a plugin that stays stopped', { isStopped: true }, 300, '1 problem'],
    ['a reboot', dead, 43, 'Waiting for the restart of b'],
    ['a host that was shut down long before this one has noticed', dead, 9000, '1 problem'],
    ['a power loss', dead, undefined, '1 problem'],
  ])('judge %s', (_name, b, stoppedSecondsAgo, verdict) => {
    expect(verdictOf(problemsOf(statusWith(b, stoppedSecondsAgo)))).toBe(verdict);
  });

  it('say how to enable a stopped plugin while its restart is awaited', () => {
    const [problem] = problemsOf(statusWith({ isStopped: true }, 20));
    expect(problem).toMatchObject({ code: 'plugin-stopped', isRestart: true, remedies: [{ host: 'b' }] });
    expect(problem?.todo).toContain('docker plugin enable openebs');
  });
});
