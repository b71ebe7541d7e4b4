/**
 * The stand-alone registrator with a real engine, while etcd loses its leader, runs out of space, compacts
 * its history or is suspended, and while the registrator's clock jumps. At the end of each test, etcd must
 * match the engine, and keys of objects that still exist must never have been deleted. REGISTRATOR_SEED
 * repeats the changes of a run.
 */
import { globSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeAll, describe, expect, it } from 'vitest';
import { type FakeEngine, startFakeEngine, uniqueNano } from '../../fakes/engine-server.js';
import { createRandom } from '../../support/random.js';
import { leaderOf, type TestEtcd } from '../../support/etcd.js';
import { sleep, waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { repository } from '../../support/lab-seed.js';
import {
  proposalOf,
  deleteKey,
  deletePrefix,
  keysIn,
  putKey,
  revisionOf,
  waitForMatch,
} from '../../support/registrator.js';
import {
  waitUntilEmpty,
  published,
  registratorLab,
  sideBySide,
  type PermanentKeys,
  findPermanentKeys,
  expectNeverDeleted,
} from '../../support/registrator-lab.js';

const seed = Number(process.env['REGISTRATOR_SEED'] ?? Date.now() % 1_000_000);
const lab = registratorLab('registrator-etcd-faults', `seed ${String(seed)}`);
const { begin, churn, ownerOf, up } = lab;
let host: LabHost;

beforeAll(async () => {
  ({ host } = lab);
  await host.ok('network', 'create', 'net1');
  await up('stays', ...published('stays'));
});

/** Removes one container, restarts one and starts one. Call `prepareChanges` before. */
async function changeContainers(): Promise<void> {
  await host.ok('rm', '-f', 'goes');
  await host.ok('restart', '-t', '1', 'again');
  await up('comes', ...published('comes'));
}

async function prepareChanges(): Promise<void> {
  await up('goes', ...published('goes'));
  await up('again', ...published('again'));
}

async function renewLeases(etcd: TestEtcd): Promise<void> {
  const { leases } = await etcd.admin('lease/leases', {});
  for (const { ID } of leases as { ID: string }[]) await etcd.admin('lease/keepalive', { ID });
}

afterEach(async () => {
  const others = (await host.ok('ps', '-a', '--format', '{{.Names}}'))
    .split('\n')
    .filter((name) => name !== 'stays');
  if (others.length > 0) await host.ok('rm', '-f', ...others);
});

describe('the registrator', () => {
  it('registers all changes while the leader of etcd is killed or suspended', async (context) => {
    const { members, registrator } = await begin(context, { members: 3 });
    const random = createRandom(seed);
    const process = await registrator().start();
    await process.ready();
    await lab.waitUntilRegistered(members[0]!, process);
    const staying = await findPermanentKeys(members[0]!, 'stays');
    let carriedOut = 0;
    for (const signal of ['SIGKILL', 'SIGSTOP', 'SIGKILL'] as const) {
      const leader = await waitFor('etcd has a leader', () => leaderOf(members), { ignoreErrors: true });
      const others = members.filter((member) => member !== leader);
      const changes = churn(random);
      await sleep(random.below(1_000));
      if (signal === 'SIGKILL') await leader.stop();
      else leader.kill(signal);
      await waitFor('etcd has a new leader', () => leaderOf(others), { ignoreErrors: true });
      await sleep(random.below(2_000));
      await changes.stop();
      // Check this before the old leader is back.
      await lab.waitUntilRegistered(others[0]!, process);
      await expectNeverDeleted(others[0]!, staying);
      const more = churn(random);
      if (signal === 'SIGKILL') await leader.start();
      else leader.kill('SIGCONT');
      await sleep(1_000);
      await more.stop();
      carriedOut += changes.carriedOut + more.carriedOut;
      await lab.waitUntilRegistered(others[0]!, process);
      await expectNeverDeleted(others[0]!, staying);
    }
    console.log(`${String(carriedOut)} changes over 3 leaders`);
    expect(carriedOut).toBeGreaterThan(0);
  });

  it('keeps valid keys and deletes old ones while etcd has no space, and adds new keys when there is space again', async (context) => {
    const { etcd, registrator } = await begin(context, {
      flags: ['--quota-backend-bytes', String(2 * 1024 * 1024)],
    });
    await prepareChanges();
    await up('goes-unseen', ...published('goes-unseen'));
    // Short enough to expire during the test if it was not renewed.
    const instance = registrator({ LEASE: '30s' });
    const before = await instance.start();
    await before.ready();
    await lab.waitUntilRegistered(etcd, before);
    const staying = await findPermanentKeys(etcd, 'stays');
    const isGone = async (going: PermanentKeys) => {
      const found = await keysIn(etcd);
      return [...going.keys()].every((key) => !found.has(key));
    };
    const [going, goingUnseen] = [
      await findPermanentKeys(etcd, 'goes'),
      await findPermanentKeys(etcd, 'goes-unseen'),
    ];
    const fill = async () => {
      for (let index = 0; index < 1_000; index += 1)
        await putKey(etcd, `/filling/${String(index)}`, 'x'.repeat(50_000));
    };
    await expect(fill()).rejects.toThrow('database space exceeded');
    await changeContainers();
    await waitFor('the keys of the removed container are deleted', () => isGone(going));
    expect(before.output()).toContain('has used up its space quota');

    // A new process cannot get a new lease, so it uses the existing ones.
    await before.kill();
    const [process] = await Promise.all([instance.start(), host.ok('rm', '-f', 'goes-unseen')]);
    await waitFor(
      'the keys of the container that was removed without a registrator are deleted',
      async () => {
        // The new process must delete them. Otherwise they could simply expire during a slow start, with all
        // other keys.
        await renewLeases(etcd);
        return isGone(goingUnseen);
      },
    );
    await sleep(33_000);
    await expectNeverDeleted(etcd, staying);

    await deletePrefix(etcd, '/filling/');
    const revision = await revisionOf(etcd);
    await etcd.admin('kv/compaction', { revision: String(revision), physical: true });
    await etcd.admin('maintenance/defragment', {});
    const { alarms } = await etcd.admin('maintenance/alarm', { action: 'GET' });
    for (const { memberID, alarm } of alarms as { memberID: string; alarm: string }[])
      await etcd.admin('maintenance/alarm', { action: 'DEACTIVATE', memberID, alarm });
    await lab.waitUntilRegistered(etcd, process);
    await expectNeverDeleted(etcd, staying);
  });

  it('registers all changes after it was suspended while the history of etcd was compacted', async (context) => {
    // The plugin's own etcd: one from before April 2024, as in Debian 12, can skip the notice of the
    // compaction (docs/cluster.md).
    const program = join(repository, 'build/image/usr/bin/etcd');
    const { etcd, registrator } = await begin(context, { program });
    await prepareChanges();
    const process = await registrator({ LEASE: '2m' }).start();
    await process.ready();
    await lab.waitUntilRegistered(etcd, process);
    const staying = await findPermanentKeys(etcd, 'stays');
    const taken = await findPermanentKeys(etcd, 'net1');

    process.signal('SIGSTOP');
    // More data than fits into the buffers of etcd and the network while the watch does not read. So etcd
    // must read the changes from its history.
    await sideBySide(600, 8, async (index) => {
      await putKey(etcd, '/openebs/objects/noise', `${String(index)}${'x'.repeat(50_000)}`);
      await putKey(etcd, '/openebs/registry/proposals/noise', `${String(index)}${'x'.repeat(50_000)}`);
    });
    // Delete keys of objects that do not change, because no event makes the registrator check them.
    for (const key of taken.keys()) {
      await deleteKey(etcd, key);
      await deleteKey(etcd, proposalOf(key, ownerOf()));
    }
    await deletePrefix(etcd, '/openebs/objects/noise');
    await deletePrefix(etcd, '/openebs/registry/proposals/noise');
    await changeContainers();
    await etcd.admin('kv/compaction', { revision: String(await revisionOf(etcd)), physical: true });
    process.signal('SIGCONT');
    await lab.waitUntilRegistered(etcd, process);
    await expectNeverDeleted(etcd, staying);
    expect(process.output()).toContain('etcd has deleted the older revisions that this host still needed');
  });

  it('loses no key while etcd is suspended for 10 s', async (context) => {
    const { etcd, registrator } = await begin(context);
    await prepareChanges();
    const process = await registrator().start();
    await process.ready();
    await lab.waitUntilRegistered(etcd, process);
    const staying = await findPermanentKeys(etcd, 'stays');
    etcd.kill('SIGSTOP');
    const stoppedAt = performance.now();
    await changeContainers();
    await sleep(10_000 - (performance.now() - stoppedAt));
    etcd.kill('SIGCONT');
    await lab.waitUntilRegistered(etcd, process);
    await expectNeverDeleted(etcd, staying);
  });

  it('needs little memory for 20,000 events while etcd is suspended, and registers all changes afterwards', async (context) => {
    const { etcd, registrator } = await begin(context);
    const world = await startFakeVolumes();
    context.onTestFinished(() => world.engine.close());
    const process = await registrator({ DOCKER_SOCKET: world.engine.socketPath }).start();
    await process.ready();
    const matchesFakeEngine = () =>
      waitForMatch(world.engine.socketPath, etcd, 'fake.registrator', {
        details: () => process.output().slice(-3000),
      });
    // Create a similar load first, so that the memory before and after the test is comparable.
    for (let round = 0; round < 5; round += 1) await world.replace(1_000);
    await matchesFakeEngine();
    const [before, eventsBefore] = [process.rssMiB(), world.events];

    etcd.kill('SIGSTOP');
    const rounds: number[] = [];
    for (let round = 0; round < 10; round += 1) {
      await world.replace(1_000);
      rounds.push(process.rssMiB());
    }
    expect(world.events - eventsBefore).toBeGreaterThanOrEqual(20_000);
    etcd.kill('SIGCONT');
    await matchesFakeEngine();
    const after = process.rssMiB();
    console.log(
      `RSS in MiB: ${String(before)}, after each 2,000 events ${rounds.join(' ')}, ${String(after)}`,
    );
    expect(Math.max(...rounds, after)).toBeLessThan(before + 80);
  });
});

interface FakeVolumes {
  readonly engine: FakeEngine;
  readonly events: number;
  /**
   * Creates `count` volumes and removes the previous ones. Returns when the registrator has inspected the new
   * ones.
   */
  replace(count: number): Promise<void>;
}

/** A fake engine with volumes. A real engine would need a minute for so many, mostly for its disk. */
async function startFakeVolumes(): Promise<FakeVolumes> {
  const engine = await startFakeEngine();
  const volumes = new Map<string, object>();
  const uninspected = new Set<string>();
  let [made, events] = [0, 0];
  const answer = (path: string, body: () => unknown) => {
    engine.handle('GET', path, (_request, response) => response.end(JSON.stringify(body())));
  };
  for (const kind of ['containers/json', 'images/json', 'networks', 'plugins']) answer(`/${kind}`, () => []);
  answer('/volumes', () => ({ Volumes: [...volumes.values()] }));
  for (const kind of ['services', 'nodes', 'secrets', 'configs'])
    engine.handle('GET', `/${kind}`, (_request, response) =>
      response.writeHead(503).end('{"message":"this node is not a swarm manager"}'),
    );
  const emitEvents = async (action: 'create' | 'destroy', names: readonly string[]) => {
    for (const name of names) {
      // The registrator inspects no volume after its removal.
      if (action === 'create') uninspected.add(name);
      const Actor = { ID: name, Attributes: { driver: 'local' } };
      engine.emit({ Type: 'volume', Action: action, Actor, timeNano: uniqueNano() });
      events += 1;
      if (events % 100 === 0) await engine.drained();
    }
    await waitFor('the registrator has inspected each volume', () => uninspected.size === 0, { everyMs: 20 });
  };
  const make = () => {
    const name = `v${String((made += 1))}`;
    // Large enough to be visible in the memory usage if the registrator kept it.
    volumes.set(name, { Name: name, Driver: 'local', Labels: { about: 'x'.repeat(5_000) } });
    engine.handle('GET', `/volumes/${name}`, (_request, response) => {
      uninspected.delete(name);
      const volume = volumes.get(name);
      if (volume) response.end(JSON.stringify(volume));
      else response.writeHead(404).end('{"message":"no such volume"}');
    });
    return name;
  };
  return {
    engine,
    get events() {
      return events;
    },
    async replace(count) {
      const before = [...volumes.keys()];
      await emitEvents('create', Array.from({ length: count }, make));
      for (const name of before) volumes.delete(name);
      await emitEvents('destroy', before);
    },
  };
}

describe('the registrator', () => {
  it('loses no key when its clock jumps by a day or a year, forwards or backwards', async (context) => {
    const { etcd, registrator } = await begin(context);
    const [library = ''] = globSync('/usr/lib/*/faketime/libfaketime.so.1');
    const file = join(tmpdir(), `registrator-clock-${String(etcd.port)}`);
    context.onTestFinished(() => {
      rmSync(file, { force: true });
    });
    writeFileSync(file, '+0\n');
    const clock = {
      LD_PRELOAD: library,
      FAKETIME_TIMESTAMP_FILE: file,
      FAKETIME_DONT_FAKE_MONOTONIC: '1',
      FAKETIME_CACHE_DURATION: '1',
    };
    await prepareChanges();
    // Short enough to expire during the test if it was not renewed.
    const process = await registrator({ LEASE: '10s' }, clock).start();
    await process.ready();
    await lab.waitUntilRegistered(etcd, process);
    const staying = await findPermanentKeys(etcd, 'stays');
    const day = 86_400_000;
    for (const [offset, ms] of Object.entries({
      '-1d': -day,
      '+1d': day,
      '-1y': -365 * day,
      '+1y': 365 * day,
    })) {
      writeFileSync(file, `${offset}\n`);
      await waitFor("the registrator's clock has jumped", async () => {
        const wrongMs = (await process.clock()).getTime() - Date.now();
        return Math.abs(wrongMs - ms) < day / 2;
      });
      await changeContainers();
      await lab.waitUntilRegistered(etcd, process);
      await sleep(11_000);
      await host.ok('rm', '-f', 'again', 'comes');
      await lab.waitUntilRegistered(etcd, process);
      await expectNeverDeleted(etcd, staying);
      await prepareChanges();
    }
    expect(process.isRunning).toBe(true);
    await process.kill();
    await waitUntilEmpty(etcd);
  });
});
