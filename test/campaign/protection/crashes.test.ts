/**
 * A directory is converted and brought back under a writer, while the plugin is killed, the power fails, or a
 * disk is full. The writer must never find an empty directory, or miss a line that it has synced.
 */
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, expect } from 'vitest';
import type { FailPoint } from '../../../src/lib/fail-points.js';
import { Application, idleService, startApplicationHost } from '../../support/applications.js';
import { installCompose } from '../../support/compose-project.js';
import {
  arm,
  disarm,
  hasFired,
  recordFailPoints,
  startCrashHost,
  waitForPluginRestart,
} from '../../support/crash.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { driverSocket, NO_TRASH } from '../../support/product.js';
import { createSequence } from '../../support/sequence.js';

const PROTECT = 'docker openebs project protect notes --yes -o backup=none -o size=400M -o snapshots=none';
const UNPROTECT = 'docker openebs project unprotect notes --yes';
const POOL = '/var/lib/openebs/pools/small';
/** Like an application, it begins anew in an empty directory. Compose needs each `$` twice. */
const WRITER = `
  touch /data/log; n=$(tail -n 1 /data/log)
  while n=$((n + 1)); echo $n >>/data/log && sync /data/log; do echo "ack $n"; sleep 0.3; done`;
/** The tests in crashes/ have the points of volumes and of their mounts. */
const OF_CONVERSION = /import|export|protect|populating|a path|a container|containers stop|container start/;
const BEFORE_STEP = /^before (import|project \w+): /;

let host: LabHost;
let notes: Application;
let checksum: string;
let container: string;
let ofProtect: FailPoint[];
let ofUnprotect: FailPoint[];

beforeAll(async () => {
  host = await startApplicationHost('crashes', NO_TRASH, '5.5.1', startCrashHost);
  notes = new Application(host, 'notes');
  const command = ['sh', '-c', WRITER.replaceAll('$', '$$$$')];
  await notes.write({
    'compose.yaml': { services: { app: idleService({ command, volumes: ['./data:/data'] }) } },
  });
  checksum = await notes.run('mkdir data; head -c 20M /dev/urandom >data/file; cksum <data/file');
  await notes.run('docker compose up -d; sync -f /var/lib');
  container = await host.ok('inspect', '--format', '{{.Id}}', 'notes-app-1');
});

afterAll(() => host.close());

/** A power failure can leave zeros in the log, at which `docker logs` stops. So this reads its file. */
async function acknowledged(): Promise<number[]> {
  const file = `/var/lib/docker/containers/${container}/${container}-json.log`;
  return (await host.shellOk(`grep -aoP '"log":"ack \\K\\d+' ${file}`)).split('\n').map(Number);
}

/** The path has all data, or nothing. An empty path does not keep what a container writes. */
async function expectOnePlace(when: string): Promise<void> {
  const last = (await acknowledged()).at(-1)!;
  const found = await notes.run(`[ -n "$(ls -A data 2>/dev/null)" ] || exit 0
    cksum <data/file; grep -x ${String(last)} data/log`);
  expect(['', `${checksum}\n${String(last)}`], when).toContain(found);
}

/** Waits for the end of all operations, and for the writer. */
async function expectResult(state: 'protected' | 'plain'): Promise<void> {
  await waitFor(
    'no operation runs',
    async () => !(await notes.run('docker openebs operation ls')).includes('running'),
    { timeoutMs: LONG_WAIT_MS, everyMs: 1000, ignoreErrors: true },
  );
  const { length } = await acknowledged();
  await waitFor('the writer goes on', async () => (await acknowledged()).length > length);
  const numbers = await acknowledged();
  expect(numbers.filter((number, index) => number <= (numbers[index - 1] ?? 0))).toEqual([]);
  const lines = (await notes.run('cat data/log')).split('\n').map(Number);
  expect(lines.filter((number, index) => number !== index + 1)).toEqual([]);
  expect(lines.length).toBeGreaterThanOrEqual(numbers.at(-1)!);
  expect(await notes.run('cksum <data/file; ls -A')).toBe(`${checksum}\ncompose.yaml\ndata`);

  const isProtected = state === 'protected';
  expect(await notes.run('docker volume ls -q')).toBe(isProtected ? 'notes_data' : '');
  expect((await notes.try('mountpoint data')).code === 0).toBe(isProtected);
  expect((await notes.run('docker openebs project inspect')).includes('to protect it')).toBe(!isProtected);
}

async function untilReached(point: FailPoint): Promise<void> {
  await waitFor(`the plugin reaches "${point}"`, () => hasFired(host), { timeoutMs: LONG_WAIT_MS });
}

/** @param armNext must be called while the plugin does not run */
type Fault = (armNext: () => void) => Promise<void>;

