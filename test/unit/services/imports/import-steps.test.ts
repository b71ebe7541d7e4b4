/**
 * The steps of an import, while users and containers interfere. The project `shop` has two directories and
 * two local volumes. Each has the name of its new volume as its content.
 */
import { beforeEach, describe, expect, it, vi } from 'vitest';
import { AppError } from '../../../../src/errors.js';
import { type ImportPlan, localSource, type Source } from '../../../../src/services/imports/plan.js';
import { findUsers } from '../../../../src/services/imports/users.js';
import { BareSteps, type Steps } from '../../../fakes/services/imports/bare-steps.js';
import { HIDING_PLACE } from '../../../fakes/services/imports/directories.js';
import { directoryOf } from '../../../fakes/services/imports/import-host.js';
import { ctx } from '../../../fakes/volume-host.js';

const MEASURE = 'measuring the files';
const COPY = 'copying the files';
const COMPARE = 'comparing the files';
const SET_ASIDE = 'setting the originals aside';
const REPLACE = 'replacing the volumes';
const OPEN = 'opening the volumes';
const DATA = { '/db': 'db', '/mail': 'mail', '/cache': 'cache', '/logs': 'logs' };
/** New volume -> the directory of its original, before and after that is set aside. */
const ORIGINALS = {
  db: ['/srv/shop/db', `${HIDING_PLACE}/db-1`],
  mail: ['/srv/shop/mail', `${HIDING_PLACE}/mail-1`],
  cache: [directoryOf('cache'), directoryOf('cache-original')],
  logs: [directoryOf('logs'), directoryOf('logs-original')],
} as const;

let host: BareSteps;
let plan: ImportPlan;
let steps: Steps;

function directorySource(name: 'db' | 'mail'): Source {
  const [directory, renamedTo] = ORIGINALS[name];
  host.engine.putAnother(directory, name);
  return { name, directory, atPath: { named: directory, renamedTo } };
}

async function volumeSource(name: string, spec: object = {}): Promise<Source> {
  await host.addLocalVolume(name, name, spec);
  const all = await host.engine.list(ctx, 'volumes');
  return localSource(
    all.find(({ Name }) => Name === name)!,
    all,
  );
}

beforeEach(async () => {
  host = new BareSteps();
  const sources = [
    directorySource('db'),
    directorySource('mail'),
    await volumeSource('cache'),
    await volumeSource('logs'),
  ];
  plan = { sources, options: {}, project: 'shop', copiedPaths: {}, recreate: false };
  await host.addContainer('app', [
    '/srv/shop/db:/db',
    '/srv/shop/mail:/mail:ro',
    'cache:/cache',
    'logs:/logs',
  ]);
  steps = host.begin(host.imports.kind, plan);
});

const failure = new AppError('internal', 'the disk has failed');

it('gives each place its own volume, keeps each original, and leaves a guard below each mount', async () => {
  await steps.run();
  expect(host.seenBy('app')).toEqual(DATA);
  expect(host.engine.localsOf('app')).toEqual([]);
  expect(Object.fromEntries(host.engine.directories)).toEqual({
    ...Object.fromEntries(Object.entries(ORIGINALS).map(([name, [, kept]]) => [kept, name])),
    '/srv/shop/db': '',
    '/srv/shop/mail': '',
  });
  expect([...host.engine.guards]).toEqual(['/srv/shop/db', '/srv/shop/mail']);
});

describe.each(Object.entries(ORIGINALS))('a write to %s', (name, [directory, kept]) => {
  const expectWritten = (content: string) => {
    expect(host.seenBy('app')).toEqual({ ...DATA, [`/${name}`]: content });
  };

  it('arrives if it keeps the size and the time, and comes just before the stop', async () => {
    host.before('stop app', () => host.engine.directories.set(directory, name.toUpperCase()));
    await steps.run();
    expectWritten(name.toUpperCase());
  });

  it('arrives if its container has started just before the rename', async () => {
    await steps.run(COMPARE);
    host.afterJob = (job) => {
      if (job === 'hide') host.engine.containers.get('app')!.isRunning = true;
    };
    host.before('stop app', () => host.engine.directories.set(kept, 'last words'));
    await steps.run();
    expectWritten('last words');
  });
});

it('mends a damaged copy also if no container runs', async () => {
  await host.engine.stopContainer(ctx, 'app');
  await steps.run(COPY);
  host.write('mail', 'MAIL');
  await steps.run();
  expect(host.seenBy('app')).toEqual(DATA);
});

