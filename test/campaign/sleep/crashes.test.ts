/** Kills the plugin at each point that a VSM passes while it falls asleep, and while it wakes. */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { killAt, startCrashHost } from '../../support/crash.js';
import { waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { createVolume, runOn, statusOf, tryOn } from '../../support/product.js';
import { untilAsleep } from '../../support/sleep.js';

let host: LabHost;

beforeAll(async () => {
  // Over iSCSI, the host with the data needs the target as another host does.
  host = await startCrashHost({ name: 'sleep-crashes' }, { VSM_IDLE: '3s', ACCESS: 'iscsi' });
  await createVolume(host, 'db', { size: '100M' });
  await runOn(host, 'db', 'echo kept > /data/file');
  await untilAsleep(host, 'db');
});

afterAll(async () => {
  await host.close();
});

async function expectIntact(): Promise<void> {
  await untilAsleep(host, 'db');
  expect(await runOn(host, 'db', 'cat /data/file')).toBe('kept');
  expect(await statusOf(host, 'db')).toMatchObject({ repaired: '', error: '' });
}

test.each(['before container remove', 'after container remove', 'after sleepTarget'] as const)(
  'falling asleep: %s',
  async (point) => {
    await runOn(host, 'db', 'true');
    await waitFor('the volume is free', async () => (await statusOf(host, 'db')).attachedTo === '');
    await killAt(host, point, () => Promise.resolve());
    await expectIntact();
  },
);

test.each(['before container run', 'after container rename', 'after container run'] as const)(
  'waking: %s',
  async (point) => {
    await untilAsleep(host, 'db');
    await killAt(host, point, () => tryOn(host, 'db', 'true'));
    await expectIntact();
  },
);
