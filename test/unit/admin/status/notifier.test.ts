/** Three notifiers on one shared state, and a real HTTP server. The tests run each check themselves. */
import { beforeEach, describe, expect, it, onTestFinished } from 'vitest';
import { observationOf } from '../../../../src/admin/status/alerts.js';
import { CHECK_MS, Notifier, type NotifierDeps } from '../../../../src/admin/status/notifier.js';
import type { Problem } from '../../../../src/admin/status/problems.js';
import type { NotificationKind } from '../../../../src/cluster/notifications/notification-kinds.js';
import { Notifications } from '../../../../src/cluster/notifications/notifications.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import type { Entry, State } from '../../../../src/cluster/state/state.js';
import { AppError } from '../../../../src/errors.js';
import { type Finding, wrong } from '../../../../src/lib/finding.js';
import { discordChannel, rateLimit, slackChannel } from '../../../fakes/chat-webhooks.js';
import { createMemoryState } from '../../../fakes/memory-state.js';
import { type PingServer, startPingServer } from '../../../fakes/ping-server.js';
import { ctx } from '../../../fakes/volume-host.js';
import { stub } from '../../../support/stub.js';

const problem = (object: string, what: string, more: Partial<Problem> = {}): Problem => ({
  ...wrong('task-failed', object, what, 'fix it'),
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
  nowMs = Date.now();
  readonly now = () => this.nowMs;
  /** As the services of any host have them. */
  readonly notifications = new Notifications(this.state, this.now);
  readonly #handlers = new Map<string, () => Promise<unknown>>();
  #cached: readonly Entry[] = [];
  readonly #notifiers = new Map([...this.running].map((node) => [node, this.#start(node)]));

  /** Each round is 15 s. */
  async pass(rounds: number): Promise<void> {
    for (let round = 0; round < rounds; round += 1) {
      this.nowMs += CHECK_MS;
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
      notifications: new Notifications(stub({ get: state.get.bind(state), range, transact }), this.now),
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
  await cluster.notifications.set(ctx, { kind, url: `${server.url}/secret`, isForFailuresOnly: false });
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
  cluster.problems.set('', [problem('pool safe', 'is full', { code: 'pool-full' })]);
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
    cluster.problems.set('', [problem('pool safe', what, { down, key: what })]);
    sent.push(...(await sentIn(3)));
  }
  expect(sent).toEqual(['pool safe: has 2 of 3 copies', 'pool safe: has 1 of 3 copies', 'shop is down']);
});

describe('after an upgrade from a version without codes', () => {
  const former = (id: string, subject: string, title: string) => ({
    id,
    node: '',
    subject,
    title,
    isOutage: false,
  });
  const [full, late] = [
    problem('volume db', 'full'),
    problem('volume db', 'late', { code: 'backup-overdue' }),
  ];

  /** Returns `EVENT ID` for each message of these rounds. */
  async function eventsIn(rounds: number): Promise<string[]> {
    await cluster.pass(rounds);
    const bodies = server.calls
      .splice(0)
      .map(({ body }) => JSON.parse(body) as { event: string; id: string });
    return bodies.map(({ event, id }) => `${event} ${id}`);
  }

  beforeEach(async () => {
    await add('webhook');
    const notifications = new Notifications(cluster.state);
    const [receiver] = await notifications.receivers(ctx);
    await notifications.record(ctx, receiver!, (now) => ({
      ...now,
      announced: [
        former('0123456789abcdef', 'volume db', 'volume db: full'),
        former('fedcba9876543210', 'volume web', 'volume web: full'),
      ],
    }));
  });

  it('repeats no problem, and ends each with the ID that the receiver knows', async () => {
    cluster.problems.set('', [full]);
    expect(await eventsIn(9)).toEqual(['resolved fedcba9876543210']);
    cluster.running.delete('a');
    cluster.problems.set('', [late, full]);
    expect(await eventsIn(9)).toEqual([expect.stringMatching(/^problem backup-overdue:/)]);
    cluster.problems.set('', [late]);
    expect(await eventsIn(9)).toEqual(['resolved 0123456789abcdef']);
  });

  it('reports a second problem of the same subject', async () => {
    cluster.problems.set('', [full, late, problem('volume web', 'full')]);
    expect(await eventsIn(9)).toEqual([expect.stringMatching(/^problem backup-overdue:/)]);
  });

  it('ends no problem that is the consequence of another one', async () => {
    const host = problem('host b', 'is unavailable', { consequences: [full, problem('volume web', 'full')] });
    cluster.problems.set('', [host]);
    expect(await eventsIn(9)).toEqual([expect.stringMatching(/^problem task-failed:/)]);
  });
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

it.each([503, 429, 403])(
  'slows down while the server answers %i, to one call in five minutes',
  async (status) => {
    await add('ntfy');
    cluster.problems.set('', [problem('volume db', 'full')]);
    server.answerTo = () => ({ status, body: '' });
    expect(await sentIn(25)).toHaveLength(6);
    expect(await sentIn(60)).toHaveLength(3);
    server.answerTo = () => ({ status: 200, body: '' });
    expect(await sentIn(20)).toEqual(['volume db: full']);
    expect((await cluster.notifications.list(ctx))[0]?.failure).toBeUndefined();
  },
);

it.each(['is full', 'is lost'])('also slows down while etcd %s', async (fault) => {
  await add('ntfy');
  await sentIn(1);
  cluster.isFull = fault === 'is full';
  if (!cluster.isFull) for (const node of cluster.running) cluster.withoutEtcd.add(node);
  cluster.problems.set('', [problem('etcd', fault)]);
  server.answerTo = () => ({ status: 503, body: '' });
  expect(await sentIn(30)).toHaveLength(6);
});

it('ends the pause when a test has succeeded on another host', async () => {
  await add('ntfy');
  cluster.problems.set('', [problem('volume db', 'full')]);
  server.answers.push({ status: 429, body: '', headers: { 'retry-after': '3600' } });
  expect(await sentIn(20)).toHaveLength(1);
  await cluster.notifications.test(ctx, 'ntfy');
  expect((await sentIn(1)).at(-1)).toBe('volume db: full');
});

it('keeps events in their order until the server takes them, after the problems', async () => {
  await add('ntfy');
  server.answers.push({ status: 429, body: '', headers: { 'retry-after': '300' } });
  for (const text of ['to b', 'to c']) await cluster.notifications.send(ctx, { outcome: 'event', text });
  cluster.problems.set('', [problem('host a', 'is unavailable')]);
  cluster.running.delete('a');
  expect(await sentIn(19)).toEqual(['to b']);
  expect(await sentIn(9)).toEqual(['host a: is unavailable', 'to b', 'to c']);
});

it.each([
  ['discord', discordChannel],
  ['slack', slackChannel],
] as const)('gets each of many problems to %s once', async (kind, open) => {
  const channel = open(cluster.now);
  server.answerTo = channel.answerTo;
  await add(kind);
  const objects = Array.from('abcdefghijkl', (letter) => `volume ${letter}`);
  cluster.problems.set(
    '',
    objects.map((object) => problem(object, 'full')),
  );
  await cluster.pass(16);
  expect(channel.messages.slice(1).map((text) => /volume \w/.exec(text)?.[0])).toEqual(objects);
  if (kind === 'discord') expect(server.calls).toHaveLength(objects.length);
});

it('sums up the successes of an hour, so that an outage fits into the limit of the server', async () => {
  // The 250 messages a day of the public ntfy, for three hours.
  const limit = rateLimit(cluster.now, 31, 3 * 3600);
  server.answerTo = () => limit() ?? { status: 200, body: '' };
  await add('ntfy');
  for (let hour = 0; hour < 3; hour += 1) {
    for (let volume = 0; volume < 25; volume += 1) {
      await cluster.notifications.send(ctx, { outcome: 'success', text: `backed up ${String(volume)}` });
      await cluster.pass(1);
    }
    cluster.nowMs += 3_600_000 - 25 * CHECK_MS;
  }
  cluster.nowMs -= 2 * CHECK_MS;
  cluster.problems.set('', [problem('host c', 'is unavailable', { down: ['shop'] })]);
  await cluster.pass(4);
  expect(server.calls.map(({ headers }) => headers['priority'])).toEqual([
    'low',
    'low',
    'low',
    'urgent',
    'low',
  ]);
  expect(server.calls[1]?.body).toMatch(/^backed up 6\n.*backed up 0\n5 earlier ones have succeeded too.$/s);
});

it('pings healthchecks only once in a check, and with its state first', async () => {
  await add('healthchecks');
  cluster.problems.set('', [problem('volume db', 'full')]);
  for (const outcome of ['success', 'event', 'event', 'success'] as const)
    await cluster.notifications.send(ctx, { outcome, text: outcome });
  server.calls.length = 0;
  await cluster.pass(4);
  expect(server.calls.map(({ body, path }) => `${path} ${body}`)).toEqual([
    '/secret/fail volume db: full',
    '/secret/log success\nsuccess',
  ]);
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
