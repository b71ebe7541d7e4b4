/** The decisions of `project update`, with a Compose that only answers. campaign/copies has the real one. */
import { beforeEach, describe, expect, it, vi } from 'vitest';
import { exitCodes, Failure } from '../../../../src/cli/command.js';
import { HASH_LABEL } from '../../../../src/docker/saved-container.js';
import * as bringing from '../../../../src/services/copies/cli/bring-up.js';
import * as docker from '../../../../src/services/copies/cli/docker.js';
import { requireShellVariables } from '../../../../src/services/copies/cli/guards.js';
import type { CopyDeps } from '../../../../src/services/copies/deps.js';
import { Pulls } from '../../../../src/services/copies/pulls.js';
import * as deployment from '../../../../src/services/projects/cli/deployment.js';
import { composeUp, protectShop } from '../../../fakes/compose-project.js';
import { CopyPlugins } from '../../../fakes/services/copies/copy-plugins.js';
import { DISK_BYTES } from '../../../fakes/pool.js';
import { ctx } from '../../../fakes/volume-host.js';
import { eventually } from '../../../support/eventually.js';
import { furtherTest, sampleOf } from '../../../support/exhaustive.js';
import { stub } from '../../../support/stub.js';

let cluster: CopyPlugins;
let command: string[];
let volumes: object[];
/** The projects that were brought up, without the random end of their names. */
let started: string[];
/** Returns the failures of a start. */
let onUp: (project: string) => string[] | Promise<string[]>;

beforeEach(async () => {
  cluster = await CopyPlugins.start();
  await protectShop(cluster);
  [command, started, onUp] = [['serve'], [], () => []];
  volumes = [{ type: 'volume', source: 'db', target: '/data' }];
  const engine = cluster.dockers.one;
  engine.images.set('sha256:new', {});
  const ran = (output = '') => Promise.resolve({ isOk: true, output, lastLines: [] });
  vi.mocked(docker.compose).mockImplementation((_project, [verb]) => {
    if (verb === 'pull') engine.tags.set('app:1', 'sha256:new');
    const app = { image: 'app:1', command, volumes };
    return ran(JSON.stringify({ services: { app }, volumes: { db: { name: 'db' } } }));
  });
  const hash = engine.containers.get('shop-app')!.spec.Labels![HASH_LABEL]!;
  vi.spyOn(deployment, 'servicesOf').mockResolvedValue([
    { name: 'app', image: 'app:1', hash, hasComparableHash: true, isDefault: true, copiedPaths: [] },
  ]);
  vi.spyOn(bringing, 'bringUp').mockImplementation(async (_context, { name }) => {
    started.push(name.replace(/-[0-9a-f]{4}$/, ''));
    return { failures: await onUp(name), details: [], outcomes: [] };
  });
});

const update = (words = '--yes') => cluster.openebs(`project update shop ${words}`);
const hasNewImage = () => cluster.dockers.one.tags.get('app:1') === 'sha256:new';

it('starts nothing if nothing is new', async () => {
  expect(await update('--no-pull')).toContain('up to date');
  expect(started).toEqual([]);
});

it('updates the project after the trial, and names a snapshot that exists', async () => {
  const [, snapshot] = /--at (\S+)/.exec(await update())!;
  expect([started, hasNewImage()]).toEqual([['shop-trial', 'shop'], true]);
  expect(await cluster.snapshotsOf('db')).toContainEqual(expect.stringContaining(snapshot!));
  expect(await cluster.openebs('project ls -q')).not.toContain('trial');
});

it.each<[string, string, () => string[]]>([
  ['the trial fails', 'the trial has failed', () => ['service app is unhealthy']],
  ['a file changes during the trial', 'have changed since the trial', () => (command.push('--other'), [])],
])('leaves the project and its image if %s', async (_, error, duringTrial) => {
  onUp = duringTrial;
  await expect(update()).rejects.toThrow(error);
  expect([started, hasNewImage()]).toEqual([['shop-trial'], false]);
});

it.each(
  sampleOf([
    ['another directory', [{ type: 'bind', source: '/root/data', target: '/data' }], ', but /root/data'],
    ['another target', [{ type: 'volume', source: 'db', target: '/date' }], '\n'],
    ['no mount', [], '\n'],
  ]),
)('lets only a person give a service %s in place of its data', async (_, next, end) => {
  volumes = next;
  const clause = `app would no longer have db at /data${end}`;
  await expect(update()).rejects.toThrow(clause);
  expect([started, hasNewImage()]).toEqual([[], false]);
  const printed = await update('--timeout 1m');
  expect(printed.slice(0, printed.indexOf('Update shop?'))).toContain(`WARNING: ${clause}`);
});

