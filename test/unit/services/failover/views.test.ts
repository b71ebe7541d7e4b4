/** What `project ls` and `status` make of the records. */
import { describe, expect, it } from 'vitest';
import { adminClientOf } from '../../../../src/admin/client.js';
import { dashboard } from '../../../../src/services/failover/cli/dashboard.js';
import { judgeApplications } from '../../../../src/cli/applications.js';
import type { Status } from '../../../../src/admin/status/finding.js';
import { failoverKeys } from '../../../../src/services/failover/keys.js';
import { standbyOf } from '../../../../src/services/failover/standby-text.js';
import { failoverFindings } from '../../../../src/services/failover/status.js';
import type { FailoverDeps } from '../../../../src/services/failover/deps.js';
import { listFailovers } from '../../../../src/services/failover/view.js';
import type { FailoverRecord } from '../../../../src/services/failover/failover-record.js';
import { aliveNode } from '../../../support/messages.js';
import { stub } from '../../../support/stub.js';

const shop: FailoverRecord = {
  schema: 1,
  name: 'shop',
  node: 'one',
  standby: 'two',
  version: '0123456789abcdef',
  problems: [],
  running: ['db'],
  volumes: [],
  number: 0,
  nameConflicts: [],
};

const messageOf = (...changes: Partial<FailoverRecord>[]) => messageWith(['one', 'two', 'three'], changes);

function messageWith(
  etcdHosts: readonly string[],
  changes: readonly Partial<FailoverRecord>[],
  keys: readonly string[] = [],
) {
  const failovers = listFailovers(
    stub({
      failovers: stub<FailoverDeps['failovers']>({ all: () => changes.map((one) => ({ ...shop, ...one })) }),
      cache: stub<FailoverDeps['cache']>({ get: (key) => (keys.includes(key) ? stub({}) : null) }),
      etcdHosts: () => etcdHosts,
      liveness: stub<FailoverDeps['liveness']>({ unavailableMs: (node) => Number(node === 'away') }),
      records: stub<FailoverDeps['records']>({
        nodeName: (id) => id,
        nodeNames: () => (id) => id,
        nodeRecords: () => etcdHosts.map((id) => stub({ id })),
        isOfCluster: (node) => node !== 'removed',
      }),
    }),
  );
  return { host: 'one', failovers };
}

describe('the standby of a project', () => {
  it.each<[Partial<FailoverRecord>, string, string[]]>([
    [{}, 'two', []],
    [{ version: null }, 'in preparation', ['note']],
    [{ running: [] }, 'none: it is stopped', []],
    [
      { node: 'away', running: [] },
      'two, but it was stopped: "docker openebs project failover shop" starts it',
      ['note'],
    ],
    [{ standby: 'away' }, 'away, but host away is unavailable', ['wrong']],
    [{ standby: null, version: null, problems: ['cause'] }, 'none: cause', ['wrong']],
    [{ takeover: { from: 'away', state: 'starting' } }, 'none: it is failing over', ['wrong']],
    [
      { takeover: { from: 'away', state: 'failed', problem: 'cause' } },
      'none: it does not start after its failover: cause',
      ['wrong'],
    ],
  ])('with %o is "%s"', (change, shown, levels) => {
    const failovers = messageOf(change);
    expect(failovers.failovers.map(standbyOf)).toEqual([shown]);
    expect([...failoverFindings(failovers.failovers)].map(({ level }) => level)).toEqual(levels);
  });

  it('names the step of a failover, and advises only to wait', () => {
    const { failovers } = messageOf({
      takeover: { from: 'away', state: 'starting', step: 'attaching its volumes' },
    });
    expect([...failoverFindings(failovers)]).toMatchObject([
      { what: 'is failing over: host one is attaching its volumes', todo: 'wait' },
    ]);
  });

  it.each([
    [['one', 'two', 'away'], ['etcd would stop together with host one: bring host away back']],
    [['one'], [expect.stringContaining('needs three hosts')]],
    [['two'], []],
    [['one', 'two', 'three', 'four', 'away'], []],
  ])('is of no use if etcd on %j would not survive the host', (etcdHosts, problems) => {
    expect(messageWith(etcdHosts, [{}]).failovers).toMatchObject([{ standby: 'two', problems }]);
  });

  it.each([
    [[], ['away']],
    [['host two lacks the log driver loki'], []],
  ])('is a consequence of a lost host only if that explains it: %j', (problems, causedBy) => {
    const { failovers } = messageWith(['one', 'two', 'away'], [{ problems }]);
    expect([...failoverFindings(failovers)]).toMatchObject([{ causedBy }]);
  });

  it('tells the projects of this host from those with the same name, and lists each problem', async () => {
    const message = messageOf(
      { node: 'two', standby: null, problems: ['first', 'second'] },
      { name: 'container.shop' },
      { name: 'lost', node: 'removed', standby: null, version: null },
    );
    const nodes = ['one', 'two'].map((id) => aliveNode(id, id));
    const { notesOnApplication, unlisted } = await dashboard.readOverview!(
      adminClientOf(() => Promise.resolve(message)),
      stub({ nodes: { nodes, problem: null } }),
    );
    const cellOf = (kind: 'project' | 'container', host: string) =>
      notesOnApplication?.({ host, kind, name: 'shop' }, []).safeguards?.['Standby'];
    expect([cellOf('project', 'one'), cellOf('container', 'one'), cellOf('project', 'two')]).toMatchObject([
      { text: 'none', tone: 'absent' },
      { text: 'two' },
      { text: 'none', detail: 'cannot fail over: first; second' },
    ]);
    expect(unlisted).toMatchObject([{ kind: 'container', name: 'shop', host: 'one' }]);
  });
});

it('lists a project only on its new host while the old one, which is back, still reports it', async () => {
  const hosts = ['one', 'two', 'three'];
  const message = messageWith(
    hosts,
    [{}, { name: 'blog' }],
    ['shop', 'blog'].map((name) => failoverKeys.projectEviction('three', name)),
  );
  const on = (node: string, name: string) =>
    ({ kind: 'project', name, node, state: 'running', containers: [], stopped: [], volumes: [] }) as const;
  const status = stub<Status>({
    nodes: { nodes: hosts.map((id) => aliveNode(id, id)), problem: null },
    volumes: stub({ volumes: [] }),
    workloads: {
      applications: [on('one', 'shop'), on('three', 'shop'), on('three', 'wiki'), on('three', 'blog')],
      stops: [],
    },
    parts: [],
  });
  const part = await dashboard.readOverview!(
    adminClientOf(() => Promise.resolve(message)),
    status,
  );
  expect(judgeApplications(status, [part], [])).toMatchObject([
    { name: 'blog', host: 'three' },
    { name: 'shop', host: 'one' },
    { name: 'wiki', host: 'three' },
  ]);
});
