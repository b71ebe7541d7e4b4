import { expect, it, onTestFinished, vi } from 'vitest';
import { createSender } from '../../../src/cli/admin-client.js';
import type { EngineClient } from '../../../src/cli/command.js';
import { explainUnreachable } from '../../../src/cli/unreachable.js';

const socketPath = '/run/openebs/admin.sock';

const WARNINGS = [
  'list sshfs:latest: timeout',
  'list openebs:latest: VolumeDriver.List: the driver is still starting: it waits for a disk',
];

/** @param answer the list of plugins, or an Error to reject with */
function engine(answer: unknown): EngineClient {
  return {
    endpoint: 'unix:///var/run/docker.sock',
    socketPath: '/var/run/docker.sock',
    ask: (path) => {
      if (path === '/volumes') return Promise.resolve({ Warnings: WARNINGS });
      expect(path).toBe('/plugins');
      return answer instanceof Error ? Promise.reject(answer) : Promise.resolve(answer);
    },
  };
}

const failing = (code: string) => engine(Object.assign(new Error(`connect ${code}`), { code }));
const plugin = (Enabled: boolean, Name = 'openebs:latest') => ({
  Name,
  Enabled,
  Config: { Interface: { Socket: 'openebs.sock' } },
});
const other = { Name: 'vieux/sshfs:latest', Enabled: true, Config: { Interface: { Socket: 'sshfs.sock' } } };

async function why(found: EngineClient, code = 'ENOENT', more: { isGiven?: boolean } = {}): Promise<string> {
  const situation = { socketPath, isGiven: false, engine: found, ...more };
  const failure = await explainUnreachable(situation, code, 'detail');
  expect(failure.exitCode).toBe(3);
  return failure.message;
}

it('docker openebs explains why the plugin does not answer, and what to do', async () => {
  expect(await why(engine([]))).toMatch(
    /is not installed on this host: run "docker plugin install --alias openebs .*install\.sh/,
  );
  expect(await why(engine(null))).toMatch(/is not installed/);
  expect(await why(engine([other]))).toMatch(/is not installed/);
  expect(await why(engine([other, plugin(false)]))).toBe(
    'the plugin openebs is disabled: run docker plugin enable openebs',
  );
  expect(await why(engine([plugin(false, 'reg:5000/openebs:v1')]))).toMatch(
    /docker plugin enable reg:5000\/openebs:v1$/,
  );
  expect(await why(engine([plugin(false, 'openebs:old'), plugin(true)]), 'ECONNREFUSED')).toMatch(
    /^the plugin openebs is enabled, but does not listen at .* yet: the driver is still starting: it waits for a disk\. Try again in a few seconds\. .*see its log/,
  );
  expect(await why(failing('ECONNREFUSED'))).toMatch(
    /no Docker engine listens at unix:.*start Docker \(systemctl/,
  );
  expect(await why(failing('EACCES'), 'ENOENT')).toMatch(/no permission to open .*: run the command as root/);
  expect(await why(engine(new Error('GET /plugins returned status 500')))).toMatch(
    /GET \/plugins returned status 500/,
  );
});

it('docker openebs does not ask the engine for the reason if the error already shows it', async () => {
  const unused = engine(new Error('asked'));
  expect(await why(unused, 'EACCES')).toBe(
    `only root can use ${socketPath}: run the command as root (sudo docker openebs ...)`,
  );
  expect(await why(unused, 'ETIMEDOUT')).toMatch(
    /^the plugin does not answer at .* \(detail\): try again .* see its log/,
  );
  expect(await why(unused, 'ENOENT', { isGiven: true })).toMatch(
    /^no plugin listens at .*: correct --socket/,
  );
  expect(await why(unused, 'EMFILE')).toMatch(
    /^the plugin does not answer at .* \(detail\): try again in a few seconds/,
  );
});

it.each([
  { warnings: [], seconds: 30 },
  { warnings: WARNINGS, seconds: 15 },
])(
  'a command waits $seconds s for a starting plugin that reports $warnings',
  async ({ warnings, seconds }) => {
    let nowMs = 0;
    const clock = vi.spyOn(performance, 'now').mockImplementation(() => nowMs);
    onTestFinished(() => {
      clock.mockRestore();
    });
    const starting: EngineClient = {
      ...engine(null),
      ask(path) {
        if (path === '/plugins') return Promise.resolve([plugin(true)]);
        nowMs += 5000;
        return Promise.resolve({ Warnings: warnings });
      },
    };
    const send = createSender({ socketPath: '/missing/admin.sock', isGiven: false, engine: starting });
    await expect(
      send({ method: 'GET', path: '/v1/health', input: {}, timeoutMs: undefined }),
    ).rejects.toThrow('does not listen at');
    expect(nowMs).toBe(seconds * 1000);
  },
);
