/** Three notifiers on one shared state, and a real HTTP server. The tests run each check themselves. */
import { beforeEach, expect, it, onTestFinished } from 'vitest';
import { observationOf } from '../../../../src/admin/status/alerts.js';
import { Notifier, type NotifierDeps } from '../../../../src/admin/status/notifier.js';
import type { Problem } from '../../../../src/admin/status/problems.js';
import type { NotificationKind } from '../../../../src/cluster/notifications/notification-kinds.js';
import { Notifications } from '../../../../src/cluster/notifications/notifications.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import type { Entry, State } from '../../../../src/cluster/state/state.js';
import { AppError } from '../../../../src/errors.js';
import { type Finding, wrong } from '../../../../src/lib/finding.js';
import { createMemoryState } from '../../../fakes/memory-state.js';
import { type PingServer, startPingServer } from '../../../fakes/ping-server.js';
import { ctx } from '../../../fakes/volume-host.js';
import { stub } from '../../../support/stub.js';

const problem = (object: string, what: string, more: Partial<Problem> = {}): Problem => ({
  ...wrong(object, what, 'fix it'),
  down: [],
  atRisk: [],
  consequences: [] as Finding[],
  ...more,
});

class Cluster {
  readonly state = createMemoryState();
  readonly running = new Set(['a', 'b', 'c']);
  readonly withoutEtcd = new Set<string>();
  /** By the host that finds them; '' for those that each host finds. */
  readonly problems = new Map<string, Problem[]>();
  isComplete = true;
  isFull = false;
  readonly #handlers = new Map<string, () => Promise<unknown>>();
  #cached: readonly Entry[] = [];
  readonly #notifiers = new Map([...this.running].map((node) => [node, this.#start(node)]));

  /** Each round is 15 s. */
  async pass(rounds: number): Promise<void> {
    for (let round = 0; round < rounds; round += 1) {
      this.#cached = (await this.state.range(ctx, keys.notifications)).entries;
      for (const node of this.running)
        await this.#notifiers
          .get(node)!
          .check()
          .catch((reason: unknown) => {
            expect(reason).toMatchObject({ code: 'no_space' });
          });
    }
  }

