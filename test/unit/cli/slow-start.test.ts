/** `install.sh` and `set` wait for a plugin that starts slowly, and give up only one that does nothing. */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { expect, it, onTestFinished, vi } from 'vitest';
import { adminClientOf } from '../../../src/admin/client.js';
import { type CommandContext, exitCodes, Failure } from '../../../src/cli/command.js';
import * as activity from '../../../src/cli/install/activity.js';
import type { ManagedPlugin, Plugins } from '../../../src/cli/install/plugins.js';
import { replacePlugin } from '../../../src/cli/install/replace.js';
import { untilUsable } from '../../../src/cli/install/usable.js';
import { stub } from '../../support/stub.js';

const ID = 'ab'.repeat(32);
const { watchActivity } = activity;

/** Returns a /proc with a busy process of another container, and a function that adds one of the plugin. */
function createProc() {
  const proc = mkdtempSync(`${tmpdir()}/proc-`);
  onTestFinished(() => {
    rmSync(proc, { recursive: true });
  });
  const write = (pid: number, cgroup: string, ticks: number, readBytes = 0) => {
    const files = {
      cgroup: `0::/docker/${cgroup}\n`,
      status: `Name:\tnode\nNSpid:\t${String(pid)}\t1\n`,
      stat: `${String(pid)} (a) b) R 1 1 1 0 -1 0 9 9 9 9 ${String(ticks)} 0 0 0 20 0`,
      io: `rchar: 7\nread_bytes: ${String(readBytes)}\n`,
    };
    mkdirSync(`${proc}/${String(pid)}`, { recursive: true });
    for (const [name, text] of Object.entries(files)) writeFileSync(`${proc}/${String(pid)}/${name}`, text);
  };
  const run = (pid: number, ticks: number, readBytes = 0) => {
    rmSync(`${proc}/${String(pid - 1)}`, { recursive: true, force: true });
    write(pid, ID, ticks, readBytes);
    write(7, 'other', Math.floor(performance.now()));
  };
  return { proc, run };
}

/** Each request of the command takes 45 s of a clock that only this moves. */
function contextWith(answer: (poll: number, path: string) => object | null): CommandContext {
  let [nowMs, polls] = [0, 0];
  vi.spyOn(performance, 'now').mockImplementation(() => nowMs);
  // The installer would keep its handlers of signals.
  vi.spyOn(process, 'on').mockReturnThis();
  vi.spyOn(process, 'once').mockReturnThis();
  onTestFinished(() => {
    vi.restoreAllMocks();
  });
  return stub<CommandContext>({
    printError: () => undefined,
    engine: stub({ ask: () => Promise.resolve({}) }),
    admin: adminClientOf(({ path }) => {
      if (path === '/v1/health') [nowMs, polls] = [nowMs + 45_000, polls + 1];
      const answered = answer(polls, path);
      return answered ? Promise.resolve(answered) : Promise.reject(new Failure(exitCodes.unreachable, 'no'));
    }),
  });
}

/** Returns the process of the plugin at a poll. */
type Start = (poll: number) => [pid: number, ticks: number, readBytes?: number] | undefined;

/** The plugin would answer after six minutes. Returns whether it is still installed. */
async function install(start: Start): Promise<boolean> {
  const { proc, run } = createProc();
  vi.spyOn(activity, 'watchActivity').mockImplementation((plugin) => watchActivity(plugin, proc));
  const context = contextWith((poll) => {
    const process = start(poll);
    if (process) run(...process);
    return poll < 8 ? null : {};
  });
  let isInstalled = true;
  const plugins = stub<Plugins>({
    find: () => Promise.resolve(stub<ManagedPlugin>({ Id: ID })),
    enable: () => Promise.resolve(),
    remove: () => Promise.resolve((isInstalled = false)),
  });
  await replacePlugin({ context, plugins, archive: null, settings: [] }, null).catch((reason: unknown) => {
    expect((reason as Error).message).toContain('no progress for 1m');
  });
  return isInstalled;
}

it.for<[string, boolean, Start]>([
  ['computes', true, (poll) => [100, poll * 300]],
  ['reads from a slow disk', true, (poll) => [100, 5, poll * 2 ** 21]],
  ['only retries', false, (poll) => [100, 500 + poll]],
  ['keeps crashing', false, (poll) => [100 + poll, 300]],
  ['has no process', false, () => undefined],
])('a plugin that %s stays installed: %s', async ([, stays, start]) => {
  expect(await install(start)).toBe(stays);
});

it.for([
  [['unknown', ...Array<string>(6).fill('importing')], true],
  [['importing', 'unknown', ...Array<string>(6).fill('importing')], false],
] as const)('the wait for an image that is %j succeeds: %s', async ([states, succeeds]) => {
  const context = contextWith((poll, path) =>
    path === '/v1/cluster'
      ? { etcd: { usable: true, problem: null } }
      : { problems: {}, image: { state: states[poll - 1] ?? 'ready' } },
  );
  expect(await untilUsable(context).then(Boolean, () => false)).toBe(succeeds);
});
