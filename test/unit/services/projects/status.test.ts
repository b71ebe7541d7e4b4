/** What `status` says about projects. */
import { expect, it } from 'vitest';
import type { NodeMessage, OperationMessage } from '../../../../src/admin/messages.js';
import { adminClientOf } from '../../../../src/admin/client.js';
import type { Documents } from '../../../../src/admin/status/finding.js';
import { status } from '../../../../src/services/projects/status.js';
import { type Finding, note, wrong } from '../../../../src/lib/finding.js';
import type { ProjectReport } from '../../../../src/services/projects/reports.js';
import { stub } from '../../../support/stub.js';

async function findings(
  operations: OperationMessage[],
  problems: readonly Finding[] = [],
  projects: readonly ProjectReport[] = [],
): Promise<string[]> {
  const health = stub<Documents['health']>({ node: 'a' });
  const nodes = stub<Documents['nodes']>({
    nodes: [stub<NodeMessage>({ id: 'a' }), stub<NodeMessage>({ id: 'lost', state: 'unavailable' })],
  });
  const admin = adminClientOf(() => Promise.resolve({ problems, projects, host: 'web1' }));
  const part = await status.read!({
    admin,
    readSlow: (path) => admin.get(path),
    documents: Promise.resolve(stub<Documents>({ health, nodes, operations: { operations } })),
  });
  return part.findings.map(({ level, object, what }) => `${level} ${object}: ${what}`);
}

const rollback = (subject: string, state: OperationMessage['state'], error = '') =>
  stub<OperationMessage>({
    kind: 'project rollback',
    node: 'a',
    host: 'web1',
    remarks: [],
    endedAt: 'noon',
    subject,
    state,
    error,
  });

it('names projects whose last operation runs or has failed', async () => {
  const operations = [
    rollback('wiki', 'failed', 'the port is taken'),
    rollback('wiki', 'succeeded'),
    rollback('shop', 'failed', 'the pool is full'),
    rollback('blog', 'running'),
  ];
  expect(await findings(operations)).toEqual([
    'note project shop: a project rollback on host web1 failed at noon: the pool is full',
    'note project blog: a project rollback on host web1 is in progress',
  ]);
});

it('names a host whose retirement has ended, until it has left', async () => {
  const emptied = { ...rollback('web1', 'succeeded'), kind: 'retirement' };
  const failed = { ...emptied, state: 'failed', error: 'the pool is full' } as const;
  expect(await findings([failed])).toEqual([
    'note host web1: its retirement failed at noon: the pool is full',
  ]);
  expect(await findings([failed, emptied, { ...emptied, node: 'gone', host: 'web2' }])).toEqual([
    'note host web1: was emptied at noon, but is still in the cluster',
  ]);
});

it('reports an update without a snapshot as a problem, and an unusable snapshot as a note', async () => {
  const problems = [
    wrong('update-without-snapshot', 'project shop', 'its update has no snapshot', ''),
    note('snapshot-unusable', 'project wiki', 'its snapshot cannot be used'),
  ] as const;
  expect(await findings([], problems)).toEqual([
    'wrong project shop: its update has no snapshot',
    'note project wiki: its snapshot cannot be used',
  ]);
});

it('takes the two copies of a project for no problem while it moves', async () => {
  const reportOn = (name: string, host: string, problem: string, more: Partial<ProjectReport> = {}) =>
    stub<ProjectReport>({
      name,
      host,
      realHost: undefined,
      problems: [wrong('project-down', `project ${name}`, problem, '')],
      gaps: [],
      ...more,
    });
  const gaps = [wrong('gap-not-backed-up', 'project', 'no backup has its file', '')];
  const projects = [
    reportOn('shop', 'web1', 'it is a stray copy', { realHost: 'web2' }),
    reportOn('shop', 'web2', 'it does not work', { gaps }),
    reportOn('wiki', 'web1', 'it is a stray copy', { realHost: 'web2' }),
    reportOn('blog', 'web1', 'it does not work', { gaps }),
  ];
  const move = (subject: string, state: OperationMessage['state']) => ({
    ...rollback(subject, state),
    kind: 'project move',
  });
  const operations = [
    move('shop', 'running'),
    move('wiki', 'succeeded'),
    move('blog', 'running'),
    { ...move('wiki', 'running'), node: 'lost' },
  ];
  expect((await findings(operations, [], projects)).filter((one) => one.startsWith('wrong'))).toEqual([
    'wrong project shop on host web2: it does not work',
    'wrong project wiki: it is a stray copy',
    'wrong project blog: it does not work',
    'wrong project blog: no backup has its file',
  ]);
});