  #start(node: string): Notifier {
    const range: State['range'] = (...args) =>
      this.withoutEtcd.has(node)
        ? Promise.reject(new AppError('no_leader', 'no leader'))
        : this.state.range(...args);
    const link = {
      hosts: () => ['a', 'b', 'c'].filter((other) => other !== node).map((other) => ({ node: other })),
      serveRequest: (_ctx: unknown, { name }: { name: string }, handle: () => Promise<unknown>) =>
        this.#handlers.set(`${node} ${name}`, handle),
      request: (_ctx: unknown, other: string, { name }: { name: string }) =>
        this.running.has(other)
          ? this.#handlers.get(`${other} ${name}`)!()
          : Promise.reject(new Error('down')),
    };
    const { state } = this;
    const transact: State['transact'] = (...args) =>
      this.isFull ? Promise.reject(new AppError('no_space', 'etcd is full')) : state.transact(...args);
    return new Notifier(ctx, {
      node,
      notifications: new Notifications(stub({ get: state.get.bind(state), range, transact }), []),
      cache: stub({ list: () => [...this.#cached] }),
      link: stub<NotifierDeps['link']>(link as object),
      canSend: (other) => this.running.has(other) && !this.withoutEtcd.has(other),
      observe: (scope) =>
        Promise.resolve(
          observationOf(this.problems.get(scope === 'host' ? node : '') ?? [], node, this.isComplete),
        ),
    });
  }
}

let cluster: Cluster;
let server: PingServer;

async function add(kind: NotificationKind): Promise<void> {
  await new Notifications(cluster.state).set(ctx, {
    kind,
    url: `${server.url}/secret`,
    isForFailuresOnly: true,
  });
  server.calls.length = 0;
}

/** Returns the first line of each message that these rounds have sent. */
async function sentIn(rounds: number): Promise<string[]> {
  await cluster.pass(rounds);
  return server.calls.splice(0).map(({ body }) => body.split('\n')[0]!);
}

beforeEach(async () => {
  cluster = new Cluster();
  onTestFinished(() => cluster.state.close());
  server = await startPingServer();
});

it('sends the beginning and the end once for the cluster, although the text changes', async () => {
  await add('ntfy');
  cluster.problems.set('', [problem('host web2', 'has been silent for 43 s: start it', { down: ['wiki'] })]);
  await cluster.pass(2);
  expect(server.calls.map(({ body, headers }) => [headers['priority'], body])).toEqual([
    [
      'urgent',
      'wiki is down\nCause: host web2: has been silent for 43 s: start it\nTo do: fix it\nReported by host a.',
    ],
  ]);
  server.calls.length = 0;
  cluster.problems.set('', [problem('host web2', 'has been silent for 2 min: remove it')]);
  expect(await sentIn(9)).toEqual([]);
  cluster.problems.clear();
  expect(await sentIn(9)).toEqual(['This has ended: host web2: has been silent for 43 s: start it']);
});

it('ignores a problem that one check has found, and an end that one check has seen', async () => {
  await add('ntfy');
  const full = [problem('volume db', 'full')];
  const sent: string[] = [];
  for (const problems of [full, [], full, [], full, full, [], full, full]) {
    cluster.problems.set('', problems);
    sent.push((await sentIn(1)).join());
  }
  expect(sent).toEqual(['', '', '', '', '', 'volume db: full', '', '', '']);
});

it('continues on the next host when the sender has died', async () => {
  await add('ntfy');
  const full = problem('volume db', 'full');
  cluster.problems.set('', [full]);
  await sentIn(2);
  cluster.running.delete('a');
  cluster.problems.set('', [problem('host a', 'is unavailable'), full]);
  expect(await sentIn(9)).toEqual(['host a: is unavailable']);
  cluster.running.add('a');
  cluster.problems.set('', [full]);
  expect(await sentIn(9)).toEqual(['This has ended: host a: is unavailable']);
});

it('reports what only another host can find, and does not end that while the host is down', async () => {
  await add('ntfy');
  cluster.problems.set('c', [problem('policy dns', 'fails', { isLocal: true })]);
  expect(await sentIn(9)).toEqual(['on host c, policy dns: fails']);
  cluster.running.delete('c');
  cluster.problems.clear();
  expect(await sentIn(13)).toEqual([]);
  cluster.running.add('c');
  expect(await sentIn(9)).toEqual(['This has ended: on host c, policy dns: fails']);
});

it('ends no problem that has become a consequence, or that a failed request hides', async () => {
  await add('ntfy');
  const failed = problem('volume db', 'its backup failed');
  cluster.problems.set('', [failed]);
  await sentIn(2);
  cluster.problems.set('', [problem('host c', 'is unavailable', { consequences: [failed] })]);
  expect(await sentIn(4)).toEqual(['host c: is unavailable']);
  cluster.problems.clear();
  cluster.isComplete = false;
  expect(await sentIn(4)).toEqual([]);
});

it('does not say that a problem has ended when it has become another one', async () => {
  await add('ntfy');
  cluster.problems.set('', [problem('pool safe', 'is nearly full: 80 %')]);
  await sentIn(2);
  cluster.problems.set('', [problem('pool safe', 'is full')]);
  expect(await sentIn(4)).toEqual(['pool safe: is full']);
});

it('tells again when a problem takes an application down, or costs another copy', async () => {
  await add('ntfy');
  const sent: string[] = [];
  for (const [what, down] of [
    ['has 2 of 3 copies', []],
    ['has 1 of 3 copies', []],
    ['has 1 of 3 copies', ['shop']],
  ] as const) {
    cluster.problems.set('', [problem('pool safe', what, { down })]);
    sent.push(...(await sentIn(3)));
  }
  expect(sent).toEqual(['pool safe: has 2 of 3 copies', 'pool safe: has 1 of 3 copies', 'shop is down']);
});

it('does not end the problem of several volumes while one still has it', async () => {
  await add('ntfy');
  cluster.problems.set('', [problem('volumes a, b', 'failed', { volumes: ['a', 'b'] })]);
  await sentIn(2);
  cluster.problems.set('', [problem('volume b', 'failed', { volumes: ['b'] })]);
  expect(await sentIn(4)).toEqual(['volume b: failed']);
});

it('repeats nothing while etcd rejects writes', async () => {
  await add('ntfy');
  cluster.isFull = true;
  cluster.problems.set('', [problem('etcd', 'is full')]);
  expect(await sentIn(6)).toEqual(['etcd: is full']);
  cluster.isFull = false;
  cluster.problems.clear();
  expect(await sentIn(6)).toEqual(['This has ended: etcd: is full']);
});

it('repeats a notification until its server takes it', async () => {
  await add('webhook');
  cluster.problems.set('', [problem('volume db', 'full')]);
  server.answers.push({ status: 503, body: '' }, { status: 403, body: '' });
  const sent = (await sentIn(9)).map((body) => JSON.parse(body) as unknown);
  expect(sent).toHaveLength(3);
  expect(sent[2]).toMatchObject({ event: 'problem', subject: 'volume db' });
});

it('reports the loss of etcd from one host, and its end after that', async () => {
  await add('ntfy');
  await sentIn(1);
  cluster.running.delete('a');
  for (const node of ['b', 'c']) cluster.withoutEtcd.add(node);
  cluster.problems.set('', [problem('etcd', 'the majority is lost')]);
  expect(await sentIn(3)).toEqual([]);
  expect(await sentIn(9)).toEqual(['etcd: the majority is lost']);
  cluster.withoutEtcd.clear();
  cluster.running.add('a');
  cluster.problems.clear();
  expect(await sentIn(9)).toEqual(['This has ended: etcd: the majority is lost']);
});

it('leaves a host without etcd to the hosts that have it', async () => {
  await add('ntfy');
  cluster.withoutEtcd.add('a');
  cluster.problems.set('', [problem('host a', 'is unavailable')]);
  expect(await sentIn(9)).toEqual(['host a: is unavailable']);
});

it('pings healthchecks every minute, with a failure while there is a problem', async () => {
  await add('healthchecks');
  const pathsIn = async (rounds: number) => {
    await cluster.pass(rounds);
    return server.calls.splice(0).map(({ path }) => path);
  };
  expect(await pathsIn(9)).toEqual(['/secret', '/secret', '/secret']);
  cluster.problems.set('', [problem('volume db', 'full')]);
  expect(await pathsIn(4)).toEqual(['/secret/fail', '/secret/fail']);
  cluster.problems.clear();
  expect(await pathsIn(2)).toEqual(['/secret']);
});

it('ends a problem that has become a note only for healthchecks, which could report no other one', async () => {
  await add('healthchecks');
  await add('ntfy');
  cluster.problems.set('', [problem('volume db', 'is nearly full')]);
  await sentIn(4);
  cluster.problems.set('', [problem('volume db', 'is nearly full', { level: 'note' })]);
  expect(await sentIn(3)).not.toContainEqual(expect.stringContaining('has ended'));
  await cluster.pass(4);
  expect(server.calls.map(({ path }) => path)).toEqual(['/secret']);
});