it('refuses before the pull while it lacks a value that a shell has given the project', async () => {
  await composeUp(cluster, { mounts: ['db:/data'], service: { image: 'app:${SHOP_TAG:-latest}' } });
  await expect(update()).rejects.toThrow('it has got SHOP_TAG from a shell');
  expect(docker.compose).not.toHaveBeenCalled();
  expect(() => {
    requireShellVariables(stub({ env: { SHOP_TAG: '1' } }), 'shop', stub({ shellVariables: ['SHOP_TAG'] }));
  }).not.toThrow();
  cluster.disks.one.files.set('/srv/shop/.env', 'SHOP_TAG=1');
  expect(await update('--dry-run')).toContain('the trial has passed');
});

it('refuses before the pull if the project has data that no copy can get', async () => {
  await cluster.dockers.one.create(ctx, 'volumes', 'plain', { Driver: 'local' });
  await composeUp(cluster, { name: 'blog', mounts: ['plain:/data'] });
  await expect(cluster.openebs('project update blog --yes')).rejects.toThrow('project protect blog');
  expect(docker.compose).not.toHaveBeenCalled();
});

it('pulls a service with "image" and "build" only if its image was pulled, and otherwise builds it', async () => {
  const cases = [
    ['pull', 'was pulled', ['app@sha256:1'], {}, {}],
    ['build', 'has no digest', [], {}, {}],
    ['build', 'Compose has built', ['app@sha256:1'], { 'com.docker.compose.project': 'shop' }, {}],
    ['build', 'must be built', ['app@sha256:1'], {}, { pull_policy: 'build' }],
  ] as const;
  const engine = cluster.dockers.one;
  const id = engine.tags.get('app:1')!;
  for (const [verb, what, digests, labels, more] of cases) {
    engine.images.set(id, labels);
    engine.imageFacts.set(id, { RepoDigests: [...digests] });
    const output = JSON.stringify({ services: { app: { image: 'app:1', build: {}, ...more } } });
    vi.mocked(docker.compose).mockClear().mockResolvedValue({ isOk: true, output, lastLines: [] });
    await update();
    const verbs = vi.mocked(docker.compose).mock.calls.map(([, [first]]) => first);
    expect(
      verbs.filter((one) => one !== 'config'),
      what,
    ).toEqual([verb]);
  }
});

describe('the name of an image', () => {
  const pull = () => cluster.dockers.one.tags.set('app:1', 'sha256:new');
  const heldTags = () => [...cluster.dockers.one.tags.keys()].filter((tag) => tag.includes('/held:'));
  /** As the `up` of a user does, after the pull. */
  const upWithNewImage = (name: string) =>
    cluster.dockers.one.createAsUser(ctx, 'containers', `${name}-new`, {
      Image: 'app:1',
      Labels: { 'com.docker.compose.project': name, 'com.docker.compose.service': 'app' },
    });

  it.each(sampleOf(['shop', 'blog']))('stays if %s has got the new image during the trial', async (name) => {
    onUp = () => upWithNewImage(name).then(() => ['service app is unhealthy']);
    await expect(update()).rejects.toThrow('app:1 names another image than shop has');
    expect(hasNewImage()).toBe(true);
  });

  furtherTest('goes back to what the project runs, also if an earlier pull has moved it', async () => {
    pull();
    onUp = () => ['service app is unhealthy'];
    await expect(update('--yes --no-pull')).rejects.toThrow('app:1 names another image than shop has');
    expect(hasNewImage()).toBe(true);
    await expect(update()).rejects.toThrow('the trial has failed');
    expect(hasNewImage()).toBe(false);
  });

  it('has a second one from before the pull to the end', async () => {
    const former = cluster.dockers.one.tags.get('app:1');
    let held: unknown[] = [];
    onUp = () => ((held = heldTags().map((tag) => cluster.dockers.one.tags.get(tag))), []);
    await update();
    expect([held, heldTags()]).toEqual([[former], []]);
  });

  it('goes back at the end of the last lease that needs it, without a word of the command', async () => {
    const engine = cluster.dockers.one;
    const pulls = new Pulls(
      stub<CopyDeps>({ engine, projects: stub({ neighboursOf: () => Promise.resolve([]) }) }),
    );
    const images = { 'app:1': engine.tags.get('app:1')! };
    for (const project of ['shop', 'blog']) await pulls.begin(ctx, project, { project, images, fetched: [] });
    pull();
    await pulls.end(ctx, 'blog');
    expect(hasNewImage()).toBe(true);
    await pulls.end(ctx, 'shop');
    expect(hasNewImage()).toBe(false);
  });
});

