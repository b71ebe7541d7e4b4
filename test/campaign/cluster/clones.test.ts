/** A host that is a copy of another: both plugins use the same node ID. */
import { copyFileSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { type Cluster, startCluster } from '../../support/cluster.js';
import { exec, waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import {
  createVolume,
  disablePlugin,
  NO_TRASH,
  recordsOf,
  runOn,
  runOnceReleased,
  tryOn,
} from '../../support/product.js';

let cluster: Cluster;
let clone: LabHost;
let original: LabHost;
let third: LabHost;
const pools = 'openebs/pools';

beforeAll(async () => {
  cluster = await startCluster(['clone', 'original', 'third'], () => NO_TRASH);
  [clone, original, third] = cluster.hosts as [LabHost, LabHost, LabHost];
  await createVolume(original, 'db');
  await runOn(original, 'db', 'echo kept > /data/note; sync /data/note');
  await disablePlugin(clone);
  await enableAsCopy();
});

async function enableAsCopy(): Promise<void> {
  const identity = 'openebs/node.json';
  copyFileSync(join(original.lib, identity), join(clone.lib, identity));
  await clone.ok('plugin', 'enable', 'openebs');
}

afterAll(async () => {
  await cluster.close();
});

test('a cloned host rejects volumes and mounts until it gets a node ID of its own, as its error message says', async () => {
  await waitFor('the clone logs that its node ID is in use', () =>
    clone.log().includes('is alive and has the same node ID'),
  );
  const refused = await clone.docker('volume', 'create', '-d', 'openebs', 'new');
  expect(refused.stderr).toContain('host original has the same node ID');
  expect(refused.stderr).toContain('rm /var/lib/openebs/node.json');
  expect((await clone.docker('run', '--rm', '-v', 'db:/data', 'lab', 'true')).stderr).toContain(
    'host original',
  );
  await disablePlugin(clone);
  await clone.shellOk('rm /var/lib/openebs/node.json');
  await clone.ok('plugin', 'set', 'openebs', 'NODE_ID=second');
  await clone.ok('plugin', 'enable', 'openebs');
  await waitFor('the clone has a node with its new ID', async () =>
    (await recordsOf(original)).some(({ key }) => key === '/openebs/nodes/second'),
  );
  // The clone may have moved a target to its own address before it noticed the duplicate. The original
  // corrects this when it restarts.
  await disablePlugin(original);
  await original.ok('plugin', 'enable', 'openebs');
  await waitFor(
    'the original host can mount its volume',
    async () => (await tryOn(original, 'db', 'cat /data/note')).stdout.trim() === 'kept',
    { everyMs: 1000 },
  );
  await createVolume(clone, 'new');
  expect(await runOn(clone, 'db', 'cat /data/note')).toBe('kept');
  await clone.ok('volume', 'rm', 'new');
  expect(await runOn(original, 'db', 'cat /data/note')).toBe('kept');
});

test('a copy that took the place of a host that was cut off gives it back, and serves its volumes to nobody', async () => {
  const { node } = JSON.parse(readFileSync(join(original.lib, 'openebs/node.json'), 'utf8')) as {
    node: string;
  };
  const isAlive = async () => (await recordsOf(third)).some(({ key }) => key === `/openebs/alive/${node}`);
  await disablePlugin(clone);
  await original.cut();
  await waitFor('the heartbeat of the original has expired', async () => !(await isAlive()));
  await clone.ok('plugin', 'set', 'openebs', 'NODE_ID=');
  const copied = await exec('cp', [
    '-a',
    '--sparse=always',
    join(original.lib, pools),
    join(clone.lib, 'openebs'),
  ]);
  expect(copied.stderr).toBe('');
  await enableAsCopy();
  await waitFor('the copy is the node', isAlive);
  await createVolume(clone, 'taken');
  await third.ok('run', '-d', '-v', 'taken:/data', 'lab', 'sleep', '600');
  const before = clone.log().length;
  await original.mend();
  for (const line of ['is alive and has the same node ID', 'no longer serving the volume'])
    await waitFor(`the copy logs: ${line}`, () => clone.log().slice(before).includes(line));
  expect((await clone.docker('run', '--rm', '-v', 'db:/data', 'lab', 'true')).stderr).toContain(
    'has the same node ID',
  );
  expect(await runOnceReleased(original, 'db', 'cat /data/note')).toBe('kept');
});
