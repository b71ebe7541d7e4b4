/**
 * Data-plane containers that run although the engine reports them as exited. An engine (20.10) does this if
 * it cannot signal a container that is just exiting: after the stop timeout it marks the container as exited,
 * although it has restarted meanwhile. The test writes this state into the engine's files while the engine is
 * stopped. With live-restore, the containers keep running.
 */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, afterEach, beforeAll, expect, test } from 'vitest';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import { type LabHost, liveRestore } from '../../support/lab.js';
import { repository } from '../../support/lab-seed.js';
import {
  askAdmin,
  createVolume,
  expectTraces,
  inside,
  NO_TRASH,
  processesNamed,
  runOn,
  startIdle,
  startProductHost,
  startWriter,
  statusOf,
  cleanUp,
  type Traces,
  tracesOf,
  verifyWritten,
} from '../../support/product.js';

let host: LabHost;
let before: Traces;
let processes: number;

interface ContainerFile {
  HasBeenManuallyStopped: boolean;
  readonly State: { Running: boolean; Pid: number; FinishedAt: string };
}

const countRoleProcesses = async (): Promise<number> => (await processesNamed(host, 'openebs-role')).length;
const isRunning = async (name: string): Promise<boolean> =>
  (await host.docker('inspect', '--format', '{{.State.Running}}', name)).stdout.trim() === 'true';

/** When newer engines start, they would restart a container that is marked as exited, with a new process. */
function forbidRestart(file: string): void {
  const settings = JSON.parse(readFileSync(file, 'utf8')) as object;
  writeFileSync(file, JSON.stringify({ ...settings, RestartPolicy: { Name: 'no', MaximumRetryCount: 0 } }));
}

/** Makes the engine report running containers as exited. */
async function markAsExited(...names: string[]): Promise<void> {
  const ids = (await host.ok('inspect', '--format', '{{.Id}}', ...names)).split('\n');
  await host.stopEngine({ signal: 'SIGKILL' });
  for (const id of ids) {
    const file = join(host.dataRoot, 'containers', id, 'config.v2.json');
    const container = JSON.parse(readFileSync(file, 'utf8')) as ContainerFile;
    Object.assign(container.State, { Running: false, Pid: 0, FinishedAt: new Date().toISOString() });
    container.HasBeenManuallyStopped = true;
    writeFileSync(file, JSON.stringify(container));
    forbidRestart(join(host.dataRoot, 'containers', id, 'hostconfig.json'));
  }
  await host.startEngine();
  for (const name of names) expect(await isRunning(name), name).toBe(false);
}

beforeAll(async () => {
  const engineArgs = liveRestore ? [] : ['--live-restore'];
  host = await startProductHost(
    { name: 'ended', engineArgs },
    { ...NO_TRASH, ACCESS: 'iscsi', VSM_IDLE: 'never' },
  );
  await createVolume(host, 'first');
  await host.ok('volume', 'rm', 'first');
  before = await tracesOf(host);
  processes = await countRoleProcesses();
});

afterEach(async () => {
  await cleanUp(host);
  await expectTraces(host, before);
  expect(await countRoleProcesses()).toBe(processes);
});

afterAll(async () => {
  await host.close();
});

test('if the engine wrongly reports etcd and a target as exited, the plugin restarts them and a writer gets no errors', async () => {
  await createVolume(host, 'db');
  const writer = await startWriter(host, 'writer', 'db');
  await writer.waitForPasses(1);
  const names = ['openebs-etcd', `openebs-target-${(await statusOf(host, 'db')).id}`];
  await markAsExited(...names);
  for (const name of names)
    await waitFor(`${name} runs`, () => isRunning(name), { timeoutMs: LONG_WAIT_MS, ignoreErrors: true });
  await writer.waitForPasses(1);
  for (const name of names) await host.ok('restart', '-t', '1', name);
  await writer.waitForPasses(1);
  await writer.finish();
  await host.ok('rm', 'writer');
  await verifyWritten(host, 'db');
});

test('if the engine wrongly reports an initiator as exited, the plugin reports the problem, and the initiator runs until its last container stops', async () => {
  await createVolume(host, 'db');
  await startIdle(host, 'user', 'db');
  const name = `openebs-initiator-${(await statusOf(host, 'db')).id}`;
  await markAsExited(name);
  await waitFor(
    'the plugin reports the initiator',
    async () => (await askAdmin(host, '/v1/health')).includes(`as exited: ${name} (volume db)`),
    { timeoutMs: LONG_WAIT_MS, ignoreErrors: true },
  );
  const status = async () =>
    (await host.shell(`node ${repository}/build/docker-openebs openebs status`)).stdout;
  await waitFor('"status" reports the initiator', async () =>
    (await status()).includes(`${name} (volume db)`),
  );
  await inside(host, 'user', 'echo kept > /data/kept; sync /data/kept');
  await host.ok('rm', '-f', 'user');
  expect(await runOn(host, 'db', 'cat /data/kept')).toBe('kept');
});

test('a volume whose target is reported as exited can be removed, and leaves no process', async () => {
  await createVolume(host, 'db');
  await runOn(host, 'db', 'true');
  await markAsExited(`openebs-target-${(await statusOf(host, 'db')).id}`);
  await host.ok('volume', 'rm', 'db');
});
