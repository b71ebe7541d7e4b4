/** Projects that arrive on one host at the same time, and what they share. */
import { basename, dirname } from 'node:path';
import { beforeEach, describe, expect, it, vi } from 'vitest';
import { saveContainer } from '../../../../src/docker/saved-container.js';
import type { SavedFile } from '../../../../src/dataplane/user-files/shapes.js';
import { AppError } from '../../../../src/errors.js';
import type { FailoverDeps } from '../../../../src/services/failover/deps.js';
import type { Digests, StandbyBundle } from '../../../../src/services/failover/bundles.js';
import { unpackReceived } from '../../../../src/services/failover/unpacking.js';
import { readComposeFiles } from '../../../../src/services/failover/standby/needs.js';
import type { Observed } from '../../../../src/services/failover/standby/observation.js';
import { asText } from '../../../../src/lib/json.js';
import { startContainers } from '../../../../src/docker/lifecycle.js';
import type { Definition } from '../../../../src/services/projects/model/definition.js';
import { unpackProject } from '../../../../src/services/projects/sending/packing.js';
import type { FailoverRecord } from '../../../../src/services/failover/failover-record.js';
import type { VolumeRecord } from '../../../../src/cluster/state/records.js';
import { readTar, writeTar } from '../../../../src/docker/tar.js';
import type { ProjectDeps } from '../../../../src/services/projects/deps.js';
import { asEngine, MemoryEngine } from '../../../fakes/memory-engine.js';
import { withProjects } from '../../../fakes/services/projects/projects.js';
import { ctx } from '../../../fakes/volume-host.js';
import { stub } from '../../../support/stub.js';

const VERSION = '0123456789abcdef';

let engine: MemoryEngine;
let received: Map<string, StandbyBundle>;
/** Path -> content. */
let files: Map<string, string>;
let written: string[];
let kept: Digests;
let records: FailoverRecord[];
let deps: FailoverDeps;

const filesAt = (path: string) => [...files].filter(([one]) => `${one}/`.startsWith(`${path}/`));

beforeEach(() => {
  engine = new MemoryEngine();
  received = new Map();
  files = new Map();
  written = [];
  records = [];
  for (const [id, Created] of Object.entries({ old: '2026-01-01', new: '2026-02-01' })) {
    engine.images.set(id, {});
    engine.imageFacts.set(id, { Created });
  }
  engine.statusOf = () => ({ id: 'id' });
  deps = withProjects<FailoverDeps>({
    node: 'two',
    engine: asEngine(engine),
    denyVolumeOnce: (name, call) => engine.forgetting(name, call),
    records: stub<FailoverDeps['records']>({
      fetch: () => Promise.resolve(stub<VolumeRecord>({ id: 'id' })),
    }),
    failovers: stub<FailoverDeps['failovers']>({
      all: () => records,
      get: (name) => records.find((one) => one.name === name) ?? null,
    }),
    bundles: stub<FailoverDeps['bundles']>({
      find: ({ name }) => Promise.resolve(received.get(name) ?? null),
      get: ({ name }) => Promise.resolve(received.get(name)!),
      save: (bundle) => Promise.resolve(void received.set(bundle.name, bundle)),
      formerFiles: () => Promise.resolve({}),
      keptFiles: () => Promise.resolve(kept),
      noteKeptFiles: (_name, digests) => Promise.resolve(void (kept = digests)),
    }),
    userDisk: stub<FailoverDeps['userDisk']>({
      kindOf: (_ctx, path) => Promise.resolve(filesAt(path).length > 0 ? 'file' : 'missing'),
      pack: (_ctx, path) => Promise.resolve(archiveOf(path, Object.fromEntries(filesAt(path)))),
      packWithPath: async (caller, realPath) => ({
        archive: await deps.userDisk.pack(caller, realPath),
        realPath,
      }),
      unpack: async (_ctx, path, archive) => {
        for (const { name, content } of await readTar(archive))
          files.set(`${dirname(path)}/${name}`, content);
        written.push(path);
      },
    }),
  });
});

function archiveOf(path: string, contents: Readonly<Record<string, string>>): Buffer {
  const nameOf = (one: string) => basename(path) + one.slice(path.length);
  return writeTar(Object.entries(contents).map(([one, content]) => ({ name: nameOf(one), content })));
}

