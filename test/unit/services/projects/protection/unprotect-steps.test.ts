/**
 * The steps of `project unprotect`, while users and containers interfere. The project `shop` has two volumes
 * at paths, and two that were local volumes.
 */
import { beforeEach, describe, expect, it } from 'vitest';
import { AppError } from '../../../../../src/errors.js';
import type { ExportPlan } from '../../../../../src/services/imports/export.js';
import type { Manifest } from '../../../../../src/services/projects/model/manifest.js';
import type { SavedVolume } from '../../../../../src/services/projects/model/definition.js';
import { BareSteps, type Steps } from '../../../../fakes/services/imports/bare-steps.js';
import { directoryOf } from '../../../../fakes/services/imports/import-host.js';
import { ctx } from '../../../../fakes/volume-host.js';
import { stub } from '../../../../support/stub.js';

const COPY = 'copying the files';
const COMPARE = 'comparing the files';
const REPLACE = 'replacing the volumes';
const VOLUMES = ['db', 'mail', 'cache', 'index'];
const DATA = { '/db': 'db', '/mail': 'mail', '/cache': 'cache', '/index': 'index' };

let host: BareSteps;
let plan: ExportPlan;
let steps: Steps;

beforeEach(async () => {
  host = new BareSteps();
  const conversions = VOLUMES.map((volume) => ({
    volume,
    id: host.addVolume(volume, volume),
    labels: { of: volume },
    path: ['db', 'mail'].includes(volume) ? `/srv/shop/${volume}` : undefined,
  }));
  for (const { id, path, volume } of conversions)
    if (path) await host.core.pathMounts.add(ctx, { volume, id, project: 'shop', path, named: path });
  await host.core.pathMounts.mount(ctx, VOLUMES);
  plan = { project: 'shop', conversions, copiedPaths: {} };
  await host.addContainer(
    'app',
    conversions.map(({ path, volume }) => `${path ?? volume}:/${volume}`),
  );
  steps = host.begin(host.unprotectKind, plan);
});

it('leaves only the plain places, with the labels that Compose needs', async () => {
  await steps.run();
  expect(host.seenBy('app')).toEqual(DATA);
  expect(host.running()).toEqual(['app']);
  expect([...host.volumes.keys(), ...host.paths.keys(), ...host.engine.guards]).toEqual([]);
  expect(Array.from(host.engine.volumes, ([name, { Labels }]) => [name, Labels])).toEqual([
    ['cache', { of: 'cache' }],
    ['index', { of: 'index' }],
  ]);
});

describe.each(VOLUMES)('what a container writes to %s', (volume) => {
  const expectWritten = (content: string) => {
    expect(host.seenBy('app')).toEqual({ ...DATA, [`/${volume}`]: content });
  };

  it('arrives if it has the former size and time, and comes before the stop', async () => {
    host.before('stop app', () => {
      host.write(volume, volume.toUpperCase());
    });
    await steps.run();
    expectWritten(volume.toUpperCase());
  });

  it('arrives if somebody has started the container after the comparison', async () => {
    await steps.run(COMPARE);
    await host.engine.startContainer(ctx, 'app');
    host.before('stop app', () => {
      host.write(volume, 'last words');
    });
    await steps.run();
    expectWritten('last words');
  });
});

it('copies a volume again whose copy is deleted after the last comparison', async () => {
  await steps.run('preparing the switch');
  host.engine.directories.delete('/srv/shop/db.from-openebs-op');
  await steps.run();
  expect(host.seenBy('app')).toEqual(DATA);
});

it('puts no unfinished second copy in place of the volume', async () => {
  await steps.run('preparing the switch');
  host.engine.directories.delete('/srv/shop/db.from-openebs-op');
  host.afterJob = (job) => {
    if (job === 'create') throw new AppError('internal', 'the disk has failed');
  };
  await expect(steps.run()).rejects.toMatchObject({ code: 'internal' });
  host.afterJob = () => undefined;
  await steps.run();
  expect(host.seenBy('app')).toEqual(DATA);
});

it('stops no container for the first copy, and flushes each copy before it removes a volume', async () => {
  await steps.run(COPY);
  expect(host.engine.directories.get('/srv/shop/db.from-openebs-op')).toBe('db');
  expect(host.running()).toEqual(['app']);
  await steps.run(COMPARE);
  host.calls.length = 0;
  await steps.run();
  const switching = host.calls.filter((call) => ['flush', 'release', 'rename'].includes(call));
  expect(switching.join(' ')).toBe('flush flush flush flush release rename rename');
});

it('flushes each volume and reads all of it before it stops a container', async () => {
  await steps.run(COPY);
  host.write('db', 'DB');
  host.calls.length = 0;
  let seen: unknown;
  const copy = () => host.engine.directories.get('/srv/shop/db.from-openebs-op');
  host.before('stop app', () => (seen = [host.calls.filter((call) => call !== 'create').join(' '), copy()]));
  await steps.run(COMPARE);
  expect(seen).toEqual(['flush copy '.repeat(4).trim(), 'DB']);
});

it('lets no prune take a copy', async () => {
  await steps.run(COPY);
  host.afterJob = () => {
    if (!host.engine.containers.has('app')) host.engine.pruneAll();
  };
  await steps.run(REPLACE);
  const contents = ['cache', 'index'].map((name) => host.engine.directories.get(directoryOf(name)));
  expect(contents).toEqual(['cache', 'index']);
});

it('fails if a volume keeps changing', async () => {
  host.afterJob = () => {
    host.write('mail', `${host.contentOf('mail')!}x`);
  };
  await expect(steps.run()).rejects.toMatchObject({ code: 'conflict' });
  expect([...host.volumes.keys()]).toEqual(VOLUMES);
});

