/** The standby of a project whose paths change. It has only the label, and no protection. */
import { join } from 'node:path';
import { Readable } from 'node:stream';
import { expect, it, onTestFinished, vi } from 'vitest';
import { openRecordCache } from '../../../../src/cluster/state/record-cache.js';
import { ReceivedBundles } from '../../../../src/services/failover/bundles.js';
import type { FailoverDeps } from '../../../../src/services/failover/deps.js';
import type { FailoverRecord } from '../../../../src/services/failover/failover-record.js';
import { failoverKeys } from '../../../../src/services/failover/keys.js';
import { FailoverRecords } from '../../../../src/services/failover/records.js';
import { observe } from '../../../../src/services/failover/standby/observation.js';
import { assess, readComposeFiles } from '../../../../src/services/failover/standby/needs.js';
import { Preparation } from '../../../../src/services/failover/standby/preparation.js';
import { failoverFindings } from '../../../../src/services/failover/status.js';
import { successorOf } from '../../../../src/services/failover/takeover/decision.js';
import { listFailovers } from '../../../../src/services/failover/view.js';
import { buildProjects } from '../../../../src/services/projects/build.js';
import { ProjectCluster } from '../../../fakes/services/projects/project-cluster.js';
import { ctx } from '../../../fakes/volume-host.js';
import { stub } from '../../../support/stub.js';

const ENV_FILE = '/srv/shop/.env';
const CONF = '/srv/shop/web.conf';
/** Too large for the definition, but the fake packs it. */
const LIBRARY = '/srv/library';
const REFUSAL = /now leads to \/etc\/other.*project accept shop/;

function statusOf(deps: FailoverDeps, record: FailoverRecord): string {
  const failovers = stub<FailoverRecords>({ all: () => [record] });
  const cache = stub<FailoverDeps['cache']>({ get: () => null });
  return JSON.stringify([...failoverFindings(listFailovers({ ...deps, cache, failovers }))]);
}

async function start() {
  const cluster = await ProjectCluster.start();
  const {
    disk,
    engine,
    service,
    tracking: { tracker },
  } = cluster.one;
  cluster.one.pull('web:1', '');
  await cluster.one.up({ web: { image: 'web:1', binds: [`${CONF}:/conf:ro`, `${LIBRARY}:/library:ro`] } });
  const web = engine.containers.get('shop-web')!;
  web.spec = { ...web.spec, Labels: { ...web.spec.Labels, 'openebs.failover': 'true' } };
  disk.files
    .set('/srv/shop/compose.yaml', 'services: { web: {} }')
    .set(ENV_FILE, 'A=1')
    .set(CONF, 'one')
    .set(LIBRARY, '')
    .set(`${LIBRARY}/film`, 'x'.repeat(2 ** 21));
  await tracker.inspect(ctx, 'shop', { isNamed: true });

  const { deps: core } = cluster.moves('one');
  const projects = buildProjects(core, service);
  const { directory } = cluster.one.host;
  const cache = await openRecordCache({
    state: cluster.memory,
    prefixes: [failoverKeys.failovers],
    file: join(directory, 'failovers.json'),
    log: ctx.log,
  });
  onTestFinished(() => cache.close());
  const failovers = new FailoverRecords(cluster.memory, cache);
  const sendBundle = vi.fn(() => Promise.resolve(Readable.from([])));
  const verdict = { blockers: [], isInconclusive: false, missingDirectories: [], versions: [] };
  const deps = stub<FailoverDeps>({
    ...core,
    projects,
    failovers,
    bundles: new ReceivedBundles(join(directory, 'standby')),
    disks: stub({ require: () => Promise.resolve() }),
    link: stub({
      serveRequest: () => undefined,
      serveStream: () => undefined,
      request: (_ctx, _node, route) => Promise.resolve(route.output.parse(verdict)),
      stream: sendBundle,
    }),
    etcdHosts: () => [],
    isSettled: () => true,
    isAskedByProtection: () => false,
  });
  return { deps, disk, failovers, projects, sendBundle, tracker };
}

async function pack(deps: FailoverDeps): Promise<string[]> {
  const observed = (await observe(ctx, deps, 'shop'))!;
  const { archives } = await assess(ctx, deps, observed, await readComposeFiles(ctx, deps, observed));
  return [...archives.keys()];
}

it('keeps its last version, and gets a new one after root has accepted the change', async () => {
  const { deps, disk, failovers, sendBundle, tracker } = await start();
  const stopping = new AbortController();
  onTestFinished(() => {
    stopping.abort();
  });
  const preparation = new Preparation({ ...ctx, signal: stopping.signal }, deps);
  const checkUntil = (isReached: (record: FailoverRecord) => boolean) =>
    new Promise<FailoverRecord>((resolve) => {
      failovers.onChange(() => {
        const record = failovers.get('shop');
        if (record && isReached(record)) resolve(record);
      });
      preparation.check('shop');
    });
  const ready = await checkUntil(({ version }) => version !== null);

  disk.links.set(CONF, '/etc/other');
  sendBundle.mockClear();
  const stopped = await checkUntil(({ problems }) => problems.length > 0);
  expect(stopped).toMatchObject({ version: ready.version, problems: [expect.stringMatching(REFUSAL)] });
  expect(successorOf(stopped)).toBe('two');
  expect(statusOf(deps, stopped)).toMatch(/is not ready for a failover.*takes over with the last version/);
  expect(statusOf(deps, { ...stopped, version: null })).toMatch(/cannot fail over.*it stops/);
  expect(sendBundle).not.toHaveBeenCalled();

  await tracker.inspect(ctx, 'shop', { accepted: [{ path: CONF, agreed: CONF, now: '/etc/other' }] });
  expect((await checkUntil(({ problems }) => problems.length === 0)).version).not.toBe(ready.version);
});

it.each([ENV_FILE, CONF, LIBRARY])('gets nothing if %s is a link only while it is packed', async (path) => {
  const { deps, disk } = await start();
  expect(await pack(deps)).toContain(path);
  disk.linkWhilePacking(path, '/etc/other');
  await expect(pack(deps)).rejects.toThrow(REFUSAL);
});

it('gets a new file outside of the project only after root has accepted it', async () => {
  const { deps, disk, tracker } = await start();
  const path = '/etc/web.env';
  disk.files.set(path, 'A=2').set('/srv/shop/compose.yaml', `services: { web: { env_file: ${path} } }`);
  await expect(pack(deps)).rejects.toThrow('project accept shop');
  await tracker.inspect(ctx, 'shop', { readsFiles: true, accepted: [{ path, agreed: null, now: path }] });
  expect(await pack(deps)).toContain(path);
});

it('is not prepared again because of its own preparation', async () => {
  const { deps, disk, projects } = await start();
  const onRecord = vi.fn<(project: string) => void>();
  projects.extend({ onRecord });
  await pack(deps);
  expect(onRecord).not.toHaveBeenCalled();
  disk.links.set(CONF, '/etc/other');
  await expect(pack(deps)).rejects.toThrow(REFUSAL);
  await expect(pack(deps)).rejects.toThrow(REFUSAL);
  expect(onRecord).toHaveBeenCalledOnce();
});