it('unmounts each copy, flushes each original and reads all of it before it stops a container', async () => {
  await steps.run(COPY);
  host.write('mail', 'MAIL');
  host.calls.length = 0;
  let seen: unknown;
  host.before('stop app', () => (seen = [host.calls.join(' '), host.contentOf('mail')]));
  await steps.run(COMPARE);
  expect(seen).toEqual([`${'unmount '.repeat(4)}${'flush copy '.repeat(4)}inspect inspect`, 'mail']);
});

it('has what is written to a bound directory until its volume is removed', async () => {
  host.engine.directories.set('/srv/bound', 'early');
  const source = await volumeSource('bound', { Options: { o: 'bind', device: '/srv/bound' } });
  const bound = host.begin(host.imports.kind, { ...plan, sources: [source] });
  await bound.run(SET_ASIDE);
  host.engine.directories.set('/srv/bound', 'last words');
  await bound.run();
  expect(host.contentOf('bound')).toBe('last words');
  host.write('bound', 'newer');
  await bound.repeat(REPLACE);
  expect(host.contentOf('bound')).toBe('newer');
});

it('copies nothing over a finished volume when the last steps are repeated', async () => {
  await steps.run(REPLACE);
  expect([...host.volumes.values()].filter(({ populating }) => !populating)).toEqual([]);
  await steps.run(OPEN);
  for (const name of Object.keys(ORIGINALS)) host.write(name, 'newer');
  await steps.repeat(OPEN);
  await steps.run();
  expect(Object.keys(ORIGINALS).map((name) => host.contentOf(name))).toEqual(Array(4).fill('newer'));
});

it('keeps the files of each local volume that Docker has created again', async () => {
  await steps.run(SET_ASIDE);
  for (const name of ['cache', 'logs']) host.engine.putAnother(directoryOf(name), `${name} meanwhile`);
  await steps.run();
  const kept = ['cache', 'logs'].map((name) => host.engine.directories.get(directoryOf(`${name}-meanwhile`)));
  expect(kept).toEqual(['cache meanwhile', 'logs meanwhile']);
  expect(host.seenBy('app')).toEqual(DATA);
});

it('lets no prune take an original while its container is stopped', async () => {
  await steps.run(COMPARE);
  host.engine.pruneAll();
  await steps.run(REPLACE);
  expect(Object.keys(ORIGINALS).map((name) => host.contentOf(name))).toEqual(Object.keys(ORIGINALS));
});

it('marks its containers as unsafe to start before it renames an original', async () => {
  await steps.run(COMPARE);
  expect(host.danger).toBeUndefined();
  host.afterJob = (job) => {
    if (job === 'hide') throw failure;
  };
  await expect(steps.run()).rejects.toBe(failure);
  expect(host.danger).toBeDefined();
});

it('does not take another directory for the original when the measurement is repeated', async () => {
  await steps.run(MEASURE);
  host.engine.putAnother('/srv/shop/mail', '');
  await steps.repeat(MEASURE);
  await expect(steps.run()).rejects.toMatchObject({ code: 'not_found' });
});

it('has a full copy in a volume of the chosen size before it compares', async () => {
  const create = vi.spyOn(host.core.populator, 'create');
  await steps.run(COPY);
  expect(create.mock.lastCall?.[2].options).toEqual({ size: String(2 ** 30) });
  expect(Object.keys(ORIGINALS).map((name) => host.contentOf(name))).toEqual(Object.keys(ORIGINALS));
});

it('syncs the removal of the local volumes among its sources, and says where each original is', async () => {
  await steps.run();
  expect(host.calls).toContain('syncVolumes');
  const kept = ['originals/db-1', 'originals/mail-1', 'cache-original', 'logs-original'];
  expect(host.remarks).toEqual(kept.map((text): unknown => expect.stringContaining(text)));
});

it('does not give up the last writes to a bound directory for a temporary error', async () => {
  host.engine.directories.set('/srv/bound', 'early');
  const source = await volumeSource('bound', { Options: { o: 'bind', device: '/srv/bound' } });
  steps = host.begin(host.imports.kind, { ...plan, sources: [source] });
  await steps.run(SET_ASIDE);
  host.engine.directories.set('/srv/bound', 'last words');
  host.afterJob = () => {
    host.afterJob = () => undefined;
    throw new AppError('unavailable', 'the engine restarts');
  };
  await expect(steps.run()).rejects.toMatchObject({ code: 'unavailable' });
  await steps.run();
  expect(host.contentOf('bound')).toBe('last words');
});

