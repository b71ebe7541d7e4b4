/** What a host remembers of a protected project when its user changes it. */
import { expect, it, vi } from 'vitest';
import { textOf } from '../../../../../src/dataplane/user-files/shapes.js';
import { observeContainers, recognizeContainers } from '../../../../../src/docker/compose-objects.js';
import type { ProjectDeps } from '../../../../../src/services/projects/deps.js';
import { notesOnDefinition } from '../../../../../src/services/projects/inspection.js';
import { packComposeFiles } from '../../../../../src/services/projects/sending/compose-files.js';
import { ProjectStore } from '../../../../../src/services/projects/store.js';
import { asEngine } from '../../../../fakes/memory-engine.js';
import type { ImportHost } from '../../../../fakes/services/imports/import-host.js';
import {
  addService,
  DIRECTORY,
  planOf,
  startWiki,
} from '../../../../fakes/services/projects/protected-host.js';
import { ctx } from '../../../../fakes/volume-host.js';
import { stub } from '../../../../support/stub.js';

const COMPOSE_FILE = `${DIRECTORY}/compose.yaml`;

const inspect = async (host: ImportHost) =>
  (await host.tracking.tracker.inspect(ctx, 'wiki', { isNamed: true, scans: true }))!;

async function remove(host: ImportHost, container: string): Promise<void> {
  await host.engine.stopContainer(ctx, container);
  await host.engine.remove(ctx, 'containers', container);
}

it('forgets a service that was removed, and keeps the files from which the others were created', async () => {
  const host = await startWiki();
  await addService(host, 'worker', []);
  const deployed = host.disk.files.get(COMPOSE_FILE);
  await inspect(host);
  await remove(host, 'worker');
  expect((await inspect(host)).definition.containers).toHaveLength(2);
  host.disk.files.set(COMPOSE_FILE, 'services: { app: { image: newer } }');
  const { containers, deployment } = (await inspect(host)).definition;
  expect(containers.map(({ service }) => service)).toEqual(['app']);
  expect(textOf(deployment.files.find(({ path }) => path === COMPOSE_FILE))).toBe(deployed);
});

it('writes the definition only if it has changed', async () => {
  const host = await startWiki();
  await inspect(host);
  using save = vi.spyOn(ProjectStore.prototype, 'saveDefinition');
  await inspect(host);
  expect(save).not.toHaveBeenCalled();
  await addService(host, 'worker', []);
  await inspect(host);
  expect(save).toHaveBeenCalledOnce();
});

it('recognizes the containers of the definition, but neither a new one nor one with another name', async () => {
  const host = await startWiki();
  await addService(host, 'worker', []);
  const { containers } = (await inspect(host)).definition;
  const recognize = async (known: typeof containers) => {
    using inspections = vi.spyOn(host.engine, 'inspect');
    const found = await recognizeContainers(ctx, host.engine, 'wiki', known);
    const count = inspections.mock.calls.filter(([, collection]) => collection === 'containers').length;
    return { count, names: found.containers.map(({ name }) => name), source: found.source };
  };
  const { containers: present, source } = await observeContainers(ctx, host.engine, 'wiki');
  const names = present.map(({ name }) => name);
  expect(await recognize(containers)).toEqual({ count: 1, names, source });
  expect(await recognize(containers.slice(1))).toMatchObject({ names, source });
  expect(await recognize(containers.map((one) => ({ ...one, name: 'former' })))).toMatchObject({ names });
  await remove(host, 'worker');
  expect((await recognize(containers)).names).toEqual(names.filter((name) => name !== 'worker'));
});

it('closes the gap of a missing file when the file is there', async () => {
  const host = await startWiki();
  host.disk.files.set(COMPOSE_FILE, 'include: [db.yaml]\nservices: { app: {} }');
  const kinds = async () => (await inspect(host)).places.map(({ kind }) => kind);
  expect(await kinds()).toContain('missing file');
  host.disk.files.set(`${DIRECTORY}/db.yaml`, 'services: {}');
  expect(await kinds()).not.toContain('missing file');
});

