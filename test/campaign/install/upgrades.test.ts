/**
 * Upgrades the release archive under a writer, removes it, and installs it again. The tests build on each
 * other.
 */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { startHostWithRelease, type, typeOk } from '../../support/new-user.js';
import { laterArchive, laterImage, laterVersion } from '../../support/plugin-variant.js';
import {
  createVolume,
  imageOf,
  recordsOf,
  runOn,
  startWriter,
  statusOf,
  verifyWritten,
  type Writer,
} from '../../support/product.js';

let host: LabHost;
let writer: Writer;

beforeAll(async () => {
  host = await startHostWithRelease({ later: await laterArchive() });
  await typeOk(host, '/var/lib/release/install.sh NODE_ID=rack-1 CLUSTER_API=on');
  await createVolume(host, 'db');
  await runOn(host, 'db', 'echo kept > /data/note');
});

afterAll(async () => {
  await host.close();
});

const sh = (script: string) => type(host, script);
const upgrade = (...settings: string[]) =>
  sh(`/var/lib/release/docker-openebs install /var/lib/later ${settings.join(' ')}`);

/** The version of the running plugin. */
async function runningVersion(): Promise<string> {
  const { code, stdout, stderr } = await sh('docker openebs version --format "{{.Plugin.Version}}"');
  expect(code, stderr).toBe(0);
  return stdout.trim();
}

test('a failed upgrade restores the previous plugin while a container keeps writing', async () => {
  await createVolume(host, 'busy');
  writer = await startWriter(host, 'writer', 'busy');
  await writer.waitForPasses(1);
  const before = await runningVersion();
  const wrong = await upgrade('LOG_LEVEL=loud');
  expect(wrong.code, wrong.stdout + wrong.stderr).toBe(1);
  expect(wrong.stderr).toContain('The previous plugin is restored');
  expect(await runningVersion()).toBe(before);
  await writer.waitForPasses(1);
  expect(await runOn(host, 'db', 'cat /data/note')).toBe('kept');
});

test('an upgrade completes despite a termination signal, keeps settings and running containers, and replaces unused targets', async () => {
  const { code, stdout, stderr } = await sh(`
    /var/lib/release/docker-openebs install /var/lib/later 2>/var/lib/said &
    until grep -q upgrading /var/lib/said; do sleep 0.1; done
    kill -TERM $!
    code=0
    wait $! || code=$?
    cat /var/lib/said >&2
    exit $code`);
  expect(code, stdout + stderr).toBe(0);
  expect(stderr).toContain('this command is replacing the plugin');
  expect(await imageOf(host, 'openebs-etcd')).toBe(laterImage);
  expect(await runningVersion()).toBe(laterVersion);
  expect((await recordsOf(host)).map(({ key }) => key)).toContain('/openebs/nodes/rack-1');
  await writer.waitForPasses(1);
  const target = `openebs-target-${(await statusOf(host, 'db')).id}`;
  await waitFor(
    'the unused target runs the new image',
    async () => (await imageOf(host, target)) === laterImage,
    { timeoutMs: LONG_WAIT_MS, everyMs: 500, ignoreErrors: true },
  );
});

test('uninstall.sh refuses while a volume is in use, and later removes everything except the data', async () => {
  // The engine lists no volumes of a disabled plugin, but containers still use them.
  await host.ok('plugin', 'disable', '--force', 'openebs');
  const refused = await sh('/var/lib/release/uninstall.sh');
  expect(refused.code).toBe(1);
  expect(refused.stderr).toEqual(expect.stringContaining('writer'));
  await host.ok('plugin', 'enable', 'openebs');
  await writer.finish();
  await host.ok('rm', 'writer');
  await verifyWritten(host, 'busy');
  const { code, stdout, stderr } = await sh('/var/lib/release/uninstall.sh');
  expect(code, stdout + stderr).toBe(0);
  expect(await host.ok('plugin', 'ls', '-q')).toBe('');
  expect(await host.ok('ps', '-aq')).toBe('');
  expect((await sh('find /var/lib/openebs -name disk.img | wc -l')).stdout.trim()).toBe('2');
});

test('install.sh finds the volumes again', async () => {
  const installed = await sh('/var/lib/release/install.sh NODE_ID=rack-1');
  expect(installed.code, installed.stdout + installed.stderr).toBe(0);
  expect(await runOn(host, 'db', 'cat /data/note')).toBe('kept');
});
