import { setTimeout as delay } from 'node:timers/promises';
import { expect, it } from 'vitest';
import { type CommandContext, exitCodes, Failure } from '../../../src/cli/command.js';
import { describeInstalled } from '../../../src/cli/install/install.js';
import { untilUsable } from '../../../src/cli/install/usable.js';
import { waitFor } from '../../../src/cli/wait.js';

function contextWith(
  get: (path: string) => object = () => ({}),
  ask: () => object = () => ({}),
): CommandContext {
  // The cast: a wait uses nothing else.
  return {
    printError: () => undefined,
    admin: { get: (path: string) => Promise.resolve(get(path)) },
    engine: { ask: () => Promise.resolve(ask()) },
    // The cast: the code under test uses only these members.
  } as unknown as CommandContext;
}

it('a wait ends with the reason of a plugin that answers slowly, and not with a timeout of its last poll', async () => {
  const answerMs = 300;
  const waiting = waitFor(contextWith(), {
    timeoutMs: 700,
    async poll(limitMs) {
      await delay(Math.min(limitMs, answerMs));
      if (limitMs < answerMs) throw new Failure(exitCodes.unreachable, 'the plugin does not answer');
    },
    missing: () => 'etcd has no majority',
  });
  await expect(waiting).rejects.toThrow(/Last status: etcd has no majority$/);
});

it('a wait without a time limit ends if the plugin can never answer its poll, as an older one', async () => {
  const waiting = waitFor(contextWith(), {
    timeoutMs: Infinity,
    poll: () => Promise.reject(new Failure(exitCodes.usage, 'unknown field wait')),
    missing: () => null,
  });
  await expect(waiting).rejects.toThrow('unknown field wait');
});

it('an installation waits for the image, even if etcd answers', async () => {
  const states = ['importing', 'ready'];
  const context = contextWith((path) =>
    path === '/v1/cluster' ? { etcd: { usable: true } } : { problems: {}, image: { state: states.shift() } },
  );
  expect((await untilUsable(context)).health.image?.state).toBe('ready');
});

it.each([
  ['alone', 'new'],
  ['voter', 'old'],
])('the upgrade of a host whose role is %s ends when its etcd runs the %s image', async (role, expected) => {
  const images = ['old', 'new'];
  const context = contextWith(
    (path) =>
      path === '/v1/cluster'
        ? { etcd: { usable: true }, formation: { role } }
        : { problems: {}, image: { state: 'ready', current: 'new' } },
    () => ({ Config: { Env: ['PATH=/bin', `OPENEBS_IMAGE=${images.shift() ?? ''}`] } }),
  );
  expect((await untilUsable(context)).etcdImage).toBe(expected);
});

it('an installation advises no volume on a host whose state is in memory, and says why', async () => {
  const printed: string[] = [];
  const installWith = (...problems: string[]) =>
    describeInstalled(
      {
        ...contextWith(() => ({ findings: problems.map((what) => ({ what })) })),
        printError: (text) => void printed.push(text),
      },
      '1',
    );
  expect(await installWith()).toContain('docker volume create');
  expect(await installWith('/var/lib/openebs is in memory')).toContain('its pools have problems');
  expect(printed).toEqual(['warning: /var/lib/openebs is in memory\n']);
});