const kill: Fault = async (armNext) => {
  const socket = await driverSocket(host);
  const pid = await host.killPlugin();
  armNext();
  await waitForPluginRestart(host, pid, socket);
};

const losePower: Fault = async (armNext) => {
  await host.reboot(() => {
    mkdirSync(join(host.run, 'openebs'), { mode: 0o700 });
    armNext();
    return Promise.resolve();
  });
  await installCompose(host, '5.5.1');
};

/** Runs a command once. Its operation meets the fault at each of the points, and must go on by itself. */
async function interrupt(script: string, fault: Fault, points: readonly FailPoint[]): Promise<void> {
  const stopAt = (point: FailPoint | undefined) => {
    if (point === undefined) disarm(host);
    else arm(host, { action: 'wait', point });
  };
  stopAt(points[0]);
  const command = notes.try(script);
  for (const [index, point] of points.entries()) {
    await untilReached(point);
    await expectOnePlace(point);
    await fault(() => {
      stopAt(points[index + 1]);
    });
  }
  await command;
}

async function pointsOf(script: string): Promise<FailPoint[]> {
  const all = await recordFailPoints(host, () => notes.run(script));
  return [...new Set(all)].filter((point) => OF_CONVERSION.test(point));
}

const step = createSequence();

step('without a fault, the directory becomes a volume, and a directory again', async () => {
  ofProtect = await pointsOf(PROTECT);
  await expectResult('protected');
  ofUnprotect = await pointsOf(UNPROTECT);
  await expectResult('plain');
  expect(ofProtect).toContain('after import has set the original aside');
  expect(ofUnprotect).toContain('after export has switched a volume');
});

// The next process repeats the step that was interrupted.
step('the plugin is killed in each step, and at its end', async () => {
  // While the plugin waits at this point, it would pass the next one: it mounts an open volume by itself.
  const racing = 'after import: opening the volumes';
  const isInStep = (point: FailPoint) => !BEFORE_STEP.test(point) && point !== racing;
  await interrupt(PROTECT, kill, ofProtect.filter(isInStep));
  await expectResult('protected');
  await interrupt(UNPROTECT, kill, ofUnprotect.filter(isInStep));
  await expectResult('plain');
});

// No step is repeated, so each must have synced its work.
step('the power fails between the steps, and while the path has no data', async () => {
  await interrupt(PROTECT, losePower, [
    'before import: comparing the files',
    'before import: preparing the switch',
    'after import has set the original aside',
    'before import: replacing the volumes',
    'before import: opening the volumes',
    'before import: finishing',
  ]);
  await expectResult('protected');
  await interrupt(UNPROTECT, losePower, [
    'before project unprotect: comparing the files',
    'before project unprotect: preparing the switch',
    'before project unprotect: replacing the volumes',
    'before project unprotect: ending the protection',
  ]);
  await expectResult('plain');
});

/** Fills the disk of a directory at a point, and returns the command, which goes on from there. */
async function fillAt(point: FailPoint, directory: string, script: string) {
  arm(host, { action: 'wait', point });
  const command = notes.try(script);
  await untilReached(point);
  await host.shell(`fallocate -l $(($(stat -f -c '%a * %S' ${directory}) - 4000000)) ${directory}/filler
    cat /dev/zero >>${directory}/filler`);
  disarm(host);
  return { command };
}

step('the pool fills up during the copy: the project stays as it is, and the command says so', async () => {
  await host.shellOk(`truncate -s 2G /var/lib/small.img; mkfs.ext4 -q -m 0 /var/lib/small.img
    mkdir ${POOL}; mount -o loop /var/lib/small.img ${POOL}`);
  const { command } = await fillAt('before import: copying the files', POOL, `${PROTECT} -o pool=small`);
  const { code, stdout } = await command;
  expect(stdout).toMatch(/free space/);
  expect(stdout).toContain('project notes is not protected');
  expect(code).toBe(1);
  await expectResult('plain');
});

step('the disk of the host fills up while the path has no data, and has space again later', async () => {
  const cases = [
    [PROTECT, 'before import: replacing the volumes', 'protected'],
    [UNPROTECT, 'before project unprotect: replacing the volumes', 'plain'],
  ] as const;
  for (const [script, point, state] of cases) {
    const logged = host.log().length;
    const { command } = await fillAt(point, '/var/lib', script);
    // The removal of a volume frees some space, which can be enough.
    let hasEnded = false;
    void command.finally(() => (hasEnded = true));
    const lacksSpace = () => /no space|ENOSPC/i.test(host.log().slice(logged));
    await waitFor('the plugin lacks space, or has finished', () => hasEnded || lacksSpace());
    await expectOnePlace(point);
    await host.shellOk('rm /var/lib/filler');
    await command;
    await expectResult(state);
  }
});
