import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, afterEach, beforeAll, expect, onTestFinished, test } from 'vitest';
import type { LabHost } from '../../support/lab.js';
import {
  createVolume,
  expectTraces,
  inside,
  LOAD_BYTES,
  NO_TRASH,
  runOn,
  startIdle,
  startProductHost,
  startWriter,
  statusOf,
  tracesOf,
  type Traces,
  verifyWritten,
  cleanUp,
} from '../../support/product.js';

let host: LabHost;
let before: Traces;

beforeAll(async () => {
  host = await startProductHost({ name: 'life' }, NO_TRASH);
  // The first volume creates what all volumes share (image, etcd), so `before` contains it. Later volumes
  // must leave nothing else behind.
  await createVolume(host, 'first');
  await host.ok('volume', 'rm', 'first');
  before = await tracesOf(host);
});

afterEach(async () => {
  await cleanUp(host);
});

afterAll(async () => {
  await host.close();
});

function scratch(): string {
  const dir = mkdtempSync(join(tmpdir(), 'life-'));
  onTestFinished(() => {
    rmSync(dir, { recursive: true, force: true });
  });
  return dir;
}

test('a new volume with the name of a removed one does not have its data', async () => {
  await createVolume(host, 'again');
  const first = await statusOf(host, 'again');
  await runOn(host, 'again', 'echo old > /data/note');
  await host.ok('volume', 'rm', 'again');
  await createVolume(host, 'again', { size: '512M' });
  expect((await statusOf(host, 'again')).id).not.toBe(first.id);
  expect(await runOn(host, 'again', 'ls -A /data')).toBe('');
  await host.ok('volume', 'rm', 'again');
});

test('a new volume is an empty directory, as databases require', async () => {
  await createVolume(host, 'empty');
  expect(await runOn(host, 'empty', '[ -z "$(ls -A /data)" ] && mkdir /data/pgdata && echo started')).toBe(
    'started',
  );
  await host.ok('volume', 'rm', 'empty');
});

test('two containers share a volume, and one keeps writing when the other stops', async () => {
  await createVolume(host, 'shared');
  await startIdle(host, 'reader', 'shared');
  const writer = await startWriter(host, 'writer', 'shared');
  await writer.waitForPasses(1);
  expect(await inside(host, 'reader', 'stat -c %s /data/load')).toBe(String(LOAD_BYTES));
  await host.ok('stop', 'reader');
  await writer.waitForPasses();
  await host.ok('start', 'reader');
  await host.ok('rm', '-f', 'reader');
  await writer.waitForPasses();
  await writer.finish();
  await host.ok('rm', 'writer');
  await verifyWritten(host, 'shared');
  await host.ok('volume', 'rm', 'shared');
  await expectTraces(host, before);
});

test('containers that start at the same time can all mount a new volume', async () => {
  await createVolume(host, 'rush');
  const names = ['one', 'two', 'three', 'four'];
  await Promise.all(names.map((name) => startIdle(host, name, 'rush')));
  await Promise.all(names.map((name) => inside(host, name, `echo ${name} > /data/${name}`)));
  expect((await inside(host, 'one', 'cat /data/*')).split('\n').sort()).toEqual([...names].sort());
  await host.ok('rm', '-f', ...names);
  await host.ok('volume', 'rm', 'rush');
  await expectTraces(host, before);
});

test('"docker run" creates a missing volume with the given options', async () => {
  const mount =
    'type=volume,src=inline,dst=/data,volume-driver=openebs,volume-opt=size=300M,volume-opt=mode=0701';
  expect(
    await host.ok('run', '--rm', '--network', 'none', '--mount', mount, 'lab', 'stat', '-c', '%a', '/data'),
  ).toBe('701');
  expect((await statusOf(host, 'inline')).sizeBytes).toBe(300 * 1024 ** 2);
  await host.ok('volume', 'rm', 'inline');
});

test('"docker run --rm" removes an anonymous volume with its container', async () => {
  const mount = 'type=volume,dst=/data,volume-driver=openebs,volume-opt=size=200M';
  const run = ['run', '--rm', '--network', 'none', '--mount', mount, 'lab', 'sh', '-ec'];
  expect(await host.ok(...run, 'echo x > /data/x && cat /data/x')).toBe('x');
  await expectTraces(host, before);
});

test("the image's files at the mount point are copied into a new volume, but only once", async () => {
  await createVolume(host, 'content');
  const run = ['run', '--rm', '--network', 'none', '-v', 'content:/data', 'lab-content', 'sh', '-ec'];
  expect(await host.ok(...run, 'cat /data/greeting && stat -c %u:%g /data/sub/file && ls -A /data')).toBe(
    'from the image\n1234:1234\ngreeting\nsub',
  );
  await host.ok(...run, 'echo changed > /data/greeting; rm /data/sub/file');
  expect(await host.ok(...run, 'cat /data/greeting; ls /data/sub')).toBe('changed');
  await host.ok('volume', 'rm', 'content');
  await expectTraces(host, before);
});

test('with nocopy, no files of the image are copied into a new volume', async () => {
  await createVolume(host, 'bare');
  const run = ['run', '--rm', '--network', 'none', '-v', 'bare:/data:nocopy', 'lab-content', 'sh', '-ec'];
  expect(await host.ok(...run, 'ls -A /data; echo mine > /data/mine')).toBe('');
  expect(await host.ok(...run, 'ls -A /data; cat /data/mine')).toBe('mine\nmine');
  await host.ok('volume', 'rm', 'bare');
  await expectTraces(host, before);
});

test('"docker cp" to and from a container does not disturb its writes', async () => {
  const dir = scratch();
  await createVolume(host, 'copied');
  const writer = await startWriter(host, 'busy', 'copied');
  await writer.waitForPasses(1);
  for (let round = 0; round < 5; round += 1) {
    writeFileSync(join(dir, 'in'), `round ${String(round)}`);
    await host.ok('cp', join(dir, 'in'), 'busy:/data/in');
    await host.ok('cp', 'busy:/data/in', join(dir, 'out'));
    expect(readFileSync(join(dir, 'out'), 'utf8')).toBe(`round ${String(round)}`);
  }
  await writer.waitForPasses();
  await writer.finish();
  // "docker cp" also works with a stopped container: the engine mounts the volume during the copy.
  await host.ok('cp', join(dir, 'in'), 'busy:/data/later');
  await host.ok('rm', 'busy');
  expect(await runOn(host, 'copied', 'cat /data/later')).toBe('round 4');
  await host.ok('volume', 'rm', 'copied');
  await expectTraces(host, before);
});

test('"docker volume inspect" shows the labels and options that were given at creation', async () => {
  await host.ok('volume', 'create', '-d', 'openebs', '--label', 'team=blue', '-o', 'size=200M', 'labelled');
  await runOn(host, 'labelled', 'true');
  expect(
    await host.ok('volume', 'inspect', '--format', '{{.Labels.team}} {{.Options.size}}', 'labelled'),
  ).toBe('blue 200M');
  await host.ok('volume', 'rm', 'labelled');
});
