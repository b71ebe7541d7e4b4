/** Of two hosts, only the first runs etcd. */
import { expect, onTestFinished, test } from 'vitest';
import { openebs, openebsOk, withCli } from '../../support/cli.js';
import { waitFor } from '../../support/exec.js';
import { closeAll, GRACE, initCluster, joinCluster } from '../../support/forming.js';
import { createVolume, inside, runOn, startIdle, startProductHost, tryOn } from '../../support/product.js';

const COPY = '/var/lib/openebs/state-backups/current-records.gz';

test('the second goes on with one command after the loss of the first, which can return', async () => {
  const first = await startProductHost({ name: 'first', bootScript: withCli() }, GRACE);
  const second = await startProductHost({ name: 'second', bootScript: withCli() }, GRACE);
  onTestFinished(() => closeAll([first, second]));
  await first.shellOk('ip address add 203.0.113.7/32 dev lo');
  expect((await openebs(first, 'cluster init --advertise 203.0.113.7')).stderr).toContain('WireGuard');
  await joinCluster(second, await initCluster(first));
  await createVolume(first, 'lost', { size: '100M' });
  await runOn(first, 'lost', 'echo back >/data/note');
  await createVolume(second, 'db', { size: '100M' });
  await startIdle(second, 'app', 'db');
  await inside(second, 'app', 'echo kept >/data/note');
  await waitFor('the copy has the attachment', () => second.shellOk(`zgrep /attachments/ ${COPY}`), {
    ignoreErrors: true,
  });
  await waitFor('and the volume', () => second.shellOk(`zgrep /volumes/db ${COPY}`), { ignoreErrors: true });
  expect((await openebs(second, 'cluster recover --yes')).stderr).toContain('nothing to recover');

  await first.powerOff();
  await openebsOk(second, 'cluster recover --yes');
  await openebsOk(second, 'snapshot create db alone');
  await createVolume(second, 'copy', { from: 'db@alone' });
  expect(await runOn(second, 'copy', 'cat /data/note')).toBe('kept');
  await inside(second, 'app', 'echo more >>/data/note; sync /data/note');

  await first.powerOn();
  const isListed = async () => (await first.ok('volume', 'ls', '--quiet')).includes('copy');
  await waitFor('the first has the new records', isListed, { ignoreErrors: true });
  expect(await runOn(first, 'lost', 'cat /data/note')).toBe('back');
  expect((await tryOn(first, 'db', 'true')).stderr).toContain('second');
});
