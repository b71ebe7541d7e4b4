/**
 * Kills the plugin at each fail point that a resize passes. The volume must reach its size, and keep its
 * data.
 */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { openebs, withCli } from '../../support/cli.js';
import {
  arm,
  killAtFailPoint,
  recordFailPoints,
  startCrashHost,
  waitForPluginRestart,
} from '../../support/crash.js';
import { waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import {
  createVolume,
  driverSocket,
  runOn,
  startWriter,
  statusOf,
  verifyWritten,
} from '../../support/product.js';
import { checkedMib, PRINT_MIB, resize, seed } from '../../support/resize.js';

const STEP_MIB = 128;

let host: LabHost;

beforeAll(async () => {
  host = await startCrashHost({ name: 'resize-crash', bootScript: withCli() });
});

afterAll(() => host.close());

/**
 * Resizes the volume once for each fail point that matches, by `STEP_MIB` each time. Returns the last size in
 * MiB.
 */
async function killAtEachPoint(name: string, matching: RegExp): Promise<number> {
  let mib = (await statusOf(host, name)).sizeBytes / 2 ** 20;
  const next = () => `${String((mib += STEP_MIB))}M`;
  const passed = await recordFailPoints(host, () => resize(host, name, next()));
  const points = new Set(passed.filter((point) => matching.test(point)));
  expect(points.size).toBeGreaterThan(2);
  for (const point of points) {
    const [socket, pid] = [await driverSocket(host), await host.pluginPid()];
    arm(host, { action: 'kill', point });
    const command = openebs(host, `volume resize ${name} ${next()}`);
    expect(await killAtFailPoint(host, command), point).toBe(true);
    await waitForPluginRestart(host, pid, socket);
    expect(await command, point).toMatchObject({ code: 0 });
    await waitFor(
      `the volume has grown after a kill ${point}`,
      async () => {
        const { sizeBytes, resize: left, error } = await statusOf(host, name);
        return sizeBytes === mib * 2 ** 20 && left === undefined && error === '';
      },
      { ignoreErrors: true },
    );
  }
  return mib;
}

test('an xfs grows under its writer, over iSCSI', { timeout: 600_000 }, async () => {
  await createVolume(host, 'used', { fs: 'xfs', size: '320M', access: 'iscsi' });
  const writer = await startWriter(host, 'writer', 'used');
  const mib = await killAtEachPoint('used', /grown|growth|job|before container reload/);
  await writer.waitForPasses();
  await writer.finish();
  await verifyWritten(host, 'used');
  expect(Number(await runOn(host, 'used', PRINT_MIB))).toBeGreaterThan(mib - STEP_MIB);
  expect(await host.ok('ps', '-a', '--format', '{{.Names}}')).not.toContain('grower');
});

test('an ext4 grows while nobody uses it', { timeout: 600_000 }, async () => {
  await createVolume(host, 'idle', { size: '128M' });
  await seed(host, 'idle');
  const mib = await killAtEachPoint('idle', /grown|job|resize2fs/);
  expect(await checkedMib(host, 'idle')).toBeGreaterThan(mib - STEP_MIB);
});

test('an xfs grows whichever step of the operation is killed', { timeout: 600_000 }, async () => {
  await createVolume(host, 'steps', { fs: 'xfs', size: '320M' });
  await seed(host, 'steps');
  const mib = await killAtEachPoint('steps', /resize:|operation end|backing file growth|mountFileSystem/);
  expect(await checkedMib(host, 'steps')).toBeGreaterThan(mib - STEP_MIB);
  await host.ok('volume', 'rm', 'steps');
});
