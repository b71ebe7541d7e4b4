/** The URLs that get notifications, with a real HTTP server. */
import { expect, it, onTestFinished } from 'vitest';
import { redactText } from '../../../../src/admin/redact.js';
import type { Happening } from '../../../../src/cluster/notifications/backlog.js';
import type { Notice } from '../../../../src/cluster/notifications/notification-call.js';
import { Notifications } from '../../../../src/cluster/notifications/notifications.js';
import type { NotificationKind } from '../../../../src/cluster/notifications/notification-kinds.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import { discordChannel, slackChannel } from '../../../fakes/chat-webhooks.js';
import { createMemoryState } from '../../../fakes/memory-state.js';
import { startPingServer } from '../../../fakes/ping-server.js';
import { ctx } from '../../../fakes/volume-host.js';

const SECRET = 'c0ffee-1234';
const success: Happening = { outcome: 'success', text: 'backed up db' };
const moved: Happening = { outcome: 'event', text: 'shop has moved' };
const failure: Notice = { outcome: 'problem', text: 'the backup of db failed' };

async function start() {
  const state = createMemoryState();
  onTestFinished(() => state.close());
  const server = await startPingServer();
  const clock = { ms: Date.now() };
  const notifications = new Notifications(state, () => clock.ms);
  const set = (kind: NotificationKind, url = `${server.url}/${SECRET}`, isForFailuresOnly = false) =>
    notifications.set(ctx, { kind, url, isForFailuresOnly });
  const receiver = async () => (await notifications.receivers(ctx))[0]!;
  const deliver = async (notice: Notice) => notifications.deliver(ctx, await receiver(), notice);
  return { clock, deliver, notifications, receiver, server, set, state };
}

it('tells healthchecks of a failure by the path, and keeps the query', async () => {
  const { deliver, server, set } = await start();
  await set('healthchecks', `${server.url}/${SECRET}/?create=1\n`);
  await deliver(success);
  await deliver(failure);
  await deliver({ outcome: 'resolved', text: 'well' });
  expect(server.calls.map(({ path, body }) => `${path} ${body}`)).toEqual([
    `/${SECRET}/log?create=1 This is a test: openebs reports its problems here.`,
    `/${SECRET}/log?create=1 backed up db`,
    `/${SECRET}/fail?create=1 the backup of db failed`,
    `/${SECRET}?create=1 well`,
  ]);
});

it('tells ntfy of a failure by the priority, logs in, and leaves out successes on request', async () => {
  const { deliver, notifications, receiver, server, set } = await start();
  await set('ntfy', `${server.url.replace('//', '//me:pass%40word@')}/topic`);
  await notifications.send(ctx, success);
  await notifications.sendBacklog(ctx, await receiver());
  await set('ntfy', undefined, true);
  await notifications.send(ctx, success);
  await notifications.sendBacklog(ctx, await receiver());
  await deliver({ ...failure, text: 'ä'.repeat(5000) });
  expect(server.calls.map(({ path, headers }) => [path, headers['priority']])).toEqual([
    ['/topic', undefined],
    ['/topic', 'low'],
    [`/${SECRET}`, undefined],
    [`/${SECRET}`, 'high'],
  ]);
  expect(server.calls[1]?.headers.authorization).toBe(`Basic ${btoa('me:pass@word')}`);
  expect(Buffer.byteLength(server.calls[3]!.body)).toBeLessThanOrEqual(4096);
});

it('keeps the former URL if the new one is invalid or fails its test, and never quotes it', async () => {
  const { notifications, server, set } = await start();
  await set('healthchecks', `${server.url}/first`);
  const errorOf = (attempt: Promise<unknown>) => attempt.then(String, String);
  server.answers.push({ status: 404, body: SECRET }, { status: 200, body: 'OK (not found)' });
  const errors = [
    await errorOf(set('healthchecks')),
    await errorOf(set('healthchecks')),
    await errorOf(set('healthchecks', `http://127.0.0.1:1/${SECRET}`)),
    await errorOf(set('healthchecks', `hc-ping.com/${SECRET}`)),
  ];
  expect(errors).toEqual(
    ['status 404', 'has ignored the call', 'ECONNREFUSED', 'is invalid'].map((text): unknown =>
      expect.stringContaining(text),
    ),
  );
  expect(errors.join()).not.toContain(SECRET);
  await notifications.send(ctx, moved);
  expect(server.calls.at(-1)?.path).toBe('/first/log');
});

