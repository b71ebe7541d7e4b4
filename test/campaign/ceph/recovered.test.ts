/** After `cluster recover`, the lost host returns with its etcd, and reaches Ceph, but not the survivor. */
import { expect, it, onTestFinished } from 'vitest';
import { installCephClient } from '../../support/ceph-client.js';
import { addCephPool, startCeph } from '../../support/ceph.js';
import { openebs, openebsOk, withCli } from '../../support/cli.js';
import { waitFor } from '../../support/exec.js';
import { closeAll, initCluster, joinCluster } from '../../support/forming.js';
import {
  createVolume,
  inside,
  NO_TRASH,
  runOn,
  startIdle,
  startProductHost,
  tryOn,
  untilUsable,
} from '../../support/product.js';

const COPY = '/var/lib/openebs/state-backups/current-records.gz';
const REFUSAL = 'another host has recovered this cluster';

it('it takes, writes and deletes nothing there, says why, and follows the survivor later', async () => {
  const ceph = await startCeph();
  const settings = { ...NO_TRASH, FAILOVER_AFTER: '20s' };
  const lost = await startProductHost({ name: 'lost', bootScript: withCli() }, settings);
  const survivor = await startProductHost({ name: 'survivor', bootScript: withCli() }, settings);
  onTestFinished(async () => {
    await closeAll([lost, survivor]);
    await ceph.close();
  });
  for (const host of [lost, survivor]) await installCephClient(host);
  await joinCluster(survivor, await initCluster(lost));
  await addCephPool(ceph, [lost, survivor]);
  for (const name of ['db', 'idle']) await createVolume(survivor, name, { pool: 'ceph', size: '32M' });
  await startIdle(survivor, 'app', 'db');
  for (const key of ['/volumes/idle', '/attachments/'])
    await waitFor(
      `the copy has ${key}`,
      async () => (await survivor.shell(`zgrep ${key} ${COPY}`)).code === 0,
    );

  await lost.powerOff();
  await openebsOk(survivor, 'cluster recover --yes');
  await runOn(survivor, 'idle', 'echo survivor >/data/word');
  const drop = `INPUT -s ${lost.address} -j DROP`;
  const mute = `OUTPUT -d ${lost.address} -j DROP`;
  await survivor.shellOk(`iptables -I ${drop}; iptables -I ${mute}`);
  await lost.powerOn();
  await untilUsable(lost);

  expect((await tryOn(lost, 'idle', 'echo lost >/data/word')).stderr).toContain(REFUSAL);
  await waitFor('its etcd lets it take the volume over', async () => {
    expect((await tryOn(lost, 'db', 'echo lost >/data/word')).stderr).toContain(REFUSAL);
    return true;
  });
  expect((await openebs(lost, 'status')).stdout).toContain(REFUSAL);
  expect((await openebs(lost, 'volume rm --now idle')).stderr).toContain('idle cannot be removed now');
  expect(await inside(survivor, 'app', 'echo on >/data/word; sync /data/word; cat /data/word')).toBe('on');

  // Both sides now have the same incarnation.
  await openebsOk(lost, 'cluster recover --yes');
  expect((await tryOn(lost, 'idle', 'echo lost >/data/word')).stderr).toContain(REFUSAL);
  expect((await openebs(lost, 'status')).stdout).toContain(REFUSAL);
  await openebsOk(survivor, 'cluster recover --yes');

  await survivor.shellOk(`iptables -D ${drop}; iptables -D ${mute}`);
  const read = () => runOn(lost, 'idle', 'cat /data/word');
  expect(await waitFor('it has followed the survivor', read, { ignoreErrors: true })).toBe('survivor');
});
