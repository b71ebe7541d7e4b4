/** In a pool that copies, `status` reports a schedule that the data has outgrown before its next run. */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { type ClusterStatus, untilStatus, withCli } from '../../support/cli.js';
import { killAndWait } from '../../support/crash.js';
import { waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { createVolume, inside, startIdle, startProductHost, statusOf } from '../../support/product.js';
import { makeSharingPool } from '../../support/snapshots.js';
import { followRemedy } from '../../support/remedies.js';

let host: LabHost;

beforeAll(async () => {
  host = await startProductHost({ name: 'holds', bootScript: withCli() }, { BACKUP_MAX_HOLD: '1s' });
  await makeSharingPool(host, 'instant');
});

afterAll(() => host.close());

const warningsIn = ({ findings }: ClusterStatus) =>
  findings.filter(({ what }) => what.includes('limit of 1 s'));

test('the warnings come before a run fails, and their remedy ends them', { timeout: 900_000 }, async () => {
  await host.shellOk('mkdir /var/lib/backups; docker openebs backup repo add nas /var/lib/backups');
  await createVolume(host, 'db', { size: '1G', backup: 'monthly:1', snapshots: 'monthly:1' });
  await startIdle(host, 'app', 'db', '--stop-timeout', '0');
  const hasRun = async () => {
    const status = await statusOf(host, 'db');
    return 'lastBackupAt' in status && 'lastSnapshotAt' in status;
  };
  await waitFor('both schedules have run', hasRun, { everyMs: 2000 });
  await inside(host, 'app', 'dd if=/dev/urandom of=/data/rows bs=1M count=150 conv=fsync');
  // A new process checks the volume at once.
  await killAndWait(host);

  const warnings = warningsIn(
    await untilStatus(host, 'it warns', (status) => warningsIn(status).length === 2),
  );
  expect(warnings.map(({ level, what }) => `${level}: ${what}`).toSorted()).toEqual([
    expect.stringMatching(/^wrong: each scheduled backup .* will fail beyond/),
    expect.stringMatching(/^wrong: each scheduled snapshot .* will fail beyond/),
  ]);
  await followRemedy([host], 'snapshot-slow', { alsoEnds: 'backup-slow' });
  await untilStatus(host, 'the warnings are gone', (status) => warningsIn(status).length === 0);
});