it('changes nothing and calls nobody if the same URL is set again', async () => {
  const { notifications, receiver, server, set, state } = await start();
  expect(await set('ntfy')).toBe(true);
  const announced = [{ id: '1', node: '', subject: 'db', title: 'full', isOutage: false }];
  await notifications.record(ctx, await receiver(), (now) => ({ ...now, announced }));
  const before = await state.get(ctx, keys.notification('ntfy'));
  expect(await set('ntfy')).toBe(false);
  expect(await state.get(ctx, keys.notification('ntfy'))).toEqual(before);
  expect(await set('ntfy', undefined, true)).toBe(true);
  expect(await receiver()).toMatchObject({ announced, isForFailuresOnly: true });
  expect(server.calls).toHaveLength(1);
});

it.each([
  ['discord', discordChannel],
  ['slack', slackChannel],
] as const)('shows a text in %s as it is, alerts nobody by it, and keeps its remedy', async (kind, open) => {
  const { clock, deliver, server, set } = await start();
  const channel = open(() => (clock.ms += 1000));
  server.answerTo = channel.answerTo;
  await set(kind, `${server.url}/api/webhooks/1/${SECRET}?thread_id=7`);
  const foreign = 'my_shop_db: @everyone <!channel> <https://a.example|b> && *c* &lt;';
  for (const text of [foreign, `${'😀<'.repeat(9000)}\nTo do: fix it`, '``` a'])
    expect(await deliver({ outcome: 'outage', text })).toBeNull();
  expect(channel.mentions).toEqual([]);
  expect(channel.messages).toEqual([
    expect.stringContaining('This is a test'),
    expect.stringContaining(foreign),
    expect.stringMatching(/^openebs: outage\n.*😀<.*\nTo do: fix it/s),
    kind === 'discord' ? "openebs: outage\n```\n''' a\n```" : 'openebs: outage\n``` a',
  ]);
  expect(server.calls.at(-1)?.path).toMatch(kind === 'discord' ? /thread_id=7&wait=true$/ : /thread_id=7$/);
});

it('names the service discord if Discord rejects the plain webhook', async () => {
  const { clock, server, set } = await start();
  server.answerTo = discordChannel(() => clock.ms).answerTo;
  await expect(set('webhook')).rejects.toThrow('use "docker openebs notify add discord"');
});

it.each([
  ['600', 599_000, true],
  ['600', 601_000, false],
  ['90.5', 90_000, true],
  ['in an hour', 3_500_000, true],
  ['999999999', 25 * 3_600_000, false],
  ['soon', 11_000, false],
])('after Retry-After: %s and %i ms, the pause of all hosts is %s', async (header, laterMs, isPaused) => {
  const { clock, notifications, receiver, server, set, state } = await start();
  await set('ntfy');
  const value = header === 'in an hour' ? new Date(Date.now() + 3_600_000).toUTCString() : header;
  server.answers.push({ status: 429, body: '', headers: { 'retry-after': value } });
  await notifications.send(ctx, moved);
  expect(new Notifications(state, () => clock.ms + laterMs).isPaused(await receiver())).toBe(isPaused);
});

it('sends a test, which reports and clears a failure', async () => {
  const { notifications, server, set } = await start();
  await expect(notifications.test(ctx, 'ntfy')).rejects.toThrow('no URL is set for ntfy');
  await set('ntfy');
  server.answers.push({ status: 403, body: '' });
  await expect(notifications.test(ctx, 'ntfy')).rejects.toThrow('status 403');
  expect((await notifications.list(ctx))[0]?.failure).toBeDefined();
  await notifications.test(ctx, 'ntfy');
  expect((await notifications.list(ctx))[0]?.failure).toBeUndefined();
});

it('shows the URL in no listing, and calls it no more after its removal', async () => {
  const { notifications, server, set, state } = await start();
  await set('ntfy');
  const { value } = (await state.get(ctx, keys.notification('ntfy')))!;
  expect(value).toContain(SECRET);
  expect(JSON.stringify([redactText(value), await notifications.list(ctx)])).not.toContain(SECRET);
  await notifications.remove(ctx, 'ntfy');
  await notifications.send(ctx, moved);
  expect(server.calls).toHaveLength(1);
  await expect(notifications.remove(ctx, 'ntfy')).rejects.toThrow('no URL is set for ntfy');
});

it('sends no line break or control character of foreign text', async () => {
  const { notifications, server, set } = await start();
  await set('webhook');
  await notifications.send(ctx, { outcome: 'event', text: 'a\nb\u202E', fields: { project: 'c\u001B' } });
  expect(JSON.parse(server.calls.at(-1)?.body ?? '')).toEqual({
    event: 'event',
    text: String.raw`a\u{a}b\u{202e}`,
    project: String.raw`c\u{1b}`,
  });
});