it('neither moves nor deletes late files in a layout that it does not know', async () => {
  await steps.run(SET_ASIDE);
  host.engine.mountpointOf = (name) => `/docker/v2/${name}/files`;
  host.engine.putAnother('/docker/v2/cache/files', 'late');
  await expect(steps.run()).rejects.toMatchObject({ code: 'conflict' });
  expect(host.engine.directories.get('/docker/v2/cache/files')).toBe('late');
});

it('creates the volume for an original again, unless the original was removed with it', async () => {
  await steps.run('preparing the switch');
  await host.engine.remove(ctx, 'volumes', 'logs-original');
  await steps.run(SET_ASIDE);
  await host.engine.remove(ctx, 'volumes', 'logs-original');
  await expect(steps.repeat(SET_ASIDE)).rejects.toMatchObject({ code: 'not_found' });
});

describe('the undo', () => {
  it.each(['finding the originals', COPY, COMPARE, 'preparing the switch', SET_ASIDE])(
    'leaves everything as it was after %s',
    async (step) => {
      await steps.run(step);
      await steps.undo();
      expect(host.seenBy('app')).toEqual(DATA);
      expect(host.running()).toEqual(['app']);
      expect([...host.volumes.keys(), ...host.engine.guards, ...host.paths.keys()]).toEqual([]);
      expect([...host.engine.volumes.keys()]).toEqual(['cache', 'logs']);
    },
  );

  it('deletes no copy after the point of no return', async () => {
    await steps.run(REPLACE);
    await steps.undo();
    expect([...host.volumes.keys()]).toEqual(Object.keys(ORIGINALS));
  });

  it.each<[string, string, () => unknown]>([
    ['mail', 'renamed directory is deleted', () => host.engine.directories.delete(ORIGINALS.mail[1])],
    [
      'mail',
      'renamed directory is another one',
      () => host.engine.identities.set(ORIGINALS.mail[1], 'other'),
    ],
    ['logs', 'volume for the original is removed', () => host.engine.remove(ctx, 'volumes', 'logs-original')],
    ['logs', 'local volume is removed', () => host.engine.volumes.delete('logs')],
  ])('keeps only the copy of %s, and starts nothing, if its %s', async (name, _what, lose) => {
    await steps.run(SET_ASIDE);
    await lose();
    await steps.undo();
    expect([...host.volumes.keys()]).toEqual([`${name}-unverified-op`]);
    expect(host.contentOf(`${name}-unverified-op`)).toBe(name);
    expect(host.running()).toEqual([]);
  });

  it('keeps a copy while it cannot check an original that may have moved', async () => {
    await steps.run(SET_ASIDE);
    await host.engine.remove(ctx, 'volumes', 'logs-original');
    host.afterJob = (job) => {
      if (job === 'inspect') throw failure;
    };
    await expect(steps.undo()).rejects.toBe(failure);
    expect(host.contentOf('logs')).toBe('logs');
  });

  it('keeps the only copy, and marks the containers, if an original is lost before its rename', async () => {
    await steps.run(COMPARE);
    host.engine.directories.delete(directoryOf('logs'));
    await steps.undo();
    expect(host.contentOf('logs-unverified-op')).toBe('logs');
    expect(host.danger).toBeDefined();
  });

  it('does not take the empty volume for an original that was lost just before its rename', async () => {
    await steps.run(COMPARE);
    host.engine.directories.delete(directoryOf('logs'));
    await expect(steps.run()).rejects.toMatchObject({ code: 'not_found' });
    await steps.undo();
    expect(host.contentOf('logs-unverified-op')).toBe('logs');
  });

  it('renames no other volume that has got the name of such a copy', async () => {
    await steps.run(SET_ASIDE);
    host.engine.directories.delete(ORIGINALS.mail[1]);
    host.addVolume('mail', 'another one');
    await steps.undo();
    expect(host.contentOf('mail')).toBe('another one');
  });

  it('keeps the copies whose originals it cannot put back, starts nothing, and fails', async () => {
    await steps.run(SET_ASIDE);
    host.afterJob = (job) => {
      if (job === 'rename') throw failure;
    };
    await expect(steps.undo()).rejects.toBe(failure);
    expect([...host.volumes.keys()]).toEqual(['db', 'mail']);
    expect(host.running()).toEqual([]);
  });
});

