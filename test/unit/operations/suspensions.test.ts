/** Suspended containers on one host in memory. interruptions.test.ts has the real kinds of operations. */
import { mkdirSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { z } from 'zod';
import { keys } from '../../../src/cluster/state/keys.js';
import type { OperationRecord } from '../../../src/cluster/state/records.js';
import type { Ctx } from '../../../src/context.js';
import { type SavedContainer, saveContainer } from '../../../src/docker/saved-container.js';
import { AppError } from '../../../src/errors.js';
import type { OperationKind } from '../../../src/operations/operation.js';
import type { OperationContainers } from '../../../src/operations/suspension/operation-containers.js';
import type { MemoryEngine } from '../../fakes/memory-engine.js';
import { createVolumeHost, ctx, type VolumeHost, type VolumeProcess } from '../../fakes/volume-host.js';
import { eventually, untilTrue } from '../../support/eventually.js';

const COMPOSE = 'com.docker.compose';
const DIRECTORY = 'var/lib/openebs/suspensions';

type Work = (containers: OperationContainers, caller: Ctx) => Promise<unknown>;

let host: VolumeHost;
let engine: MemoryEngine;
let plugin: VolumeProcess;
const works: Work[] = [];

/** Its only step does the work with this index. */
const kind: OperationKind<number> = {
  name: 'work',
  parameters: z.number(),
  steps: [
    {
      name: 'working',
      async run(caller, { containers, parameters }) {
        await works[parameters]!(containers, caller);
      },
    },
  ],
};

async function addService(service: string, dependsOn = '', name = service): Promise<void> {
  await engine.create(ctx, 'containers', name, {
    Image: 'app',
    Env: ['PASSWORD=top-secret'],
    Labels: {
      [`${COMPOSE}.project`]: 'shop',
      [`${COMPOSE}.service`]: service,
      [`${COMPOSE}.container-number`]: '1',
      [`${COMPOSE}.depends_on`]: dependsOn,
    },
    HostConfig: { Binds: ['cache:/cache'], NetworkMode: 'back', RestartPolicy: { Name: 'always' } },
    NetworkingConfig: { EndpointsConfig: { back: { Aliases: [service] } } },
  });
}

/** `web` needs `db` through `migrate`, which has ended. */
beforeEach(async () => {
  host = createVolumeHost();
  ({ engine } = host);
  host.kinds = () => [kind];
  plugin = await host.start();
  engine.images.set('sha256:1', {});
  engine.tags.set('app', 'sha256:1');
  await engine.create(ctx, 'networks', 'back', {});
  await engine.create(ctx, 'volumes', 'cache', {});
  await addService('web', 'migrate:service_completed_successfully:false');
  await addService('migrate', 'db:service_healthy:false');
  await addService('db');
  for (const name of ['db', 'web']) await engine.startContainer(ctx, name);
  engine.changes.length = 0;
});

afterEach(async () => {
  vi.useRealTimers();
  await host.close();
});

async function save(...names: string[]): Promise<SavedContainer[]> {
  return Promise.all(
    names.map(async (name) => saveContainer((await engine.inspect(ctx, 'containers', name))!)),
  );
}

function begin(work: Work): Promise<OperationRecord> {
  const request = { subject: 'shop', volumes: [], node: 'node-a', parameters: works.push(work) - 1 };
  return plugin.operations.begin(ctx, kind, request);
}

/**
 * Suspends `web` and `db` without their restart policies, does something, and leaves the rest to the runner.
 */
async function beginSuspension(act: () => unknown, danger?: string): Promise<OperationRecord> {
  const both = await save('web', 'db');
  return begin(async (containers, caller) => {
    await containers.suspend(caller, both, { withoutRestart: both, danger });
    await act();
  });
}

const whileSuspended = async (act: () => unknown, danger?: string) =>
  plugin.operations.awaitEnd(ctx, (await beginSuspension(act, danger)).id);

/** Returns when the containers are suspended. The operation stays in its step. */
async function suspendForEver(danger?: string): Promise<OperationRecord> {
  const suspended = Promise.withResolvers<undefined>();
  const operation = await beginSuspension(() => {
    suspended.resolve(undefined);
    return new Promise(() => undefined);
  }, danger);
  await suspended.promise;
  return operation;
}

const running = () =>
  [...engine.containers.values()]
    .filter(({ isRunning }) => isRunning)
    .map(({ name, spec }) => `${name} ${spec.HostConfig?.RestartPolicy?.Name ?? ''}`)
    .toSorted();
const BOTH = ['db always', 'web always'];
const problem = () => plugin.suspensions.problems()['suspension'];

async function expectNothingLeft(): Promise<void> {
  await eventually(() => {
    expect({ files: host.leftFiles(), pins: engine.pins.size }).toEqual({ files: [], pins: 0 });
  });
}

/** Lets the time pass in which a prune would have ended. */
function skipTime(): void {
  vi.setSystemTime(Date.now() + 11_000);
}

it('resumes what no step has resumed, and waits for a healthy dependency behind a container that has ended', async () => {
  const inspect = engine.inspect.bind(engine);
  let probes = 0;
  vi.spyOn(engine, 'inspect').mockImplementation((caller, collection, key) => {
    const isRunning = engine.containers.get('db')!.isRunning;
    if (key === 'db' && isRunning && ++probes === 2) engine.changes.push('db is healthy');
    engine.troubles.set('db', {
      State: { Running: isRunning, Health: { Status: probes < 2 ? 'starting' : 'healthy' } },
    });
    return inspect(caller, collection, key);
  });
  expect(await whileSuspended(() => (engine.changes.length = probes = 0))).toMatchObject({
    state: 'succeeded',
    remarks: [],
  });
  expect(engine.changes.filter((change) => !change.startsWith('restart'))).toEqual([
    'start db',
    'db is healthy',
    'start web',
  ]);
  expect(running()).toEqual(BOTH);
  await expectNothingLeft();
});

it('keeps the secrets of containers out of shared state, in a file that only root can read', async () => {
  const { id } = await suspendForEver();
  expect(statSync(join(host.directory, DIRECTORY, `${id}.json`)).mode & 0o777).toBe(0o600);
  expect(JSON.stringify(await host.memory.range(ctx, keys.root))).not.toContain('top-secret');
});

it('stops nothing if it cannot write its file', async () => {
  mkdirSync(join(host.directory, DIRECTORY, '..'), { recursive: true });
  writeFileSync(join(host.directory, DIRECTORY), '');
  expect((await whileSuspended(() => undefined)).error).toContain('cannot record which containers it stops');
  expect(engine.changes).toEqual([]);
});

describe('after a prune', () => {
  it('creates the containers that ran, and says so', async () => {
    const { state, remarks } = await whileSuspended(() => {
      engine.pruneAll();
    });
    expect(state).toBe('succeeded');
    expect(remarks.join('; ')).toMatch(
      /^a prune has removed container (db|web) .*; a prune has removed container/,
    );
    expect(running()).toEqual(BOTH);
    expect(engine.containers.has('migrate')).toBe(false);
    expect(engine.containers.get('db')?.networks.get('back')).toMatchObject({ Aliases: ['db'] });
    await expectNothingLeft();
  });

  it('connects the same containers to a new network if it has taken only that', async () => {
    const { id } = engine.containers.get('db')!;
    const ended = await whileSuspended(() => {
      engine.pruneNetworks();
    });
    expect(ended).toMatchObject({ state: 'succeeded', remarks: [] });
    expect(engine.containers.get('db')).toMatchObject({ id, isRunning: true });
  });

  it('creates them although the records have no leader for a while', async () => {
    const create = vi.spyOn(engine, 'create');
    const { state } = await whileSuspended(() => {
      engine.pruneAll();
      // The outage is counted in attempts, like the plugin's limit. It outlasts the operation.
      for (let attempt = 0; attempt < 30; attempt += 1)
        create.mockRejectedValueOnce(new AppError('no_leader', 'etcd has no leader'));
    });
    expect(state).toBe('failed');
    await expectNothingLeft();
    expect(running()).toEqual(BOTH);
  });

  it('keeps the image of the container, and leaves its tag to a newer one', async () => {
    await whileSuspended(() => {
      engine.pruneAll();
      engine.images.set('sha256:2', {});
      engine.tags.set('app', 'sha256:2');
    });
    expect({ image: engine.containers.get('db')?.imageId, tag: engine.tags.get('app') }).toEqual({
      image: 'sha256:1',
      tag: 'sha256:2',
    });
  });

  it.each([
    ['image app', () => engine.images.delete('sha256:1')],
    ['volume cache', () => engine.volumes.delete('cache')],
  ])(
    'that has taken the %s too, fails, and has a problem until its file is deleted',
    async (what, remove) => {
      const { id, state, error } = await whileSuspended(() => {
        engine.pruneAll();
        remove();
      });
      const said = `container db does not run: it was removed, and so was its ${what}. Create it yourself. The saved configuration is in /${DIRECTORY}/${id}.json`;
      expect({ state, error }).toEqual({ state: 'failed', error: expect.stringContaining(said) as string });
      expect(engine.containers.size).toBe(0);
      plugin.die();
      plugin = await host.start();
      await eventually(() => {
        expect(problem()).toContain(said);
      });
      rmSync(join(host.directory, DIRECTORY, `${id}.json`));
      await expectNothingLeft();
      // The pins are removed a moment before the problem ends.
      await expect.poll(problem).toBeUndefined();
    },
  );
});

describe('a container that its user has', () => {
  it('removed stays removed, and the others do not wait for that to be certain', async () => {
    const { id } = await beginSuspension(() => engine.remove(ctx, 'containers', 'web'));
    await eventually(() => {
      expect(engine.changes).toContain('start db');
    });
    skipTime();
    expect(await plugin.operations.awaitEnd(ctx, id)).toMatchObject({
      state: 'succeeded',
      remarks: ['somebody has removed container web meanwhile, so it stays removed'],
    });
    expect(running()).toEqual(['db always']);
    await expectNothingLeft();
  });

  it('removed with "compose down" stays removed, also after the engine has forgotten that', async () => {
    const { state } = await whileSuspended(async () => {
      for (const name of ['web', 'migrate', 'db']) await engine.remove(ctx, 'containers', name);
      await engine.remove(ctx, 'networks', 'back');
      engine.pruneAll();
      await untilTrue(() => host.ownEvents.filter(({ action }) => action === 'drop').length === 2);
      engine.events.length = 0;
    });
    expect({ state, containers: engine.containers.size, networks: engine.networks.size }).toEqual({
      state: 'succeeded',
      containers: 0,
      networks: 0,
    });
    await expectNothingLeft();
  });

  it.each(['db', '0123456789ab_db'])(
    'replaced with %s is not duplicated, even after a prune',
    async (name) => {
      const ended = await whileSuspended(async () => {
        engine.pruneAll();
        await addService('db', '', name);
      });
      expect(ended.state).toBe('succeeded');
      expect([...engine.containers.keys()]).toEqual([name, 'web']);
      expect(running()).toEqual(['web always']);
    },
  );

  it('given another restart policy keeps that', async () => {
    await whileSuspended(() => engine.setRestartPolicy(ctx, 'db', { Name: 'on-failure' }));
    expect(running()).toEqual(['db on-failure', 'web always']);
  });
});

describe('without the record of its operation', () => {
  async function loseRecord({ id }: OperationRecord): Promise<void> {
    plugin.die();
    await host.memory.transact(ctx, { if: [], then: [{ delete: keys.operation(id) }] });
    plugin = await host.start();
  }

  it('the host resumes the containers', async () => {
    const operation = await suspendForEver();
    engine.pruneAll();
    await loseRecord(operation);
    await expectNothingLeft();
    expect(running()).toEqual(BOTH);
  });

  it('it starts none after a danger, and has a problem until the user has dealt with each', async () => {
    await loseRecord(await suspendForEver('it may run elsewhere'));
    await eventually(() => {
      expect(problem()).toBe('the plugin does not start web, db: it may run elsewhere');
    });
    expect(running()).toEqual([]);
    await engine.startContainer(ctx, 'db');
    await engine.remove(ctx, 'containers', 'web');
    skipTime();
    await expectNothingLeft();
    expect(running()).toEqual(['db always']);
  });
});

it('starts nothing after a failure with a danger, and neither does the next operation that fails', async () => {
  const fail = () => Promise.reject(new AppError('conflict', 'broken'));
  expect(await whileSuspended(fail, 'the data is older')).toMatchObject({
    error: 'broken',
    remarks: ['the plugin does not start web, db: the data is older'],
  });
  await whileSuspended(fail);
  expect(running()).toEqual([]);
  await expectNothingLeft();
});

it('removes the pins of a file that a user has deleted while the plugin was down', async () => {
  const { id } = await whileSuspended(() => undefined, 'the data is older');
  plugin.die();
  rmSync(join(host.directory, DIRECTORY, `${id}.json`));
  expect(engine.pins.size).toBe(1);
  plugin = await host.start();
  await expectNothingLeft();
});

it('gives a container to the operation that has stopped it last', async () => {
  const first = await suspendForEver();
  const { state } = await whileSuspended(async () => {
    await plugin.suspensions.use(first.id, (suspension) => suspension.resume(ctx));
    expect(running()).toEqual([]);
  });
  expect(state).toBe('succeeded');
  expect(running()).toEqual(BOTH);
});

it('lets no other host resume what an operation of this host has stopped', async () => {
  await plugin.suspensions.resumeUsers((await suspendForEver()).id);
  expect(running()).toEqual([]);
});
