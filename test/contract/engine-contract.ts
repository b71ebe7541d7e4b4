/** What a `ProjectEngine` must do. project-engine.test.ts runs it with the fake, and campaign/undo/engine.test.ts with Docker. */
import { beforeEach, describe, expect, it } from 'vitest';
import type { Ctx } from '../../src/context.js';
import type { ProjectEngine } from '../../src/docker/project-engine.js';
import { labelsOf, PROJECT_LABEL } from '../../src/lib/container-labels.js';
import { asObject, asText, type JsonObject } from '../../src/lib/json.js';

/** An engine that may have the objects of earlier tests. */
export interface EngineUnderTest {
  readonly engine: ProjectEngine;
  /** The tag of an image with `sleep`. */
  readonly image: string;
}

const CONFLICT = { code: 'conflict' };

export function describeProjectEngine(title: string, ctx: Ctx, start: () => EngineUnderTest): void {
  describe(`the project engine ${title}`, () => {
    let engine: ProjectEngine;
    let image: string;
    /** The name of this test's project, and of its objects. */
    let name: string;
    let count = 0;

    beforeEach(() => {
      ({ engine, image } = start());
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
    const inspectContainer = async () => asObject(await engine.inspect(ctx, 'containers', name));
    const isRunning = async () => asObject((await inspectContainer())['State'])['Running'];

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
      expect(await engine.labeledContainers(ctx, name)).toEqual([(await inspectContainer())['Id']]);
      expect(await engine.labeledVolumes(ctx, name)).toEqual([name]);
      expect(await engine.labeledContainers(ctx, 'shop')).toEqual([]);
      expect(await engine.labeledVolumes(ctx, 'shop')).toEqual([]);
    });

    it('repeats a start and a stop, and removes only a stopped container', async () => {
      await createContainer();
      await engine.start(ctx, name);
      await engine.start(ctx, name);
      await expect(engine.remove(ctx, 'containers', name)).rejects.toMatchObject(CONFLICT);
      expect(await isRunning()).toBe(true);
      await engine.stop(ctx, name);
      await engine.stop(ctx, name);
      expect(await isRunning()).toBe(false);
      await engine.remove(ctx, 'containers', name);
      await engine.stop(ctx, name);
      await expect(engine.start(ctx, name)).rejects.toMatchObject(CONFLICT);
    });

    it('creates no container without its image, or with a name that is taken', async () => {
      await expect(createContainer({ Image: 'missing' })).rejects.toMatchObject(CONFLICT);
      await createContainer();
      await expect(createContainer()).rejects.toMatchObject(CONFLICT);
    });

    it('keeps the labels of a volume that is created again', async () => {
      await engine.create(ctx, 'volumes', name, { Labels: { age: 'old' } });
      await engine.create(ctx, 'volumes', name, { Labels: { age: 'new' } });
      expect(labelsOf(asObject(await engine.inspect(ctx, 'volumes', name)))).toEqual({ age: 'old' });
    });

    it('keeps a volume while a stopped container has it, and after the removal of that container', async () => {
      await engine.create(ctx, 'volumes', name, {});
      await createContainer({ HostConfig: { Binds: [`${name}:/data`] } });
      expect((await inspectContainer())['Mounts']).toMatchObject([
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
      await engine.start(ctx, name);
      await engine.remove(ctx, 'networks', name);
      await engine.remove(ctx, 'images', name);
      expect(await engine.inspect(ctx, 'networks', name)).toBeNull();
      expect(await isRunning()).toBe(true);
    });

    it('finds a network by its whole name', async () => {
      await engine.create(ctx, 'networks', name, {});
      const id = (await engine.inspect(ctx, 'networks', name))?.['Id'];
      expect(await engine.networksNamed(ctx, name)).toEqual([{ id, isUsed: false }]);
      expect(await engine.networksNamed(ctx, 'shop')).toEqual([]);
    });

    it('does not start a container whose network is gone', async () => {
      await engine.create(ctx, 'networks', name, {});
      await createContainer();
      await engine.connect(ctx, name, name, {});
      await engine.remove(ctx, 'networks', name);
      await expect(engine.start(ctx, name)).rejects.toMatchObject(CONFLICT);
    });

    it('gives an image a second tag, and removes only that', async () => {
      const id = asText((await engine.inspect(ctx, 'images', image))?.['Id']);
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
      const id = asText((await inspectContainer())['Id']);
      await engine.setRestartPolicy(ctx, id, { Name: 'always' });
      expect(await inspectContainer()).toMatchObject({ HostConfig: { RestartPolicy: { Name: 'always' } } });
      await engine.remove(ctx, 'containers', id);
      await expect(engine.setRestartPolicy(ctx, id, { Name: 'no' })).rejects.toMatchObject(CONFLICT);
    });
  });
}
