/** Upgrades the plugins of three hosts at once: their etcd members are recreated one after another. */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import { closeAll, formationOf, initCluster, joinCluster, waitForVoters } from '../../support/forming.js';
import type { LabHost, LabProcess } from '../../support/lab.js';
import { startRegistry } from '../../support/lab-seed.js';
import { startNumberedWrites } from '../../support/numbered.js';
import { laterImage, laterName, registryWithLater } from '../../support/plugin-variant.js';
import { disablePlugin, imageOf, startProductHost } from '../../support/product.js';

const etcd = 'openebs-etcd';
const hosts: LabHost[] = [];
let a: LabHost;
let b: LabHost;
let c: LabHost;

beforeAll(async () => {
  const storage = await registryWithLater();
  for (const name of ['roll-a', 'roll-b', 'roll-c']) {
    const host = await startProductHost({ name, images: false });
    hosts.push(host);
    await startRegistry(host, storage);
  }
  [a, b, c] = hosts as [LabHost, LabHost, LabHost];
  const token = await initCluster(a);
  await joinCluster(b, token);
  await joinCluster(c, token);
  await waitForVoters(a, 3);
}, 600_000);

afterAll(() => closeAll(hosts));

async function upgrade(host: LabHost): Promise<void> {
  await disablePlugin(host);
  await host.ok('plugin', 'upgrade', '--skip-remote-check', '--grant-all-permissions', 'openebs', laterName);
}

const lifeOf = (host: LabHost) => host.ok('inspect', '--format', '{{.Id}} {{.State.StartedAt}}', etcd);

/** Returns when the old member stopped and when the new one was ready, by the clock that all hosts share. */
async function downtimeOf(host: LabHost, events: LabProcess): Promise<{ from: number; to: number }> {
  const died = events
    .output()
    .split('\n')
    .filter((line) => line.endsWith(' die'));
  expect(died).not.toEqual([]);
  const { stdout, stderr } = await host.docker('logs', '-t', etcd);
  const ready = `${stdout}\n${stderr}`.split('\n').find((line) => line.endsWith(': ready'))!;
  return { from: Number(died.at(-1)!.split(' ')[0]) / 1e6, to: Date.parse(ready.split(' ')[0]!) };
}

test('after three plugins are upgraded at once, etcd members are recreated one after another, and only while all other members run', async () => {
  const events = hosts.map((host) =>
    host.spawn('docker', [
      ...['events', '--filter', `container=${etcd}`, '--format', '{{.TimeNano}} {{.Action}}'],
    ]),
  );
  const writes = startNumberedWrites(
    a,
    hosts.map(({ address }) => address),
  );
  await writes.waitForWrites();
  await Promise.all(hosts.map(upgrade));
  await writes.waitForWrites();

  await c.ok('stop', etcd);
  const before = [await lifeOf(a), await lifeOf(b)];
  await Promise.all([a, b].map((host) => host.ok('plugin', 'enable', 'openebs')));
  for (const host of [a, b]) {
    await waitFor(
      `${host.name} reports why it does not recreate its member`,
      async () => {
        const { memberRestart } = await formationOf(host).catch(() => ({ memberRestart: null }));
        return memberRestart?.failed === false && memberRestart.why.includes('no answer from host roll-c');
      },
      { timeoutMs: LONG_WAIT_MS },
    );
  }
  expect([await lifeOf(a), await lifeOf(b)]).toEqual(before);
  await writes.waitForWrites();
  await c.ok('start', etcd);
  await c.ok('plugin', 'enable', 'openebs');

  await waitFor(
    'all members use the image of the later version',
    async () =>
      (await Promise.all(hosts.map((host) => imageOf(host, etcd)))).every((image) => image === laterImage),
    { timeoutMs: LONG_WAIT_MS, everyMs: 500, ignoreErrors: true },
  );
  for (const host of hosts) {
    await waitForVoters(host, 3);
    expect((await formationOf(host)).memberRestart).toBeNull();
  }
  const { count, slowestMs } = await writes.finish();
  const down = await Promise.all(hosts.map((host, index) => downtimeOf(host, events[index]!)));
  const inOrder = down.toSorted((one, other) => one.from - other.from);
  for (const [index, { from, to }] of inOrder.entries()) {
    expect(to).toBeGreaterThan(from);
    if (index > 0) expect(from).toBeGreaterThan(inOrder[index - 1]!.to);
  }
  // A leader hands over before its restart. The log has no such line if an election has already replaced the
  // leader.
  const handedOver = hosts.some((host) =>
    host.log().includes('making another etcd member the leader before'),
  );
  console.log(
    `members were down for ${inOrder.map(({ from, to }) => `${String(Math.round(to - from))} ms`).join(', ')}; all upgraded within ` +
      `${String(Math.round((inOrder[2]!.to - inOrder[0]!.from) / 1000))} s; ${String(count)} writes, the slowest ${String(slowestMs)} ms; ` +
      (handedOver ? 'the leader handed over' : 'an election had already replaced the leader'),
  );
}, 900_000);