/** One container in the network `proxy`, whose image had the tag `app:latest`. */
function definitionOf(name: string, imageId = 'new', volumes: Definition['volumes'] = []): Definition {
  const spec = { HostConfig: { NetworkMode: 'proxy' }, NetworkingConfig: { EndpointsConfig: { proxy: {} } } };
  const image = { id: imageId, reference: 'app:latest' };
  const container = { id: name, name, service: name, image, wasRunning: true, spec, copiedFiles: [] };
  const source = { directory: '', files: [], envFiles: [] };
  const deployment = { source, files: [], services: null, volumes: [], images: [] };
  const networks = [{ id: 'id', name: 'proxy', spec: {} }];
  return { project: name, containers: [container], networks, volumes, deployment };
}

async function failOver(
  definition: Definition,
  archives: Readonly<Record<string, Buffer>> = {},
): Promise<void> {
  const { project: name } = definition;
  const sent = Object.entries(archives).map(([path, one]) => ({ path, base64: one.toString('base64') }));
  if (!received.has(name)) received.set(name, { name, version: VERSION, definition, tags: [], files: sent });
  await startContainers(
    ctx,
    engine,
    await unpackReceived(ctx, deps, { name, version: VERSION, running: [name] }),
  );
}

const networkIds = () => [...engine.networks.values()].map(({ Id }) => asText(Id));

/** Creates a network `proxy`, with a stopped container of a user or without. Returns its ID. */
async function addProxy(user?: string): Promise<string> {
  await engine.create(ctx, 'networks', 'proxy', {});
  const NetworkID = networkIds().at(-1)!;
  const NetworkingConfig = { EndpointsConfig: { proxy: { NetworkID } } };
  if (user !== undefined) await engine.create(ctx, 'containers', user, { Image: 'new', NetworkingConfig });
  return NetworkID;
}

describe('a shared network', () => {
  it('is created once', async () => {
    await Promise.all(['a', 'b', 'c', 'd'].map((name) => failOver(definitionOf(name))));
    expect(engine.changes.filter((change) => change.endsWith(' proxy'))).toEqual(['create proxy']);
  });

  it.each([true, false])(
    'is there once if another host creates it too. The engine refuses: %s',
    async (refuses) => {
      const create = engine.create.bind(engine);
      vi.spyOn(engine, 'create').mockImplementationOnce(async (...request) => {
        await create(...request);
        if (refuses) throw new AppError('conflict', 'it exists');
        await create(...request);
      });
      await failOver(definitionOf('a'));
      expect(networkIds()).toHaveLength(1);
      expect(engine.changes.includes('remove proxy')).toBe(!refuses);
    },
  );

  it.each([failOver, (definition: Definition) => unpackProject(ctx, engine, definition)])(
    'loses the duplicates that no container uses, in a failover and in a move',
    async (arrive) => {
      const [, used] = [await addProxy(), await addProxy('user'), await addProxy()];
      await arrive(definitionOf('a'));
      expect(networkIds()).toEqual([used]);
    },
  );

  it('keeps the duplicates that containers use, and names the remedy', async () => {
    const ids = [await addProxy('user'), await addProxy('other')];
    await expect(failOver(definitionOf('a'))).rejects.toThrow(
      'several networks with the name proxy: connect',
    );
    expect(networkIds()).toEqual(ids);
  });
});

it('creates the networks with fixed addresses first, of the projects that arrive from the same host', async () => {
  const takeover = { from: 'one', state: 'starting' } as const;
  const places: Record<string, Partial<FailoverRecord>> = {
    a: { node: 'two', takeover },
    decided: { node: 'two', takeover },
    next: { node: 'one', standby: 'two' },
    stopped: { node: 'one', standby: 'two', running: [] },
    elsewhere: { node: 'three', standby: 'two' },
  };
  for (const [name, place] of Object.entries(places)) {
    records.push(stub<FailoverRecord>({ name, version: VERSION, running: [name], ...place }));
    if (name === 'a') continue;
    const plain = definitionOf(name);
    const EndpointsConfig = { [name]: { IPAMConfig: { IPv4Address: '172.18.0.10' } } };
    const containers = plain.containers.map((one) => ({
      ...one,
      spec: { NetworkingConfig: { EndpointsConfig } },
    }));
    const definition = { ...plain, containers, networks: [{ id: name, name, spec: {} }] };
    received.set(name, { name, version: VERSION, definition, tags: [], files: [] });
  }
  await failOver(definitionOf('a'));
  expect([...engine.networks.keys()]).toEqual(['decided', 'next', 'proxy']);
});

