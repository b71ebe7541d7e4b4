/** The URLs that get notifications, with a real HTTP server. */
import { expect, it, onTestFinished } from 'vitest';
import { redactText } from '../../../../src/admin/redact.js';
import type { Notice } from '../../../../src/cluster/notifications/notification-call.js';
import { Notifications } from '../../../../src/cluster/notifications/notifications.js';
import type { NotificationKind } from '../../../../src/cluster/notifications/notification-kinds.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import { createMemoryState } from '../../../fakes/memory-state.js';
import { startPingServer } from '../../../fakes/ping-server.js';
import { ctx } from '../../../fakes/volume-host.js';

const SECRET = 'c0ffee-1234';
const success: Notice = { outcome: 'success', text: 'backed up db' };
const failure: Notice = { outcome: 'problem', text: 'the backup of db failed' };

async function start() {
  const state = createMemoryState();
  onTestFinished(() => state.close());
  const server = await startPingServer();
  const notifications = new Notifications(state, [1, 1]);
  const set = (kind: NotificationKind, url = `${server.url}/${SECRET}`, isForFailuresOnly = false) =>
    notifications.set(ctx, { kind, url, isForFailuresOnly });
  return { notifications, server, set, state };
}

it('tells healthchecks of a failure by the path, and keeps the query', async () => {
  const { notifications, server, set } = await start();
  await set('healthchecks', `${server.url}/${SECRET}/?create=1\n`);
  await notifications.send(ctx, success);
  await notifications.send(ctx, failure);
  await notifications.send(ctx, { outcome: 'resolved', text: 'well' });
  expect(server.calls.map(({ path, body }) => `${path} ${body}`)).toEqual([
    `/${SECRET}/log?create=1 This is a test: openebs reports its problems here.`,
    `/${SECRET}/log?create=1 backed up db`,
    `/${SECRET}/fail?create=1 the backup of db failed`,
    `/${SECRET}?create=1 well`,
  ]);
});

it('tells ntfy of a failure by the priority, logs in, and leaves out successes on request', async () => {
  const { notifications, server, set } = await start();
  await set('ntfy', `${server.url.replace('//', '//me:pass%40word@')}/topic`);
  await notifications.send(ctx, success);
  await set('ntfy', undefined, true);
  await notifications.send(ctx, success);
  await notifications.send(ctx, { ...failure, text: 'ä'.repeat(5000) });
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
  const errorOf = (attempt: Promise<void>) => attempt.then(String, String);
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
  await notifications.send(ctx, success);
  expect(server.calls.at(-1)?.path).toBe('/first/log');
});

it('retries a call, and records its failure until one succeeds', async () => {
  const { notifications, server, set } = await start();
  await set('ntfy');
  const failureAfter = async (...statuses: number[]) => {
    server.answers.push(...statuses.map((status) => ({ status, body: '' })));
    await notifications.send(ctx, success);
    expect(server.answers).toEqual([]);
    return (await notifications.list(ctx))[0]?.failure?.reason;
  };
  expect(await failureAfter(503, 429, 200)).toBeUndefined();
  expect(await failureAfter(503, 503, 502)).toContain('status 502');
  expect(await failureAfter(403)).toContain('status 403');
  expect(await failureAfter(200)).toBeUndefined();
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
  await notifications.send(ctx, failure);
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
