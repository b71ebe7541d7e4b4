/** The only voter moves to another host, so each host has to learn a new address of etcd. */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { openebsOk, withCli } from '../../support/cli.js';
import { arm, disarm, hasFired, startCrashHost } from '../../support/crash.js';
import { sleep, waitFor } from '../../support/exec.js';
import { closeAll, formationOf, initCluster, joinCluster } from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';
import { createVolume } from '../../support/product.js';

let one: LabHost;
let two: LabHost;

beforeAll(async () => {
  const start = (name: string) => startCrashHost({ name, bootScript: withCli() });
  [one, two] = await Promise.all([start('one'), start('two')]);
  await joinCluster(two, await initCluster(one));
});

afterAll(() => closeAll([one, two]));

async function seesOnlyVoter(host: LabHost, voter: LabHost): Promise<boolean> {
  const { members } = await formationOf(host);
  return members.length === 1 && members[0]!.peerUrl.includes(`//${voter.address}:`);
}

/**
 * In the first 5 s of a new member, etcd refuses to remove the other one. That delay would hide the fault.
 */
async function drainWithSlowLearner(drained: LabHost): Promise<void> {
  const hosts = [one, two];
  for (const host of hosts) arm(host, { action: 'wait', point: 'before member promote' });
  await openebsOk(drained, `host drain ${drained.name}`);
  await waitFor('the learner has caught up', () => hosts.some(hasFired));
  await sleep(5000);
  for (const host of hosts) disarm(host);
}

test('no host loses etcd when a drain moves the only voter, there and back', async () => {
  // Several times, because a host can read the members at the right moment by chance.
  for (let move = 0; move < 4; move += 1) {
    const [from, to] = move % 2 === 0 ? [one, two] : [two, one];
    await drainWithSlowLearner(from);
    await waitFor(
      'the voter has moved',
      async () => (await seesOnlyVoter(from, to)) || seesOnlyVoter(to, to),
    );
    for (const host of [from, to])
      expect(await host.shellOk('cat /var/lib/openebs/membership.json'), host.name).toContain(
        `//${to.address}:`,
      );
    await openebsOk(from, `host drain ${from.name} --undo`);
    await createVolume(to, `move${String(move)}`, { size: '32M' });
  }
});
