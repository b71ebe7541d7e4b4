import { inspect } from 'node:util';
import { expect, it, onTestFinished } from 'vitest';
import { isEngineDiskFull, startFailureOf } from '../../../src/docker/container-state.js';
import { createEngine } from '../../../src/docker/engine.js';
import { describeFailedStart } from '../../../src/docker/start-errors.js';
import { packedImage, startFakeEngine } from '../../fakes/engine-server.js';
import { ctx } from '../../fakes/volume-host.js';

const SHARE =
  "error while mounting volume '/var/lib/docker/volumes/nas/_data': failed to mount local volume: " +
  'mount //bob:hunter2@nas/share:/var/lib/docker/volumes/nas/_data, data: username=bob,password=hunter2: permission denied';

it.each([
  [SHARE, "volumes/nas/_data': failed to mount local volume: permission denied"],
  [
    'OCI runtime create failed: runc create failed: unable to start container process: exec: "mysqld -phunter2": executable file not found in $PATH: unknown',
    'OCI runtime create failed: executable file not found',
  ],
  [
    'failed to initialize logging driver: Options "https://logs.example/hunter2": dial tcp 10.0.0.9:443: connect: connection refused',
    'failed to initialize logging driver: connection refused',
  ],
  [SHARE.replace(/'.*?'/, "''"), 'failed to mount local volume: permission denied'],
  ["error while mounting volume '': the disk of db does not answer", 'the disk of db does not answer'],
  ['an error of tomorrow with KEY=hunter2', 'Docker has refused it'],
  [
    'driver failed programming external connectivity on endpoint web (4f): Bind for 0.0.0.0:80 failed: port is already allocated',
    'Bind for 0.0.0.0:80 failed: port is already allocated',
  ],
  [
    "error while mounting volume '': VolumeDriver.Mount: volume db is in use on host two",
    'db is in use on host two',
  ],
  ['Could not attach to network front: rpc error: network front not found', 'network front not found'],
  ['cannot join network of a non running container: 4f', 'non running container'],
  ['mkdir /var/lib/docker/overlay2/4f: no space left on device', 'no space left on device'],
  ['failed to create task for container: context canceled', 'context canceled'],
])('keeps the cause and the kind of a failed start, but nothing that it quotes (%#)', (error, cause) => {
  const described = describeFailedStart(error);
  expect(described).toContain(cause);
  expect(described).not.toContain('hunter2');
  expect(startFailureOf(described)).toBe(startFailureOf(error));
  expect(isEngineDiskFull(described)).toBe(isEngineDiskFull(error));
});

it.each(['startContainer', 'restartContainer'] as const)(
  '%s throws nothing else, also as a cause',
  async (method) => {
    const fake = await startFakeEngine();
    onTestFinished(() => fake.close());
    const id = 'a'.repeat(64);
    const answers = [
      ['GET', 'json', 200, { Id: id, Name: '/web' }],
      ['POST', 'start', 500, { message: SHARE }],
      ['POST', 'restart', 500, { message: SHARE }],
    ] as const;
    for (const [verb, action, status, body] of answers)
      fake.handle(verb, `/containers/${id}/${action}`, (_request, response) => {
        response.writeHead(status, { 'Content-Type': 'application/json' }).end(JSON.stringify(body));
      });
    const engine = createEngine(fake.socketPath, packedImage);
    const thrown = inspect(await engine[method](ctx, id).catch((reason: unknown) => reason), { depth: null });
    expect(thrown).toContain('failed to mount local volume: permission denied');
    expect(thrown).not.toContain('hunter2');
  },
);

it('the creation of a container does not quote the options of a share either', async () => {
  const fake = await startFakeEngine();
  onTestFinished(() => fake.close());
  fake.handle('POST', '/containers/create', (_request, response) => {
    response.writeHead(500, { 'Content-Type': 'application/json' }).end(JSON.stringify({ message: SHARE }));
  });
  const creating = createEngine(fake.socketPath, packedImage).create(ctx, 'containers', 'web', {});
  const thrown = inspect(await creating.catch((reason: unknown) => reason), { depth: null });
  expect(thrown).toMatch(/cannot create container web: .*failed to mount local volume: permission denied/);
  expect(thrown).not.toContain('hunter2');
});
