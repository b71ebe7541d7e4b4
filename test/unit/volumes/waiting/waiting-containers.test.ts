/** Which containers the plugin starts after their start has failed, and what it reports about them. */
import { mkdirSync, readdirSync } from 'node:fs';
import { basename, join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { AppError } from '../../../../src/errors.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import { openRecordCache, type RecordCache } from '../../../../src/cluster/state/record-cache.js';
import { VolumeRecords } from '../../../../src/volumes/records/volume-records.js';
import { withActiveReplica } from '../../../../src/volumes/records/volume.js';
import { usedByCloneError } from '../../../../src/volumes/volume-errors.js';
import { type FakeContainer, StartingEngine } from '../../../fakes/starting-engine.js';
import { createVolumeHost, ctx, type VolumeHost, type VolumeProcess } from '../../../fakes/volume-host.js';
import { eventually } from '../../../support/eventually.js';
import { stub } from '../../../support/stub.js';

let host: VolumeHost;
let engine: StartingEngine;
let plugin: VolumeProcess;
let cache: RecordCache;
/** The records as another host, node-b, sees and writes them. */
let other: VolumeRecords;
let isOtherDown: boolean;
let cacheFolder: string;
/** Volumes whose mounts fail with this error. */
const broken = new Map<string, AppError>();

const idOf = (name: string) => other.volume(name)?.id ?? '';
const starts = () => engine.calls.filter((call) => call.startsWith('start '));
const reported = () => plugin.waiting.problems().map(({ name, kind, cause }) => `${name}, ${kind}: ${cause}`);

async function startPlugin({ hasEngineStarted = true } = {}): Promise<void> {
  engine.plugin?.die();
  plugin = engine.plugin = await host.start();
  const dropout = { reason: 'connected', detail: '', sinceNano: '0', untilNano: '0' } as const;
  if (hasEngineStarted) plugin.waiting.onEvent({ kind: 'dropout', dropout });
}

function announce(action: string, name: string): void {
  const timeNano = `${String(Date.now())}000000`;
  const event = { type: 'container', action, actorId: name, attributes: {}, scope: 'local', timeNano };
  plugin.waiting.onEvent({ kind: 'event', event });
}

/** Lets the time pass, and the timer check once. */
async function pass(ms = 16_000): Promise<void> {
  vi.advanceTimersByTime(ms);
  await plugin.waiting.check(ctx);
}

async function useElsewhere(name: string, { releases = true } = {}): Promise<void> {
  vi.advanceTimersByTime(1000);
  await other.attach(ctx, name, 'node-b');
  if (releases) await other.release(ctx, idOf(name), 'node-b');
  vi.advanceTimersByTime(1000);
}

/** A container that has run, and whose next start has failed at the last of its volumes. */
async function failStart(name: string, given: Partial<FakeContainer> = {}): Promise<void> {
  engine.create(name, { volumes: ['db'], ...given });
  await engine.start(name);
  await engine.stop(name);
  await startWithoutData(name);
}

async function startWithoutData(name: string): Promise<void> {
  const volume = engine.get(name).volumes.at(-1) ?? '';
  broken.set(idOf(volume), new AppError('unavailable', `the disk of ${volume} does not answer`));
  expect(await engine.start(name)).toBe(false);
}

beforeEach(async () => {
  vi.useFakeTimers({ toFake: ['performance', 'Date'] });
  broken.clear();
  isOtherDown = false;
  engine = new StartingEngine();
  host = createVolumeHost('auto');
  cacheFolder = join(host.directory, 'var/lib/openebs/cache');
  mkdirSync(cacheFolder, { recursive: true });
  host.changed = {
    engine: engine.client(),
    liveness: stub({
      unavailableMs: () => (isOtherDown ? 20_000 : 0),
      isGoneSince: () => false,
      isStopped: () => false,
    }),
    fileSystems: {
      ...host.plane.fileSystems,
      mount: (caller, request) => {
        const failure = broken.get(basename(request.mountpoint));
        return failure ? Promise.reject(failure) : host.plane.fileSystems.mount(caller, request);
      },
    },
  };
  const prefixes = [keys.volumes, keys.targets, keys.attachments];
  const file = join(host.directory, 'other/records.json');
  cache = await openRecordCache({ state: host.memory, prefixes, file, log: ctx.log });
  other = new VolumeRecords(host.memory, cache);
  await startPlugin();
  for (const name of ['db', 'logs']) await plugin.service.create(ctx, name, {});
});

afterEach(async () => {
  vi.useRealTimers();
  await cache.close();
  await host.close();
});

describe('a container whose start has failed', () => {
  it.each(['always', 'unless-stopped', 'on-failure'])(
    'with the policy %s starts when its data is back',
    async (policy) => {
      await failStart('app', { policy });
      await pass();
      expect(reported()).toEqual([
        'app, waiting: volume db. Its last start failed: the disk of db does not answer',
      ]);
      broken.clear();
      await pass();
      expect(engine.get('app').status).toBe('running');
      await pass();
      expect(reported()).toEqual([]);
      expect(readdirSync(cacheFolder)).toEqual([]);
    },
  );

  it('starts although the engine still showed it as restarting at the first look', async () => {
    await failStart('app');
    broken.clear();
    engine.get('app').status = 'restarting';
    await pass();
    expect(starts()).toEqual([]);
    engine.get('app').status = 'exited';
    await pass(1);
    expect(engine.get('app').status).toBe('running');
  });

  it.each([
    'Post "http://%2Frun%2Fdocker%2Fplugins%2Fx%2Fopenebs.sock/VolumeDriver.Mount": EOF',
    'VolumeDriver.Get: still starting',
    'error looking up volume plugin openebs: plugin "openebs" not found',
    'OCI runtime create failed: lstat /var/lib/docker/plugins/x/propagated-mount/v1/data: no such file or directory',
    `failed to create task for container: task ${'a'.repeat(64)}: already exists: unknown`,
    'id already in use',
  ])('with "%s" starts when the plugin runs again', async (error) => {
    engine.create('app', { volumes: ['db'], error });
    await pass();
    expect(starts()).toEqual(['start app']);
  });

  it('stays down without a restart policy, for another reason, or with the volume of another driver', async () => {
    const error = 'error while mounting volume';
    engine.create('ended', { volumes: ['db'], status: 'exited' });
    engine.create('wrong', { volumes: ['db'], error: 'exec: "nothing": executable file not found' });
    engine.create('once', { volumes: ['db'], error, policy: 'no' });
    engine.create('foreign', { volumes: ['nfs'], error });
    await pass();
    expect(starts()).toEqual([]);
    expect(reported()).toEqual([]);
  });

  it('stays down after "docker update --restart no"', async () => {
    await failStart('app');
    await pass();
    engine.get('app').policy = 'no';
    broken.clear();
    await pass();
    expect(engine.get('app').status).toBe('exited');
    expect(reported()).toEqual([]);
  });

  it('stays down after a stop that Docker reports, also after a restart of the plugin', async () => {
    await failStart('app');
    vi.advanceTimersByTime(10);
    announce('stop', 'app');
    broken.clear();
    await pass();
    await startPlugin();
    await pass();
    expect(starts()).toEqual([]);
    expect(reported()).toEqual([]);
  });

  it('waits again if the user starts it after that stop, and the start fails with the same error', async () => {
    await failStart('app');
    vi.advanceTimersByTime(10);
    announce('stop', 'app');
    await pass();
    await startWithoutData('app');
    await pass();
    expect(reported()).toEqual([expect.stringMatching(/^app, waiting: /)]);
    broken.clear();
    await pass();
    expect(engine.get('app').status).toBe('running');
  });

  it('stays down after that stop if another container fails with the same error', async () => {
    await failStart('app');
    vi.advanceTimersByTime(10);
    announce('stop', 'app');
    await pass();
    engine.create('other', { volumes: ['db'] });
    await startWithoutData('other');
    engine.containers.delete('other');
    broken.clear();
    await pass();
    expect(starts()).toEqual([]);
    expect(reported()).toEqual([]);
  });

  it.each([
    new AppError('in_use', 'the last writes of the volume wait'),
    new AppError('in_use', 'another program still uses its backing file'),
    new AppError('unavailable', 'the disk of pool fast is not mounted'),
  ])('at a boot with "$message" starts when that is over', async (failure) => {
    engine.create('app', { volumes: ['db'] });
    await engine.start('app');
    await engine.stop('app');
    await startPlugin({ hasEngineStarted: false });
    broken.set(idOf('db'), failure);
    await engine.start('app');
    await pass();
    broken.clear();
    await pass();
    expect(engine.get('app').status).toBe('running');
  });

  it('starts after "docker restart", whose stop comes before the failure', async () => {
    announce('stop', 'app');
    vi.advanceTimersByTime(10);
    await failStart('app');
    broken.clear();
    await pass();
    expect(engine.get('app').status).toBe('running');
  });

  it('is retried for ever, less and less often', async () => {
    await failStart('app');
    await pass();
    await pass(4000);
    expect(starts()).toHaveLength(1);
    await pass(1000);
    expect(starts()).toHaveLength(2);
    for (let hour = 0; hour < 30; hour += 1) await pass(3_600_000);
    await pass(299_000);
    expect(starts()).toHaveLength(32);
    await pass(1000);
    expect(starts()).toHaveLength(33);
  });

  it('keeps its pause if the plugin inspects the containers during a slow start', async () => {
    await failStart('app');
    vi.spyOn(engine, 'start').mockImplementationOnce(() => pass().then(() => false));
    await pass();
    await pass(1);
    expect(starts()).toHaveLength(1);
    await pass(5000);
    expect(starts()).toHaveLength(2);
  });

  it('is not started while the host of any of its volumes is down, and delays no other container', async () => {
    await failStart('far', { volumes: ['logs', 'db'] });
    for (const name of ['first', 'second', 'near']) {
      broken.clear();
      await failStart(name);
    }
    broken.clear();
    engine.hanging.add('first').add('second');
    const logs = { name: 'logs', id: idOf('logs') };
    await other.change(ctx, logs, (volume) => withActiveReplica(volume, { node: 'node-b' }));
    isOtherDown = true;
    void pass();
    await eventually(() => {
      expect(engine.get('near').status).toBe('running');
    });
    expect(starts()).toEqual(['start first', 'start second', 'start near']);
    expect(reported()).toContain('far, waiting: volume logs, whose host node-b is unavailable');
    isOtherDown = false;
    engine.hanging.add('far');
    void pass(1);
    await eventually(() => {
      expect(starts().slice(3)).toEqual(['start far']);
    });
  });
});

describe('after another host has used its volume, a container', () => {
  const isHeldBack = async () => {
    broken.clear();
    const before = starts().length;
    await pass();
    await startPlugin();
    await pass();
    expect(starts()).toHaveLength(before);
    expect(reported()).toEqual([expect.stringMatching(/^app, held back: /)]);
  };

  it.each(['db', 'logs'])('stays down: %s, one of two', async (volume) => {
    await failStart('app', { volumes: ['logs', 'db'] });
    await useElsewhere(volume);
    await isHeldBack();
    expect(reported()).toEqual([`app, held back: host node-b has used its volume ${volume} meanwhile`]);
  });

  it('stays down even if this host has used the volume afterwards', async () => {
    await failStart('app');
    await pass();
    await useElsewhere('db');
    await failStart('later', { policy: 'no' });
    await isHeldBack();
  });

  it('stays down if that happened while the plugin was disabled', async () => {
    engine.create('app', { volumes: ['db'] });
    await engine.start('app');
    await engine.stop('app');
    plugin.die();
    engine.plugin = null;
    await engine.start('app');
    await useElsewhere('db');
    await startPlugin();
    await isHeldBack();
  });

  it('stays down if that happened before the boot at which its start failed', async () => {
    engine.create('app', { volumes: ['db'] });
    await engine.start('app');
    await engine.stop('app');
    await useElsewhere('db');
    await startPlugin({ hasEngineStarted: false });
    await startWithoutData('app');
    await isHeldBack();
  });

  it('stays down if its start was refused, and the volume is free again', async () => {
    engine.create('app', { volumes: ['db'] });
    broken.set(idOf('db'), usedByCloneError('db', 'node-a'));
    await engine.start('app');
    await isHeldBack();
  });

  it('stays down if the other host had the volume when its start failed', async () => {
    engine.create('app', { volumes: ['db'], error: 'error while mounting volume: its host is down' });
    await useElsewhere('db', { releases: false });
    plugin.waiting.noteFailure('db', new AppError('unavailable', 'its host is down'));
    await pass();
    await other.release(ctx, idOf('db'), 'node-b');
    await isHeldBack();
  });

  it('starts if the user has tried to start it after that, also after a restart of the plugin', async () => {
    engine.create('app', { volumes: ['logs', 'db'] });
    for (const name of ['logs', 'db']) await useElsewhere(name);
    await startWithoutData('app');
    await pass();
    await startPlugin();
    broken.clear();
    await pass();
    expect(engine.get('app').status).toBe('running');
  });

  it('stays down if another container fails with the same error afterwards', async () => {
    await failStart('app');
    await useElsewhere('db');
    await startPlugin();
    await pass();
    engine.create('other', { volumes: ['db'], policy: 'no' });
    await startWithoutData('other');
    await isHeldBack();
  });

  it('starts if the user has tried again, and the start has failed with the same error', async () => {
    await failStart('app');
    await useElsewhere('db');
    await pass();
    await startWithoutData('app');
    broken.clear();
    await pass();
    expect(engine.get('app').status).toBe('running');
  });

  it('starts if it has run since', async () => {
    await useElsewhere('db');
    await failStart('app');
    await startPlugin();
    broken.clear();
    await pass();
    expect(engine.get('app').status).toBe('running');
  });
});

describe('after its volume was replaced by a new one of the same name, a container', () => {
  const heldBack = ['app, held back: its volume db was removed, or replaced by a new one'];

  async function forget(): Promise<void> {
    vi.advanceTimersByTime(1000);
    await other.delete(ctx, { name: 'db', id: idOf('db') });
    broken.clear();
    engine.calls.length = 0;
  }

  it.each([[['db']], [['logs', 'db']]])(
    'with %j stays down, also after a restart of the plugin',
    async (volumes) => {
      engine.create('app', { volumes });
      await startWithoutData('app');
      await pass();
      await forget();
      await pass();
      await startPlugin();
      await pass();
      await plugin.service.create(ctx, 'db', {});
      await pass(600_000);
      expect(starts()).toEqual([]);
      expect(reported()).toEqual(heldBack);
    },
  );

  it('stays down if the plugin has not seen its start fail', async () => {
    await failStart('app');
    await forget();
    await plugin.service.create(ctx, 'db', {});
    await startPlugin();
    await pass();
    expect(starts()).toEqual([]);
    expect(reported()).toEqual(heldBack);
  });

  it('stays down if its start has failed while there was no such volume', async () => {
    engine.create('app', { volumes: ['db'] });
    await forget();
    await engine.start('app');
    await pass();
    await plugin.service.create(ctx, 'db', {});
    await pass(600_000);
    expect(starts()).toEqual([]);
    expect(reported()).toEqual(heldBack);
  });

  it('waits for the new volume if the user has tried to start it with that', async () => {
    await failStart('app');
    await pass();
    await forget();
    await plugin.service.create(ctx, 'db', {});
    await startWithoutData('app');
    broken.clear();
    await pass();
    expect(engine.get('app').status).toBe('running');
  });
});

describe('a container whose start was canceled', () => {
  const CANCELED = 'Canceled: context canceled';

  it.each([CANCELED, 'failed to create task for container: context canceled'])(
    'with "%s" still waits, and starts after a restart of the plugin',
    async (error) => {
      await failStart('app');
      await pass();
      engine.get('app').error = error;
      broken.clear();
      await startPlugin();
      await pass();
      expect(engine.get('app').status).toBe('running');
    },
  );

  it('stays down if it has never waited, or has run since', async () => {
    await failStart('app');
    await pass();
    broken.clear();
    vi.advanceTimersByTime(1000);
    await engine.start('app');
    await engine.stop('app');
    engine.get('app').error = CANCELED;
    engine.create('new', { volumes: ['db'], error: CANCELED });
    await pass();
    expect(starts()).toEqual(['start app']);
    expect(reported()).toEqual([]);
  });

  it('stays down if another host has used its volume meanwhile', async () => {
    await failStart('app');
    await pass();
    engine.get('app').error = CANCELED;
    broken.clear();
    await useElsewhere('db');
    await startPlugin();
    await pass();
    await pass();
    expect(engine.get('app').status).toBe('exited');
    expect(reported()).toEqual([expect.stringMatching(/^app, held back: /)]);
  });

  it('waits again when it gets its restart policy back', async () => {
    await failStart('app');
    await pass();
    Object.assign(engine.get('app'), { error: CANCELED, policy: 'no' });
    broken.clear();
    await pass();
    engine.get('app').policy = 'always';
    announce('update', 'app');
    await pass();
    expect(engine.get('app').status).toBe('running');
  });
});

describe('a container that needs a waiting one', () => {
  async function failDependant(
    name: string,
    needs: string,
    given: Partial<FakeContainer> = {},
  ): Promise<void> {
    engine.create(name, { needs, hostConfig: { NetworkMode: `container:${needs}` }, ...given });
    expect(await engine.start(name)).toBe(false);
  }

  it.each([
    { NetworkMode: 'container:app' },
    { PidMode: 'container:app' },
    { IpcMode: 'container:app' },
    { Links: ['/app:/side/alias'] },
  ])(
    'by %j starts after it, and so does the next one, across a restart of the plugin',
    async (hostConfig) => {
      await failStart('app');
      await failDependant('side', 'app', { hostConfig });
      await failDependant('last', 'side');
      await pass();
      expect(reported().slice(1)).toEqual(['side, waiting: container app', 'last, waiting: container side']);
      broken.clear();
      await engine.start('app');
      await startPlugin();
      await pass();
      await pass(1);
      expect(starts()).toEqual(['start app', 'start side', 'start last']);
      expect(engine.get('last').status).toBe('running');
    },
  );

  it('starts although its start was canceled when the plugin stopped', async () => {
    await failStart('app');
    await failDependant('side', 'app');
    await pass();
    broken.clear();
    await engine.start('app');
    engine.get('side').error = 'context canceled';
    await startPlugin();
    await pass();
    expect(engine.get('side').status).toBe('running');
  });

  it('stays down with it', async () => {
    await failStart('app');
    await failDependant('side', 'app');
    await useElsewhere('db');
    await pass();
    expect(reported()).toContain('side, held back: it needs container app, which the plugin does not start');
    expect(starts()).toEqual([]);
  });

  it('is not one that needs a container which the user had stopped', async () => {
    await failStart('app');
    engine.create('stopped', { volumes: ['logs'] });
    await failDependant('side', 'stopped');
    await pass();
    await engine.start('stopped');
    await pass();
    expect(starts()).not.toContain('start side');
  });
});

it('an idle host asks the engine nothing, and inspects no container that cannot wait', async () => {
  engine.create('plain', { status: 'exited' });
  await pass(61_000);
  expect(engine.calls).not.toContain('inspect plain');
  engine.calls.length = 0;
  announce('die', 'plain');
  for (let count = 0; count < 20; count++) await pass();
  expect(engine.calls).toEqual([]);
});
