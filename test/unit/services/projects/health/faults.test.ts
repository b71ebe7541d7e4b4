import { expect, it } from 'vitest';
import { parseInspection } from '../../../../../src/docker/shapes.js';
import type { JsonObject } from '../../../../../src/lib/json.js';
import { type History, judgeContainer } from '../../../../../src/services/projects/health/faults.js';

const NOW = Date.parse('2026-03-01T12:00:00Z');
const ago = (seconds: number) => new Date(NOW - seconds * 1000).toISOString();
/** Takes how many seconds ago each crash was. */
const crashes = (runSeconds: number, ...times: number[]) => ({
  crashes: times.map((seconds) => ({ atMs: NOW - seconds * 1000, runMs: runSeconds * 1000 })),
});

const NO_HISTORY: History = {
  crashes: [],
  wasRestarting: false,
  isManuallyStopped: false,
  wait: null,
  startFailedForMs: 0,
};

function judge(State: JsonObject, history: Partial<History> = {}, more: JsonObject = {}) {
  const container = parseInspection('containers', { Id: '1', Name: '/app', State, ...more });
  const verdict = judgeContainer(container, { ...NO_HISTORY, ...history }, NOW);
  return verdict === null || verdict === 'undecided' ? verdict : verdict.fault;
}

const exited = { ExitCode: 1, FinishedAt: ago(35) };
const unmounted = { ExitCode: 255, Error: 'error while mounting volume' };
const forLong = { startFailedForMs: 90_000 };

it.each<[string, JsonObject, Partial<History>, string | null]>([
  ['has exited with an error', exited, {}, 'exited'],
  ['has only just exited', { ...exited, FinishedAt: ago(5) }, {}, 'undecided'],
  ['has finished its work', { ...exited, ExitCode: 0 }, {}, null],
  ['was stopped by a user, and ends with an error then', exited, { isManuallyStopped: true }, null],
  ['lacks its program', { ExitCode: 127, Error: 'executable file not found' }, {}, 'cannot start'],
  ['fails its check', { Running: true, Health: { Status: 'unhealthy', FailingStreak: 3 } }, {}, 'unhealthy'],
  ['was paused a moment ago', { Running: true, Health: { Status: 'unhealthy', FailingStreak: 0 } }, {}, null],
  [
    'has not passed its first check',
    { Running: true, Health: { Status: 'starting', FailingStreak: 2 } },
    {},
    null,
  ],
])('a container that %s', (_case, state, history, expected) => {
  expect(judge(state, history)).toBe(expected);
});

it('leaves a stopped container with a restart policy alone, as in a shutdown', () => {
  expect(judge(exited, {}, { HostConfig: { RestartPolicy: { Name: 'always' } } })).toBeNull();
  expect(judge(exited, {}, { HostConfig: { RestartPolicy: { Name: 'on-failure' } } })).toBe('exited');
});

it.each<[string, JsonObject, Partial<History>, string | null]>([
  ['has only just failed at a mount', unmounted, {}, 'undecided'],
  ['waits for its volume', unmounted, { ...forLong, wait: 'waiting' }, 'undecided'],
  ['is held back', unmounted, { ...forLong, wait: 'held back' }, null],
  ['has failed at a mount that nobody repeats', unmounted, forLong, 'cannot start'],
  ['has lost its own network', { ExitCode: 128, Error: 'network 3f2a not found' }, forLong, 'cannot start'],
])('a container with a restart policy that %s', (_case, state, history, expected) => {
  expect(judge(state, history, { HostConfig: { RestartPolicy: { Name: 'always' } } })).toBe(expected);
});

it('leaves a container alone whose wait the user has ended', () => {
  expect(judge(unmounted, forLong, { HostConfig: { RestartPolicy: { Name: 'no' } } })).toBeNull();
});

const waiting = { Running: true, Restarting: true };
const runningFor = (seconds: number) => ({ Running: true, StartedAt: ago(seconds) });

it.each<[string, JsonObject, Partial<History>, boolean]>([
  ['has crashed for half a minute', waiting, crashes(0, 30, 25, 15, 1), true],
  ['has crashed three times within seconds', waiting, crashes(0, 3, 2, 1), true],
  ['has crashed twice', waiting, crashes(0, 2, 1), false],
  [
    'crashes at once, unseen by this process',
    { ...waiting, StartedAt: ago(31), FinishedAt: ago(30) },
    {},
    true,
  ],
  ['has crashed after a day', { ...waiting, StartedAt: ago(86_400), FinishedAt: ago(0) }, {}, false],
  ['has crashed, and then found its database', runningFor(20), crashes(0, 50, 45, 35, 21), false],
  ['crashes every two minutes', runningFor(100), crashes(120, 340, 220, 100), true],
  ['crashes every hour', waiting, crashes(3600, 7200, 3600, 1), false],
  ['was crashing before the plugin restarted', waiting, { wasRestarting: true }, true],
  ['has recovered since', runningFor(20), { wasRestarting: true }, false],
])('decides whether a container keeps restarting that %s', (_case, state, history, isLoop) => {
  expect(judge(state, history, { RestartCount: 9 })).toBe(isLoop ? 'keeps restarting' : null);
});

it('forgets the crashes from before a start by the user', () => {
  expect(
    judge(runningFor(1), { ...crashes(0, 30, 25, 2), wasRestarting: true }, { RestartCount: 0 }),
  ).toBeNull();
});