describe('another container', () => {
  const outcomeOf = (changes: Partial<ImportPlan> = {}) =>
    findUsers(ctx, host.engine, { ...plan, ...changes }).then(
      (users) => users.map(({ name }) => name).join(' '),
      (reason: unknown) => AppError.from(reason).code,
    );

  it.each([
    ['/srv/shop/mail:/x', 'shop', 'app other'],
    ['/srv/shop/mail/:/x', 'shop', 'app other'],
    ['logs:/x', 'shop', 'app other'],
    ['/srv/shop/mail/inbox:/x:ro', 'shop', 'app other'],
    ['logs:/x', 'blog', 'in_use'],
    ['/srv/shop/mail/inbox:/x', 'blog', 'in_use'],
    [`${directoryOf('logs')}:/x`, 'blog', 'in_use'],
    ['/srv/shop/mail/inbox:/x:ro', 'blog', 'in_use'],
    ['/srv/shop/mailbox:/x', 'blog', 'app'],
    ['/srv:/x', 'blog', 'app'],
    ['/docker:/x', 'blog', 'app'],
    ['unrelated:/x', 'blog', 'app'],
  ])('with %s in project %s gives "%s"', async (bind, project, outcome) => {
    await host.addContainer('other', [bind], project);
    expect(await outcomeOf()).toBe(outcome);
  });

  it.each([
    ['app', 'app sidecar'],
    ['other', 'app'],
  ])('in the network of %s gives "%s"', async (owner, outcome) => {
    await host.addContainer('other', []);
    const HostConfig = { NetworkMode: `container:${owner}` };
    await host.engine.create(ctx, 'containers', 'sidecar', { Image: 'app', HostConfig });
    expect(await outcomeOf({ recreate: true })).toBe(outcome);
  });

  it('does not count as a writer while it is stopped', async () => {
    await host.addContainer('other', [`${directoryOf('logs')}:/x`], 'blog');
    await host.engine.stopContainer(ctx, 'other');
    expect(await outcomeOf()).toBe('app');
  });

  it.each([
    ['/srv:/x', 'in_use'],
    ['/srv/plain:/x', 'in_use'],
    ['/:/x', ''],
    ['/opt:/x', ''],
  ])('with %s gives "%s" for a directory that stays in its place', async (bind, outcome) => {
    await host.addContainer('other', [bind]);
    expect(await outcomeOf({ sources: [{ name: 'plain', directory: '/srv/plain' }] })).toBe(outcome);
  });
});

it('gives each container the secrets that Compose has copied into it, and only those', async () => {
  const { engine } = host;
  for (const name of ['web', 'worker']) {
    const Labels = { 'com.docker.compose.project': 'shop', 'com.docker.compose.service': name };
    await engine.create(ctx, 'containers', name, {
      Image: 'app',
      Labels,
      HostConfig: { Binds: ['logs:/logs'] },
    });
  }
  Object.assign(engine, { readFile: () => Promise.resolve(Buffer.from('secret')) });
  await host.begin(host.imports.kind, { ...plan, copiedPaths: { web: ['/run/secrets/key'] } }).run(REPLACE);
  expect(Object.fromEntries(host.suspended.map(({ name, copiedFiles }) => [name, copiedFiles]))).toEqual({
    app: [],
    web: [{ path: '/run/secrets/key', base64: btoa('secret') }],
    worker: [],
  });
});

it('stops asking for the local driver only for the volumes that it has replaced', async () => {
  const VolumeOptions = { DriverConfig: { Name: 'local' } };
  const Mounts = ['logs', 'other'].map((Source) => ({
    Type: 'volume',
    Source,
    Target: `/${Source}`,
    VolumeOptions,
  }));
  const HostConfig = { Mounts, VolumeDriver: 'local' };
  await host.engine.create(ctx, 'containers', 'web', { Image: 'app', HostConfig });
  await host.begin(host.imports.kind, { ...plan, recreate: true }).run();
  const changed = host.engine.containers.get('web')!.spec.HostConfig;
  expect(changed?.VolumeDriver).toBe('');
  expect(changed?.Mounts?.map((mount) => mount.VolumeOptions)).toEqual([{}, VolumeOptions]);
});

it('cannot be canceled once it removes containers', () => {
  expect(host.imports.kind.steps.find(({ isPointOfNoReturn }) => isPointOfNoReturn)?.name).toBe(REPLACE);
});
