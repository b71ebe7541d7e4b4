import { expect, it, onTestFinished, vi } from 'vitest';
import { adminClientOf } from '../../../../src/admin/client.js';
import type { NodeMessage } from '../../../../src/admin/messages.js';
import { type Finding, note } from '../../../../src/admin/status/finding.js';
import { createOverviewReader } from '../../../../src/cli/dashboard/overview.js';
import type { DashboardPart } from '../../../../src/cli/dashboard/part.js';
import type { ServiceViews } from '../../../../src/cli/service-views.js';
import { applicationsOf } from '../../../../src/cluster/inventory/applications.js';
import type { ListedContainer } from '../../../../src/docker/containers.js';
import { keepRecent } from '../../../../src/lib/shared-calls.js';
import { aliveNode } from '../../../support/messages.js';

interface Cluster {
  /** By node: `a` is web1, and `b` is web2. */
  readonly containers: Record<string, readonly ListedContainer[]>;
  readonly b?: Partial<NodeMessage>;
  /** The status of the volume `db`. */
  readonly db?: object;
}

const web = { id: '1', name: 'shop-web', image: '', project: 'shop', volumes: [] };
const db = { id: '2', name: 'shop-db', image: '', project: 'shop', volumes: ['db'] };
const running = [web, db].map((one) => ({ ...one, isRunning: true as const }));
const LOST = { state: 'unavailable', unavailableSeconds: 60 } as const;

function readerOf(cluster: Cluster, services: readonly ServiceViews[] = [], asked: string[] = []) {
  const hosts = Object.entries(cluster.containers).map(([node, containers]) => ({
    node,
    containers,
    localVolumes: [],
    isFinal: false,
  }));
  const answers: Record<string, unknown> = {
    '/v1/health': { version: '1', problems: {} },
    '/v1/cluster': { node: 'a', etcd: { usable: true } },
    '/v1/nodes': { nodes: [aliveNode('a', 'web1', { self: true }), aliveNode('b', 'web2', cluster.b)] },
    '/v1/volumes': { volumes: [{ name: 'db', status: { state: 'ready', ...cluster.db } }] },
    '/v1/inventory': { hosts },
    '/v1/applications': { applications: hosts.flatMap(applicationsOf), stops: [] },
  };
  const admin = adminClientOf(({ path }) => {
    asked.push(path);
    return path in answers ? Promise.resolve(answers[path]) : Promise.reject(new Error('no answer'));
  });
  return createOverviewReader(admin, services);
}

const serviceWith = (dashboard: DashboardPart, ...findings: Finding[]): ServiceViews => ({
  dashboard,
  status: {
    async read({ readSlow }) {
      await readSlow('/v1/services');
      return { findings };
    },
  },
});

it.each<[string, Cluster, readonly string[]]>([
  ['all containers run', { containers: { b: running } }, ['web2 running']],
  ['one container has ended', { containers: { b: [running[0]!, db] } }, ['web2 partly running']],
  [
    'a one-time container has ended',
    { containers: { b: [running[0]!, { ...db, isOneTime: true }] } },
    ['web2 running'],
  ],
  ['all containers have ended', { containers: { b: [web, db] } }, ['web2 stopped']],
  ['its host is lost', { containers: { b: running }, b: LOST }, ['web2 down']],
  [
    'the plugin of its host is stopped',
    { containers: { b: running }, b: { isStopped: true } },
    ['web2 unknown'],
  ],
  [
    'the host with its data is lost',
    { containers: { a: running }, b: LOST, db: { node: 'b', state: 'unavailable' } },
    ['web1 down'],
  ],
  [
    'it has failed over',
    { containers: { a: running, b: running }, b: LOST, db: { attachedTo: 'a' } },
    ['web1 running'],
  ],
  [
    'a lost host has one with the same name',
    { containers: { a: running, b: [running[0]!] }, b: LOST },
    ['web1 running', 'web2 down'],
  ],
])('shows the state of a project if %s', async (_case, cluster, expected) => {
  const { applications } = await readerOf(cluster)();
  expect(applications?.map(({ host, state }) => `${host} ${state}`)).toEqual(expected);
});

it('says why no button of an unavailable volume and its application works, and links the problem to both', async () => {
  const cluster = { containers: { a: running }, b: LOST, db: { node: 'b', state: 'unavailable' } };
  const { applications, problems, volumes } = await readerOf(cluster)();
  const blocker = 'volume db is unavailable';
  expect([...applications!, ...volumes]).toMatchObject([{ blocker }, { blocker }]);
  expect(problems[0]).toMatchObject({
    lead: 'shop is down',
    subjects: [
      { name: 'shop', host: 'web1' },
      { kind: 'host', name: 'web2' },
      { kind: 'volume', name: 'db' },
    ],
    runs: [],
  });
});

it('gives the card of a full volume the button of its remedy', async () => {
  const { problems } = await readerOf({ containers: { a: running }, db: { state: 'full', error: 'full' } })();
  expect(problems).toMatchObject([{ runs: [{ label: 'Resize', subject: 'volume db', blanks: ['SIZE'] }] }]);
});

it('joins what the services say, and reuses their slow answers', async () => {
  const serviceOf = (title: string) =>
    serviceWith(
      {
        layout: { times: [{ title, isColumn: true, isFact: false }], safeguards: [title] },
        readOverview: () =>
          Promise.resolve({
            notesOn: ({ name }) => ({
              times: { [title]: { time: 'noon' } },
              problems: [`${title} of ${name}`],
            }),
            notesOnApplication: () => ({ safeguards: { [title]: { text: 'yes' } } }),
            unlisted:
              title === 'One'
                ? [{ name: 'wiki', host: 'web2', kind: 'project', state: 'stopped', volumes: [] }]
                : [],
          }),
      },
      note('repaired', title, 'works'),
    );
  const asked: string[] = [];
  const read = readerOf({ containers: { a: running } }, [serviceOf('One'), serviceOf('Two')], asked);
  await read();
  expect(await read()).toMatchObject({
    problems: [{ object: 'One' }, { object: 'Two' }],
    layout: { times: [{ title: 'One' }, { title: 'Two' }], safeguards: ['One', 'Two', 'Copies'] },
    volumes: [
      {
        times: { One: { time: 'noon' }, Two: { time: 'noon' } },
        problems: ['One of db', 'Two of db'],
        fallback: null,
      },
    ],
    applications: [
      { name: 'shop', volumes: ['db'], safeguards: { One: { text: 'yes' }, Two: { text: 'yes' } } },
      { name: 'wiki', state: 'stopped' },
    ],
  });
  expect(asked.filter((path) => path === '/v1/services')).toHaveLength(1);
});

it('a slow source is asked once at a time, and delays the overview only when its last answer is too old', async () => {
  vi.useFakeTimers({ toFake: ['performance'] });
  onTestFinished(() => void vi.useRealTimers());
  const slow = Promise.withResolvers<string>();
  const read = vi.fn<() => Promise<string>>().mockResolvedValueOnce('ok').mockReturnValue(slow.promise);
  const recent = keepRecent(read, 1000);
  expect(await recent()).toBe('ok');
  vi.advanceTimersByTime(2000);
  expect(await recent()).toBe('ok');
  expect(await recent()).toBe('ok');
  vi.advanceTimersByTime(3000);
  const late = recent();
  slow.resolve('unreachable');
  expect(await late).toBe('unreachable');
  expect(read).toHaveBeenCalledTimes(2);
});
