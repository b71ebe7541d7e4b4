/** The system disk of a host is lost. The disk of its pool and a state backup survive. */
import { afterAll, beforeAll, expect, test } from 'vitest';
import type { NodesMessage } from '../../../src/admin/messages.js';
import { openebs, openebsOk, untilStatus, withCli } from '../../support/cli.js';
import { waitFor } from '../../support/exec.js';
import {
  admin,
  closeAll,
  initCluster,
  joinCluster,
  startHosts,
  waitForVoters,
} from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';
import { createVolume, disablePlugin, runOn, startProductHost, statusOf } from '../../support/product.js';

let host: LabHost;
/** A cluster, whose last host is reinstalled. */
let cluster: readonly LabHost[] = [];

beforeAll(async () => {
  host = await startProductHost({ name: 'again', bootScript: withCli() }, { NODE_ID: 'old' });
});

afterAll(async () => {
  await closeAll([host, ...cluster]);
});

/** Removes everything of the plugin except the pools. The plugin must be disabled. */
async function loseSystemDisk(on: LabHost): Promise<void> {
  await on.shellOk(`
    docker rm -f $(docker ps -aq) >/dev/null
    mkdir /var/lib/survivors
    cd /var/lib/openebs
    mv pools /var/lib/survivors
    ! [ -e state-backups ] || mv state-backups /var/lib/survivors
    rm -rf /var/lib/openebs/*
    mv /var/lib/survivors/pools .`);
}

/** Enables the plugin with this node ID. The plugin must be disabled. */
async function startAs(node: string): Promise<void> {
  await host.ok('plugin', 'set', 'openebs', `NODE_ID=${node}`);
  await host.ok('plugin', 'enable', 'openebs');
  await untilStatus(host, 'the plugin has started', () => true);
}

async function untilAdopted(): Promise<void> {
  await waitFor('the host stores db', async () => (await statusOf(host, 'db')).node === 'new', {
    ignoreErrors: true,
  });
  expect(await runOn(host, 'db', 'cat /data/note')).toBe('kept');
}

test('a reinstalled host gets its volumes back, also after the restore of its state backup', async () => {
  await createVolume(host, 'db');
  await runOn(host, 'db', 'echo kept > /data/note');
  expect((await openebs(host, 'cluster state-backup')).code).toBe(0);
  await disablePlugin(host);
  await loseSystemDisk(host);
  // The default node ID is the ID of the engine, and a new engine has a new ID.
  await startAs('new');
  await untilAdopted();
  const file = await host.shellOk(`
    mkdir -p /var/lib/openebs/state-backups
    cp /var/lib/survivors/state-backups/* /var/lib/openebs/state-backups
    ls /var/lib/openebs/state-backups/* | tail -n 1`);
  const asked = await openebs(host, `cluster state-backup restore ${file}`);
  const [, cluster = ''] = /add --confirm (\S+)$/m.exec(asked.stderr) ?? [];
  const restored = await openebs(host, `cluster state-backup restore ${file} --confirm ${cluster}`);
  expect(restored.code, asked.stderr + restored.stderr).toBe(0);
  // The restored records have the volume on the former host.
  await openebsOk(host, 'host rm --force old');
  await untilAdopted();
});

test('a reinstalled host of a running cluster joins again with its former ID, and gets its volumes back', async () => {
  cluster = await startHosts(['first', 'second', 'third']);
  const [first, second, third] = cluster as [LabHost, LabHost, LabHost];
  const token = await initCluster(first);
  await joinCluster(second, token);
  await joinCluster(third, token);
  await waitForVoters(first, 3);
  await createVolume(third, 'far');
  await runOn(third, 'far', 'echo kept > /data/note; sync /data/note');
  const { nodes } = await admin<NodesMessage>(third, 'GET', '/v1/nodes');
  const former = nodes.find(({ self }) => self)!.id;
  await disablePlugin(third);
  await loseSystemDisk(third);
  await third.ok('plugin', 'set', 'openebs', `NODE_ID=${former}`);
  await third.ok('plugin', 'enable', 'openebs');
  await joinCluster(third, token);
  await waitForVoters(first, 3);
  for (const one of [third, first]) expect(await runOn(one, 'far', 'cat /data/note')).toBe('kept');
});
