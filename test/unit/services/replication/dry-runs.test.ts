/** A dry run is refused where the command would be, with whole plugins in memory. */
import { expect, it } from 'vitest';
import { keys } from '../../../../src/cluster/state/keys.js';
import { ReplicationPlugins } from '../../../fakes/services/replication/replication-plugins.js';
import { ctx } from '../../../fakes/volume-host.js';

it('`pool add --dry-run` checks the size and the host, and adds nothing', async () => {
  const hosts = await ReplicationPlugins.start();
  await expect(hosts.openebs('pool add safe four --size 1M --dry-run')).rejects.toThrow('is not allowed');
  const before = await hosts.openebs('operation ls -q');
  expect(await hosts.openebs('pool add safe four --dry-run')).toContain('host four gets a copy');
  expect(await hosts.openebs('operation ls -q')).toBe(before);
  hosts.ceph.host('four').isUp = false;
  await expect(hosts.openebs('pool add safe four --dry-run')).rejects.toThrow('cannot use its hosts');
});

it('`pool upgrade --dry-run` needs all hosts', async () => {
  const hosts = await ReplicationPlugins.start();
  expect(await hosts.openebs('pool upgrade safe --dry-run')).toContain('no way back');
  hosts.ceph.host('three').isUp = false;
  await hosts.memory.transact(ctx, { if: [], then: [{ delete: keys.alive('three') }] });
  await expect(hosts.openebs('pool upgrade safe --dry-run')).rejects.toThrow('an upgrade needs host three');
});
