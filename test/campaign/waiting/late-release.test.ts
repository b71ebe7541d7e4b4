/** Docker mounts a volume twice for a new container whose image has the volume's path. */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { openebsOk, withCli } from '../../support/cli.js';
import { waitFor } from '../../support/exec.js';
import { closeAll, initCluster, joinCluster } from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';
import { createVolume, runOn, startProductHost, statusOf } from '../../support/product.js';

let one: LabHost;
let two: LabHost;

beforeAll(async () => {
  const start = (name: string) => startProductHost({ name, bootScript: withCli() });
  [one, two] = await Promise.all([start('one'), start('two')]);
  await joinCluster(two, await initCluster(one));
});

afterAll(() => closeAll([one, two]));

/** Creates a volume, and a container with it on its host. */
async function createBoth(name: string): Promise<void> {
  await createVolume(one, name, { node: 'one' });
  await one.ok('create', '--name', name, '--network', 'none', '-v', `${name}:/tmp`, 'lab');
}

test('a new container mounts its volume once, and its stop releases the volume', async () => {
  await createVolume(one, 'once', { node: 'one' });
  await one.ok('run', '--rm', '--network', 'none', '-v', 'once:/tmp', 'lab', 'true');
  const { attachedTo, id } = await statusOf(one, 'once');
  expect(attachedTo).toBe('');
  const header = await one.shellOk(`dumpe2fs -h /var/lib/openebs/pools/default/${id}/disk.img`);
  expect(header).toMatch(/^Mount count: +1$/m);
});

test('a container that does not start keeps no volume', async () => {
  await createBoth('idle');
  await waitFor('the volume is free', async () => (await statusOf(one, 'idle')).attachedTo === '');
});

test('another host can mount the volume', async () => {
  await createBoth('wanted');
  await runOn(two, 'wanted', 'true');
});

test.each(['its own', 'another'])('%s host can remove the volume', async (which) => {
  await createBoth('removed');
  await one.ok('rm', 'removed');
  await (which === 'another' ? two : one).ok('volume', 'rm', 'removed');
});

test('the volume can be rolled back', async () => {
  await createVolume(one, 'back', { node: 'one' });
  await runOn(one, 'back', 'echo old >/data/file');
  await openebsOk(one, 'snapshot create back first --yes');
  await runOn(one, 'back', 'echo new >/data/file');
  await one.ok('create', '--network', 'none', '-v', 'back:/tmp', 'lab');
  await openebsOk(one, 'snapshot rollback back --at first --yes');
  expect(await runOn(one, 'back', 'cat /data/file')).toBe('old');
});