it('reads no secret of a stopped container again, because that would mount its volumes', async () => {
  const host = await startWiki();
  host.disk.files.set(
    COMPOSE_FILE,
    'services: { app: { secrets: [key], use_api_socket: true } }\nsecrets: { key: { environment: KEY } }',
  );
  const read = vi
    .spyOn(host.engine, 'readFile')
    .mockImplementation((_ctx, _id, path) =>
      Promise.resolve(path.endsWith('/key') ? Buffer.from('k') : null),
    );
  const [app] = (await inspect(host)).definition.containers;
  await host.engine.stopContainer(ctx, app!.id);
  read.mockClear();
  const { definitions, tracker } = host.tracking;
  const { containers } = (await definitions.capture(ctx, 'wiki'))!;
  const deps = stub<ProjectDeps>({
    definitions,
    tracker,
    engine: asEngine(host.engine),
    userDisk: stub(host.disk),
  });
  const { copied } = await packComposeFiles(ctx, deps, 'wiki', containers);
  expect(copied.get(app!.id)).toMatchObject([{ path: '/run/secrets/key' }]);
  expect(read).not.toHaveBeenCalled();
});

it('looks for the secrets of a container that has never run only once, and again after it has run', async () => {
  const host = await startWiki();
  host.disk.files.set(
    COMPOSE_FILE,
    'services: { app: { secrets: [key] } }\nsecrets: { key: { environment: KEY } }',
  );
  const app = host.engine.containers.get('app')!;
  Object.assign(app, { isRunning: false, startedAt: '0001-01-01T00:00:00Z' });
  const read = vi.spyOn(host.engine, 'readFile').mockResolvedValue(null);
  const capture = async () => (await host.tracking.definitions.capture(ctx, 'wiki'))!.containers;
  await capture();
  await capture();
  expect(read).toHaveBeenCalledOnce();
  app.startedAt = new Date().toISOString();
  read.mockResolvedValue(Buffer.from('k'));
  expect(await capture()).toMatchObject([{ copiedFiles: [{ path: '/run/secrets/key' }] }]);
});

it('names a mounted image that no registry has, because a restore needs it', async () => {
  const host = await startWiki();
  const Mounts = [{ Type: 'image', Name: 'assets:1', Destination: '/assets', ImageID: 'sha256:2' }];
  host.engine.troubles.set('app', { Mounts });
  expect(notesOnDefinition((await inspect(host)).definition)).toContainEqual(
    expect.stringMatching(/no registry is known for the image assets:1/),
  );
});

const TOO_LARGE = `A=${'x'.repeat(1000)}\nB=${'$A'.repeat(1000)}`;

const unparsedOf = async (host: ImportHost) =>
  (await inspect(host)).places.filter(({ kind }) => kind === 'unparsed file').map(({ source }) => source);

it('has a gap for a file that it cannot parse, and forgets no service, until the file is corrected', async () => {
  const host = await startWiki();
  await addService(host, 'worker', []);
  const correct = host.disk.files.get(COMPOSE_FILE)!;
  host.disk.files.set(COMPOSE_FILE, 'x: &x [*x]');
  expect(await unparsedOf(host)).toEqual([COMPOSE_FILE]);
  await expect(planOf(host)).rejects.toMatchObject({ code: 'conflict' });
  await remove(host, 'worker');
  expect((await inspect(host)).definition.containers).toHaveLength(2);
  host.disk.files.set(COMPOSE_FILE, correct);
  expect(await unparsedOf(host)).toEqual([]);
});

it('has a gap for a file that a container writes later, and keeps the deployed files', async () => {
  const host = await startWiki();
  host.disk.files.set(COMPOSE_FILE, 'services: { app: { env_file: app.env } }');
  host.disk.files.set(`${DIRECTORY}/app.env`, 'A=1');
  const { definition } = await inspect(host);
  host.disk.files.set(COMPOSE_FILE, 'x: &x [*x]').set(`${DIRECTORY}/stack.env`, TOO_LARGE);
  const { deployment } = await host.tracking.definitions.withPresentFiles(ctx, definition);
  expect(deployment.files.map(({ path }) => path)).toContain(`${DIRECTORY}/app.env`);
  expect(await unparsedOf(host)).toEqual([`${DIRECTORY}/stack.env`, COMPOSE_FILE]);
  host.disk.files.set(COMPOSE_FILE, 'services: { app: {} }').delete(`${DIRECTORY}/stack.env`);
  expect(await unparsedOf(host)).toEqual([]);
  expect((await inspect(host)).definition.deployment.files).toEqual(definition.deployment.files);
});

