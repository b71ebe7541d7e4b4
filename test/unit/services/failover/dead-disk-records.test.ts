/** What a host writes into the record of its container `web` while its disk fails. */
import { mkdtempSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { OwnEvents } from '../../../../src/docker/own-events.js';
import { AppError } from '../../../../src/errors.js';
import { ReceivedBundles } from '../../../../src/services/failover/bundles.js';
import type { FailoverDeps } from '../../../../src/services/failover/deps.js';
import { Preparation } from '../../../../src/services/failover/standby/preparation.js';
import { FailoverRecords } from '../../../../src/services/failover/records.js';
import { openRecordCache } from '../../../../src/cluster/state/record-cache.js';
import type { Config } from '../../../../src/config/config.js';
import { createMemoryState } from '../../../fakes/memory-state.js';
import { asEngine, MemoryEngine } from '../../../fakes/memory-engine.js';
import { ctx } from '../../../fakes/volume-host.js';
import { eventually } from '../../../support/eventually.js';
import { stub } from '../../../support/stub.js';
import { failoverKeys } from '../../../../src/services/failover/keys.js';
import { withProjects } from '../../../fakes/services/projects/projects.js';
import { MEMORY_DIRECTORY } from '../../../support/memory-directory.js';

const NAME = 'container.web';
const COVER = { standby: 'two', version: '0123456789abcdef' };
const SPEC = { Image: 'image', Labels: { 'openebs.failover': 'true' } };
const DEAD = new AppError('unavailable', 'the disk fails');

async function openHost() {
  const [state, engine, stopping] = [createMemoryState(), new MemoryEngine(), new AbortController()];
  const directory = mkdtempSync(join(MEMORY_DIRECTORY, 'preparation-'));
  const file = join(directory, 'cache.json');
  const cache = await openRecordCache({ state, prefixes: [failoverKeys.failovers], file, log: ctx.log });
  onTestFinished(async () => {
    stopping.abort();
    await cache.close();
    await state.close();
    rmSync(directory, { recursive: true, maxRetries: 3 });
  });
  engine.images.set('image', {});
  await engine.create(ctx, 'containers', 'web', SPEC);
  await engine.startContainer(ctx, 'web');
  const failovers = new FailoverRecords(state, cache);
  const observed = { node: 'one', containers: [engine.containers.get('web')!.id] };
  const lists = { running: ['web'], problems: [], volumes: [], nameConflicts: [] };
  const record = { schema: 1, name: NAME, node: 'one', number: 0, observed, ...COVER, ...lists } as const;
  await failovers.change(ctx, NAME, () => record);
  const testDisks = vi.fn<() => Promise<void>>().mockRejectedValue(DEAD);
  const deps = withProjects<FailoverDeps>({
    node: 'one',
    engine: asEngine(engine),
    failovers,
    config: stub<Config>({ clusterApi: true, heartbeatMs: 0 }),
    failoverAfterMs: 0,
    disks: stub<FailoverDeps['disks']>({ require: testDisks }),
    events: new OwnEvents(),
    isSettled: () => true,
    isAskedByProtection: () => false,
    etcdHosts: () => [],
    bundles: new ReceivedBundles(join(directory, 'standby')),
    link: stub<FailoverDeps['link']>({ serveRequest: () => undefined, serveStream: () => undefined }),
    liveness: stub<FailoverDeps['liveness']>({ unavailableMs: () => 0 }),
    operations: stub<FailoverDeps['operations']>({ running: () => Promise.resolve([]) }),
    records: stub<FailoverDeps['records']>({
      nodeName: (id) => id,
      nodes: () => [],
      isOfCluster: () => true,
    }),
  });
  const preparation = new Preparation({ ...ctx, signal: stopping.signal }, deps);
  const refusals = () => testDisks.mock.settledResults.filter(({ type }) => type === 'rejected').length;
  /** The second round begins only when the first one has ended. */
  const checkTwice = async () => {
    for (const count of [1, 2]) {
      preparation.check(NAME);
      await expect.poll(refusals).toBeGreaterThanOrEqual(count);
    }
  };
  const repairDisk = () => {
    testDisks.mockResolvedValue();
    preparation.check(NAME);
  };
  return { checkTwice, engine, preparation, record, repairDisk, testDisks, now: () => failovers.get(NAME) };
}

it.each<[string, (engine: MemoryEngine) => unknown, object | null]>([
  ['has ended', (engine) => engine.stopContainer(ctx, 'web'), { running: [] }],
  ['is gone', (engine) => engine.containers.delete('web'), null],
])('records that the container %s only when the disk works', async (_, harm, expected) => {
  const { checkTwice, engine, now, record, repairDisk } = await openHost();
  await harm(engine);
  await checkTwice();
  expect(now()).toMatchObject(record);
  repairDisk();
  await eventually(() => {
    expect(now()).toEqual(expected && expect.objectContaining(expected));
  });
});

it('keeps the standby if the disk dies during the search for one, and hides the image', async () => {
  const { checkTwice, engine, now, record, repairDisk, testDisks } = await openHost();
  testDisks.mockResolvedValueOnce();
  engine.images.clear();
  await checkTwice();
  expect(now()).toMatchObject(record);
  repairDisk();
  await eventually(() => {
    expect(now()).toMatchObject({ standby: null, problems: [expect.stringContaining('was removed')] });
  });
});

it('withdraws the older version when it finds a new container', async () => {
  const { engine, now, preparation } = await openHost();
  engine.containers.clear();
  await engine.create(ctx, 'containers', 'web', SPEC);
  await engine.startContainer(ctx, 'web');
  preparation.check(NAME);
  await eventually(() => {
    expect(now()).toMatchObject({ version: null });
  });
});