it('makes no update without a snapshot', async () => {
  vi.spyOn(deployment, 'readDeployment').mockRejectedValue(new Failure(exitCodes.failed, 'the pool is full'));
  await expect(update()).rejects.toThrow(/because it has no snapshot:\s+the pool is full/);
  expect([started, hasNewImage()]).toEqual([['shop-trial'], false]);
});

it('ends a dry run after the trial', async () => {
  expect(await update('--dry-run')).toContain('the trial has passed');
  expect([started, hasNewImage()]).toEqual([['shop-trial'], false]);
});

furtherTest('does not say that nothing was changed if a dry run keeps its copy', async () => {
  expect(await update('--dry-run')).toContain('dry run: nothing was changed');
  expect(await update('--dry-run --keep')).toMatch(/dry run: only copy shop-trial-\w+ was made\n$/);
});

furtherTest('advises no network after a failed trial, and can leave a service out', async () => {
  onUp = () => ['service app has exited'];
  const printed = await update().catch(String);
  expect(printed).toContain('--without SERVICE');
  expect(printed).not.toContain('--allow-network');
  expect(await update('--dry-run --without app')).toMatch(/NOT TRIED +app, because --without names it/);
  await expect(update('--dry-run --without ap')).rejects.toThrow('has no service ap: --without takes app');
  expect(started).toEqual(['shop-trial']);
});

it('asks before a copy gets a network, and then calls nothing unchanged', async () => {
  for (const words of [['update', '--dry-run'], ['clone']]) {
    const declined = cluster.follow(
      ['docker', 'openebs', 'project', ...words, 'shop', '--allow-network'],
      'one',
      'n',
    );
    await expect(declined).rejects.toThrow(/has the passwords of shop[^]*no copy was made/);
  }
  expect(started).toEqual([]);
  const printed = await update('--dry-run --allow-network');
  expect(printed).toMatch(/network +ALLOWED/);
  expect(printed).not.toMatch(/unchanged|nothing was changed/);
});

it('removes each container that has the name of the trial', async () => {
  onUp = (name) => composeUp(cluster, { name, image: 'tests', mounts: [] }).then(() => []);
  await update('--dry-run');
  expect([...cluster.dockers.one.containers.keys()].join()).not.toContain('trial');
});

it('passes neither a check nor a trial if no service is in the copy', async () => {
  await expect(update('--yes --without app --check true')).rejects.toThrow('the check cannot run');
  expect(await update('--dry-run --without app --format json')).toContain('"not tried"');
  expect([started, hasNewImage()]).toEqual([[], false]);
});

furtherTest('does not take a job whose container was pruned for a new service', async () => {
  await composeUp(cluster, { mounts: ['db:/data'], otherServices: { migrate: { image: 'app:1' } } });
  const engine = cluster.dockers.one;
  const { Labels } = engine.containers.get('shop-app')!.spec;
  const spec = { Image: 'app:1', Labels: { ...Labels, 'com.docker.compose.service': 'migrate' } };
  await engine.createAsUser(ctx, 'containers', 'shop-migrate', spec);
  await cluster.openebs('project inspect shop');
  await engine.remove(ctx, 'containers', 'shop-migrate');
  const same = {
    image: 'app:1',
    hash: Labels![HASH_LABEL]!,
    hasComparableHash: true,
    isDefault: true,
    copiedPaths: [],
  };
  vi.mocked(deployment.servicesOf).mockResolvedValue(['app', 'migrate'].map((name) => ({ ...same, name })));
  expect(await update('--no-pull')).toContain('up to date');
});

it('stops a trial when half of the free space is gone, and keeps nothing of it', async () => {
  onUp = async (name) => {
    await composeUp(cluster, { name, image: 'tests', mounts: [] });
    cluster.world.otherBytes = 0.6 * DISK_BYTES;
    await eventually(() => {
      expect(cluster.dockers.one.containers.has(`${name}-app`)).toBe(false);
    });
    return [];
  };
  await expect(update('--yes --keep')).rejects.toThrow('a trial takes at most half of it');
  expect([started, hasNewImage()]).toEqual([['shop-trial'], false]);
  expect(await cluster.openebs('volume ls -q')).toBe('db\n');
});

it('takes no data back by itself if the real update fails', async () => {
  onUp = (project) => (project === 'shop' ? ['service app is unhealthy'] : []);
  await expect(update()).rejects.toThrow(
    'to undo it: docker openebs snapshot rollback -p shop --at before-update-',
  );
  expect((await cluster.operations()).map(({ kind }) => kind).join()).not.toContain('rollback');
});