it('has a gap for a variable whose value has come from a shell, until .env sets it', async () => {
  const host = await startWiki();
  host.engine.containers.get('app')!.spec['Env'] = [
    'PASSWORD=secret',
    'URL=db://me:key@db',
    'EMPTY=',
    'MODE=fast',
    'NAME=wiki',
  ];
  const environment = [
    'PASSWORD=${DB_PASSWORD:?}',
    'URL=db://me:$KEY@db',
    'EMPTY=${UNUSED}',
    'MODE=${MODE:-slow}',
    'NAME=$COMPOSE_PROJECT_NAME',
  ];
  host.disk.files.set(COMPOSE_FILE, JSON.stringify({ services: { app: { environment } } }));
  const variables = async () =>
    (await inspect(host)).places.filter(({ kind }) => kind === 'shell variable').map(({ key }) => key);
  expect(await variables()).toEqual(['DB_PASSWORD', 'KEY', 'MODE']);
  host.disk.files.set(`${DIRECTORY}/.env`, 'DB_PASSWORD=secret');
  expect(await variables()).toEqual(['KEY', 'MODE']);
  const { files } = (await inspect(host)).definition.deployment;
  expect(textOf(files.find(({ path }) => path === `${DIRECTORY}/.env`))).toBe('DB_PASSWORD=secret');
});

it('suspects no shell if a container is older than the files', async () => {
  const host = await startWiki();
  const write = (mode: string) =>
    host.disk.files.set(
      COMPOSE_FILE,
      JSON.stringify({ services: { app: { environment: [`MODE=\${MODE:-${mode}}`] }, worker: {} } }),
    );
  host.engine.containers.get('app')!.spec['Env'] = ['MODE=slow'];
  write('slow');
  await inspect(host);
  await addService(host, 'worker', []);
  write('fast');
  expect((await inspect(host)).places.map(({ kind }) => kind)).not.toContain('shell variable');
});

it('reads all files again when the Compose file comes after a mounted one, as in a move', async () => {
  const host = await startWiki();
  host.disk.files.set(`${DIRECTORY}/proxy.conf`, 'listen 80');
  await addService(host, 'proxy', [`${DIRECTORY}/proxy.conf:/proxy.conf:ro`]);
  host.disk.files.delete(COMPOSE_FILE);
  await inspect(host);
  host.disk.files.set(COMPOSE_FILE, 'services: { app: {}, proxy: {} }').set(`${DIRECTORY}/.env`, 'A=1');
  const { contents, files } = (await inspect(host)).definition.deployment;
  expect(contents?.services.map(({ name }) => name)).toEqual(['app', 'proxy']);
  expect(textOf(files.find(({ path }) => path === `${DIRECTORY}/.env`))).toBe('A=1');
});

it('still knows a local volume after `down --volumes`, and does not create it again', async () => {
  const host = await startWiki();
  await inspect(host);
  await remove(host, 'app');
  await host.engine.remove(ctx, 'volumes', 'wiki_cache');
  const { places, scans } = await inspect(host);
  expect(places).toContainEqual(expect.objectContaining({ kind: 'local volume', source: 'wiki_cache' }));
  expect(scans.has('wiki_cache')).toBe(false);
});

it.each([
  ['Dockge', 'louislam/dockge'],
  ['Komodo', 'moghtech/komodo-periphery'],
])('reads the files of a project of %s where its container keeps them', async (name, image) => {
  const host = await startWiki();
  host.engine.tags.set(image, 'sha256:1');
  await host.engine.create(ctx, 'containers', 'manager', {
    Image: image,
    HostConfig: { Binds: ['/var/run/docker.sock:/var/run/docker.sock', '/opt/stacks:/srv'] },
  });
  host.disk.files.clear();
  host.disk.files.set('/opt/stacks/wiki/compose.yaml', 'services: { app: {} }');
  const { contents, source } = (await inspect(host)).definition.deployment;
  expect(source.files).toEqual(['/opt/stacks/wiki/compose.yaml']);
  expect(contents).toMatchObject({ manager: { name }, lacking: [] });
});

it.each([
  ['/volumes/portainer/wiki/compose.yaml', 'Portainer'],
  [COMPOSE_FILE, undefined],
])('takes a project below a mount of Portainer for its own only if it has %s', async (file, name) => {
  const host = await startWiki();
  host.engine.tags.set('portainer/portainer-ce', 'sha256:1');
  await host.engine.create(ctx, 'containers', 'portainer', {
    Image: 'portainer/portainer-ce',
    HostConfig: { Binds: ['/var/run/docker.sock:/var/run/docker.sock', '/volumes/portainer:/srv'] },
  });
  host.disk.files.clear();
  host.disk.files.set(file, 'services: { app: {} }');
  expect((await inspect(host)).definition.deployment.contents?.manager?.name).toBe(name);
});
