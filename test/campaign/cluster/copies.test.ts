/**
 * A copy of a host with all of the plugin's data, such as a clone of a virtual machine, while the original
 * uses a volume.
 */
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { type Cluster, startCluster } from '../../support/cluster.js';
import { execOk, sleep, waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import {
  createVolume,
  disablePlugin,
  poolFile,
  runOn,
  startWriter,
  statusOf,
  tryOn,
  verifyWritten,
  type Writer,
} from '../../support/product.js';

let cluster: Cluster;
let copy: LabHost;
let original: LabHost;
/** Stores the volume, and runs etcd. */
let store: LabHost;
let writer: Writer;

beforeAll(async () => {
  cluster = await startCluster(['copy', 'original', 'store'], () => ({ FAILOVER_AFTER: '20s' }));
  [copy, original, store] = cluster.hosts as [LabHost, LabHost, LabHost];
  await createVolume(store, 'db');
  writer = await startWriter(original, 'writer', 'db');
  await writer.waitForPasses(1);
  await disablePlugin(copy);
  rmSync(join(copy.lib, 'openebs'), { recursive: true });
  await execOk('cp', ['-a', join(original.lib, 'openebs'), join(copy.lib, 'openebs')]);
});

afterAll(async () => {
  await cluster.close();
});

test('the original keeps its volume if the network of its copy comes up late', async () => {
  await copy.cut();
  await copy.ok('plugin', 'enable', 'openebs');
  const attempt = tryOn(copy, 'db', 'echo copy > /data/copy; sync /data/copy');
  await sleep(5000);
  await copy.mend();
  const { code, stderr } = await attempt;
  // If the plugin starts too slowly, Docker creates a local volume. That would look like a mount by the copy.
  expect(await copy.ok('volume', 'ls', '-q', '-f', 'driver=local'), 'local volumes').toBe('');
  expect(code).not.toBe(0);
  expect(stderr).toContain('the same node ID');
  await writer.waitForPasses();
  // Once the copy reaches etcd, it must not release the volumes of the original.
  await waitFor('the copy knows that it is one', () =>
    copy.log().includes('is alive and has the same node ID'),
  );
  await writer.waitForPasses();
});

test('the original keeps its volume while it cannot reach etcd, and gets it back after a restart', async () => {
  await cluster.stopEtcd();
  expect((await tryOn(copy, 'db', 'true')).code).not.toBe(0);
  await writer.waitForPasses();
  await cluster.startEtcd();
  await writer.finish();
  await original.ok('rm', 'writer');
  // Longer than its heartbeat lasts.
  await original.powerOff();
  await sleep(20_000);
  await original.powerOn();
  await runOn(original, 'db', 'test ! -e /data/copy');
  await verifyWritten(original, 'db');
  const file = poolFile(store, await statusOf(store, 'db'));
  await waitFor(
    'the file system is intact',
    async () => {
      await execOk('e2fsck', ['-fn', file]);
      return true;
    },
    { ignoreErrors: true },
  );
});
