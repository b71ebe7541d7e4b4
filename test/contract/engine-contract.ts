/**
 * What a `DockerClient` must do. engine.test.ts runs it with the fake, and campaign/undo/engine.test.ts with
 * Docker.
 */
import { Readable } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import { beforeEach, describe, expect, it } from 'vitest';
import type { Ctx } from '../../src/context.js';
import type { DockerClient, Filters } from '../../src/docker/client.js';
import { runningContainerOf } from '../../src/docker/container-state.js';
import { nameOf } from '../../src/docker/containers.js';
import { PROJECT_LABEL } from '../../src/docker/container-labels.js';
import type { JsonObject } from '../../src/lib/json.js';
import { readOwnFiles } from '../../src/docker/own-files.js';
import { saveContainer } from '../../src/docker/saved-container.js';

/** An engine that may have the objects of earlier tests. */
export interface EngineUnderTest {
  readonly engine: DockerClient;
  /** The tag of an image with `sleep`. */
  readonly image: string;
  /** Lets a running container write files. It gets their paths, each with its size. */
  readonly write: (container: string, files: ReadonlyMap<string, number>) => Promise<unknown>;
}

const CONFLICT = { code: 'conflict' };

export function describeEngine(title: string, ctx: Ctx, start: () => EngineUnderTest): void {
  describe(`the engine ${title}`, () => {
    let engine: DockerClient;
    let image: string;
    let write: EngineUnderTest['write'];
    /** The name of this test's project, and of its objects. */
    let name: string;
    let count = 0;

    beforeEach(() => {
      ({ engine, image, write } = start());
      count += 1;
      name = `shop${String(count)}`;
    });

    const createContainer = (more: JsonObject = {}) =>
      engine.create(ctx, 'containers', name, {
        Image: image,
        Cmd: ['sleep', '600'],
        StopTimeout: 0,
        ...more,
      });
    const inspectContainer = async () => (await engine.inspect(ctx, 'containers', name))!;
    const isRunning = async () => (await inspectContainer()).State.Running;

    it.each(['containers', 'images', 'networks', 'volumes'] as const)(
      'finds no missing %s, and counts them as removed',
      async (kind) => {
        expect(await engine.inspect(ctx, kind, name)).toBeNull();
        await engine.remove(ctx, kind, name);
      },
    );

    it('finds the containers and volumes of a project, also stopped ones', async () => {
      const Labels = { [PROJECT_LABEL]: name };
      await engine.create(ctx, 'volumes', name, { Labels });
      await createContainer({ Labels });
      expect(await engine.labeledContainers(ctx, name)).toEqual([(await inspectContainer()).Id]);
      expect(await engine.labeledVolumes(ctx, name)).toEqual([name]);
      expect(await engine.labeledContainers(ctx, 'shop')).toEqual([]);
      expect(await engine.labeledVolumes(ctx, 'shop')).toEqual([]);
    });

    it('lists stopped containers, and applies the filters for labels and states', async () => {
      await createContainer({ Labels: { [name]: 'yes' } });
      const namesWith = async (filters: Filters) =>
        (await engine.list(ctx, 'containers', { label: [name], ...filters })).map(nameOf);
      expect(await namesWith({})).toEqual([name]);
      expect(await namesWith({ label: [`${name}=no`] })).toEqual([]);
      expect(await namesWith({ status: ['running'] })).toEqual([]);
      await engine.startContainer(ctx, name);
      expect(await namesWith({ status: ['running'] })).toEqual([name]);
    });

    it('tells the state of a container, its project, and what it mounts of the host', async () => {
      await createContainer({ Labels: { [PROJECT_LABEL]: name }, HostConfig: { Binds: ['/etc:/host:ro'] } });
      const { Id: id, Mounts } = await inspectContainer();
      expect(Mounts).toMatchObject([{ Type: 'bind', Source: '/etc', Destination: '/host', RW: false }]);
      expect(await engine.userContainers(ctx)).toContainEqual({
        id,
        name,
        image,
        volumes: [],
        project: name,
      });
      expect(await engine.stoppedContainers(ctx)).toContainEqual(
        expect.objectContaining({ id, volumes: [] }),
      );
      expect(await engine.mountedPaths(ctx)).not.toContain('/etc');
      await engine.startContainer(ctx, name);
      expect(await engine.containerState(ctx, name)).toMatchObject({ id, state: 'running', error: '' });
      expect(await engine.mountedPaths(ctx)).toContain('/etc');
    });

    it('finds the containers that share a namespace with another one', async () => {
      await createContainer();
      await engine.startContainer(ctx, name);
      const owner = runningContainerOf(await inspectContainer());
      name += '-sidecar';
      await createContainer({ HostConfig: { NetworkMode: `container:${owner.id}` } });
      expect(await engine.followersOf(ctx, [owner])).toEqual([]);
      await engine.startContainer(ctx, name);
      expect(await engine.followersOf(ctx, [owner])).toMatchObject([{ name }]);
    });

    it('does not take a local volume for one of the plugin', async () => {
      await engine.create(ctx, 'volumes', name, { Labels: { [PROJECT_LABEL]: name } });
      await createContainer({ HostConfig: { Binds: [`${name}:/data`] } });
      await engine.startContainer(ctx, name);
      expect((await engine.localVolumes(ctx)).get(name)).toMatchObject({ project: name });
      expect(await engine.volumeUsers(ctx, name, 'all')).toEqual([]);
      expect(await engine.runningUsers(ctx, [name])).toEqual([]);
    });

    it('keeps the settings of a container that the plugin does not read', async () => {
      const settings = {
        Env: ['PATH=/bin:/usr/bin'],
        StopSignal: 'SIGINT',
        HostConfig: { ShmSize: 2 ** 20 },
      };
      await createContainer(settings);
      const { spec } = saveContainer(await inspectContainer());
      await engine.remove(ctx, 'containers', name);
      await engine.create(ctx, 'containers', name, spec);
      const { Config, HostConfig } = await inspectContainer();
      expect({ ...Config, HostConfig }).toMatchObject(settings);
    });

    it('runs a command in a container, and measures its memory', async () => {
      await createContainer();
      await engine.startContainer(ctx, name);
      const { Id: container } = await inspectContainer();
      expect(await engine.runInContainer(ctx, { container, text: 'true', user: '' })).toBe(0);
      expect(await engine.usedMemoryBytes(ctx, container)).toBeGreaterThanOrEqual(0);
    });

    it('lists and measures what a container has written outside of its mounts', async () => {
      await createContainer({ HostConfig: { Binds: ['/etc:/host:ro'] } });
      await engine.startContainer(ctx, name);
      const { Id: id } = await inspectContainer();
      await write(name, new Map(Object.entries({ '/new/a & b': 3_000_000, '/tmp/small': 5 })));
      expect(await engine.changedPaths(ctx, id)).toEqual(
        expect.arrayContaining([
          { path: '/host', isAdded: true },
          { path: '/new', isAdded: true },
          { path: '/new/a & b', isAdded: true },
          { path: '/tmp', isAdded: false },
          { path: '/tmp/small', isAdded: true },
        ]),
      );
      expect((await engine.layerBytes(ctx, id)) / 1e6).toBeCloseTo(3, 0);
      const sizes = ['/new/a & b', '/new', '/none'].map((path) => engine.fileBytes(ctx, id, path));
      expect(await Promise.all(sizes)).toEqual([3_000_000, 0, 0]);
      await engine.stopContainer(ctx, name);
      expect(await engine.changedPaths(ctx, id)).toContainEqual({ path: '/tmp/small', isAdded: true });
      await engine.remove(ctx, 'containers', name);
      expect([await engine.changedPaths(ctx, id), await engine.layerBytes(ctx, id)]).toEqual([[], 0]);
    });

    it('exports the files of a stopped container, and imports them into a new one', async () => {
      await createContainer();
      await engine.startContainer(ctx, name);
      await write(name, new Map([['/new/a & b', 3000]]));
      await engine.stopContainer(ctx, name);
      const archive = await buffer((await readOwnFiles(ctx, engine, (await inspectContainer()).Id))!);
      await engine.remove(ctx, 'containers', name);
      await createContainer();
      await engine.importFiles(ctx, name, Readable.from([archive]));
      expect(await engine.fileBytes(ctx, (await inspectContainer()).Id, '/new/a & b')).toBe(3000);
    });

    it('describes itself', async () => {
      const { processors, runtimes, logDrivers, networkDrivers, volumeDrivers } = await engine.info(ctx);
      expect(processors).toBeGreaterThan(0);
      expect(runtimes).toContain('runc');
      expect(logDrivers).toContain('local');
      expect(networkDrivers).toEqual(expect.arrayContaining(['bridge', 'macvlan', 'overlay']));
      expect(volumeDrivers).toContain('local');
      expect(await engine.architecture(ctx)).toMatch(/^(amd|arm)64$/);
      expect(await engine.list(ctx, 'plugins')).toEqual([]);
    });

    it('repeats a start and a stop, and removes only a stopped container', async () => {
      await createContainer();
      await engine.startContainer(ctx, name);
      await engine.startContainer(ctx, name);
      await expect(engine.remove(ctx, 'containers', name)).rejects.toMatchObject(CONFLICT);
      expect(await isRunning()).toBe(true);
      await engine.stopContainer(ctx, name);
      await engine.stopContainer(ctx, name);
      expect(await isRunning()).toBe(false);
      await engine.remove(ctx, 'containers', name);
      await engine.stopContainer(ctx, name);
      await expect(engine.startContainer(ctx, name)).rejects.toMatchObject(CONFLICT);
    });

    it('restarts a container with a new process, and ignores one that is gone', async () => {
      await engine.restartContainer(ctx, name);
      await createContainer();
      await engine.startContainer(ctx, name);
      const { Pid } = (await inspectContainer()).State;
      await engine.restartContainer(ctx, name);
      expect(await isRunning()).toBe(true);
      expect((await inspectContainer()).State.Pid).not.toBe(Pid);
    });

    it('creates no container without its image, or with a name that is taken', async () => {
      await expect(createContainer({ Image: 'missing' })).rejects.toMatchObject(CONFLICT);
      await createContainer();
      await expect(createContainer()).rejects.toMatchObject(CONFLICT);
    });

    it('keeps the labels of a volume that is created again', async () => {
      await engine.create(ctx, 'volumes', name, { Labels: { age: 'old' } });
      await engine.create(ctx, 'volumes', name, { Labels: { age: 'new' } });
      expect((await engine.inspect(ctx, 'volumes', name))?.Labels).toEqual({ age: 'old' });
    });

    it('keeps a volume while a stopped container has it, and after the removal of that container', async () => {
      await engine.create(ctx, 'volumes', name, {});
      await createContainer({ HostConfig: { Binds: [`${name}:/data`] } });
      expect((await inspectContainer()).Mounts).toMatchObject([
        { Type: 'volume', Name: name, Destination: '/data' },
      ]);
      await expect(engine.remove(ctx, 'volumes', name)).rejects.toMatchObject(CONFLICT);
      await engine.remove(ctx, 'containers', name);
      expect(await engine.inspect(ctx, 'volumes', name)).not.toBeNull();
      await engine.remove(ctx, 'volumes', name);
      expect(await engine.inspect(ctx, 'volumes', name)).toBeNull();
    });

    it('removes a network or a tag, and not the running container with the same name', async () => {
      await engine.create(ctx, 'networks', name, {});
      await createContainer();
      await engine.startContainer(ctx, name);
      await engine.remove(ctx, 'networks', name);
      await engine.remove(ctx, 'images', name);
      expect(await engine.inspect(ctx, 'networks', name)).toBeNull();
      expect(await isRunning()).toBe(true);
    });

    it('finds a network by its whole name', async () => {
      await engine.create(ctx, 'networks', name, {});
      const id = (await engine.inspect(ctx, 'networks', name))?.Id;
      expect(await engine.networksNamed(ctx, name)).toEqual([{ id, isUsed: false }]);
      expect(await engine.networksNamed(ctx, 'shop')).toEqual([]);
    });

    it('does not start a container whose network is gone', async () => {
      await engine.create(ctx, 'networks', name, {});
      await createContainer();
      await engine.connect(ctx, name, name, {});
      await engine.remove(ctx, 'networks', name);
      await expect(engine.startContainer(ctx, name)).rejects.toMatchObject(CONFLICT);
    });

    it('gives an image a second tag, and removes only that', async () => {
      const id = (await engine.inspect(ctx, 'images', image))!.Id;
      await engine.tag(ctx, id, `${name}:kept`);
      expect(await engine.tagsOf(ctx, name)).toEqual([`${name}:kept`]);
      expect(await engine.inspect(ctx, 'images', `${name}:kept`)).toMatchObject({ Id: id });
      await engine.remove(ctx, 'images', `${name}:kept`);
      expect(await engine.tagsOf(ctx, name)).toEqual([]);
      expect(await engine.inspect(ctx, 'images', id)).not.toBeNull();
    });

    it('cannot tag an image that is gone', async () => {
      await expect(engine.tag(ctx, `sha256:${'f'.repeat(64)}`, `${name}:kept`)).rejects.toMatchObject(
        CONFLICT,
      );
    });

    it('changes the restart policy, and fails if the container is gone', async () => {
      await createContainer();
      const id = (await inspectContainer()).Id;
      await engine.setRestartPolicy(ctx, id, { Name: 'always' });
      expect(await inspectContainer()).toMatchObject({ HostConfig: { RestartPolicy: { Name: 'always' } } });
      await engine.remove(ctx, 'containers', id);
      await expect(engine.setRestartPolicy(ctx, id, { Name: 'no' })).rejects.toMatchObject(CONFLICT);
    });
  });
}
