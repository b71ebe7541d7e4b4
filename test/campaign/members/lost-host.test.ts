/** Three hosts without a spare, and the default MEMBER_GRACE of 5 minutes: nothing here may wait for it. */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { checksOf, openebs, untilStatus, withCli } from '../../support/cli.js';
import { execOk } from '../../support/exec.js';
import {
  closeAll,
  formationOf,
  initCluster,
  joinCluster,
  waitForFormation,
  waitForVoters,
} from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';
import { leaderAmong, runsOneOf } from '../../support/member-faults.js';
import { createVolume, startProductHost } from '../../support/product.js';
import { followRemedy } from '../../support/remedies.js';

const hosts: LabHost[] = [];
/** The host that the first test restores. It stores a volume, so it stays until the end. */
let restored: LabHost;

beforeAll(async () => {
  for (const name of ['lost-a', 'lost-b', 'lost-c'])
    hosts.push(await startProductHost({ name, bootScript: withCli() }));
  const token = await initCluster(hosts[0]!);
  for (const host of hosts.slice(1)) await joinCluster(host, token);
  await waitForVoters(hosts[0]!, 3);
}, 600_000);

afterAll(() => closeAll(hosts));

async function memberOf(host: LabHost): Promise<string | undefined> {
  return (await formationOf(host)).members.find((member) => runsOneOf(host, [member]))?.id;
}

async function expectReplaced(host: LabHost, former: string | undefined): Promise<void> {
  expect(former).toBeDefined();
  const isGone = ({ members }: { members: readonly { id: string }[] }) =>
    members.length > 0 && members.every(({ id }) => id !== former);
  await waitForFormation(host, 'its former member is removed', isGone);
  await waitForVoters(host, 3);
}

/**
 * Runs the script in the data directory of the member, and then kills etcd. Its container starts it again.
 */
function damage(host: LabHost, script: string): Promise<string> {
  return host.shellOk(
    `cd /var/lib/openebs/etcd; pid=$(pgrep -x etcd); kill -STOP $pid; ${script}; kill -KILL $pid`,
  );
}

const overwriteDatabase = 'dd if=/dev/urandom of=member/snap/db bs=4k count=3 conv=notrunc';

test('a host that is restored from a snapshot gets a new member, and newer volumes can be forgotten', async () => {
  // A new leader would forget how much of the log the restored member had, and simply send it again.
  const leader = await leaderAmong(hosts);
  restored = hosts.find((host) => host !== leader)!;
  const former = await memberOf(restored);
  await createVolume(restored, 'older', { size: '100M' });
  await restored.shellOk(`cd /var/lib; pid=$(pgrep -x etcd); kill -STOP $pid
    tar -cSf snapshot.tar --warning=none openebs || [ $? = 1 ]; kill -CONT $pid; sync snapshot.tar`);
  await createVolume(restored, 'newer', { size: '100M' });
  await restored.reboot(async () => {
    await execOk('sh', ['-ec', `cd ${restored.lib}; rm -r openebs; tar -xf snapshot.tar`]);
  });
  await expectReplaced(restored, former);
  expect(await restored.shellOk('ls /var/lib/openebs/etcd/former/*')).toMatch(/snap\s+wal/);

  await untilStatus(leader, 'the status says how to give up the newer volume', ({ findings }) =>
    findings.some(({ object, what }) => object === 'volume newer' && /restored.*volume forget/.test(what)),
  );
  expect(await openebs(leader, 'volume forget newer')).toMatchObject({ code: 0 });
  await restored.ok('run', '--rm', '--network', 'none', '-v', 'older:/data', 'lab', 'true');
}, 600_000);

test('a member with a damaged log is replaced', async () => {
  const host = hosts[2]!;
  const former = await memberOf(host);
  await damage(
    host,
    'for log in member/wal/*.wal; do dd if=/dev/urandom of=$log bs=300 count=1 conv=notrunc; done',
  );
  await expectReplaced(host, former);
}, 400_000);

test('a removed host leaves etcd at once, and another host can leave afterwards', async () => {
  const stays = restored;
  const [lost, leaves] = hosts.filter((host) => host !== stays) as [LabHost, LabHost];
  await lost.powerOff();
  expect(await openebs(stays, `host rm --force ${lost.name}`)).toMatchObject({ code: 0 });
  await waitForFormation(
    stays,
    'etcd has no member of the removed host',
    ({ members }) => members.length > 0 && !runsOneOf(lost, members),
  );
  expect((await openebs(stays, 'status --verbose')).stdout).not.toMatch(/host rm|no answer/);
  expect(await openebs(leaves, 'cluster leave --yes')).toMatchObject({ code: 0 });
  await leaves.powerOff();
}, 400_000);

test('the only member is not replaced: status and doctor name the cause, and their remedy works', async () => {
  const host = restored;
  await waitForVoters(host, 1);
  const backup = (await openebs(host, 'cluster state-backup')).stdout.trim();
  await damage(host, overwriteDatabase);
  await untilStatus(host, 'the status names the cause', ({ findings }) =>
    findings.some(({ what }) => what.includes('its data is damaged')),
  );
  const { stdout } = await openebs(host, 'status');
  expect(stdout).toMatch(/invalid database[^]*cluster state-backup restore FILE/);
  expect(stdout).not.toMatch(/start the host/);
  expect((await checksOf(host)).get('etcd member')).toMatch(/^fail .*its data is damaged/);
  await host.shellOk('test -s /var/lib/openebs/etcd/member/snap/db');
  await followRemedy([host], 'etcd-data-lost', { blanks: { FILE: backup } });
  await host.ok('run', '--rm', '--network', 'none', '-v', 'older:/data', 'lab', 'true');
}, 400_000);