describe('a shared tag', () => {
  const savedImage = async () => saveContainer((await engine.inspect(ctx, 'containers', 'a'))!).image;

  it('stays the name of an older image that arrives', async () => {
    await addProxy();
    engine.tags.set('app:latest', 'new');
    await unpackProject(ctx, engine, definitionOf('a', 'old'));
    expect(engine.tags.get('app:latest')).toBe('new');
    expect(await savedImage()).toEqual({ reference: 'app:latest', id: 'old' });
  });

  it('is not taken from a label that was written for another image', async () => {
    await engine.create(ctx, 'containers', 'a', {
      Image: 'old',
      Labels: { 'openebs.image': 'new app:latest' },
    });
    expect(await savedImage()).toEqual({ reference: 'old', id: 'old' });
  });

  it.each([
    ['old', 'new'],
    ['new', 'old'],
  ])('gives each project its own image, and ends at the newer one: %s, %s', async (...ids) => {
    await Promise.all(ids.map((id) => failOver(definitionOf(`uses-${id}`, id))));
    expect(ids.map((id) => engine.containers.get(`uses-${id}`)?.imageId)).toEqual(ids);
    expect(engine.tags.get('app:latest')).toBe('new');
  });

  it.each([failOver, (definition: Definition) => unpackProject(ctx, engine, definition)])(
    'does not change the image of a container if somebody takes it at the last moment',
    async (arrive) => {
      await addProxy();
      engine.onChange = (change) => {
        if (change === 'create a') engine.tags.set('app:latest', 'new');
      };
      await arrive(definitionOf('a', 'old'));
      expect(engine.containers.get('a')?.imageId).toBe('old');
      expect(engine.tags.get('app:latest')).toBe('new');
    },
  );
});

describe('shared files', () => {
  const one = { '/srv/conf/one': '1' };
  const both = { ...one, '/srv/conf/two': '2' };
  const directory = { '/srv/conf': archiveOf('/srv/conf', both) };
  const file = { '/srv/conf/one': archiveOf('/srv/conf/one', one) };

  it('are written once', async () => {
    await Promise.all(['a', 'b'].map((name) => failOver(definitionOf(name), file)));
    expect(written).toEqual(['/srv/conf/one']);
  });

  it('are complete if another project has created their directory, but a user can delete one afterwards', async () => {
    await failOver(definitionOf('a'), file);
    await failOver(definitionOf('b'), directory);
    expect(Object.fromEntries(files)).toEqual(both);
    files.delete('/srv/conf/two');
    await failOver(definitionOf('b'));
    expect(Object.fromEntries(files)).toEqual(one);
  });

  it('do not replace a different file of this host', async () => {
    files.set('/srv/conf/one', 'own');
    await failOver(definitionOf('b'), directory);
    expect(written).toEqual([]);
  });

  it('do not go on to the next standby if this host has kept its own version, until a user changes it', async () => {
    const path = '/srv/conf/one';
    files.set(path, 'own');
    await failOver(definitionOf('b'), file);
    const definitions = stub<ProjectDeps['definitions']>({
      readHere: (_ctx, { source }) =>
        Promise.resolve({
          source,
          files: [stub<SavedFile>({ path, copy: stub<NonNullable<SavedFile['copy']>>({}) })],
        }),
    });
    const sentPaths = async () => {
      const observed = stub<Observed>({ name: 'b', containers: [], members: [] });
      return [
        ...(await readComposeFiles(ctx, withProjects(deps, { definitions }), observed)).archives.keys(),
      ];
    };
    expect(await sentPaths()).toEqual([]);
    files.set(path, 'repaired');
    expect(await sentPaths()).toEqual([path]);
  });
});

describe('a volume that the engine knows without labels', () => {
  const Labels = { 'com.docker.compose.project': 'a' };
  const definition = definitionOf('a', 'new', [
    { name: 'data', id: 'id', isMounted: true, spec: { Labels } },
  ]);

  beforeEach(() => engine.create(ctx, 'volumes', 'data', {}));

  it('gets them, once', async () => {
    const denials = vi.spyOn(engine, 'forgetting');
    await failOver(definition);
    await failOver(definition);
    expect(engine.volumes.get('data')).toMatchObject({ Labels });
    expect(denials).toHaveBeenCalledOnce();
  });

  it('stays as it is while a stopped container has it', async () => {
    vi.spyOn(engine, 'volumeUsers').mockImplementation((_ctx, _name, which) =>
      Promise.resolve(which === 'all' ? ['stopped'] : []),
    );
    await failOver(definition);
    expect(engine.volumes.get('data')).toEqual({ Name: 'data', Driver: 'local' });
  });
});