it('copies no other volume that has got the name', async () => {
  await steps.run(COPY);
  host.addVolume('mail', 'another one');
  await expect(steps.run()).rejects.toMatchObject({ code: 'not_found' });
});

it.each([
  ['before the first copy', () => Promise.resolve(), COPY],
  ['during the first copy', () => steps.run(COPY), COMPARE],
])('a container of another project that appears %s ends the next step', async (_when, begin, next) => {
  await begin();
  await host.addContainer('thief', ['/srv/shop/mail/inbox:/mail'], 'blog');
  await expect(steps.run(next)).rejects.toMatchObject({ code: 'in_use' });
});

it('takes the volumes from their paths before the last copy, so that no program writes there', async () => {
  await steps.run(COPY);
  const bound: number[] = [];
  host.afterJob = (job) => {
    if (job === 'copy') bound.push(host.engine.bound.size);
  };
  await steps.run(COMPARE);
  expect(bound.slice(VOLUMES.length)).toEqual([0, 0, 0, 0]);
});

it('keeps both the volume and files that somebody has put in place of a guard', async () => {
  await steps.run(COMPARE);
  host.engine.directories.set('/srv/shop/mail', 'new');
  await expect(steps.run()).rejects.toMatchObject({ code: 'conflict' });
  expect([host.engine.directories.get('/srv/shop/mail'), host.contentOf('mail')]).toEqual(['new', 'mail']);
});

it('leaves other containers alone', async () => {
  host.addVolume('posts', 'posts');
  await host.addContainer('blog', ['posts:/posts'], 'blog');
  host.engine.changes.length = 0;
  await steps.run();
  expect(host.seenBy('app')).toEqual(DATA);
  expect(host.engine.changes.filter((change) => change.endsWith(' blog'))).toEqual([]);
});

it('gives the data to a container of another project that appears after the point of no return', async () => {
  await steps.run(COMPARE);
  await host.addContainer('late', ['/srv/shop/mail:/mail', 'cache:/cache'], 'blog');
  await steps.run();
  expect(host.seenBy('late')).toEqual({ '/mail': 'mail', '/cache': 'cache' });
});

it('neither fills nor removes a local volume of somebody else that has the name of a copy', async () => {
  await host.addLocalVolume('cache.from-openebs-op', 'mine');
  await expect(steps.run()).rejects.toMatchObject({ code: 'unavailable' });
  await steps.undo();
  expect(host.engine.directories.get(directoryOf('cache.from-openebs-op'))).toBe('mine');
});

it('removes no volume that has got the name after the switch, when the step is repeated', async () => {
  await steps.run(REPLACE);
  host.addVolume('db', 'another one');
  await steps.repeat(REPLACE);
  await steps.run();
  expect(host.contentOf('db')).toBe('another one');
  expect(host.seenBy('app')).toEqual(DATA);
});

it('removes no local volume that hides a volume of the plugin', async () => {
  await steps.run(COMPARE);
  host.afterJob = (job) => {
    if (job !== 'rename') return;
    host.engine.volumes.set('mail', {});
    host.engine.directories.set(directoryOf('mail'), 'mine');
  };
  await steps.run();
  expect(host.engine.directories.get(directoryOf('mail'))).toBe('mine');
});

it('keeps the copy if a volume of the plugin takes the name of its destination', async () => {
  await steps.run(COMPARE);
  host.engine.removePluginVolume = (name) => {
    host.volumes.delete(name);
    if (name === 'index') host.addVolume(name, 'another one');
    return Promise.resolve();
  };
  const create = host.engine.create.bind(host.engine);
  host.engine.create = (caller, kind, name, spec) =>
    host.volumes.has(name) ? Promise.resolve() : create(caller, kind, name, spec);
  await expect(steps.run()).rejects.toMatchObject({ code: 'unavailable' });
  expect(host.engine.directories.get(directoryOf('index.from-openebs-op'))).toBe('index');
});

describe('the undo', () => {
  it('deletes only the copies, and starts the containers', async () => {
    await steps.run(COMPARE);
    await steps.undo();
    expect([...host.engine.directories.keys(), ...host.engine.volumes.keys()]).toEqual([
      ...host.engine.guards,
    ]);
    expect(host.seenBy('app')).toEqual(DATA);
    expect(host.running()).toEqual(['app']);
  });

  it.each(['flush', 'rename'])('keeps the copies once the containers are gone, at %s', async (failing) => {
    await steps.run(COMPARE);
    host.afterJob = (job) => {
      if (job === failing) throw new AppError('internal', 'the disk has failed');
    };
    await expect(steps.run()).rejects.toMatchObject({ code: 'internal' });
    await steps.undo();
    expect([...host.engine.directories.values()].filter(Boolean).toSorted()).toEqual(VOLUMES.toSorted());
  });
});

it('ends the protection, and removes only the snapshots with one of its volumes', async () => {
  const snapshot = (name: string, ...ids: string[]) =>
    stub<Manifest>({
      project: 'shop',
      name,
      volumes: ids.map((id) => stub<SavedVolume>({ id, name: id })),
      containers: [],
      deployment: stub<Manifest['deployment']>({ images: [] }),
    });
  host.manifests = [snapshot('both', 'other', plan.conversions[1]!.id), snapshot('unrelated', 'other')];
  host.state = { ...host.state, protection: stub({}) };
  await steps.run();
  expect(host.manifests.map(({ name }) => name)).toEqual(['unrelated']);
  expect(host.state.protection).toBeUndefined();
});

it('cannot be canceled once it removes containers', () => {
  expect(host.unprotectKind.steps.find(({ isPointOfNoReturn }) => isPointOfNoReturn)?.name).toBe(
    'preparing the switch',
  );
});
